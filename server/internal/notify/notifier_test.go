package notify

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/testhost"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/internal/problems"
	"github.com/cluster/cluster/server/state"
)

// testLeader runs a notifier on a real state store, in fake time, with a fake receiver.
type testLeader struct {
	t     *testing.T
	store *state.Store
	stop  func()

	mu       sync.Mutex // guards what follows
	index    uint64
	problems []api.Problem
	polls    int
	stall    time.Duration // of the next poll
	failure  *sendError    // of each attempt; nil accepts it
	deposed  bool
	readOnly bool
	attempts int
	received []string // titles
}

// reversingSealer stands in for encryption.
type reversingSealer struct{}

func (reversingSealer) SealSecret(purpose string, secret []byte) ([]byte, error) {
	sealed := append([]byte(purpose), secret...)
	slices.Reverse(sealed)
	return sealed, nil
}

func (s reversingSealer) OpenSecret(purpose string, sealed []byte) ([]byte, error) {
	opened, _ := s.SealSecret("", sealed)
	if secret, ok := bytes.CutPrefix(opened, []byte(purpose)); ok {
		return secret, nil
	}
	return nil, errors.New("wrong purpose")
}

func newTestLeader(t *testing.T) *testLeader {
	l := &testLeader{t: t, store: state.New(), stop: func() {}}
	l.elect()
	t.Cleanup(func() { l.stop() })
	return l
}

// elect replaces the notifier, as a change of leader does.
func (l *testLeader) elect() {
	l.stop()
	n := &notifier{send: l.send, Config: Config{Store: l.store, Apply: l.apply, Sealer: reversingSealer{}, Logger: slog.New(slog.DiscardHandler),
		Removal:  func(api.Problem) string { return "" },
		ReadOnly: func() (is bool) { l.with(func() { is = l.readOnly }); return is },
		Barrier: func(context.Context) (err error) {
			l.with(func() {
				if l.deposed {
					err = errors.New("not the leader")
				}
			})
			return err
		},
		Problems: func() (all []api.Problem) {
			var stall time.Duration
			l.with(func() { l.polls, all, stall, l.stall = l.polls+1, l.problems, l.stall, 0 })
			<-time.After(stall)
			return all
		}}}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { n.run(ctx) })
	l.stop = func() { cancel(); running.Wait() }
}

func (l *testLeader) with(do func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	do()
}

func (l *testLeader) apply(_ context.Context, command state.Command) (state.Result, error) {
	entry, err := state.Encode(command)
	if err != nil {
		return state.Result{}, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.readOnly {
		return state.Result{}, errors.New("the disk hangs")
	}
	l.index++
	results, err := l.store.Apply(l.index, entry)
	if err != nil {
		return state.Result{}, err
	}
	return results[0], results[0].Err
}

func (l *testLeader) swap(swaps []state.MetaSwap, err error) {
	l.t.Helper()
	if err == nil {
		_, err = l.apply(l.t.Context(), &state.SwapMeta{At: 1, Swaps: swaps})
	}
	if err != nil {
		l.t.Fatal(err)
	}
	synctest.Wait()
}

func (l *testLeader) put(name string, kind api.ChannelType) {
	c := api.ChannelRequest{ChannelSettings: api.ChannelSettings{Type: kind}, ChannelCredentials: api.ChannelCredentials{URL: "https://receiver.test/token"}}
	l.swap(Put(l.store.Snapshot(), reversingSealer{}, name, c, true))
}

func (l *testLeader) send(_ context.Context, _ api.ChannelRequest, m api.Notification) *sendError {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.attempts++; l.failure == nil {
		l.received = append(l.received, m.Title)
	}
	return l.failure
}

// pass sets the problems, and lets fake time pass.
func (l *testLeader) pass(d time.Duration, problems string) {
	l.with(func() { l.problems = parseProblems(problems) })
	<-time.After(d)
	synctest.Wait()
}

// expect checks the messages since the last call.
func (l *testLeader) expect(want ...string) {
	l.t.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()
	if !slices.Equal(l.received, want) {
		l.t.Errorf("received %q, want %q", l.received, want)
	}
	l.received = nil
}

func (l *testLeader) status() api.Channel { return Channels(l.store.Snapshot())[0] }

func TestIdleNotifierDoesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestLeader(t)
		l.pass(time.Hour, "a")
		if l.polls+int(l.index) > 0 {
			t.Errorf("without channels: %d polls and %d writes, want none", l.polls, l.index)
		}
		l.put("hook", api.ChannelWebhook)
		l.pass(time.Hour, "a")
		before := l.store.Snapshot().Index()
		if l.pass(time.Hour, "a"); l.store.Snapshot().Index() != before {
			t.Error("the notifier writes although nothing changes")
		}
	})
}

func TestNotifierResumesSoonAfterAStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestLeader(t)
		l.with(func() { l.stall = time.Minute })
		l.put("hook", api.ChannelWebhook)
		l.pass(4*time.Minute, "node!")
		l.expect("Critical: node")
	})
}

func TestMessagesSurviveLeaderChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestLeader(t)
		l.put("hook", api.ChannelWebhook)
		l.pass(2*time.Minute, "node! job<node")
		l.expect("Critical: node (and 1 more)")
		l.elect()
		l.put("hook", api.ChannelSlack) // nor does replacing the channel repeat it
		l.pass(time.Hour, "node! job<node")
		l.expect()

		l.with(func() { l.deposed = true })
		l.pass(2*time.Minute, "")
		l.expect()
		l.with(func() { l.deposed = false })
		l.elect()
		l.pass(time.Hour, "")
		l.expect("Resolved: node (and 1 more)")
	})
}

func TestFailedDeliveriesAreRetriedInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestLeader(t)
		l.put("hook", api.ChannelWebhook)
		l.with(func() { l.failure = &sendError{text: "refused"} })
		l.pass(10*time.Minute, "a "+problems.ChannelProblemID("hook"))
		l.pass(50*time.Minute, problems.ChannelProblemID("hook"))
		if s := l.status(); s.Queued != 2 || s.Error != "refused" || time.Since(s.FailingSince) < 58*time.Minute || !s.NextAttempt.After(time.Now()) || l.attempts > 20 {
			t.Errorf("after %d attempts: %+v, want 2 queued messages and a backoff", l.attempts, s)
		}
		l.with(func() { l.failure = nil })
		swap, err := RecordTest(l.store.Snapshot(), "hook", time.Now())
		l.swap([]state.MetaSwap{swap}, err)
		l.expect("Warning: a", "Resolved: a")
		if s := l.status(); s.Queued+s.Dropped > 0 || s.Error != "" {
			t.Errorf("after delivery: %+v, want an empty queue and no error", s)
		}
	})
}

func TestUndeliverableMessagesAreDropped(t *testing.T) {
	testhost.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		l := newTestLeader(t)
		l.put("hook", api.ChannelWebhook)
		l.with(func() { l.failure = &sendError{text: "too large", permanent: true} })
		l.pass(2*time.Minute, "a")
		if s := l.status(); s.Queued != 0 || s.Dropped != 1 || s.Error != "too large" || l.attempts != 1 {
			t.Errorf("after %d attempts: %+v, want the message dropped after 1", l.attempts, s)
		}
		l.with(func() { l.failure, l.attempts = &sendError{text: "slow down", retryAfter: 100 * time.Hour}, 0 })
		l.pass(maxMessageAge+2*time.Hour, "")
		if s := l.status(); s.Queued != 0 || s.Dropped != 2 || l.attempts != 25 {
			t.Errorf("after %d attempts: %+v, want the message dropped after 25", l.attempts, s)
		}
		for range maxQueued {
			l.pass(2*time.Minute, "a")
			l.pass(2*time.Minute, "")
		}
		if s := l.status(); s.Queued != maxQueued || s.Dropped != 2+maxQueued {
			t.Errorf("with a full queue: %+v, want the excess dropped", s)
		}
	})
}

func TestHeartbeats(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestLeader(t)
		l.put("watchdog", api.ChannelHeartbeat)
		before := l.store.Snapshot().Index()
		if l.pass(10*time.Minute+time.Second, "a"); l.attempts != 11 || l.polls != 0 || l.store.Snapshot().Index() != before {
			t.Errorf("got %d heartbeats, %d polls, index %d; want 11, no poll and no write", l.attempts, l.polls, l.store.Snapshot().Index())
		}
		l.with(func() { l.failure = &sendError{text: "refused"} })
		if l.pass(time.Minute, ""); l.status().Error != "refused" {
			t.Errorf("while it fails: %+v, want the error \"refused\"", l.status())
		}
		l.with(func() { l.failure = nil })
		if l.pass(5*time.Second, ""); l.status().Error != "" {
			t.Errorf("after a retry: %+v, want no error", l.status())
		}
		l.with(func() { l.deposed, l.attempts = true, 0 })
		if l.pass(time.Hour, ""); l.attempts > 0 {
			t.Error("a server without a quorum sends heartbeats")
		}
	})
}

func TestRemovedChannelLeavesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestLeader(t)
		l.put("deleted", api.ChannelWebhook)
		l.put("restored-away", api.ChannelWebhook)
		l.pass(2*time.Minute, "a")
		l.expect("Warning: a", "Warning: a")
		l.swap(Delete(l.store.Snapshot(), "deleted"))
		l.swap([]state.MetaSwap{{Key: metakey.ChannelPrefix + "restored-away", Old: l.store.Snapshot().Meta(metakey.ChannelPrefix + "restored-away")}}, nil)
		l.pass(time.Hour, "")
		l.expect()
		for key := range l.store.Snapshot().Metas("notify/") {
			t.Errorf("key %s was not deleted", key)
		}
		if _, err := Delete(l.store.Snapshot(), "deleted"); cluster.CodeOf(err) != cluster.CodeNotFound || !strings.Contains(err.Error(), "notify list") {
			t.Errorf("deleting it again: %v, want CodeNotFound", err)
		}
	})
}

func TestReadOnlyLeaderNotifiesOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestLeader(t)
		l.put("hook", api.ChannelWebhook)
		l.with(func() { l.readOnly = true })
		l.pass(10*time.Minute, "disk!")
		l.expect("Critical: disk")
		l.with(func() { l.readOnly = false })
		l.pass(time.Minute, "disk!")
		l.elect()
		l.pass(10*time.Minute, "disk!")
		l.expect()
	})
}
