// This file collects the timings and counters that the Raft and memberlist libraries emit.

package metrics

import (
	"math"
	"slices"
	"sync"
	"time"

	gometrics "github.com/armon/go-metrics"

	"github.com/cluster/cluster/cluster/figure"
)

// libraryMetric describes a metric of a library that is served.
type libraryMetric struct {
	key        []string // as the library emits it
	name, help string   // without the prefix nomad_
	kind       libraryKind
}

type libraryKind uint8

const (
	kindSummary libraryKind = iota
	kindCounter
	kindGauge
)

// libraryMetrics are the metrics that are kept. The libraries emit many more, some for each peer.
var libraryMetrics = []libraryMetric{
	{[]string{"memberlist", "gossip"}, "memberlist_gossip", "Time to send one round of gossip, in milliseconds.", kindSummary},
	{[]string{"raft", "apply"}, "raft_apply", "Entries that this server submitted as leader.", kindCounter},
	{[]string{"raft", "commitTime"}, "raft_commitTime", "Time until the leader committed an entry, in milliseconds.", kindSummary},
	{[]string{"raft", "fsm", "applyBatch"}, "raft_fsm_apply", "Time to apply a batch of entries to the state, in milliseconds.", kindSummary},
	{[]string{"raft", "leader", "dispatchLog"}, "raft_leader_dispatchLog", "Time for the leader to write entries to disk, in milliseconds.", kindSummary},
	{[]string{"raft", "leader", "dispatchNumLogs"}, "raft_leader_dispatchNumLogs", "Entries in the leader's latest write to disk.", kindGauge},
	{[]string{"raft", "leader", "lastContact"}, "raft_leader_lastContact", "Time since the leader last reached a follower, in milliseconds.", kindSummary},
	{[]string{"raft", "rpc", "appendEntries"}, "raft_rpc_appendEntries", "Time for a follower to process a request of the leader, in milliseconds.", kindSummary},
	{[]string{"raft", "state", "candidate"}, "raft_state_candidate", "Times that this server started an election.", kindCounter},
	{[]string{"raft", "state", "follower"}, "raft_state_follower", "Times that this server became a follower.", kindCounter},
	{[]string{"raft", "state", "leader"}, "raft_state_leader", "Times that this server became the leader.", kindCounter},
	{[]string{"raft", "transition", "heartbeat_timeout"}, "raft_transition_heartbeat_timeout", "Times that this server lost contact with the leader.", kindCounter},
	{[]string{"raft", "transition", "leader_lease_timeout"}, "raft_transition_leader_lease_timeout", "Times that this server stepped down because it could not reach a quorum.", kindCounter},
}

const (
	// Quantiles cover the latest recentValues values that are at most recentAge old.
	recentValues = 256
	recentAge    = time.Minute
)

// librarySink implements the sink interface of go-metrics. It is safe for concurrent use.
type librarySink struct {
	gometrics.BlackholeSink

	mu     sync.Mutex
	series []librarySeries // in the order of libraryMetrics
}

type librarySeries struct {
	count  uint64
	sum    float64      // for a gauge, its value
	recent []timedValue // a ring; summaries only
}

type timedValue struct {
	at    time.Time
	value float64
}

func newLibrarySink() *librarySink {
	return &librarySink{series: make([]librarySeries, len(libraryMetrics))}
}

// processSink is shared by all agents of a process, because the libraries emit to a global.
var processSink = sync.OnceValue(func() *librarySink {
	sink := newLibrarySink()
	gometrics.NewGlobal(&gometrics.Config{FilterDefault: true, TimerGranularity: time.Millisecond}, sink) // never fails
	return sink
})

// CollectLibraries starts to collect the libraries' metrics. Further calls do nothing.
func CollectLibraries() { processSink() }

// Libraries returns the metrics of memberlist and, on a server, of Raft.
func Libraries(host string, server bool) []figure.Sample {
	return processSink().samples(host, server, time.Now())
}

// SetGaugeWithLabels records a gauge. Like the next two methods, it ignores the labels.
func (s *librarySink) SetGaugeWithLabels(key []string, value float32, _ []gometrics.Label) {
	s.record(key, value)
}

// IncrCounterWithLabels adds to a counter.
func (s *librarySink) IncrCounterWithLabels(key []string, value float32, _ []gometrics.Label) {
	s.record(key, value)
}

// AddSampleWithLabels adds a value to a summary.
func (s *librarySink) AddSampleWithLabels(key []string, value float32, _ []gometrics.Label) {
	s.record(key, value)
}

func (s *librarySink) record(key []string, value float32) {
	i := slices.IndexFunc(libraryMetrics, func(m libraryMetric) bool { return slices.Equal(m.key, key) })
	if i < 0 {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	series := &s.series[i]
	switch libraryMetrics[i].kind {
	case kindGauge:
		series.sum = 0
	case kindSummary:
		if len(series.recent) < recentValues {
			series.recent = append(series.recent, timedValue{})
		}
		series.recent[series.count%recentValues] = timedValue{time.Now(), float64(value)}
	}
	series.count++
	series.sum += float64(value)
}

func (s *librarySink) samples(host string, server bool, now time.Time) (all []figure.Sample) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, m := range libraryMetrics {
		if !server && m.key[0] == "raft" {
			continue
		}
		sample := figure.Sample{Name: "nomad_" + m.name, Help: m.help, Total: m.kind == kindCounter, Value: s.series[i].sum, Labels: hostLabel(host)}
		if m.kind == kindSummary {
			sample.Summary = s.series[i].summary(now)
		}
		all = append(all, sample)
	}
	return all
}

func (s *librarySeries) summary(now time.Time) *figure.Summary {
	var values []float64
	for _, v := range s.recent {
		if now.Sub(v.at) <= recentAge {
			values = append(values, v.value)
		}
	}
	slices.Sort(values)
	summary := &figure.Summary{Count: s.count, Sum: s.sum}
	for _, fraction := range []float64{.5, .9, .99} {
		value := math.NaN()
		if len(values) > 0 {
			value = values[int(math.Ceil(fraction*float64(len(values))))-1]
		}
		summary.Quantiles = append(summary.Quantiles, figure.Quantile{Fraction: fraction, Value: value})
	}
	return summary
}
