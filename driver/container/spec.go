// This file defines the container specification and Linux capability sets.

package container

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/cluster/cluster/internal/policy/containerpolicy"
)

// Spec is a container specification. The task gets its own root file system and PID namespace, and
// only the privileges listed here. Except for the host directories, all paths are inside the
// container, and symbolic links cannot lead out of it.
//
// The other fields of the [Isolation] apply inside the container: Mounts are mounted there, and Network
// provides the host name, /etc/hosts and /etc/resolv.conf. The command is looked up in the
// container's PATH, and the user and group in its /etc/passwd and /etc/group. HOME defaults to the
// entry in /etc/passwd. The working directory and mount points are created if they are missing.
//
// Containers survive the same events as other tasks. After a container exits, only the directories
// that existed before it remain.
type Spec struct {
	// Layers are the host directories that overlayfs combines into the root, lowest first. They are
	// only read, and can be shared by any number of containers.
	Layers []string `json:",omitempty"`
	// Scratch is the host directory for the writable layer, and is required with Layers. Its parent
	// must exist, on a file system that supports an overlayfs upper layer. The process that starts
	// the container creates it, and removes it after the task exits.
	Scratch string `json:",omitempty"`
	// Root is a host directory to use directly as the root, instead of Layers and Scratch. The
	// task's writes persist there.
	Root string `json:",omitempty"`
	// Places are paths to create as empty files if the root lacks them. Paths that end in "/" are
	// directories.
	Places []string `json:",omitempty"`
	// Links are symbolic links to create, by their path. They replace files of the root.
	Links map[string]string `json:",omitempty"`
	// Volumes are directories that are copied to Scratch and mounted from there, like Docker's
	// anonymous volumes, so that they are not on the overlay. Mounts take precedence. It requires
	// Layers.
	Volumes []string `json:",omitempty"`
	// ReadOnly makes the root read-only. Mounts stay writable.
	ReadOnly bool `json:",omitempty"`

	// Groups are the user's supplementary groups, as names or GIDs.
	Groups []string `json:",omitempty"`
	// Capabilities is the capability bounding set, with names such as "NET_BIND_SERVICE". A
	// non-root user has none until it executes a binary that grants them. [Capabilities] builds the
	// list from additions and removals.
	Capabilities []string `json:",omitempty"`
	// Ambient lists the Capabilities that a non-root user has too, and passes on to all programs.
	Ambient []string `json:",omitempty"`
	// Locked sets no_new_privs, so that binaries such as sudo cannot gain privileges.
	Locked bool `json:",omitempty"`
	// Seccomp selects the seccomp profile. "" is Docker's default profile, which depends on
	// Capabilities, and [Unconfined] allows all system calls. Any other value is a JSON profile in
	// Docker's format.
	Seccomp string `json:",omitempty"`
	// AppArmor is the name of a loaded AppArmor profile; "" applies none.
	AppArmor string `json:",omitempty"`
	// Unmasked exposes all of /proc and /sys, writable as far as the task's privileges allow.
	Unmasked bool `json:",omitempty"`

	// Devices are added to the default devices, such as /dev/null. AllDevices exposes all host
	// devices.
	Devices    []Device `json:",omitempty"`
	AllDevices bool     `json:",omitempty"`
	// ShmSize is the size of /dev/shm in bytes; 0 means 64 MiB.
	ShmSize int64 `json:",omitempty"`
	// Sysctls are namespaced kernel parameters, such as "net.core.somaxconn". Other parameters are
	// rejected, as are network parameters if the container uses the host network.
	Sysctls map[string]string `json:",omitempty"`
	// Ulimits are resource limits by their Docker names, such as "nofile". Other limits are
	// inherited from the supervisor.
	Ulimits map[string]Ulimit `json:",omitempty"`

	// MachinePIDs, MachineIPC and MachineCgroups share the host's PID, IPC and cgroup namespaces.
	// The host name is the host's unless Network sets one.
	MachinePIDs    bool `json:",omitempty"`
	MachineIPC     bool `json:",omitempty"`
	MachineCgroups bool `json:",omitempty"`
	// IPCNamespace is the path of an IPC namespace to join, instead of a new one.
	IPCNamespace string `json:",omitempty"`
	// Offline gives the container a network namespace with only loopback. Without Offline or
	// Network.Namespace, it uses the host network.
	Offline bool `json:",omitempty"`

	// Terminal connects all standard streams to a TTY, which is hung up when its output is no
	// longer read. Input keeps stdin open although nothing writes to it; with a TTY, stdin is
	// always open.
	Terminal bool `json:",omitempty"`
	Input    bool `json:",omitempty"`

	// Init runs a small init process that forwards signals and reaps orphans. A task killed by a
	// signal then exits with 128 plus the signal number.
	Init bool `json:",omitempty"`
}

// Device is a host device exposed to a container.
type Device struct {
	Source string // path on the host
	Target string `json:",omitempty"` // path in the container; "" means the same as Source
	// Access restricts the device beyond its file mode, to any of r (read), w (write) and m
	// (mknod). "" allows all.
	Access string `json:",omitempty"`
}

// Ulimit is a per-process resource limit; -1 means unlimited.
type Ulimit struct{ Soft, Hard int64 }

// InitName is the process name and command line of a container's init, so that pidof and killall
// do not take it for the task.
const InitName = "cluster-init"

// Unconfined is the [Spec.Seccomp] value that allows all system calls.
const Unconfined = "unconfined"

// DefaultCapabilities returns Docker's default capabilities.
func DefaultCapabilities() []string {
	return []string{
		"AUDIT_WRITE", "CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "KILL", "MKNOD", "NET_BIND_SERVICE", "NET_RAW", "SETFCAP", "SETGID", "SETPCAP", "SETUID", "SYS_CHROOT",
	}
}

var allCapabilities = containerpolicy.AllCaps()

// Capabilities returns the default capabilities minus drop, plus add. Either list may contain
// "ALL". Names are case-insensitive, and the "CAP_" prefix is optional. A capability added by name
// is kept regardless of drop.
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

// Check validates the specification, independently of the host.
func (b *Spec) Check() error {
	_, _, err := parseCapabilities(b.Capabilities)
	switch {
	case b.Root == "" && len(b.Layers) == 0:
		return errors.New("the container has no root: set Layers or Root")
	case b.Root != "" && (len(b.Layers) > 0 || b.Scratch != ""):
		return errors.New("the container has two roots: set either Layers with Scratch, or Root")
	case b.Root == "" && b.Scratch == "":
		return errors.New("the container has no writable layer: set Scratch")
	case b.Root != "" && len(b.Volumes) > 0:
		return errors.New("the container has no place for its Volumes: set Layers with Scratch")
	}
	for _, dir := range slices.Concat(b.Layers, []string{cmp.Or(b.Root, b.Scratch)}) {
		if !path.IsAbs(dir) || path.Clean(dir) != dir || dir == "/" {
			return fmt.Errorf("the container directory %q must be a clean absolute path other than /", dir)
		}
	}
	return err
}
