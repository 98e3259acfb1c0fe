package api

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"

	"github.com/mapgossip/mapgossip/internal/operator/access"
	"github.com/mapgossip/mapgossip/internal/sys/sockowner"
)

// clientHost is the host that the client names in its requests.
const clientHost = "mapgossip"

// listHost is the remedy for a read under a name that the agent does not know as its own.
const listHost = "add the name to the agent's setting http-host, which allows reads under it"

// guarded limits the size of a request, and refuses what another site makes a browser
// send. Over loopback that is a request for a name other than this host's, because
// anyone can make a name resolve to 127.0.0.1. From anywhere it is what another site's
// page loads; a person who follows a link gets through.
func (s *Server) guarded(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("X-Content-Type-Options", "nosniff")
		w.Header().Set("Cache-Control", "no-store")
		if !isUpload(r) {
			r.Body = http.MaxBytesReader(w, r.Body, maxBodyBytes)
		}
		if fromLoopback(r) && !s.isListedHost(withoutPort(r.Host)) {
			if err := forThisHost(r); err != nil {
				answer(w, http.StatusForbidden, Error{err.Error() + ", or " + listHost})
				return
			}
		}
		if r.Header.Get("Sec-Fetch-Site") == "cross-site" && r.Header.Get("Sec-Fetch-Mode") != "navigate" {
			answer(w, http.StatusForbidden, Error{"another site's page may not ask for this"})
			return
		}
		next.ServeHTTP(w, r)
	})
}

// allow refuses the callers that the level does not admit, and logs the user of each command.
func (s *Server) allow(level access.Level, h http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if level == access.Command {
			if err := fromHere(r); err != nil {
				answer(w, http.StatusForbidden, Error{err.Error()})
				return
			}
		}
		caller := sync.OnceValue(func() access.Caller { return s.callerOf(r) })
		err := s.admit(s.policy.Load(), level, r, caller)
		if level == access.Command && r.Method != http.MethodGet {
			s.logCommand(r, caller(), err == nil)
		}
		if err != nil {
			answer(w, http.StatusForbidden, Error{err.Error()})
			return
		}
		h(w, r)
	}
}

// admit applies the policy to a request. An operator's request must also name this host:
// any site can make its own name resolve to this host, and so borrow the user of a browser here (DNS rebinding).
func (s *Server) admit(policy *access.Policy, level access.Level, r *http.Request, identify func() access.Caller) error {
	if level == access.Public {
		return nil
	}
	if err := policy.Check(identify()); err != nil {
		return err
	}
	if !overUnix(r) && !s.isOwnHost(withoutPort(r.Host)) {
		return fmt.Errorf("the request is for host %q, and operators must use an address of this host, or its host name; or %s", r.Host, listHost)
	}
	return nil
}

// isOwnHost reports whether host is an IP address, or a name that no other site controls: localhost, this
// host's name with or without its domain, the name in --http, or one in --http-host.
func (s *Server) isOwnHost(host string) bool {
	if _, err := netip.ParseAddr(host); err == nil || s.isListedHost(host) {
		return true
	}
	full, _ := os.Hostname() // Without a host name, the other names remain.
	short, _, _ := strings.Cut(full, ".")
	host = strings.TrimSuffix(host, ".")
	return host != "" && slices.ContainsFunc([]string{clientHost, "localhost", full, short, withoutPort(s.config.Load().HTTP)}, func(own string) bool {
		return strings.EqualFold(host, own)
	})
}

// isListedHost reports whether --http-host has the name.
func (s *Server) isListedHost(host string) bool {
	return host != "" && slices.ContainsFunc(s.config.Load().HTTPHosts, func(listed string) bool {
		return strings.EqualFold(strings.TrimSuffix(host, "."), strings.TrimSuffix(listed, "."))
	})
}

// withoutPort returns the host in HOST[:PORT], without the brackets of an IPv6 address.
func withoutPort(address string) string {
	if host, _, err := net.SplitHostPort(address); err == nil {
		return host
	}
	return strings.TrimSuffix(strings.TrimPrefix(address, "["), "]")
}

func (s *Server) logCommand(r *http.Request, caller access.Caller, allowed bool) {
	path := r.URL.RequestURI()
	if strings.Contains(r.Pattern, "/keys/") { // A user may paste a key in place of its fingerprint.
		path = r.Pattern
	}
	command := fmt.Sprintf("%s %.200s", r.Method, path)
	if allowed {
		s.log.Info("command received", "command", command, "user", caller.String())
	} else {
		s.log.Warn("command denied", "command", command, "user", caller.String())
	}
}

// logKey logs the key of a write that has it in its body, which logCommand has not seen.
func (s *Server) logKey(r *http.Request, key json.RawMessage) {
	var text bytes.Buffer
	_ = json.Compact(&text, key) // The body was decoded, so only a missing key fails.
	s.log.Info("key of the command", "command", fmt.Sprintf("%s %.200s", r.Method, r.URL.RequestURI()),
		"key", fmt.Sprintf("%.500s", strings.Trim(text.String(), `"`)), "user", s.callerOf(r).String())
}

// recheck returns a function that fails once a reload has withdrawn the caller's access. A stream calls
// the function before each object.
func (s *Server) recheck(level access.Level, r *http.Request) func() error {
	var checked *access.Policy
	var err error
	return func() error {
		if policy := s.policy.Load(); policy != checked {
			checked, err = policy, s.admit(policy, level, r, func() access.Caller { return s.callerOf(r) })
		}
		return err
	}
}

// callerOf queries the kernel for the user who sent r. Only the name in the log depends on withConn, because
// a program may serve the handler with an http.Server of its own.
func callerOf(r *http.Request) access.Caller {
	c := access.Caller{Unix: overUnix(r)}
	if conn, is := r.Context().Value(connKey{}).(*net.UnixConn); is {
		c.UID, c.Known = sockowner.Peer(conn)
	} else if server, is := r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr); is {
		if client, err := netip.ParseAddrPort(r.RemoteAddr); err == nil {
			c.UID, c.Known = sockowner.Client(client, server.AddrPort())
		}
	}
	return c
}

// fromHere returns an error unless the request comes from this host, and not from a
// browser on behalf of another site.
func fromHere(r *http.Request) error {
	if !overUnix(r) && !fromLoopback(r) {
		return errors.New("the agent takes this request only over loopback or a unix socket, even from its own host: run the command on that host, and leave out --http or give it a loopback address or unix:PATH")
	}
	if err := forThisHost(r); err != nil {
		return err
	}
	return http.NewCrossOriginProtection().Check(r)
}

func overUnix(r *http.Request) bool {
	addr, ok := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
	return ok && addr.Network() == "unix"
}

func fromLoopback(r *http.Request) bool {
	peer, err := netip.ParseAddrPort(r.RemoteAddr)
	return err == nil && peer.Addr().Unmap().IsLoopback()
}

// forThisHost returns an error if the request names a host other than loopback.
func forThisHost(r *http.Request) error {
	host := withoutPort(r.Host)
	if host == clientHost || host == "localhost" {
		return nil
	}
	addr, err := netip.ParseAddr(host)
	if err != nil || !addr.Unmap().IsLoopback() {
		return fmt.Errorf("the request is for host %q: ask for localhost", r.Host)
	}
	return nil
}
