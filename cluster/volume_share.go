// This file defines shares, which are the storage of shared volumes, and storage classes.

package cluster

import (
	"net/netip"
	"path"
	"slices"
	"strings"
	"unicode"
)

// The built-in storage classes. Every other class is a share that an operator has named.
const (
	ClassLocal      = "local"
	ClassReplicated = "replicated"
)

// StorageClass returns the volume's class, or "" for a share that was registered as one volume.
func (v *Volume) StorageClass() string {
	switch {
	case v.Share != nil:
		return v.Class
	case v.Replication != nil:
		return ClassReplicated
	}
	return ClassLocal
}

// ShareType is how nodes reach a share.
type ShareType string

// The share types.
const (
	ShareNFS  ShareType = "nfs"
	ShareSMB  ShareType = "smb"
	SharePath ShareType = "path" // a file system that the hosts have mounted themselves
)

// Share is a directory that several nodes can reach. It never has credentials.
type Share struct {
	Type   ShareType
	Server string `json:",omitempty"` // a host name or IP address; "" for SharePath
	// Path is absolute: the export, the SMB share with an optional directory, or the path on the hosts.
	Path    string
	Options []string `json:",omitempty"` // mount options, such as "vers=4.1"
}

// String returns nfs://SERVER/PATH, smb://SERVER/PATH, or the path on the hosts.
func (s *Share) String() string {
	if s.Type == SharePath {
		return s.Path
	}
	return string(s.Type) + "://" + s.Host() + s.Path
}

// Host returns the server as it appears in a URL.
func (s *Share) Host() string {
	if strings.Contains(s.Server, ":") {
		return "[" + s.Server + "]"
	}
	return s.Server
}

// ReadOnly reports whether the share is mounted read-only. s may be nil.
func (s *Share) ReadOnly() bool { return s != nil && slices.Contains(s.Options, "ro") }

// Equal reports whether both are nil, or have the same location and options.
func (s *Share) Equal(other *Share) bool {
	if s == nil || other == nil {
		return s == other
	}
	return s.String() == other.String() && slices.Equal(s.Options, other.Options)
}

// Limits of a share. The kernel accepts one page of options, including the credentials.
const (
	maxSharePath    = 1024
	maxShareOptions = 2048 // bytes
)

// Validate checks a share. Its errors never quote the value of an option, which may be a password.
func (s *Share) Validate() error {
	_, notIP := netip.ParseAddr(s.Server)
	isHostName := len(s.Server) <= 253 && s.Server != "" && isAlphanumeric(s.Server, "-_.")
	switch {
	case s.Type != ShareNFS && s.Type != ShareSMB && s.Type != SharePath:
		return Errorf(CodeInvalid, "the share's type must be nfs, smb or path, got %s", quote(string(s.Type)))
	case s.Type == SharePath && (s.Server != "" || len(s.Options) > 0 && !slices.Equal(s.Options, []string{"ro"})):
		return Errorf(CodeInvalid, "the hosts mount a path themselves: remove the server, and all mount options but ro")
	case s.Type != SharePath && !isHostName && (notIP != nil || strings.Contains(s.Server, "%")):
		return Errorf(CodeInvalid, "the share's server must be a host name or an IP address, without a user or port: set a port with the mount option port")
	case !path.IsAbs(s.Path) || path.Clean(s.Path) != s.Path || len(s.Path) > maxSharePath || strings.ContainsFunc(s.Path, unicode.IsControl):
		return Errorf(CodeInvalid, "the share's path must be absolute, without . or .., and at most %d bytes, got %s", maxSharePath, quote(s.Path))
	case s.Path == "/" && s.Type == ShareSMB:
		return Errorf(CodeInvalid, "name the SMB share, as in smb://%s/media", s.Host())
	case s.Path == "/" && s.Type == SharePath:
		return Errorf(CodeInvalid, "the root directory cannot be a share: name the path at which the hosts have mounted it")
	case len(strings.Join(s.Options, ",")) > maxShareOptions:
		return Errorf(CodeInvalid, "the mount options exceed the limit of %d bytes", maxShareOptions)
	}
	for _, option := range s.Options {
		if err := checkMountOption(option); err != nil {
			return err
		}
	}
	return nil
}

func checkMountOption(option string) error {
	name, _, _ := strings.Cut(option, "=")
	if name == "" || !isAlphanumeric(name, "-_.") || strings.ContainsFunc(option, func(c rune) bool { return c == ',' || unicode.IsControl(c) }) {
		return Errorf(CodeInvalid, "each mount option must be NAME or NAME=VALUE, without commas")
	}
	switch strings.ToLower(name) {
	case "username", "user", "password", "pass", "password2", "pass2", "credentials", "cred":
		return Errorf(CodeInvalid, "the mount option %s is stored in plain text: pass the user and password as credentials instead", name)
	case "addr", "ip", "unc", "source", "bind", "rbind", "move", "remount":
		return Errorf(CodeInvalid, "the mount option %s is not allowed: specify the server and path in the share itself", name)
	}
	return nil
}

// AttributeShares is the node attribute with the share types that the agent can use, separated by commas.
const AttributeShares = "host_volumes.shares"

// ShareObstacle returns why the node cannot use the shared volume even if it reaches the share, or "".
// The clause follows "the node".
func (v *Volume) ShareObstacle(n *Node) string {
	types, supported := n.Attributes[AttributeShares]
	_, configured := n.HostVolume(v.Name)
	switch {
	case !supported:
		return "runs a version without shared volumes"
	case !slices.Contains(strings.Split(types, ","), string(v.Share.Type)):
		return "cannot mount shares, because its agent does not run as root"
	case v.NodePool != "" && v.NodePool != AllNodePool && n.NodePool != v.NodePool:
		return "is outside the volume's node pool " + v.NodePool
	case configured:
		return "has a configured host_volume of that name"
	case slices.ContainsFunc(n.VolumeCopies(), func(c VolumeCopy) bool { return c.Namespace == v.Namespace && c.Name == v.Name && c.ID != v.ID }):
		return "has an old copy of that name: see `cluster volume list`"
	}
	for _, c := range v.Constraints {
		if !c.Matches(n) {
			return "does not meet the volume's constraint " + c.String()
		}
	}
	return ""
}

// ShareFailure returns why the node cannot reach the shared volume, as it last reported, or nil. n may
// be nil.
func (v *Volume) ShareFailure(n *Node) *DiskFailure {
	if n == nil {
		return nil
	}
	if i := slices.IndexFunc(n.VolumeFailures, func(f VolumeFailure) bool { return f.ID == v.ID && f.Kind == DiskShareFailed }); i >= 0 {
		return &n.VolumeFailures[i].DiskFailure
	}
	return nil
}

// ClassMove is the move of a volume's data to another storage class. The volume's node copies it.
type ClassMove struct {
	ID    ID
	Phase ClassMovePhase
	// Attempt counts how often the node has begun to copy. Only the last attempt can complete the move.
	Attempt int `json:",omitempty"`
	// Class, Share and Directory are the destination, or in MoveCleanup the copy to remove. Share is nil
	// for ClassLocal.
	Class     string
	Share     *Share `json:",omitempty"`
	Directory string `json:",omitempty"`
	Fault     string `json:",omitempty"` // why the last attempt failed; it is retried
	Since     int64  // unix nanoseconds
}

// ClassMovePhase is the progress of a ClassMove.
type ClassMovePhase string

// The phases of a move, in order. The last is skipped if no directory of a class is left over.
const (
	MoveCopying ClassMovePhase = "copying" // tasks keep running
	MoveFinal   ClassMovePhase = "final"   // tasks are stopped, and the rest is copied
	MoveCleanup ClassMovePhase = "cleanup" // the move is done or canceled, and an unused copy is removed
)

// Active reports whether data is being copied. m may be nil.
func (m *ClassMove) Active() bool { return m != nil && m.Phase != MoveCleanup }

// IsFinal reports whether no task may use the volume. m may be nil.
func (m *ClassMove) IsFinal() bool { return m != nil && m.Phase == MoveFinal }
