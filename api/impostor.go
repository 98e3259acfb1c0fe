package api

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"slices"
	"syscall"

	"github.com/mapgossip/mapgossip/internal/operator/access"
	"github.com/mapgossip/mapgossip/internal/sys/sockowner"
	"github.com/mapgossip/mapgossip/node"
)

// preferSocket replaces a TCP connection by one to the agent's unix socket, unless root or the
// caller owns the TCP listener: any user can listen on a free port. If the socket does not accept,
// the TCP connection stays, because an agent may run as any user.
func preferSocket(ctx context.Context, conn net.Conn, at, socket Endpoint) (net.Conn, Endpoint) {
	listener, isTCP := conn.RemoteAddr().(*net.TCPAddr)
	if !isTCP {
		return conn, at
	}
	if uid, known := sockowner.Listener(listener.AddrPort()); known && access.IsRootOrSelf(uid) {
		return conn, at
	}
	dialer := net.Dialer{Timeout: dialTimeout}
	trusted, err := dialer.DialContext(ctx, socket.Network, socket.Address)
	if err != nil {
		return conn, at
	}
	conn.Close()
	return trusted, socket
}

// checkRecipient returns an error unless the other end of conn belongs to root or to the agent's
// user. It judges the connection itself, because a listener can be replaced at any time.
//
// A listener cannot vouch for itself. So the agent's user is the caller, or the owner of one of
// agentFiles, which only root can give to a user.
func checkRecipient(ctx context.Context, conn net.Conn, at Endpoint, agentFiles ...string) error {
	uid, known := sockowner.Server(ctx, conn)
	if !known && ctx.Err() != nil {
		return at.unreachable(endOf(ctx, ctx.Err()))
	}
	if !known {
		return fmt.Errorf("the key was not sent, because it is unknown which user listens at %s: "+
			"run the command on the agent's host and in its container, with a loopback address or unix:PATH in --http", at)
	}
	ownsFile := slices.ContainsFunc(agentFiles, func(path string) bool { return owns(uid, path) })
	if access.IsRootOrSelf(uid) || ownsFile {
		return nil
	}
	return fmt.Errorf("the key was not sent, because the program at %s belongs to user %s, and any user can imitate an agent: "+
		"if you run the agent as that user, run the command as that user, too; otherwise end that program, and start the agent", at, access.Caller{UID: uid, Known: true})
}

func owns(uid uint32, path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Sys().(*syscall.Stat_t).Uid == uid
}

// isFromAgent reports whether a has the fields that every release sends in such an answer. It
// recognizes an unrelated program, but not a program that imitates an agent.
func (a *Answer[T]) isFromAgent() bool {
	has := func(names ...string) bool {
		var fields map[string]json.RawMessage
		return json.Unmarshal(a.JSON, &fields) == nil && !slices.ContainsFunc(names, func(name string) bool { return fields[name] == nil })
	}
	switch value := any(&a.Value).(type) {
	// Streams have millions of rows, so a row with a key is not decoded twice.
	case *node.Entry:
		return value.Key != "" || has("key")
	case *node.Change:
		return value.Key != "" || has("key")
	case *node.Difference:
		return value.Key != "" || has("key")
	case *Status:
		return has("node", "cluster")
	case *Health:
		return has("ok", "reasons")
	case *Config:
		return has("bind", "cluster")
	case *Members, *Views, *Keys, *Copies:
		return has("members")
	case *Maps, *Roles:
		return has("maps")
	case *Map:
		return has("name", "target")
	case *node.ScanReport:
		return has("map", "elements")
	case *node.WriteReport:
		return has("map", "renewed")
	case *node.HandoverReport:
		return has("from", "to")
	case *node.Survey:
		return has("shared", "digest")
	case *Rehearsals:
		return has("hosts")
	case *Synced:
		return has("synced", "in_sync")
	case *Leaving:
		return has("leaving")
	case *Removed:
		return has("removed")
	case *Merged:
		return has("merged")
	}
	return true
}
