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
	"github.com/cluster/cluster/scheduler"
	"github.com/cluster/cluster/server/state"
)

// Config is what a planner needs of the server around it. All of it is needed, and all functions may be called concurrently.
type Config struct {
	Store *state.Store // the server's copy of the state
	// Snapshot is the newest state that may be planned on. It blocks while the server changes the state in several steps that belong together.
	Snapshot func() *state.Snapshot
	// Apply commits a command and returns what came of it, with the error that refused it.
	Apply func(context.Context, state.Command) (state.Result, error)
	// Acknowledged is the latest that a node may have been told that its lease is renewed.
	Acknowledged func(cluster.ID) time.Time
	// Members is what gossip knows of all nodes; nothing if this server is alone.
	Members func() map[cluster.ID]cluster.Member
	// MembersChanged is closed when gossip knows something new; nil if this server is alone.
	MembersChanged func() <-chan struct{}
	// Understood is nil if all servers have said that they understand the kind of command, and so whatever came with it.
	Understood func(state.Kind) error
	// Measure asks the node of an allocation what its tasks use.
	Measure func(context.Context, *cluster.Allocation) (cluster.AllocResourceUsage, error)
	// Count asks an ingress what people have asked for there.
	Count func(context.Context, cluster.ID) (cluster.IngressCount, error)
	// Services is where the services of the cluster listen that the host of an address names; nothing for other hosts.
	Services func(host string) []netip.AddrPort
	// Persevere runs a part of the leader's work until it is done or the context ends. One that fails begins anew.
	Persevere func(ctx context.Context, what string, part func(context.Context) error)
	Logger    *slog.Logger
}

// Planner plans the work of a cluster while its server leads. Its methods may be called concurrently, but for Run.
type Planner struct {
	config        Config
	store         *state.Store
	logger        *slog.Logger
	overlay       planOverlay
	scheduleFn    func(scheduler.Input) cluster.Plan // scheduler.Schedule
	autoscaler    atomic.Pointer[autoscaler]         // of the term, nil before the first
	metricsClient *http.Client                       // for figures of others
	ingressStats  ingressStats
}

// New returns a planner that does nothing yet.
func New(c Config) *Planner {
	return &Planner{config: c, store: c.Store, logger: c.Logger, scheduleFn: scheduler.Schedule, metricsClient: newMetricsClient(c.Services)}
}

// Run does all that a leader does about work, for a term: until ctx ends.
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

// randomSeed draws the random bytes that identities are made from.
func randomSeed() (seed [16]byte) {
	rand.Read(seed[:])
	return seed
}
