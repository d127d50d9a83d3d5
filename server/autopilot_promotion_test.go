package server

import (
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/armon/go-metrics"
)

// promotionRaceSink makes one server answer early and another late. Once the early one has a seat, the next entry is held up at the leader between
// the moment at which it is on its way and the one at which the leader knows who votes by it, until the early one has answered; what the
// late one answers counts after that. Raft measures at all these places, and that is the only way to be there.
type promotionRaceSink struct {
	metrics.BlackholeSink
	early, late string
	answers     chan struct{} // one for each time the early one took entries, or none

	mu    sync.Mutex
	added bool          // the early one has a seat
	held  chan struct{} // nil before the entry; closed when the late one's answers count
}

func (h *promotionRaceSink) SetGaugeWithLabels(key []string, _ float32, _ []metrics.Label) {
	h.mu.Lock()
	defer h.mu.Unlock()
	switch strings.Join(key, " ") {
	case "raft leader dispatchNumLogs":
		if h.added && h.held == nil {
			h.held = make(chan struct{})
		}
	case "raft peers":
		if h.held != nil {
			select {
			case <-h.held:
			default:
				close(h.held)
			}
		}
	}
}

func (h *promotionRaceSink) AddSampleWithLabels(key []string, _ float32, labels []metrics.Label) {
	of := func(server string) bool {
		return slices.Contains(labels, metrics.Label{Name: "peer_id", Value: server})
	}
	h.mu.Lock()
	if name := strings.Join(key, " "); name == "raft replication appendEntries rpc" && of(h.early) {
		h.added = true
		h.mu.Unlock()
		select {
		case h.answers <- struct{}{}:
		default:
		}
		return
	} else if h.held == nil || name != "raft leader dispatchLog" && !(name == "raft replication appendEntries rpc" && of(h.late)) {
		h.mu.Unlock()
		return
	} else if held := h.held; name != "raft leader dispatchLog" {
		h.mu.Unlock()
		<-held
		return
	}
	held := h.held
	h.mu.Unlock()
	for range 5 { // older answers, the one for the entry, and one more, by which that one has been taken in
		select {
		case <-held: // a later entry
			return
		case <-h.answers:
		case <-time.After(5 * time.Second):
			return
		}
	}
}

// TestPromotionCommitsWithoutFurtherWrites: a server whose vote is needed for its own promotion may answer before the leader counts its vote.
// Raft forgets that answer, and would wait for the next change: in a quiet cluster for hours.
func TestPromotionCommitsWithoutFurtherWrites(t *testing.T) {
	// Not parallel: the metrics sink is global.
	r, a, b, c := startThreeServers(t)
	c.stop()
	sink := &promotionRaceSink{early: serverID(4).String(), late: b.id.String(), answers: make(chan struct{}, 1)}
	settings := metrics.DefaultConfig("")
	settings.EnableHostname, settings.EnableRuntimeMetrics = false, false
	_, err := metrics.NewGlobal(settings, sink)
	r.must(err)
	t.Cleanup(func() { metrics.NewGlobal(settings, &metrics.BlackholeSink{}) })
	d := r.start(4)
	r.eventually("the new server's vote", func() bool {
		voters := a.Progress().Voters
		return slices.Contains(voters, d.id) && !slices.Contains(voters, c.id)
	})
}
