package access

import (
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"
)

// These constants come from linux/posix_acl.h, linux/posix_acl_xattr.h and linux/limits.h.
const (
	aclAttribute   = "system.posix_acl_access"
	aclHeaderBytes = 4
	aclEntryBytes  = 8
	maxACLBytes    = 64 << 10

	tagUser        = 0x02
	tagOwningGroup = 0x04
	tagGroup       = 0x08
)

type aclEntry struct {
	tag      uint16
	bits, id uint32
}

// permissions hold a file's owner, group, mode and ACL.
type permissions struct {
	uid, gid, mode uint32
	acl            []aclEntry
}

// canRead reports whether the user may read a file, and search all directories above it. The agent
// cannot leave this to the kernel, because it has no capability to act as another user.
func (a account) canRead(path string) bool {
	path, err := filepath.Abs(path)
	if err == nil {
		path, err = filepath.EvalSymlinks(path)
	}
	if err != nil {
		return false
	}
	file, err := permissionsOf(path)
	if _, err := os.Stat("/etc/passwd"); err != nil {
		// The agent runs in a container. Runtimes mount secrets as readable by all, but the host's
		// users cannot reach them.
		file.mode &^= unix.S_IROTH
	}
	if err != nil || !file.grant(a, unix.R_OK) {
		return false
	}
	for path != "/" {
		path = filepath.Dir(path)
		if dir, err := permissionsOf(path); err != nil || !dir.grant(a, unix.X_OK) {
			return false
		}
	}
	return true
}

func permissionsOf(path string) (permissions, error) {
	var stat unix.Stat_t
	if err := unix.Stat(path, &stat); err != nil {
		return permissions{}, err
	}
	p := permissions{uid: stat.Uid, gid: stat.Gid, mode: stat.Mode}
	attribute := make([]byte, maxACLBytes)
	switch n, err := unix.Getxattr(path, aclAttribute, attribute); {
	case err == nil:
		p.acl = parseACL(attribute[:n])
	case errors.Is(err, unix.ENODATA), errors.Is(err, unix.ENOTSUP):
		p.acl = []aclEntry{{tag: tagOwningGroup, bits: p.mode >> 3}}
	default:
		return permissions{}, err
	}
	return p, nil
}

func parseACL(attribute []byte) (acl []aclEntry) {
	order := binary.LittleEndian
	for b := attribute[min(aclHeaderBytes, len(attribute)):]; len(b) >= aclEntryBytes; b = b[aclEntryBytes:] {
		acl = append(acl, aclEntry{order.Uint16(b), uint32(order.Uint16(b[2:])), order.Uint32(b[4:])})
	}
	return acl
}

// grant follows the access check of acl(5) for one permission bit. The mode's group bits are the
// ACL's mask.
func (p permissions) grant(a account, bit uint32) bool {
	if a.uid == p.uid {
		return p.mode>>6&bit != 0
	}
	masked := p.mode >> 3 & bit
	inGroup := false
	groupBits := uint32(0)
	for _, e := range p.acl {
		switch {
		case e.tag == tagUser && e.id == a.uid:
			return e.bits&masked != 0
		case e.tag == tagOwningGroup && slices.Contains(a.groups, p.gid), e.tag == tagGroup && slices.Contains(a.groups, e.id):
			inGroup = true
			groupBits |= e.bits
		}
	}
	if inGroup {
		return groupBits&masked != 0
	}
	return p.mode&bit != 0
}
