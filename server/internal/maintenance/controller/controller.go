// This file observes the cluster, and carries out the decisions.

package controller

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"net/url"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/maintenance"
	"github.com/cluster/cluster/server/planner"
	"github.com/cluster/cluster/server/state"
)

// Controller connects the decisions to a server. All fields are required. Its methods must be called on
// the leader, and are safe for concurrent use.
type Controller struct {
	Store *state.Store
	// Apply commits a user's request. ApplyAll commits the loop's commands as one entry.
	Apply    func(context.Context, state.Command) (state.Result, error)
	ApplyAll func(context.Context, []state.Command) ([]state.Result, error)
	Members  func() map[cluster.ID]cluster.Member
	Removed  func(cluster.ID) bool
	Health   func(context.Context) (*api.AutopilotHealth, error)
	Transfer func(to cluster.ID) (*api.TransferResponse, error)
	CallNode func(ctx context.Context, node cluster.ID, method, url string, body []byte, out any) error
	Planner  Planner
	// NodeEvals returns evaluations of the jobs that a change of the node affects.
	NodeEvals func(*state.Snapshot, *cluster.Node, time.Time) []cluster.Evaluation
	Logger    *slog.Logger
}

const (
	// stepInterval is the time between two steps, and so the resolution of downtimes. idleInterval applies
	// while the loop waits only for a user.
	stepInterval, idleInterval = 250 * time.Millisecond, 2 * time.Second
	// A query of a host's boot delays the step by at most queryTimeout.
	queryTimeout, rebootTimeout = 2 * time.Second, 30 * time.Second
	maxQueries                  = 32 // at a time
)

// observe queries the servers' health, and the boots of the nodes that selected returns. unreachable has
// the errors of the latter.
func (c *Controller) observe(ctx context.Context, selected func(*step) []cluster.ID) (o observation, unreachable map[cluster.ID]error, err error) {
	health, err := c.Health(ctx)
	if err != nil {
		return o, nil, fmt.Errorf("query the servers: %w", err)
	}
	o = observation{sn: c.Store.Snapshot(), members: c.Members(), servers: health.Servers, boots: map[cluster.ID]*api.HostBoot{},
		removed: c.Removed, planner: c.Planner, nodeEvals: c.NodeEvals}
	unreachable = map[cluster.ID]error{}
	var mu sync.Mutex
	var queries errgroup.Group
	queries.SetLimit(maxQueries)
	for _, node := range selected(newStep(o)) {
		if o.members != nil && o.members[node].State != cluster.MemberAlive {
			continue
		}
		queries.Go(func() error {
			ctx, cancel := context.WithTimeout(ctx, queryTimeout)
			defer cancel()
			boot := new(api.HostBoot)
			err := c.CallNode(ctx, node, api.HostBootRead.Method, api.HostBootRead.Path+"?node_id="+node.String(), nil, boot)
			mu.Lock()
			defer mu.Unlock()
			if unreachable[node] = err; err == nil {
				o.boots[node] = boot
			}
			return nil
		})
	}
	_ = queries.Wait() // the errors are in unreachable
	o.sn, o.now = c.Store.Snapshot(), time.Now().Round(0).UTC()
	return o, unreachable, nil
}

// watchedNodes returns the nodes whose boots the next step depends on.
func (s *step) watchedNodes() (nodes []cluster.ID) {
	for _, m := range s.records.Nodes {
		if m.Phase != api.MaintenanceRecovering {
			nodes = append(nodes, m.NodeID)
		}
	}
	if host := hostWith(s.records.Reboot, api.RebootPending); host != nil {
		nodes = append(nodes, host.NodeID)
	}
	return nodes
}

func isRunning(r *api.Reboot) bool { return r != nil && r.Status == api.RebootRunning }

// Run advances the records until ctx is done or a commit fails. Without any, it only waits.
func (c *Controller) Run(ctx context.Context) error {
	var refused map[cluster.ID]error
	for ctx.Err() == nil {
		sn := c.Store.Snapshot()
		if records := maintenance.Read(sn); len(records.Nodes) == 0 && !isRunning(records.Reboot) {
			planner.Await(ctx, c.Store, sn.Index(), time.Time{}, nil, maintenance.Changed())
			continue
		}
		o, _, err := c.observe(ctx, (*step).watchedNodes)
		if err != nil {
			return err
		}
		o.refused = refused
		s := decide(o)
		if err := c.commit(ctx, s); err != nil {
			return err
		}
		refused = c.call(ctx, s)
		timeutil.Sleep(ctx, stepInterval)
		if s.isIdle() {
			planner.Await(ctx, c.Store, o.sn.Index(), time.Now().Add(idleInterval), nil, maintenance.Changed(), state.TableKey(state.Nodes))
		}
	}
	return nil
}

// isIdle reports whether all records wait for a user, or for a host that is late.
func (s *step) isIdle() bool {
	for _, m := range s.records.Nodes {
		if m.Phase != api.MaintenanceReady && !m.Expired {
			return false
		}
	}
	return !isRunning(s.records.Reboot)
}

func (c *Controller) commit(ctx context.Context, s *step) error {
	commands := s.commands
	if swaps, changed := maintenance.Swap(s.sn, s.records); changed {
		commands = append(commands, &state.SwapMeta{At: s.now.UnixNano(), Swaps: swaps})
	}
	if len(commands) == 0 {
		return nil
	}
	results, err := c.ApplyAll(ctx, commands)
	for _, result := range results {
		if cluster.CodeOf(result.Err) != cluster.CodeConflict { // then a request came first, and the next step sees it
			err = cmp.Or(err, result.Err)
		}
	}
	return err
}

// call hands over leadership and reboots a host, as decided. It returns the agent's refusal, if any.
// Other errors are left to the next step, which repeats the call.
func (c *Controller) call(ctx context.Context, s *step) map[cluster.ID]error {
	if !s.successor.IsZero() {
		c.Logger.Info("handing over leadership for maintenance", "node", s.successor)
		if _, err := c.Transfer(s.successor); err != nil {
			c.Logger.Warn("cannot hand over leadership; retrying", "err", err)
			timeutil.Sleep(ctx, idleInterval)
		}
		return nil
	}
	if s.reboot == nil {
		return nil
	}
	node := s.reboot.NodeID
	c.Logger.Info("rebooting the host of a node", "node", node)
	ctx, cancel := context.WithTimeout(ctx, rebootTimeout)
	defer cancel()
	query := url.Values{"node_id": {node.String()}, "boot_id": {s.reboot.BootID}}
	err := c.CallNode(ctx, node, api.HostReboot.Method, api.HostReboot.Path+"?"+query.Encode(), nil, nil)
	if cluster.CodeOf(err) == cluster.CodeRejected {
		return map[cluster.ID]error{node: err}
	}
	return nil
}

// maxAttempts is how often a request is decided if the loop keeps changing the records first.
const maxAttempts = 10

// request stores the records as change leaves them, once per requestID. It returns the state's index.
func (c *Controller) request(ctx context.Context, requestID string, selected func(*step) []cluster.ID, change func(*step, map[cluster.ID]error) error) (uint64, error) {
	if result, repeated := c.Store.Snapshot().CachedResult(requestID, time.Now().UnixNano()); repeated {
		return result.Index, nil
	}
	o, unreachable, err := c.observe(ctx, selected)
	if err != nil {
		return 0, err
	}
	for attempt := 1; ; attempt++ {
		s := newStep(o)
		if err := change(s, unreachable); err != nil {
			return 0, err
		}
		swaps, _ := maintenance.Swap(o.sn, s.records)
		result, err := c.Apply(ctx, &state.SwapMeta{At: o.now.UnixNano(), RequestID: requestID, Swaps: swaps})
		if cluster.CodeOf(err) != cluster.CodeConflict || attempt == maxAttempts {
			return result.Index, err
		}
		o.sn = c.Store.Snapshot()
	}
}

func noNodes(*step) []cluster.ID { return nil }

// Start starts a node's maintenance, or extends it.
func (c *Controller) Start(ctx context.Context, requestID string, node cluster.ID, req api.MaintenanceRequest) (uint64, error) {
	return c.request(ctx, requestID, func(*step) []cluster.ID { return []cluster.ID{node} },
		func(s *step, unreachable map[cluster.ID]error) error {
			return s.requestMaintenance(node, req, unreachable[node])
		})
}

// End ends a node's maintenance.
func (c *Controller) End(ctx context.Context, requestID string, node cluster.ID) (uint64, error) {
	return c.request(ctx, requestID, noNodes, func(s *step, _ map[cluster.ID]error) error { return s.requestEnd(node) })
}

// StartReboot starts a rolling reboot.
func (c *Controller) StartReboot(ctx context.Context, requestID string, req api.RebootRequest) (uint64, error) {
	var seed [16]byte
	rand.Read(seed[:])
	return c.request(ctx, requestID, func(s *step) []cluster.ID { return s.targets(req) },
		func(s *step, unreachable map[cluster.ID]error) error {
			return s.requestReboot(cluster.IDFrom(seed, 0), req, unreachable)
		})
}

// CancelReboot cancels the rolling reboot. A host that is already rebooting stays in maintenance until it
// is back.
func (c *Controller) CancelReboot(ctx context.Context, requestID string) (uint64, error) {
	return c.request(ctx, requestID, noNodes, func(s *step, _ map[cluster.ID]error) error { return s.requestCancel() })
}
