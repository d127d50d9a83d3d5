// This file records the exec commands that share a task's v2 cgroup, in its extended attributes.
// Those outlive a supervisor, and cost a frequent health check no disk write.

package cgroup

import (
	"strings"

	"golang.org/x/sys/unix"
)

const execAttributePrefix = "user.cluster.exec."

// RecordExec records a running command. The kernel allows 128 per cgroup.
func (g *Group) RecordExec(id string) error {
	return unix.Setxattr(g.UnifiedDir(), execAttributePrefix+id, []byte("1"), 0)
}

// ForgetExec removes a command's record, if there is one.
func (g *Group) ForgetExec(id string) { unix.Removexattr(g.UnifiedDir(), execAttributePrefix+id) }

// RecordedExecs returns the IDs of the recorded commands. A missing cgroup has none.
func (g *Group) RecordedExecs() (ids []string) {
	names := make([]byte, 64<<10) // XATTR_LIST_MAX
	n, _ := unix.Listxattr(g.UnifiedDir(), names)
	for name := range strings.SplitSeq(string(names[:max(n, 0)]), "\x00") {
		if id, ok := strings.CutPrefix(name, execAttributePrefix); ok {
			ids = append(ids, id)
		}
	}
	return ids
}
