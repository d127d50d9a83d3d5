// This file implements deleting evaluations at an operator's request.

package state

import (
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/state/internal/codec"
)

// DeleteEvals deletes evaluations of any status, and ignores unknown IDs. It fails with CodeRejected
// unless the evaluation broker is paused. Result.Reaped counts the deleted evaluations.
type DeleteEvals struct {
	At        int64
	RequestID string
	IDs       []cluster.ID
}

// ErrBrokerEnabled rejects deleting evaluations while they are being scheduled.
var ErrBrokerEnabled = cluster.Errorf(cluster.CodeRejected,
	"delete evaluations: the eval broker is enabled: pause it first with `cluster operator scheduler set-config -pause-eval-broker=true`")

func (de *DeleteEvals) kind() Kind      { return KindDeleteEvals }
func (de *DeleteEvals) at() int64       { return de.At }
func (de *DeleteEvals) request() string { return de.RequestID }

func (de *DeleteEvals) apply(w *writer) (Result, error) {
	// Only this field is decoded, so that all versions agree whatever else is stored.
	config, _, _ := readMeta[struct{ PauseEvalBroker bool }](&w.stateData, metakey.Scheduler)
	if config == nil || !config.PauseEvalBroker {
		return Result{}, ErrBrokerEnabled
	}
	var result Result
	for _, id := range de.IDs {
		if eval, ok := w.evals.Get(id); ok {
			w.deleteEval(eval)
			result.Reaped++
		}
	}
	return result, nil
}

func (de *DeleteEvals) encode(e *codec.Encoder) {
	e.Bytes(de.RequestID)
	codec.EncodeIDs(e, de.IDs)
}

func (de *DeleteEvals) decode(d *codec.Decoder) {
	de.At, de.RequestID, de.IDs = d.Base, string(d.Bytes()), codec.DecodeIDs(d)
}
