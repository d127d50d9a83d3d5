// Package container isolates tasks with Linux namespaces, without Docker Engine. It provides
// private mounts for volumes, the allocation's network with its host name and DNS files, and full
// containers.
//
// A task with mounts gets a mount namespace, which its processes inherit and which disappears with
// the last of them. The namespace is created by a thread that exits after the fork, so other
// threads never see it. Later mounts and unmounts on the host propagate into the namespace, but not
// the reverse. The same thread joins the network namespace, which is created elsewhere. Package
// agent/supervise forks the tasks, and calls this package on that thread before the fork.
//
// A task with a [Spec] is a container: it also has its own root file system, PID and cgroup
// namespaces, and restricted privileges.
//
// The thread does as much of the setup as it can, because it can report errors in detail. Steps
// that only the new process can perform are passed to the init stub as a list of system calls.
// Re-executing our own binary would work too, but takes longer than all other steps together, and
// would leave a process in the container through which the container's root could overwrite that
// binary.
//
// Root in a container can create device nodes. As in Docker, a cgroup device filter keeps it from
// using them. Where the host has none, everything writable is mounted nodev, and permitted devices
// are bind-mounted individually.
package container

import (
	"io/fs"
	"path/filepath"
	"strings"
)

// Isolation describes the isolation of a task: its mounts, network and container. The zero value means
// no isolation.
type Isolation struct {
	Mounts  []Mount
	Network Network
	Box     *Spec // nil if the task is not a container
}

// IsZero reports whether the task has no isolation.
func (v Isolation) IsZero() bool { return len(v.Mounts) == 0 && v.Network == Network{} && v.Box == nil }

// HostPath maps an absolute path, as seen by a task outside a container, to the host path. It does not
// follow symbolic links.
func (v Isolation) HostPath(name string) string {
	name = filepath.Clean(name)
	hostPath, longest := name, 0
	for _, m := range v.Mounts { // the innermost mount wins
		rest, within := strings.CutPrefix(name, m.Target)
		if within && (rest == "" || rest[0] == '/') && len(m.Target) >= longest {
			hostPath, longest = m.Source+rest, len(m.Target)
		}
	}
	return hostPath
}

// Mount mounts the host directory or file Source at Target, which must be of the same type.
type Mount struct {
	Source, Target string
	ReadOnly       bool `json:",omitempty"`

	// The remaining fields apply only to containers.

	Tmpfs *Tmpfs `json:",omitempty"` // mount an empty tmpfs instead of Source
	// Propagation is the mount propagation mode: "private" (the same as ""), "host-to-task" or
	// "bidirectional".
	Propagation string `json:",omitempty"`
	// Fill populates an empty Source with the root file system's contents at Target, including
	// owners, modes, hard links and extended attributes. Concurrent starts wait for the copy, and the
	// next start completes an interrupted one.
	Fill bool `json:",omitempty"`
	// Unclaimed changes the owner of a root-owned Source to the task's user, unless Fill finds
	// a directory at Target or files in Source.
	Unclaimed bool `json:",omitempty"`
	// NoExec, NoSuid and NoDev are the flags of mount(8). They do not apply to a Tmpfs.
	NoExec, NoSuid, NoDev bool `json:",omitempty"`
}

// Tmpfs configures a tmpfs mount. Its contents count toward the task's memory.
type Tmpfs struct {
	Size int64       `json:",omitempty"` // in bytes; 0 means half of the host's memory
	Mode fs.FileMode `json:",omitempty"` // 0 means 1777, like /tmp
	Exec bool        `json:",omitempty"` // allow executing its files

	UID, GID int `json:",omitempty"` // the owner of its top directory
}

// Network is the network configuration that a task sees. Empty fields mean that the host's is used.
type Network struct {
	Namespace string // path of the network namespace to join
	Hostname  string
	Hosts     string // host file to mount at /etc/hosts
	Resolv    string // host file to mount at /etc/resolv.conf
}
