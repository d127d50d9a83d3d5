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

func (c *DeleteEvals) kind() Kind      { return KindDeleteEvals }
func (c *DeleteEvals) at() int64       { return c.At }
func (c *DeleteEvals) request() string { return c.RequestID }

func (c *DeleteEvals) apply(w *writer) (Result, error) {
	// Only this field is decoded, so that all versions agree whatever else is stored.
	config, _, _ := readMeta[struct{ PauseEvalBroker bool }](&w.stateData, metakey.Scheduler)
	if config == nil || !config.PauseEvalBroker {
		return Result{}, ErrBrokerEnabled
	}
	var result Result
	for _, id := range c.IDs {
		if eval, ok := w.evals.Get(id); ok {
			w.deleteEval(eval)
			result.Reaped++
		}
	}
	return result, nil
}

func (c *DeleteEvals) encode(e *codec.Encoder) {
	e.Bytes(c.RequestID)
	codec.EncodeIDs(e, c.IDs)
}

func (c *DeleteEvals) decode(d *codec.Decoder) {
	c.At, c.RequestID, c.IDs = d.Base, string(d.Bytes()), codec.DecodeIDs(d)
}
