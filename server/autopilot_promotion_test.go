package server

import (
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/armon/go-metrics"
)

// promotionRaceSink makes one server respond early and another late. Once the early server is
// added, the leader is paused after it dispatches the next configuration entry and before it updates
// the voters, until the early server has responded. The late server's responses count only after that.
// Raft emits metrics at all these points, which is the only hook available.
type promotionRaceSink struct {
	metrics.BlackholeSink
	early, late string
	answers     chan struct{} // receives once for each AppendEntries request that the early server handled

	mu    sync.Mutex
	added bool          // the early server is in the configuration
	held  chan struct{} // nil before the entry; closed when the late server's responses count
}

func (s *promotionRaceSink) SetGaugeWithLabels(key []string, _ float32, _ []metrics.Label) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch strings.Join(key, " ") {
	case "raft leader dispatchNumLogs":
		// Only a configuration entry ends the hold. Any other entry needs the late server to commit.
		if s.added && s.held == nil && strings.Contains(string(debug.Stack()), "appendConfigurationEntry") {
			s.held = make(chan struct{})
		}
	case "raft peers":
		if s.held != nil {
			select {
			case <-s.held:
			default:
				close(s.held)
			}
		}
	}
}

func (s *promotionRaceSink) AddSampleWithLabels(key []string, _ float32, labels []metrics.Label) {
	of := func(server string) bool {
		return slices.Contains(labels, metrics.Label{Name: "peer_id", Value: server})
	}
	s.mu.Lock()
	if name := strings.Join(key, " "); name == "raft replication appendEntries rpc" && of(s.early) {
		s.added = true
		s.mu.Unlock()
		select {
		case s.answers <- struct{}{}:
		default:
		}
		return
	} else if s.held == nil || name != "raft leader dispatchLog" && !(name == "raft replication appendEntries rpc" && of(s.late)) {
		s.mu.Unlock()
		return
	} else if held := s.held; name != "raft leader dispatchLog" {
		s.mu.Unlock()
		<-held
		return
	}
	held := s.held
	s.mu.Unlock()
	for range 5 { // older responses, the one for the entry, and one more that shows it was processed
		select {
		case <-held: // a later entry
			return
		case <-s.answers:
		case <-time.After(5 * time.Second):
			return
		}
	}
}

// A server whose vote is needed for its own promotion may respond before the leader counts it as a
// voter. Raft ignores that response and would wait for the next write, which can take hours in an
// idle cluster.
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
	sink.mu.Lock()
	defer sink.mu.Unlock()
	if sink.held == nil {
		t.Error("the leader was never paused")
	}
}
