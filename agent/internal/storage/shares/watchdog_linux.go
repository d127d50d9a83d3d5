// This file has the supervisor's watchdog guard the claims of single writers.

package shares

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/cluster/cluster/agent/supervise"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// Supervisor is the part of *supervise.Client that a Manager uses.
type Supervisor interface {
	Watchdog(context.Context, supervise.WatchdogUpdate) (time.Duration, error)
}

// WatchdogConfig selects the host's watchdog. The zero value disables it.
type WatchdogConfig struct {
	Device  string
	Timeout time.Duration
}

// armedWatchdog is what the supervisor guarantees for a volume. It outlasts a change of the configuration.
type armedWatchdog struct {
	Spec       supervise.WatchdogSpec
	ResetAfter time.Duration
}

// Flush implements supervise.Config.Flush. The writers are gone, so a share that is no longer mounted, as
// during a shutdown of the host, has no cache either.
func Flush(argument json.RawMessage) error {
	var r request
	if err := json.Unmarshal(argument, &r); err != nil {
		return err
	}
	if err := r.flush(); !errors.Is(err, errDetached) {
		return err
	}
	return nil
}

// Renew implements [work.Shares].
func (m *Manager) Renew(ctx context.Context, sent time.Duration) {
	m.leaseSent.Store(int64(sent))
	if !m.IsArmed() {
		return
	}
	if _, err := m.Supervisor.Watchdog(ctx, supervise.WatchdogUpdate{Sent: sent}); err != nil {
		m.Logger.Warn("cannot report the lease renewal to the supervisor; the writers of shared volumes may be killed", "err", err)
	}
}

// IsArmed implements [work.Shares].
func (m *Manager) IsArmed() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, c := range m.controllers {
		if c.saved.Watchdog != nil {
			return true
		}
	}
	return false
}

// watchdogSpecLocked describes the volume's writers. joining adds the user that is being admitted.
func (c *controller) watchdogSpecLocked(joining *user) supervise.WatchdogSpec {
	spec := supervise.WatchdogSpec{Device: c.Watchdog.Device, Timeout: c.Watchdog.Timeout, After: cluster.ShareLease}
	if armed := c.saved.Watchdog; armed != nil {
		spec.Device, spec.Timeout = armed.Spec.Device, armed.Spec.Timeout
	}
	agentWrites := slices.ContainsFunc(slices.Collect(maps.Keys(c.leases)), func(l *lease) bool { return l.mode.Writes() })
	for id, mode := range c.saved.Allocs {
		if mode.Writes() {
			spec.Allocs = append(spec.Allocs, id.String())
		}
	}
	if joining != nil && joining.mode.Writes() && joining.alloc.IsZero() {
		agentWrites = true
	} else if joining != nil && joining.mode.Writes() {
		spec.Allocs = append(spec.Allocs, joining.alloc.String())
	}
	spec.Allocs = slices.Compact(slices.Sorted(slices.Values(spec.Allocs)))
	if at := c.saved.Opened; at != nil && !agentWrites {
		spec.Flush, _ = json.Marshal(c.flushRequest(at)) // it has only strings and numbers
	}
	return spec
}

// user is an allocation, or with a zero ID an operation, and the claim that it needs.
type user struct {
	alloc cluster.ID
	mode  cluster.ClaimMode
}

// arm has the watchdog cover a user before it gets its claim. If the device cannot be used, a new claim
// does without it, and so never expires. The caller holds the turn.
func (c *controller) arm(ctx context.Context, joining *user) error {
	c.mu.Lock()
	armed, spec, dirty := c.saved.Watchdog, c.watchdogSpecLocked(joining), c.saved.Held.Writes()
	c.mu.Unlock()
	switch {
	case armed == nil && (c.Watchdog.Device == "" || joining == nil || joining.mode != cluster.ClaimSingleNode):
		return nil
	case armed != nil && (joining == nil || !joining.mode.Writes()) && reflect.DeepEqual(spec, armed.Spec):
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	resetAfter, err := c.Supervisor.Watchdog(ctx, supervise.WatchdogUpdate{Sent: time.Duration(c.leaseSent.Load()), Volume: c.id.String(), Remove: !dirty, Arm: &spec})
	switch expired := errors.Is(err, supervise.ErrFenced); {
	case expired && (joining == nil || !joining.mode.Writes()): // its writers are being killed
		return nil
	case expired:
		return cluster.Errorf(cluster.CodeUnavailable, "this node has lost contact with the servers, and must first release its claim")
	case err != nil && (armed != nil || ctx.Err() != nil):
		return cluster.Errorf(cluster.CodeUnavailable, "update the watchdog: %w", err)
	case err != nil:
		c.log.Error("cannot use the watchdog, so a shared volume will not fail over by itself", "err", err)
		return nil
	}
	c.mu.Lock()
	c.saved.Watchdog = &armedWatchdog{spec, resetAfter}
	c.mu.Unlock()
	return c.save()
}

// disarm ends the watchdog's guard. The caller holds the turn.
func (c *controller) disarm(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if _, err := c.Supervisor.Watchdog(ctx, supervise.WatchdogUpdate{Volume: c.id.String(), Remove: true}); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.saved.Watchdog = nil
	return nil
}

// grant returns the request for a claim, with what the watchdog guarantees.
func (c *controller) grant(mode cluster.ClaimMode) *api.ClaimGrant {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.saved.Watchdog == nil {
		return &api.ClaimGrant{Mode: mode}
	}
	return &api.ClaimGrant{Mode: mode, Watchdog: c.saved.Watchdog.ResetAfter}
}
