// This file defines Planner and starts its loops.

package planner

import (
	"context"
	"crypto/rand"
	"log/slog"
	"net/http"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil/hostclock"
	"github.com/cluster/cluster/scheduler"
	"github.com/cluster/cluster/server/state"
)

// Config holds a Planner's dependencies. All fields are required, and all functions must be safe
// for concurrent use.
type Config struct {
	Store *state.Store // the server's copy of the state
	// Snapshot returns the newest state to plan on. It blocks while the server makes a change that
	// takes several steps.
	Snapshot func() *state.Snapshot
	// Apply commits a command and returns its result, or the error that rejected it.
	Apply func(context.Context, state.Command) (state.Result, error)
	// Acknowledged returns the latest time at which a node's lease may have been confirmed to it.
	Acknowledged func(cluster.ID) time.Time
	// Members returns the gossip members, or nil without gossip.
	Members func() map[cluster.ID]cluster.Member
	// MembersChanged returns a channel that is closed when the gossip members change, or nil
	// without gossip.
	MembersChanged func() <-chan struct{}
	// Understood returns nil if all servers have announced support for the command kind, and so for
	// the features released with it.
	Understood func(state.Kind) error
	// Measure queries an allocation's node for the resource usage of its tasks.
	Measure func(context.Context, *cluster.Allocation) (cluster.AllocResourceUsage, error)
	// Count queries a node's ingress for its request counts.
	Count func(context.Context, cluster.ID) (cluster.IngressCount, error)
	// Services resolves a host name to the endpoints of a cluster service. It returns nothing for
	// other hosts.
	Services func(host string) []netip.AddrPort
	// Prometheus holds the headers and the CA for autoscaling queries.
	Prometheus PrometheusAccess
	// Clock tells whether the host's clock can be trusted. If it is nil, it always can.
	Clock *hostclock.Clock
	// ClusterTime returns the median of the servers' clocks. It may be nil.
	ClusterTime func() time.Time
	// Persevere runs a leader task until it finishes or the context is done, and restarts it if it
	// fails.
	Persevere func(ctx context.Context, what string, part func(context.Context) error)
	Logger    *slog.Logger
}

// Planner schedules the cluster's jobs while its server is the leader. Its methods are safe for
// concurrent use, except that only one Run may be active.
type Planner struct {
	config        Config
	store         *state.Store
	logger        *slog.Logger
	overlay       planOverlay
	scheduleFn    func(scheduler.Input) cluster.Plan // scheduler.Schedule
	autoscaler    atomic.Pointer[autoscaler]         // the current term's autoscaler, or nil
	metricsClient *http.Client                       // for external autoscaling metrics
	prometheus    *prometheusClient
	ingressStats  ingressStats
	priorityFloor atomic.Pointer[priorityFloor] // cache of lowestPriority
}

// New returns a planner. It does nothing until Run is called.
func New(c Config) *Planner {
	metricsClient := newMetricsClient(c.Services)
	return &Planner{config: c, store: c.Store, logger: c.Logger, scheduleFn: scheduler.Schedule, metricsClient: metricsClient,
		prometheus: &prometheusClient{access: c.Prometheus, plain: metricsClient}}
}

// Run runs the scheduling loops for one term of leadership, until ctx is done.
func (p *Planner) Run(ctx context.Context) {
	p.overlay.reset()
	var tasks sync.WaitGroup
	for name, task := range map[string]func(context.Context) error{
		"plans":             p.planEvaluations,
		"rollouts":          p.watchDeployments,
		"drains":            p.watchDrains,
		"periodic launches": p.runPeriodic,
		"garbage":           p.runGC,
		"pushed images":     p.replicateImages,
		"scaling":           p.runAutoscaler,
		"sizing":            p.runSizing,
	} {
		tasks.Go(func() { p.config.Persevere(ctx, name, task) })
	}
	tasks.Wait()
}

// randomSeed returns random bytes from which to derive IDs.
func randomSeed() (seed [16]byte) {
	rand.Read(seed[:])
	return seed
}
