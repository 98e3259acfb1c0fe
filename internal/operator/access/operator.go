package access

import (
	"errors"
	"os/user"
	"slices"
	"strconv"
	"strings"
	"unicode"
)

// Operator is a user or a group, by name or ID. The zero value matches nobody.
type Operator struct {
	name    string
	isGroup bool
}

// ParseOperator reads USER or group:GROUP. It does not look the name up.
func ParseOperator(text string) (Operator, error) {
	name, isGroup := strings.CutPrefix(text, "group:")
	if name == "" || strings.ContainsAny(name[:1], "@%-") || strings.ContainsAny(name, ":,") || strings.ContainsFunc(name, unicode.IsControl) {
		return Operator{}, errors.New("want USER or group:GROUP, by name or ID, such as root or group:adm")
	}
	return Operator{name, isGroup}, nil
}

// Resolve returns the ID of the user or group. It caches nothing, so a change of the user database
// needs no reload.
func (o Operator) Resolve() (id uint32, found bool) {
	if id, ok := parseID(o.name); ok {
		return id, true
	}
	switch {
	case o.name == "":
	case o.name == "root":
		return 0, true
	case o.isGroup:
		if g, err := user.LookupGroup(o.name); err == nil {
			return parseID(g.Gid)
		}
	default:
		if u, err := user.Lookup(o.name); err == nil {
			return parseID(u.Uid)
		}
	}
	return 0, false
}

// account is a user with the groups that the user database lists.
type account struct {
	uid    uint32
	groups []uint32
}

func accountOf(uid uint32) account {
	a := account{uid: uid}
	u, err := user.LookupId(formatID(uid))
	if err != nil {
		return a
	}
	groups, _ := u.GroupIds() // Without /etc/group, the primary group remains.
	for _, text := range append(groups, u.Gid) {
		if gid, ok := parseID(text); ok {
			a.groups = append(a.groups, gid)
		}
	}
	return a
}

func (a account) matches(o Operator) bool {
	id, found := o.Resolve()
	if o.isGroup {
		return found && slices.Contains(a.groups, id)
	}
	return found && id == a.uid
}

func userName(uid uint32) string {
	if uid == 0 { // A takeover by root must not wait for the user database.
		return "root"
	}
	if u, err := user.LookupId(formatID(uid)); err == nil {
		return u.Username
	}
	return formatID(uid)
}

func formatID(id uint32) string { return strconv.FormatUint(uint64(id), 10) }

func parseID(text string) (uint32, bool) {
	id, err := strconv.ParseUint(text, 10, 32)
	return uint32(id), err == nil
}
