// This file defines the storage of a project's volumes, and decides how a shared volume changes.

package project

import (
	"cmp"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// Share is an NFS export or an SMB share that is registered as one volume.
type Share struct {
	cluster.Share
	Username, Password string `json:"-"`
}

// HasCredentials reports whether the files give an account for the share.
func (s *Share) HasCredentials() bool { return s.Username+s.Password != "" }

// The access modes that let a service use a shared volume from any node.
const (
	ReaderOnly  = "multi-node-reader-only"
	MultiWriter = "multi-node-multi-writer"
)

// IsReaderOnly reports whether an access mode forbids writing.
func IsReaderOnly(access string) bool { return strings.HasSuffix(access, "-reader-only") }

// IsSharedClass reports whether a storage class is a share. "" is not.
func IsSharedClass(class string) bool {
	return class != "" && class != cluster.ClassLocal && class != cluster.ClassReplicated
}

// NeedsSharing reports whether the files ask for something that only a shared volume has.
func (v *Volume) NeedsSharing() bool {
	return v.Share != nil || IsSharedClass(v.Class) || v.Access != "" || v.Failover != ""
}

// Sharing has the settings of a shared volume. It has no credentials.
type Sharing struct {
	Share    *cluster.Share         `json:",omitempty"` // nil for a volume in a class
	Access   string                 `json:",omitempty"` // the widest access mode; "" if it has none
	Failover cluster.VolumeFailover `json:",omitempty"`
}

// Updated returns the settings with those that the files set.
func (s Sharing) Updated(v *Volume) Sharing {
	if v.Share != nil {
		s.Share = &v.Share.Share
	}
	s.Access, s.Failover = cmp.Or(v.Access, s.Access), cmp.Or(v.Failover, s.Failover)
	return s
}

// EffectiveAccess is Access, unless the share is mounted read-only.
func (s Sharing) EffectiveAccess() string {
	if s.Share.ReadOnly() {
		return ReaderOnly
	}
	return s.Access
}

// SharingChange creates or registers a shared volume, or changes its settings.
type SharingChange struct {
	New         bool `json:",omitempty"`
	From, To    Sharing
	Credentials bool `json:",omitempty"` // those of the files replace the stored ones
}

// ChangeSharing returns the change that gives an existing volume the settings of v, or nil.
func ChangeSharing(have Sharing, v *Volume, newCredentials bool) *SharingChange {
	c := &SharingChange{From: have, To: have.Updated(v), Credentials: newCredentials}
	if !c.Registers() && c.To.Access == have.Access && c.To.Failover == have.Failover {
		return nil
	}
	return c
}

// Registers reports whether the change needs an operator's rights. c can be nil.
func (c *SharingChange) Registers() bool {
	return c != nil && c.To.Share != nil && (c.New || c.Credentials || !c.To.Share.Equal(c.From.Share) ||
		c.To.Access != c.From.Access || c.To.Failover != c.From.Failover)
}

// Relocates reports whether an existing volume gets another server or path.
func (c *SharingChange) Relocates() bool {
	return c.From.Share != nil && c.From.Share.String() != c.To.Share.String()
}

// NeedsUnused reports whether the servers refuse the change while an allocation uses the volume.
func (c *SharingChange) NeedsUnused() bool {
	return !c.New && (c.Relocates() || c.From.Access != c.To.Access || c.From.Share.ReadOnly() != c.To.Share.ReadOnly())
}

// StorageArgs returns the flags of `cluster volume create` or, with a Share, `cluster volume register`
// that select the volume's storage. They have placeholders for the credentials.
func (v *Volume) StorageArgs() (args []string) {
	add := func(flag, value string) {
		if value != "" {
			args = append(args, flag, value)
		}
	}
	if v.Share != nil {
		add("-share", v.Share.String())
		add("-option", strings.Join(v.Share.Options, ","))
		if v.Share.HasCredentials() {
			add("-username", "USER")
		}
	}
	add("-class", v.Class)
	add("-mode", v.Mode)
	add("-access", v.Access)
	add("-failover", string(v.Failover))
	return args
}
