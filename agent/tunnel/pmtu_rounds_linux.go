// This file schedules the rounds of path MTU discovery between reconciles.

package tunnel

import (
	"fmt"
	"time"
)

// nextRound returns a channel that fires when probeRound is due, or nil while no device is open.
func (r *runner) nextRound() <-chan time.Time {
	if r.device == nil {
		return nil
	}
	return time.After(time.Until(r.roundAt))
}

// probeRound advances all MTU searches by one round and reports whether an MTU changed. The next
// reconcile applies it to the route.
func (r *runner) probeRound() bool {
	now := time.Now()
	r.roundAt = now.Add(pmtuCheckInterval)
	have, err := r.device.read()
	if err != nil {
		return false // the next reconcile sees the same error and repairs it
	}
	var replies []probe
	if r.prober != nil {
		replies = r.prober.readReplies()
	}
	send, changed := r.paths.advance(have, r.peers, replies, now)
	for _, p := range changed {
		if mtu := r.paths[p.key].mtu; mtu < MTU {
			r.config.Log.Info(fmt.Sprintf("the path to a node drops large packets; lowered the MTU for allocations to %d", mtu), "peer", p.name)
		} else {
			r.config.Log.Info("the path to a node carries large packets again; restored the MTU", "peer", p.name)
		}
	}
	if len(send) == 0 {
		r.closeProber()
	} else if r.sendProbes(send) {
		r.roundAt = time.Now().Add(probeInterval)
	}
	return len(changed) > 0
}

// sendProbes reports whether the probes could be sent. The tunnel works without them on nearly
// every path.
func (r *runner) sendProbes(probes []probe) bool {
	if r.prober == nil {
		var err error
		if r.prober, err = openProber(r.config.Link, probes[0].peer); err != nil {
			if !r.probeWarned {
				r.config.Log.Warn("cannot detect a low path MTU to other nodes; give the agent CAP_NET_RAW", "err", err)
			}
			r.probeWarned = true
			return false
		}
	}
	r.prober.send(probes)
	return true
}

func (r *runner) closeProber() {
	if r.prober != nil {
		r.prober.close()
		r.prober = nil
	}
}
