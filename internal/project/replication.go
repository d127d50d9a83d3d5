// This file decides how the replication of a project's volume changes.

package project

import "github.com/cluster/cluster/cluster"

// Replication has a volume's replication settings. A local volume has one replica, and no size.
type Replication struct {
	cluster.ReplicationSpec
	Size int64 `json:",omitempty"` // in bytes
}

// Replicated reports whether r, which can be nil, has two replicas.
func (r *Replication) Replicated() bool { return r != nil && r.Replicas > 1 }

// ReplicationChange creates a replicated volume, or converts, grows or reconfigures an existing one.
type ReplicationChange struct {
	From, To      Replication
	SecondaryName string `json:",omitempty"` // of To.PreferSecondary
}

// Converts reports whether the change makes a local volume replicated, or the reverse.
func (c *ReplicationChange) Converts() bool { return c.From.Replicated() != c.To.Replicated() }

// ChangeReplication returns the change from have to want, or nil. A volume stays at least minSize,
// and keeps the settings that want omits.
func ChangeReplication(have, want Replication, minSize int64) *ReplicationChange {
	if want.Replicated() {
		want.Size = max(want.Size, minSize)
	}
	if _, changed := have.Updated(want.ReplicationSpec); !changed && have.Replicated() == want.Replicated() && have.Size == want.Size {
		return nil
	}
	return &ReplicationChange{From: have, To: want}
}
