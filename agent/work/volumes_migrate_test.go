package work

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
)

// fakeMigration plays the servers in a volume migration between two nodes.
type fakeMigration struct {
	mu              sync.Mutex
	volume          *cluster.Volume
	nodes           map[cluster.ID]*testAgent
	calls           int
	before          func(call int) error // may stop a node; an error drops the call
	stopSourceTasks func()
}

func (m *fakeMigration) current() *cluster.Volume {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.volume
}

func (m *fakeMigration) node(number int) *testAgent {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.nodes[cluster.ID{byte(number)}]
}

func (m *fakeMigration) call() error {
	m.mu.Lock()
	m.calls++
	call := m.calls
	m.mu.Unlock()
	if m.before == nil {
		return nil
	}
	return m.before(call)
}

func (m *fakeMigration) MoveVolume(ctx context.Context, node cluster.ID, v cluster.Volume, step cluster.VolumeStep) (*cluster.Volume, error) {
	if err := m.call(); err != nil || ctx.Err() != nil {
		return nil, errors.Join(err, ctx.Err())
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	next := *m.volume
	own := next.Move != nil && next.Move.To == node
	if own && step == cluster.VolumeTake {
		next.NodeID = node
		if m.stopSourceTasks != nil {
			m.stopSourceTasks()
			m.stopSourceTasks = nil
		}
	}
	if own && step == cluster.VolumeHave && next.NodeID == node {
		next.Move = nil
	}
	m.volume = &next
	return m.volume, nil
}

func (m *fakeMigration) FollowVolume(ctx context.Context, _, id cluster.ID, copied string, last bool) (_ io.ReadCloser, err error) {
	if err := m.call(); err != nil || ctx.Err() != nil {
		return nil, errors.Join(err, ctx.Err())
	}
	m.mu.Lock()
	from := m.nodes[m.volume.Move.From]
	m.mu.Unlock()
	got := doRequest(from, "GET", fmt.Sprintf("/v1/client/follow/x?volume=%s&has=%s&last=%v", id, url.QueryEscape(copied), last), nil)
	if got.Code != http.StatusOK {
		return nil, cluster.Errorf(cluster.Code(got.Header().Get(cluster.HeaderError)), "%s", got.Body)
	}
	return io.NopCloser(got.Body), nil
}

// newFakeMigration starts two agents, with a volume on the first. Calling set begins the migration.
func newFakeMigration(t *testing.T) (j *fakeMigration, from, to *testEnv, begin func(w *testEnv) *testAgent, set func()) {
	from, to = newTestEnv(t), newTestEnv(t)
	j = &fakeMigration{nodes: map[cluster.ID]*testAgent{}}
	begin = func(w *testEnv) *testAgent {
		id := cluster.ID{1}
		if w == to {
			id = cluster.ID{2}
		}
		n := w.start(0, func(c *Config) { c.VolumeDir, c.NodeID, c.Movers = w.dir+"/volumes", id, j })
		j.mu.Lock()
		j.nodes[id] = n
		j.mu.Unlock()
		return n
	}
	first, second := begin(from), begin(to)
	made := first.makeVolume(cluster.Volume{ID: cluster.ID{7}, Namespace: "default", Name: "data"})
	if err := os.WriteFile(made.HostPath+"/rows", []byte("one"), 0o600); err != nil {
		t.Fatal(err)
	}
	made.NodeID, made.Move = cluster.ID{1}, &cluster.VolumeMove{From: cluster.ID{1}, To: cluster.ID{2}}
	j.volume = &made
	order := made
	order.HostPath, order.State = "", cluster.VolumePending
	order.Parameters = map[string]string{"content": "backup"} // it was created for a restore
	return j, from, to, begin, func() { second.makeVolume(order) }
}

// contentAt returns what a task starting on the node would find in the volume.
func contentAt(n *testAgent) string {
	v, exists, err := n.node.volumes.Find("default", "data")
	switch {
	case err != nil:
		return string(cluster.CodeOf(err))
	case !exists:
		return "nothing"
	}
	text, err := os.ReadFile(v.Path + "/rows")
	if err != nil {
		return "an empty volume"
	}
	return string(text)
}

// A task writes until it is stopped, and starts on the other node with all its data.
func TestVolumeMigration(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		j, from, to, _, set := newFakeMigration(t)
		defer j.node(1).stop()
		defer j.node(2).stop()
		old := from.putAlloc(testAlloc(1, "service", dataJob, "a"), func(*cluster.Allocation) {})
		rows := j.current().HostPath + "/rows"
		j.stopSourceTasks = func() {
			from.putAlloc(old, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
			to.putAlloc(testAlloc(2, "service", dataJob, "a"), func(*cluster.Allocation) {})
			if err := os.WriteFile(rows, []byte("one and two"), 0o600); err != nil { // while it is stopping
				t.Error(err)
			}
		}
		set()
		sleep(time.Minute)
		if len(from.running()) != 0 || len(to.running()) != 1 {
			t.Errorf("running on source %v, on target %v; want none and 1", from.running(), to.running())
		}
		if here, exists := contentAt(j.node(1)), contentAt(j.node(2)); here != "nothing" || exists != "one and two" {
			t.Errorf("source has %s, target has %s; want the data only on the target", here, exists)
		}
	})
}

// Whichever node dies, and whenever, exactly one has the data in the end. Until then no task can
// get an empty volume, and no two nodes offer it.
func TestVolumeMigrationSurvivesCrashes(t *testing.T) {
	t.Parallel()
	for dying := range 2 { // each of the two nodes
		for at := 1; at < 12; at += sweepStep() {
			for _, back := range []bool{false, true} {
				synctest.Test(t, func(t *testing.T) {
					j, from, to, begin, set := newFakeMigration(t)
					worlds := []*testEnv{from, to}
					var deaths sync.WaitGroup
					j.before = func(call int) error {
						if call != at {
							return nil
						}
						if back {
							j.mu.Lock()
							next := *j.volume
							if next.Move != nil {
								next.NodeID, next.Move = next.Move.From, nil
							}
							j.volume = &next
							j.mu.Unlock()
						}
						victim := j.node(dying + 1)
						victim.cancel()
						deaths.Go(func() {
							<-victim.done
							timeutil.Sleep(context.Background(), 5*time.Second)
							begin(worlds[dying])
						})
						return errors.New("lost")
					}
					set()
					for range 60 {
						sleep(500 * time.Millisecond)
						here, exists := contentAt(j.node(1)), contentAt(j.node(2))
						if state := here + ", " + exists; strings.Contains(state, "empty") || here == "one" && exists == "one" {
							t.Fatalf("node %d crashed at call %d: copies = %s, want no empty or duplicate copy", dying+1, at, state)
						}
					}
					deaths.Wait()
					here, exists := contentAt(j.node(1)), contentAt(j.node(2))
					want := "nothing, one"
					if j.current().NodeID == (cluster.ID{1}) {
						want = "one, nothing"
					}
					if state := here + ", " + exists; state != want || !back && j.current().NodeID != (cluster.ID{2}) {
						t.Errorf("node %d crashed at call %d, rolled back %v: copies = %s, want %s", dying+1, at, back, state, want)
					}
					j.node(1).stop()
					j.node(2).stop()
				})
			}
		}
	}
}
