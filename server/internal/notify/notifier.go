// This file runs the leader's loops: one that queues messages, and one per channel that delivers them.

package notify

import (
	"bytes"
	"context"
	"crypto/rand"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/internal/problems"
	"github.com/cluster/cluster/server/planner"
	"github.com/cluster/cluster/server/state"
)

// Config configures [Run].
type Config struct {
	Store    *state.Store
	Apply    func(context.Context, state.Command) (state.Result, error)
	Barrier  func(context.Context) error // fails unless this server is the leader of a quorum
	Sealer   Sealer
	Problems func() []api.Problem
	Removal  func(api.Problem) string // see problems.Removal
	Logger   *slog.Logger
	// ReadOnly reports whether Apply fails because of the leader's disk. It may be nil.
	ReadOnly func() bool
}

const (
	// maxPollInterval is the longest time between two looks at the problems, unless computing them
	// would take more than 1/pollCostFactor of a core.
	maxPollInterval = 5 * time.Second
	pollCostFactor  = 20
	// maxPollPause limits that slowdown, because a look also takes long if the host stalls during it.
	maxPollPause  = 30 * time.Second
	maxRetryAfter = time.Hour // the longest delay that a receiver can request
	// A message is dropped if it is older than maxMessageAge, or if maxQueued newer ones wait.
	maxMessageAge = 24 * time.Hour
	maxQueued     = 50
)

// retryBackoff is the delay before a failed attempt is repeated.
var retryBackoff = timeutil.Backoff{Min: 2 * time.Second, Max: 5 * time.Minute}

// notifier is the state of one Run.
type notifier struct {
	Config
	trackers map[string]*tracker // by channel; only queueMessages uses them
	updateMu sync.Mutex          // held during update
	unsaved  unsavedStates
	// send is replaced in tests.
	send func(context.Context, api.ChannelRequest, api.Notification) *sendError
}

// Run sends notifications and heartbeats until ctx, the term of leadership, is done. Without channels
// it only waits for one.
func Run(ctx context.Context, c Config) error {
	return (&notifier{Config: c, send: send}).run(ctx)
}

func (n *notifier) run(ctx context.Context) error {
	for ctx.Err() == nil {
		if err := n.runChannels(ctx); err != nil {
			return err
		}
	}
	return nil
}

// runChannels serves the current channels until they change. That does not interrupt an attempt,
// whose message would then be sent twice.
func (n *notifier) runChannels(term context.Context) error {
	sn := n.Store.Snapshot()
	if err := n.deleteOrphans(term, sn); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(term)
	defer cancel()
	group, ctx := errgroup.WithContext(ctx)
	channels := storedChannels(sn)
	for _, c := range channels {
		loop := n.deliverMessages
		if c.Type == api.ChannelHeartbeat {
			loop = n.sendHeartbeats
		}
		group.Go(func() error { return loop(ctx, term, c) })
	}
	if channels = slices.DeleteFunc(channels, func(c storedChannel) bool { return c.Type == api.ChannelHeartbeat }); len(channels) > 0 {
		group.Go(func() error { return n.queueMessages(ctx, term, channels) })
	}
	before := maps.Collect(sn.Metas(metakey.ChannelPrefix))
	for ctx.Err() == nil && maps.EqualFunc(before, maps.Collect(sn.Metas(metakey.ChannelPrefix)), bytes.Equal) {
		planner.Await(ctx, n.Store, sn.Index(), time.Time{}, nil, state.MetasKey(metakey.ChannelPrefix))
		sn = n.Store.Snapshot()
	}
	cancel()
	return group.Wait()
}

// deleteOrphans deletes the delivery state of channels that a restore has removed.
func (n *notifier) deleteOrphans(ctx context.Context, sn *state.Snapshot) error {
	command := &state.SwapMeta{At: time.Now().UnixNano()}
	for key, value := range sn.Metas(metakey.DeliveryPrefix) {
		if sn.Meta(metakey.ChannelPrefix+strings.TrimPrefix(key, metakey.DeliveryPrefix)) == nil {
			command.Swaps = append(command.Swaps, state.MetaSwap{Key: key, Old: value})
		}
	}
	if len(command.Swaps) == 0 {
		return nil
	}
	_, err := n.Apply(ctx, command)
	return err
}

// update changes a channel's delivery state, unless the channel is gone or change has no effect.
// change is called again after a conflict. While the leader is read-only, the result stays in
// memory, and a later call saves it.
func (n *notifier) update(ctx context.Context, name string, change func(*deliveryState)) error {
	n.updateMu.Lock()
	defer n.updateMu.Unlock()
	for {
		sn := n.Store.Snapshot()
		swap, err := swapDelivery(sn, name, func(d *deliveryState) {
			*d, _ = n.unsaved.read(sn, name)
			change(d)
		})
		if err == nil && sn.Meta(metakey.ChannelPrefix+name) != nil && !bytes.Equal(swap.Old, swap.New) {
			_, err = n.Apply(ctx, &state.SwapMeta{At: time.Now().UnixNano(), Swaps: []state.MetaSwap{swap}})
		}
		switch {
		case err == nil:
			n.unsaved.forget(name)
			return nil
		case n.isReadOnly():
			n.unsaved.keep(name, swap.New)
			return nil
		case cluster.CodeOf(err) != cluster.CodeConflict:
			return err
		}
	}
}

func (n *notifier) isReadOnly() bool { return n.ReadOnly != nil && n.ReadOnly() }

// queueMessages compares the problems with what each channel was told, until ctx is done.
func (n *notifier) queueMessages(ctx, term context.Context, channels []storedChannel) error {
	interval, trackers := maxPollInterval, map[string]*tracker{}
	for _, c := range channels {
		t := &tracker{delay: time.Duration(c.Delay), criticalOnly: c.Severity == api.SeverityCritical}
		if old := n.trackers[c.name]; old != nil {
			t.seen = old.seen
		}
		interval, trackers[c.name] = min(interval, max(t.delay, minDuration)/4), t
	}
	n.trackers = trackers
	for ctx.Err() == nil {
		now, current := time.Now(), n.Problems()
		cost := time.Since(now)
		for _, c := range channels {
			others := slices.DeleteFunc(slices.Clone(current), func(p api.Problem) bool { return p.ID == problems.ChannelProblemID(c.name) })
			if err := n.queueChanges(term, c, others, now); err != nil {
				return err
			}
		}
		timeutil.Sleep(ctx, max(interval, min(pollCostFactor*cost, maxPollPause)))
	}
	return nil
}

func (n *notifier) queueChanges(ctx context.Context, c storedChannel, current []api.Problem, now time.Time) error {
	before, _ := n.unsaved.read(n.Store.Snapshot(), c.name)
	found := n.trackers[c.name].step(before.Open, current, now)
	var messages []api.Notification
	if len(found.ended) > 0 {
		messages = append(messages, resolvedMessage(c.Label, found, n.Removal, now))
	}
	if len(found.started) > 0 {
		messages = append(messages, firingMessage(c.Label, found.started, now))
	}
	for i := range messages {
		messages[i].ID = rand.Text()
	}
	return n.update(ctx, c.name, func(d *deliveryState) {
		d.Open, d.Queue = found.open, append(d.Queue, messages...)
		if excess := len(d.Queue) - maxQueued; excess > 0 {
			d.Queue, d.Dropped = d.Queue[excess:], d.Dropped+excess
		}
	})
}

// attempt sends one message if this server is still the leader. An error ends the leader's task.
func (n *notifier) attempt(term context.Context, c storedChannel, m api.Notification) (*sendError, error) {
	if err := n.Barrier(term); err != nil {
		return nil, err
	}
	opened, err := c.open(n.Sealer)
	if err != nil {
		return &sendError{text: err.Error()}, nil
	}
	return n.send(term, opened, m), term.Err()
}

// retryDelay returns the delay after the given number of consecutive failures.
func retryDelay(failures int, last *sendError) time.Duration {
	return max(retryBackoff.Delay(failures), min(last.retryAfter, maxRetryAfter))
}

// deliverMessages sends a channel's queued messages in order, until ctx is done.
func (n *notifier) deliverMessages(ctx, term context.Context, c storedChannel) error {
	failures, next := 0, time.Time{}
	for ctx.Err() == nil {
		sn := n.Store.Snapshot()
		d, changed := n.unsaved.read(sn, c.name)
		if d.Error == "" || len(d.Queue) == 0 { // a successful test also ends the wait
			failures, next = 0, time.Time{}
		}
		if len(d.Queue) == 0 || time.Now().Before(next) {
			planner.Await(ctx, n.Store, sn.Index(), next, changed, state.MetaKey(metakey.DeliveryPrefix+c.name))
			continue
		}
		m := d.Queue[0]
		failure, err := n.attempt(term, c, m)
		if err != nil {
			return err
		}
		now := time.Now()
		retry := failure != nil && !failure.permanent && now.Sub(m.Time) < maxMessageAge
		if next = (time.Time{}); retry {
			failures++
			next = now.Add(retryDelay(failures, failure))
		}
		n.logFailure(c, failure, d)
		if err := n.update(term, c.name, func(d *deliveryState) { d.recordAttempt(m.ID, failure, now, next) }); err != nil {
			return err
		}
	}
	return nil
}

// recordAttempt records the result of sending a message. next is zero unless it is to be retried.
func (d *deliveryState) recordAttempt(id string, failure *sendError, now, next time.Time) {
	queued := len(d.Queue)
	if next.IsZero() {
		d.Queue = slices.DeleteFunc(d.Queue, func(m api.Notification) bool { return m.ID == id })
	}
	if failure == nil {
		d.recordSuccess(now)
		return
	}
	d.Dropped += queued - len(d.Queue)
	d.recordFailure(failure, now, next)
}

// logFailure logs a failure unless it repeats the previous one.
func (n *notifier) logFailure(c storedChannel, failure *sendError, before deliveryState) {
	if failure != nil && before.Error == "" {
		n.Logger.Warn("cannot deliver a notification; see `cluster notify list`", "name", c.name, "err", failure)
	}
}

// sendHeartbeats requests a channel's URL at its interval, until ctx is done. It writes to the state
// only when that starts or stops failing.
func (n *notifier) sendHeartbeats(ctx, term context.Context, c storedChannel) error {
	for failures := 0; ctx.Err() == nil; {
		start, delay := time.Now(), max(time.Duration(c.Interval), minDuration)
		if n.isReadOnly() { // the receiver raises the alarm when the heartbeats stop
			timeutil.Sleep(ctx, min(delay, maxPollInterval))
			continue
		}
		failure, err := n.attempt(term, c, api.Notification{})
		if err != nil {
			return err
		}
		if failure == nil {
			failures = 0
		} else {
			failures++
			delay = min(delay, retryDelay(failures, failure))
		}
		n.logFailure(c, failure, readDelivery(n.Store.Snapshot(), c.name))
		err = n.update(term, c.name, func(d *deliveryState) {
			switch {
			case failure != nil && d.Error == "":
				d.recordFailure(failure, start, time.Time{})
			case failure == nil && (d.Error != "" || d.LastDelivery.IsZero()):
				d.recordSuccess(start)
			}
		})
		if err != nil {
			return err
		}
		timeutil.Sleep(ctx, time.Until(start.Add(delay)))
	}
	return nil
}

// Test sends a test message to a channel, or one heartbeat.
func Test(ctx context.Context, sn *state.Snapshot, sealer Sealer, name string) error {
	channels := storedChannels(sn)
	i := slices.IndexFunc(channels, func(c storedChannel) bool { return c.name == name })
	if i < 0 {
		return errNoChannel(name)
	}
	opened, err := channels[i].open(sealer)
	if err != nil {
		return err
	}
	m := testMessage(name, opened.Label, time.Now())
	m.ID = rand.Text()
	if failure := send(ctx, opened, m); failure != nil {
		return cluster.Errorf(cluster.CodeRejected, "test notification channel %q: %w", name, failure)
	}
	return nil
}
