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

// OpenWarning is the warning for an agent that listens on TCP and has no operators.
const OpenWarning = "every user of this host can read the maps, and stop or command the agent: set --operator root, or make --http a unix socket"

// Level says who may use a route of the HTTP API. Every level admits root, the agent's user and the
// operators, who are the users and groups that --operator names. The levels differ in whom else
// they admit.
type Level int

const (
	// Restricted admits no further caller, whatever the settings. It guards writes to a map. It is
	// the zero value, so that a route with a forgotten level denies access.
	Restricted Level = iota
	// Keys guards changes of the encryption keys. If --operator is not set, it also admits the
	// users who can read the keyring file.
	Keys
	// Command guards orders to the agent, such as a takeover. If --operator is not set, it admits
	// every caller on this host.
	Command
	// Content guards reads of map entries. If --operator is not set, it admits every caller on any
	// host.
	Content
	// Public admits every caller.
	Public
)

// LocalOnly reports whether the server must refuse other hosts before it calls Policy.Check.
func (l Level) LocalOnly() bool { return l != Content && l != Public }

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

// Policy holds the settings that decide about access. Safe for concurrent use.
type Policy struct {
	operators []Operator
	keyring   string
}

// NewPolicy returns the policy for the settings "operator" and "keyring". A malformed operator
// admits nobody, but still restricts access like any other operator.
func NewPolicy(operators []string, keyring string) *Policy {
	p := &Policy{keyring: keyring}
	for _, text := range operators {
		o, _ := ParseOperator(text)
		p.operators = append(p.operators, o)
	}
	return p
}

// Check returns nil if the caller may use routes of the level, and else an error to show the
// caller. It calls identify only if the decision depends on the caller.
func (p *Policy) Check(level Level, identify func() Caller) error {
	open := len(p.operators) == 0
	if level == Public || open && (level == Content || level == Command) {
		return nil
	}
	c := identify()
	switch {
	case c.Unix || c.Known && IsRootOrSelf(c.UID):
		return nil
	case !c.Known:
		return errors.New("the agent cannot tell which user sent this request: connect from the agent's host and keep the connection open, or use a unix socket (--http unix:PATH, also for the agent)")
	}
	a := accountOf(c.UID)
	switch {
	case slices.ContainsFunc(p.operators, a.matches):
		return nil
	case !open || level != Keys:
		return fmt.Errorf("user %s is not an operator of this agent: use sudo, or add the user to the agent's --operator", c)
	case p.keyring != "" && a.canRead(p.keyring):
		return nil
	}
	return fmt.Errorf("user %s cannot read the keyring file, and so may not change keys: use sudo, or add the user to the agent's --operator", c)
}
