// Package access decides what a caller of the agent's API may do. Start at Policy.Check.
//
// Decisions about root, the agent's user and the unix socket read no file. So they work in an image
// without a user database, and while a disk stalls.
//
// HAZARD: a TCP socket has a user but no groups, so groups come from the user database. A static binary
// reads only /etc/passwd and /etc/group, and refuses a user who has a group only by other means.
package access

import (
	"errors"
	"fmt"
	"os"
	"slices"
)

// Level says who may use a route of the HTTP API. The operators are root, the agent's user, and the
// users and groups that --operator names.
type Level int

const (
	// Command admits operators over loopback or the unix socket. It guards orders to the agent,
	// writes and profiles. It is the zero value, so that a route with a forgotten level is closed.
	Command Level = iota
	// Content admits operators over any address. It guards the keys and values of maps.
	Content
	// Public admits every caller. No answer at this level may contain a key or a value of a map.
	Public
)

// Caller is the sender of a request. The zero value is an unknown caller.
type Caller struct {
	UID   uint32
	Known bool // Known reports whether UID is valid.
	Unix  bool // Unix reports whether the caller opened the unix socket, which makes the caller an operator.
}

// String returns the user's name, or else the user's ID, or else "unknown".
func (c Caller) String() string {
	switch {
	case !c.Known:
		return "unknown"
	case c.UID == 0:
		return "root"
	}
	return userName(c.UID)
}

// IsRootOrSelf reports whether uid is root or the user of this process.
func IsRootOrSelf(uid uint32) bool { return uid == 0 || uid == uint32(os.Geteuid()) }

// Policy knows the operators. Safe for concurrent use.
type Policy struct {
	operators []Operator
}

// NewPolicy returns the policy for the setting "operator". A malformed operator admits nobody.
func NewPolicy(operators []string) *Policy {
	p := &Policy{}
	for _, text := range operators {
		o, _ := ParseOperator(text)
		p.operators = append(p.operators, o)
	}
	return p
}

// Check returns nil if the caller is an operator, and else an error that says how to become one.
func (p *Policy) Check(c Caller) error {
	switch {
	case c.Unix, c.Known && IsRootOrSelf(c.UID):
		return nil
	case !c.Known:
		return errors.New("the agent cannot tell which user sent this request: connect on the agent's host, directly or through 'ssh -L', " +
			"as root or as a user that its --operator names, and keep the connection open; or use a unix socket (--http unix:PATH, also for the agent)")
	case slices.ContainsFunc(p.operators, accountOf(c.UID).matches):
		return nil
	}
	return fmt.Errorf("user %s is not an operator of this agent: start the agent with --operator %[1]s, "+
		"or add %[1]s to 'operator' in its configuration file and reload it; commands also work with sudo", c)
}
