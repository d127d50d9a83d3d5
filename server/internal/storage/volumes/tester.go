// This file queues test restores, starts the scheduled ones, and cleans up after interrupted ones.

package volumes

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/storage/testrestore"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/storage/backups"
	"github.com/cluster/cluster/server/state"
)

const (
	// maxParallelTests limits the tests of all nodes, because the leader relays their data.
	maxParallelTests = 4
	// testRetryInterval is the delay before a failed cleanup, or a test that could not start, is retried.
	testRetryInterval = time.Minute
)

// TestClient is what a Tester needs of nodes. It acts as the server.
type TestClient interface {
	ArchiveClient
	// Call calls a route on a node. The caller closes the response.
	Call(ctx context.Context, node cluster.ID, method, target string, body []byte) (io.ReadCloser, error)
}

// TestRequest is an authorized request for a test restore.
type TestRequest struct {
	api.BackupTestRequest
	Volume  *cluster.Volume
	Service *testrestore.Service // nil if the volume has none
}

// Check refuses a request that cannot work, whatever the state of the backup.
func (req TestRequest) Check(sn *state.Snapshot) error {
	v, n := req.Volume, sn.Node(req.Volume.Holder())
	switch {
	case len(req.Command) > 0 && req.Sample:
		return cluster.Errorf(cluster.CodeInvalid, "a sample starts no service, so no command can run: remove one of them")
	case len(req.Command) > 0 && req.Service == nil:
		return cluster.Errorf(cluster.CodeRejected, "no container of a service mounts it, so no command can run: remove the command")
	case v.IsBackupTest():
		return cluster.Errorf(cluster.CodeRejected, "it is the scratch volume of another test")
	case n == nil || !n.Alive():
		return cluster.Errorf(cluster.CodeRejected, "its node is down: `cluster volume status %s` shows how to restore it", v.ID.Short())
	case !n.KnowsBackupFields05(): // it would give the copy its task API
		return cluster.Errorf(cluster.CodeRejected, "its node %s runs an older version: upgrade it with `cluster upgrade`", n.Name)
	}
	return nil
}

// Tester runs test restores on the leader, one at a time for each node. Requests exist only in its memory,
// and results are stored in the volumes. The zero value is ready, and it is safe for concurrent use.
type Tester struct {
	mu     sync.Mutex
	client TestClient
	wake   chan struct{}            // nil unless Run is active
	tests  map[cluster.ID]*testRun  // the latest of each volume
	queue  []*testRun               // the tests that have not started
	busy   map[cluster.ID]bool      // the nodes with a test or a cleanup
	swept  map[cluster.ID]time.Time // when the last cleanup of a node began
}

// Connect must be called before Run, which otherwise does nothing.
func (t *Tester) Connect(client TestClient) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.client = client
}

// Request queues a test.
func (t *Tester) Request(req TestRequest) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case t.wake == nil:
		return cluster.Errorf(cluster.CodeUnavailable, "test a backup: the leader is not ready")
	case t.isActiveLocked(req.Volume.ID):
		return cluster.Errorf(cluster.CodeRejected, "a test of volume %q is in progress: wait until it is done", req.Volume.Name)
	}
	t.queue = append(t.queue, t.addLocked(req))
	t.wakeLocked()
	return nil
}

func (t *Tester) addLocked(req TestRequest) *testRun {
	run := &testRun{TestRequest: req, client: t.client, node: req.Volume.Holder(),
		status: api.BackupTest{Requested: time.Now(), Phase: "Queued"}}
	t.tests[req.Volume.ID] = run
	return run
}

func (t *Tester) isActiveLocked(volume cluster.ID) bool {
	return t.tests[volume] != nil && t.tests[volume].current().Result == nil
}

func (t *Tester) wakeLocked() {
	select {
	case t.wake <- struct{}{}:
	default:
	}
}

// Status returns the volume's latest test in this term, or nil. may decides whether it has the output.
func (t *Tester) Status(volume cluster.ID, may func(api.Capability, *cluster.Job) bool) *api.BackupTest {
	t.mu.Lock()
	run := t.tests[volume]
	t.mu.Unlock()
	if run == nil {
		return nil
	}
	status, needs := run.current(), api.ReadLogs
	if len(run.Command) > 0 {
		needs = api.AllocExec
	}
	if run.Service == nil || !may(needs, run.Service.Job) {
		status.Output = ""
	}
	return &status
}

// Run runs tests until ctx is done, or a write fails. The next Run removes their jobs and volumes.
func (t *Tester) Run(ctx context.Context, m *Manager) error {
	wake := make(chan struct{}, 1)
	if !t.reset(wake) {
		return nil
	}
	var workers sync.WaitGroup
	defer workers.Wait()
	defer t.reset(nil)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if err := m.purgeTestJobs(ctx, func(*cluster.Job) bool { return true }); err != nil {
		return err
	}
	workers.Go(func() {
		keys := append(backups.Keys(), state.TableKey(state.Volumes), state.TableKey(state.Nodes))
		for sn, err := m.core.Snapshot(), error(nil); err == nil; sn, err = m.core.Store().Wait(ctx, sn.Index(), keys...) {
			t.mu.Lock()
			t.wakeLocked()
			t.mu.Unlock()
		}
	})
	for ctx.Err() == nil {
		var timer <-chan time.Time
		if next := t.round(ctx, m, &workers); !next.IsZero() {
			timer = time.After(time.Until(next))
		}
		select {
		case <-wake:
		case <-timer:
		case <-ctx.Done():
		}
	}
	return nil
}

// reset forgets all tests, and reports whether the Tester is connected.
func (t *Tester) reset(wake chan struct{}) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.client != nil {
		t.wake, t.queue = wake, nil
		t.tests, t.busy, t.swept = map[cluster.ID]*testRun{}, map[cluster.ID]bool{}, map[cluster.ID]time.Time{}
	}
	return t.client != nil
}

// round starts work on each idle node: a requested test, or else a cleanup or a scheduled test. It returns
// the time of the next round if nothing changes, or zero.
func (t *Tester) round(ctx context.Context, m *Manager, workers *sync.WaitGroup) (next time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	sn, now := m.core.Snapshot(), time.Now()
	isIdle := func(node cluster.ID) bool { return !t.busy[node] && len(t.busy) < maxParallelTests }
	start := func(node cluster.ID, work func()) {
		t.busy[node] = true
		workers.Go(func() {
			work()
			t.mu.Lock()
			defer t.mu.Unlock()
			delete(t.busy, node)
			t.wakeLocked()
		})
	}
	wakeAt := func(at time.Time) {
		if next.IsZero() || at.Before(next) {
			next = at
		}
	}
	t.queue = slices.DeleteFunc(t.queue, func(run *testRun) bool {
		starts := isIdle(run.node)
		if starts {
			start(run.node, func() { run.run(ctx, m) })
		}
		return starts
	})
	maps.DeleteFunc(t.tests, func(id cluster.ID, _ *testRun) bool { return sn.Volume(id) == nil })
	maps.DeleteFunc(t.swept, func(_ cluster.ID, at time.Time) bool { return now.Sub(at) >= testRetryInterval })
	for v := range sn.Volumes(cluster.AllNamespaces) {
		node := v.Holder()
		if v.IsBackupTest() {
			if wakeAt(now.Add(testRetryInterval)); isIdle(node) && t.swept[node].IsZero() && !isNodeDown(sn, node) {
				t.swept[node] = now
				start(node, func() { m.sweepTests(ctx, node) })
			}
			continue
		}
		p, _ := backups.PolicyOf(sn, v)
		due := testrestore.Due(p, v.History(), now)
		if due.IsZero() {
			continue
		}
		if due.After(now) {
			wakeAt(due)
			continue
		}
		wakeAt(now.Add(testRetryInterval))
		last := t.tests[v.ID] // also delays a test whose attempt could not be stored
		isRecent := last != nil && (t.isActiveLocked(v.ID) || now.Sub(last.current().Requested) < testRetryInterval)
		if isIdle(node) && !isRecent && v.State == cluster.VolumeReady && v.Move == nil && sn.Node(node) != nil && sn.Node(node).Alive() {
			run := t.addLocked(TestRequest{api.BackupTestRequest{Sample: p.TestSample}, v, testrestore.FindService(sn.Jobs(v.Namespace, ""), v.Name)})
			run.scheduled = true
			start(node, func() { run.run(ctx, m) })
		}
	}
	return next
}

// isNodeDown is false for a node that was removed.
func isNodeDown(sn *state.Snapshot, node cluster.ID) bool {
	n := sn.Node(node)
	return n != nil && !n.Alive()
}

// updateTests changes the stored state of a volume's tests, unless the volume is deleted.
func (m *Manager) updateTests(ctx context.Context, id cluster.ID, change func(cluster.BackupTests) cluster.BackupTests) (err error) {
	const attempts = 10
	for range attempts {
		v := m.core.Snapshot().Volume(id)
		if v == nil {
			return nil
		}
		next, history := *v, v.History()
		history.Tests, next.BackupHistory = change(history.Tests), &history
		if _, err = m.storeVolume(ctx, v, &next); cluster.CodeOf(err) != cluster.CodeConflict {
			break
		}
	}
	if err != nil {
		return fmt.Errorf("record the test: %w", err)
	}
	return nil
}
