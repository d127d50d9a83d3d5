// This file stores the handovers of host names.

package routes

import (
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/state"
)

// HandoverTTL is how long a project has to make its claim. A forgotten handover must not admit an
// accidental claim months later.
const HandoverTTL = 24 * time.Hour

// Handovers returns those that have not expired.
func Handovers(sn *state.Snapshot, now time.Time) (all []api.Handover, _ error) {
	if text := sn.Meta(metakey.HostHandovers); text != nil {
		if err := json.Unmarshal(text, &all); err != nil {
			return nil, fmt.Errorf("read the handovers of host names: %w", err)
		}
	}
	return slices.DeleteFunc(all, func(h api.Handover) bool { return !now.Before(h.Expires) }), nil
}

// PutHandover returns the swap that replaces the handover of a host name, and drops the expired ones.
func PutHandover(sn *state.Snapshot, handover api.Handover, now time.Time) (state.MetaSwap, error) {
	all, err := Handovers(sn, now)
	if err != nil {
		return state.MetaSwap{}, err
	}
	text, err := json.Marshal(append(slices.DeleteFunc(all, func(h api.Handover) bool { return h.Host == handover.Host }), handover))
	return state.MetaSwap{Key: metakey.HostHandovers, Old: sn.Meta(metakey.HostHandovers), New: text}, err
}
