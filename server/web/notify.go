// This file implements the routes of notification channels.

package web

import (
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/internal/notify"
	"github.com/cluster/cluster/server/state"
)

func (h *apiHandler) problemEndpoints() map[api.Route]endpoint {
	return map[api.Route]endpoint{
		api.ProblemsList:  {read: h.listProblems},
		api.IncidentsList: {read: listIncidents},
		api.ChannelsList:  {read: h.listChannels},
		api.ChannelWrite:  {write: h.writeChannel, audit: "write notification channel"},
		api.ChannelDelete: {write: h.deleteChannel, audit: "delete notification channel"},
		api.ChannelTest:   {write: h.testChannel, audit: "test notification channel"},
	}
}

func (h *apiHandler) channelSealer(r *request) (notify.Sealer, error) {
	return h.operatorSealer(r, "notification channels")
}

func (h *apiHandler) listChannels(r *request, sn *state.Snapshot) (readResult, error) {
	_, err := h.channelSealer(r)
	return staticResult(notify.Channels(sn), state.MetasKey(metakey.ChannelPrefix), state.MetasKey(metakey.DeliveryPrefix)), err
}

func (h *apiHandler) writeChannel(r *request) (writeResult, error) {
	sealer, err := h.channelSealer(r)
	if err != nil {
		return writeResult{}, err
	}
	if gate, ok := h.Core.(autopilotOperator); ok { // an older leader would send nothing
		if err := gate.CheckSupported(state.KindNotifications); err != nil {
			return writeResult{}, cluster.Errorf(cluster.CodeOf(err), "add notification channel: %w", err)
		}
	}
	replace, err := r.boolParam("replace")
	if err != nil {
		return writeResult{}, err
	}
	var channel api.ChannelRequest
	if err := r.decode("notification channel", &channel); err != nil {
		return writeResult{}, err
	}
	return h.swapOnce(r, func(sn *state.Snapshot) ([]state.MetaSwap, error) {
		return notify.Put(sn, sealer, r.arg, channel, replace)
	})
}

func (h *apiHandler) deleteChannel(r *request) (writeResult, error) {
	if _, err := h.channelSealer(r); err != nil {
		return writeResult{}, err
	}
	return h.swapOnce(r, func(sn *state.Snapshot) ([]state.MetaSwap, error) { return notify.Delete(sn, r.arg) })
}

func (h *apiHandler) testChannel(r *request) (writeResult, error) {
	sealer, err := h.channelSealer(r)
	if err != nil {
		return writeResult{}, err
	}
	if _, repeated := h.cachedResult(r); !repeated {
		if err := notify.Test(r.Context(), h.Core.Snapshot(), sealer, r.arg); err != nil {
			h.recordFailedTest(r, err)
			return writeResult{}, err
		}
	}
	return h.swapOnce(r, func(sn *state.Snapshot) ([]state.MetaSwap, error) {
		swap, err := notify.RecordTest(sn, r.arg, time.Now())
		return []state.MetaSwap{swap}, err
	})
}

// recordFailedTest marks the channel as failing. The entry has no request ID, or a retry of the request
// would seem to succeed.
func (h *apiHandler) recordFailedTest(r *request, testErr error) {
	now := time.Now()
	if swap, ok := notify.RecordFailedTest(h.Core.Snapshot(), r.arg, testErr, now); ok && r.Context().Err() == nil {
		_, _ = h.Core.Apply(r.Context(), &state.SwapMeta{At: now.UnixNano(), Swaps: []state.MetaSwap{swap}}) // the caller gets testErr in any case
	}
}
