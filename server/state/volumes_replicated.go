// This file stores the state of replicated volumes.

package state

import (
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/storage/arbiter"
	"github.com/cluster/cluster/server/state/internal/codec"
)

// SwapVolumes creates or replaces volumes with their replication or sharing state, and stops
// allocations. It fails like [UpsertVolume], and then changes nothing.
type SwapVolumes struct {
	At        int64
	RequestID string
	// Volumes have the ModifyIndex of the stored volume, or 0 if it must not exist. At most one may
	// become replicated. A SettingsIndex of 0 marks a change of settings.
	Volumes []*cluster.Volume
	Stops   []cluster.Stop
	Evals   []cluster.Evaluation
}

func (s *SwapVolumes) kind() Kind      { return KindSwapVolumes }
func (s *SwapVolumes) at() int64       { return s.At }
func (s *SwapVolumes) request() string { return s.RequestID }

func (s *SwapVolumes) apply(w *writer) (Result, error) {
	for _, v := range s.Volumes {
		if err := w.checkVolumeWrite(v, v.ModifyIndex); err != nil {
			return Result{}, err
		}
	}
	w.hasTypedFields = true // older releases would load the volumes as local ones
	for _, v := range s.Volumes {
		old, exists := w.volumes.Get(v.ID)
		if !isManaged(v) {
			v.SettingsIndex = 0
		} else if !exists || !isManaged(old) || v.SettingsIndex == 0 {
			v.SettingsIndex = w.index
		}
		changesState := !exists || old.State != v.State
		if changesState { // otherwise reports would hide an overdue backup or deletion
			v.ModifyTime = w.at
		}
		w.putVolume(v)
		if changesState || old.CapacityBytes != v.CapacityBytes || generationOf(old) != generationOf(v) || old.StorageClass() != v.StorageClass() {
			w.recordChange(Change{Object: v})
		}
	}
	for i := range s.Stops {
		w.stopAlloc(&s.Stops[i])
	}
	w.putEvals(s.Evals)
	return Result{}, nil
}

func generationOf(v *cluster.Volume) uint64 {
	if v.Replication == nil {
		return 0
	}
	return v.Replication.Generation
}

func shareMinor(a, b *cluster.Volume) bool {
	return a.Replication != nil && b.Replication != nil && a.Replication.Minor == b.Replication.Minor
}

// distrustReplicas marks the replicas of a restored state as unreported. The cluster's epoch stays the
// same, so each generation skips those that can have been used since the snapshot.
func (w *writer) distrustReplicas() {
	for _, v := range slices.Collect(w.volumes.Values()) {
		if r := v.Replication; r != nil {
			next := *v
			next.Replication, next.NodeID = arbiter.InEpoch(r, ^r.Epoch), r.Primary
			next.Replication.Epoch, next.Replication.Generation = r.Epoch, r.Generation+w.index
			next.ModifyIndex = w.index
			w.volumes.Set(v.ID, &next)
		}
	}
}

func (s *SwapVolumes) encode(e *codec.Encoder) {
	e.Bytes(s.RequestID)
	codec.EncodeSlice(e, s.Volumes, func(v **cluster.Volume) { e.JSON(*v) })
	encodeStops(e, s.Stops)
	encodeEvals(e, s.Evals)
}

func (s *SwapVolumes) decode(d *codec.Decoder) {
	s.At = d.Base
	s.RequestID = string(d.Bytes())
	s.Volumes = codec.DecodeSlice(d, func(v **cluster.Volume) {
		*v = new(cluster.Volume)
		d.JSON(*v)
	})
	s.Stops = decodeStops(d)
	s.Evals = decodeEvals(d)
}
