package allocfs

import (
	"encoding/binary"

	"golang.org/x/sys/unix"
)

// allowUsers sets a POSIX ACL by which only the directory's owner and the users can enter it.
// uids must be sorted.
func allowUsers(dir string, uids []int) error {
	const ( // from linux/posix_acl.h and linux/posix_acl_xattr.h
		version                         = 2
		owner, user, group, mask, other = 0x01, 0x02, 0x04, 0x10, 0x20
		noID                            = ^uint32(0)
	)
	acl := binary.LittleEndian.AppendUint32(nil, version)
	add := func(tag, permissions uint16, id uint32) {
		acl = binary.LittleEndian.AppendUint16(acl, tag)
		acl = binary.LittleEndian.AppendUint16(acl, permissions)
		acl = binary.LittleEndian.AppendUint32(acl, id)
	}
	add(owner, 0o7, noID)
	for _, uid := range uids {
		add(user, 0o5, uint32(uid))
	}
	add(group, 0, noID)
	add(mask, 0o5, noID)
	add(other, 0, noID)
	return unix.Setxattr(dir, "system.posix_acl_access", acl, 0)
}
