// Package container gives tasks that are no containers of an engine what only they see of their machine: mounts of their own, for volumes, and the
// network of their allocation with its host name and its way to find names.
//
// A task with mounts has a namespace for them, which its processes inherit and which goes with the last of them. It is made by a thread that ends after
// the fork: no other thread of the process that starts tasks ever sees it. What the machine mounts and unmounts later is so there too, not the other
// way round. Networks are joined by the same thread; others make them. Tasks are forked by agent/supervise, which calls this package between the two.
//
// A task with a [Box] is a container: all of that, and a root file system, processes, control groups and rights of its own. Where things are:
//
//	box.go        what can be asked for
//	box_linux     how it is made: first by the thread, then by the new process
//	root_linux    paths, users and programs of the root, which nobody may use to get out of it
//	seccomp_linux which system calls there are
//	stage_linux   the program in between, which a start is written into
//
// What the thread can do it does, as it can say what went wrong. What only the new process can do is a list of system calls for the stage. A second start of our own
// program would do it too, but takes longer than all the rest, and leaves in the box a process with our file behind it, which the box's root could write to.
//
// Devices need no rules of control groups: all that a box can write to is mounted so that files of devices there are none, and those that it is given are mounted one by one.
package container

import (
	"io/fs"
	"path/filepath"
	"strings"
)

// View is what a task sees in place of what its machine has there. The zero View is the machine's own.
type View struct {
	Mounts  []Mount
	Network Network
	Box     *Box // nil: the task is no container
}

// IsZero reports whether the task sees its machine as it is.
func (v View) IsZero() bool { return len(v.Mounts) == 0 && v.Network == Network{} && v.Box == nil }

// Place is where the machine has what a task that is no container sees at an absolute path. Links in it are not followed.
func (v View) Place(name string) string {
	name = filepath.Clean(name)
	hostPath, longest := name, 0
	for _, m := range v.Mounts { // the inner ones hide the outer
		rest, within := strings.CutPrefix(name, m.Target)
		if within && (rest == "" || rest[0] == '/') && len(m.Target) >= longest {
			hostPath, longest = m.Source+rest, len(m.Target)
		}
	}
	return hostPath
}

// Mount is a folder or file, and the place of the same kind at which a task sees it.
type Mount struct {
	Source, Target string
	ReadOnly       bool `json:",omitempty"`

	// What follows is for boxes.

	Tmpfs *Tmpfs `json:",omitempty"` // an empty folder in memory, in place of a Source
	// Propagation says whether what is mounted below the Source later is there too: "private" and "" are no, "host-to-task", and "bidirectional".
	Propagation string `json:",omitempty"`
	// Fill gives a Source that is empty what the root has at the Target, with its owner and mode.
	Fill bool `json:",omitempty"`
	// Unclaimed gives a Source that is root's to the task's user, unless Fill has found something.
	Unclaimed bool `json:",omitempty"`
}

// Tmpfs is a folder in memory. What is in it counts as the task's memory.
type Tmpfs struct {
	Size int64       `json:",omitempty"` // bytes; 0 is half of the machine's memory
	Mode fs.FileMode `json:",omitempty"` // 0 is 1777, as /tmp has it
}

// Network is what a task sees of a network. Each part that is "" is the machine's own.
type Network struct {
	Namespace string // the file of the network namespace that it joins
	Hostname  string
	Hosts     string // a file that it sees as /etc/hosts
	Resolv    string // … as /etc/resolv.conf
}
