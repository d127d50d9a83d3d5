// This file implements the encoding with typed fields, which releases up to 0.3.0 cannot read.
//
// Typed fields hold the facts that those releases keep in text: an allocation's desired transition,
// status reasons, a deployment's rollback version, placement reasons, the causes of task events, and
// a volume's restore flag and backup host. The plain encoding omits them, so every server stores the
// same objects, and the accessors in package cluster decode the text instead. Of a node's disk
// failures, it keeps only Node.Impediment, and it omits its anonymous volumes.

package state

import (
	"cmp"
	"maps"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state/internal/codec"
)

// typedFieldsFormat is the first snapshot format with typed fields.
const typedFieldsFormat = 13

// HasTypedFields reports whether a command with typed fields was ever applied to the state.
func (sn *Snapshot) HasTypedFields() bool { return sn.hasTypedFields }

// HasTypedFormat reports whether the state already needs a format with typed fields, so that storing
// them excludes no further release. It reads all jobs.
func (sn *Snapshot) HasTypedFormat() bool {
	return sn.hasTypedFields || sn.jobFormat() >= typedFieldsFormat
}

// withTypedFields is a command whose objects are encoded with their typed fields.
type withTypedFields struct{ Command }

func (f *withTypedFields) kind() Kind { return KindTypedFields }

func (f *withTypedFields) apply(w *writer) (Result, error) {
	had := w.hasTypedFields
	w.hasTypedFields = true
	result, err := f.Command.apply(w)
	w.hasTypedFields = had || err == nil
	return result, err
}

func (f *withTypedFields) encode(e *codec.Encoder) {
	e.Byte(byte(f.Command.kind()))
	e.Byte(versionOf(f.Command))
	e.Typed = true
	f.Command.encode(e)
}

func (f *withTypedFields) decode(d *codec.Decoder) {
	kind, version := Kind(d.Byte()), d.Byte()
	if kind == KindTypedFields {
		d.Fail("%s cannot be nested", kind)
	}
	if d.Err = cmp.Or(d.Err, checkDecodable(kind, version)); d.Err != nil {
		return
	}
	f.Command, d.Version, d.Typed = kinds[kind].make(), version, true
	f.Command.decode(d)
}

// Flags of an encoded desired transition.
const (
	transitionReschedule = 1 << iota
	transitionNoShutdownDelay
	transitionScaleDown
)

func encodeTransition(e *codec.Encoder, t cluster.DesiredTransition) {
	flags := byte(0)
	for i, set := range [...]bool{t.Reschedule, t.NoShutdownDelay, t.ScaleDown} {
		if set {
			flags |= 1 << i
		}
	}
	if e.TypedField(flags != 0) {
		e.Byte(flags)
	}
}

func decodeTransition(d *codec.Decoder) cluster.DesiredTransition {
	if !d.Typed {
		return cluster.DesiredTransition{}
	}
	flags := d.Byte()
	return cluster.DesiredTransition{
		Reschedule:      flags&transitionReschedule != 0,
		NoShutdownDelay: flags&transitionNoShutdownDelay != 0,
		ScaleDown:       flags&transitionScaleDown != 0,
	}
}

func encodeMetrics(e *codec.Encoder, metrics map[string]cluster.AllocMetric) {
	stored := maps.Clone(metrics)
	for group, m := range stored {
		if !e.TypedField(len(m.PlacementReasons) > 0) {
			m.PlacementReasons = nil
			stored[group] = m
		}
	}
	e.JSON(stored)
}

// encodeVolume always writes the backup host, policy and history, which have no other form; see Needs.
func encodeVolume(e *codec.Encoder, v *cluster.Volume) {
	stored := *v
	dropManagedFields(&stored)
	if !e.TypedField(v.RestoreTarget) {
		stored.RestoreTarget = false
	}
	e.JSON(&stored)
}
