package container

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
)

// Box makes a container of a task: it has a file system of its own in place of its machine's, sees no processes but its own, and has no more rights than are
// listed here. All paths but those of the folders on the machine are the task's; links in them lead nowhere out of its file system.
//
// The View's other parts count inside: Mounts are at their places in the box, Network has its host name, and Hosts and Resolv are files in it. The task's
// program is looked up in there, along PATH, and its user and group in the /etc/passwd and /etc/group of there. Whoever has no HOME in its environment gets
// the one that /etc/passwd says. Its working directory is made if it is missing. What is missing where something is mounted is made too.
//
// What runs in a box survives what other tasks survive. When it has ended, nothing is left of it but the folders that were there before.
type Box struct {
	// Layers are folders of the machine that together are the root, the lowest first; the upper ones hide what is below as overlayfs has it. They are only read,
	// and may be those of any number of boxes.
	Layers []string `json:",omitempty"`
	// Scratch is a folder of the machine for what the task writes above its Layers. It is made for the box, by whoever starts it, on a file system that overlayfs
	// can write to, and removed with all in it when the task has ended; its parent is there. With Layers it is needed.
	Scratch string `json:",omitempty"`
	// Root is a folder of the machine that is the root as it is, in place of Layers and Scratch. Whatever the task writes stays there.
	Root string `json:",omitempty"`
	// Places are files of the root that are made, empty, where it lacks them; those that end with "/" are folders.
	Places []string `json:",omitempty"`
	// ReadOnly has nobody write to the root; to what is mounted there they may.
	ReadOnly bool `json:",omitempty"`

	// Groups are those that the task's user is in beside its own, as names or numbers.
	Groups []string `json:",omitempty"`
	// Capabilities are all that the task can have, as "NET_BIND_SERVICE". Another user than root has none until a program gives it some. [Capabilities] makes the
	// list from what people add and drop.
	Capabilities []string `json:",omitempty"`
	// Locked keeps programs from giving rights by their files, as sudo does: "no new privileges".
	Locked bool `json:",omitempty"`
	// Seccomp says which system calls there are: "" is the profile that all engines have, which depends on Capabilities; [Unconfined] is all; else it is a profile as
	// JSON, in the form that engines read.
	Seccomp string `json:",omitempty"`
	// Unmasked shows all of /proc and /sys and lets the task write there as far as its rights go.
	Unmasked bool `json:",omitempty"`

	// Devices are those that the task has beside the harmless ones that every program expects, such as /dev/null. AllDevices gives it all of the machine's.
	Devices    []Device `json:",omitempty"`
	AllDevices bool     `json:",omitempty"`
	// ShmSize is how much /dev/shm holds, in bytes; 0 is 64 MiB.
	ShmSize int64 `json:",omitempty"`
	// Sysctls are settings of the kernel that are the box's own, such as "net.core.somaxconn". Others are refused, and so are those of a network that it shares with
	// its machine.
	Sysctls map[string]string `json:",omitempty"`
	// Ulimits are by the names that ulimit(1) and engines have, such as "nofile". The others are the supervisor's.
	Ulimits map[string]Ulimit `json:",omitempty"`

	// MachinePIDs, MachineIPC and MachineCgroups have the task see what its machine has there. Its host name is the machine's if the Network says none.
	MachinePIDs    bool `json:",omitempty"`
	MachineIPC     bool `json:",omitempty"`
	MachineCgroups bool `json:",omitempty"`
	// Offline gives it a network with nothing but itself in it. Without, and without a Network.Namespace, it is in its machine's.
	Offline bool `json:",omitempty"`

	// Terminal gives the task a terminal for all of its streams, and hangs it up when nobody reads what it prints any more. Input has its standard input never end,
	// though nobody writes there; a terminal's never does.
	Terminal bool `json:",omitempty"`
	Input    bool `json:",omitempty"`

	// Init puts a small process before the task's, which passes on signals and reaps orphans. A task that a signal ended has the exit status 128 and the
	// signal's number then.
	Init bool `json:",omitempty"`
}

// Device is one of the machine that a task has.
type Device struct {
	Source string // on the machine
	Target string `json:",omitempty"` // as the task sees it; "" is as on the machine
	// Access is what may be done with it, beside what its file says: some of r, w and m, to make such a file. "" is all.
	Access string `json:",omitempty"`
}

// Ulimit bounds what one process may use. -1 is no bound.
type Ulimit struct{ Soft, Hard int64 }

// Unconfined is the [Box.Seccomp] that leaves all system calls.
const Unconfined = "unconfined"

// DefaultCapabilities are those that engines give containers by themselves.
func DefaultCapabilities() []string {
	return []string{
		"AUDIT_WRITE", "CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "KILL", "MKNOD", "NET_BIND_SERVICE", "NET_RAW", "SETFCAP", "SETGID", "SETPCAP", "SETUID", "SYS_CHROOT",
	}
}

// allCapabilities are all that there are, by their numbers.
var allCapabilities = []string{
	"CHOWN", "DAC_OVERRIDE", "DAC_READ_SEARCH", "FOWNER", "FSETID", "KILL", "SETGID", "SETUID", "SETPCAP", "LINUX_IMMUTABLE", "NET_BIND_SERVICE", "NET_BROADCAST",
	"NET_ADMIN", "NET_RAW", "IPC_LOCK", "IPC_OWNER", "SYS_MODULE", "SYS_RAWIO", "SYS_CHROOT", "SYS_PTRACE", "SYS_PACCT", "SYS_ADMIN", "SYS_BOOT", "SYS_NICE",
	"SYS_RESOURCE", "SYS_TIME", "SYS_TTY_CONFIG", "MKNOD", "LEASE", "AUDIT_WRITE", "AUDIT_CONTROL", "SETFCAP", "MAC_OVERRIDE", "MAC_ADMIN", "SYSLOG", "WAKE_ALARM",
	"BLOCK_SUSPEND", "AUDIT_READ", "PERFMON", "BPF", "CHECKPOINT_RESTORE",
}

// Capabilities are the default ones without those dropped and with those added, which may be "ALL" each. Small letters and "CAP_" before a name make no
// difference. What is added by name stays, whatever is dropped.
func Capabilities(add, drop []string) ([]string, error) {
	added, all, err := parseCapabilities(add)
	dropped, none, err2 := parseCapabilities(drop)
	if err := cmp.Or(err, err2); err != nil {
		return nil, err
	}
	base := DefaultCapabilities()
	switch {
	case all:
		base = slices.Clone(allCapabilities)
	case none:
		base = nil
	}
	base = slices.DeleteFunc(base, func(name string) bool { return slices.Contains(dropped, name) })
	base = append(base, added...)
	slices.Sort(base)
	return slices.Compact(base), nil
}

func parseCapabilities(names []string) (known []string, all bool, err error) {
	for _, name := range names {
		name = strings.TrimPrefix(strings.ToUpper(name), "CAP_")
		switch {
		case name == "ALL":
			all = true
		case slices.Contains(allCapabilities, name):
			known = append(known, name)
		default:
			return nil, false, fmt.Errorf("unknown capability %q: see capabilities(7)", name)
		}
	}
	return known, all, nil
}

// Check says what is wrong with the box as it stands, on any machine.
func (b *Box) Check() error {
	_, _, err := parseCapabilities(b.Capabilities)
	switch {
	case b.Root == "" && len(b.Layers) == 0:
		return errors.New("the container has no root: set Layers or Root")
	case b.Root != "" && (len(b.Layers) > 0 || b.Scratch != ""):
		return errors.New("the container has two roots: set either Layers with Scratch, or Root")
	case b.Root == "" && b.Scratch == "":
		return errors.New("the container has no writable layer: set Scratch")
	}
	for _, dir := range slices.Concat(b.Layers, []string{cmp.Or(b.Root, b.Scratch)}) {
		if !path.IsAbs(dir) || path.Clean(dir) != dir || dir == "/" {
			return fmt.Errorf("the container directory %q must be a clean absolute path other than /", dir)
		}
	}
	return err
}
