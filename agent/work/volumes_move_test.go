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
)

// journey is a volume between two nodes, as the servers see it.
type journey struct {
	mu     sync.Mutex
	volume *cluster.Volume
	nodes  map[cluster.ID]*incarnation
	calls  int
	before func(call int) error // may end a node; an error loses the call
	left   func()               // ends the tasks of the node that the volume leaves
}

func (j *journey) now() *cluster.Volume {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.volume
}

func (j *journey) node(number int) *incarnation {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.nodes[cluster.ID{byte(number)}]
}

func (j *journey) call() error {
	j.mu.Lock()
	j.calls++
	call := j.calls
	j.mu.Unlock()
	if j.before == nil {
		return nil
	}
	return j.before(call)
}

func (j *journey) MoveVolume(ctx context.Context, node cluster.ID, v cluster.Volume, step cluster.VolumeStep) (*cluster.Volume, error) {
	if err := j.call(); err != nil || ctx.Err() != nil {
		return nil, errors.Join(err, ctx.Err())
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	next := *j.volume
	mine := next.Move != nil && next.Move.To == node
	if mine && step == cluster.VolumeTake {
		next.NodeID = node
		if j.left != nil {
			j.left()
			j.left = nil
		}
	}
	if mine && step == cluster.VolumeHave && next.NodeID == node {
		next.Move = nil
	}
	j.volume = &next
	return j.volume, nil
}

func (j *journey) FollowVolume(ctx context.Context, _, id cluster.ID, copied string, last bool) (_ io.ReadCloser, err error) {
	if err := j.call(); err != nil || ctx.Err() != nil {
		return nil, errors.Join(err, ctx.Err())
	}
	j.mu.Lock()
	from := j.nodes[j.volume.Move.From]
	j.mu.Unlock()
	got := asks(from, "GET", fmt.Sprintf("/v1/client/follow/x?volume=%s&has=%s&last=%v", id, url.QueryEscape(copied), last), nil)
	if got.Code != http.StatusOK {
		return nil, cluster.Errorf(cluster.Code(got.Header().Get(cluster.HeaderError)), "%s", got.Body)
	}
	return io.NopCloser(got.Body), nil
}

// leave has a volume on one machine, and another machine; both have agents. The journey from one to the other begins with set.
func leave(t *testing.T) (j *journey, from, to *world, begin func(w *world) *incarnation, set func()) {
	from, to = newWorld(t), newWorld(t)
	j = &journey{nodes: map[cluster.ID]*incarnation{}}
	begin = func(w *world) *incarnation {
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
	order.Parameters = map[string]string{"content": "backup"} // as it was made for one
	return j, from, to, begin, func() { second.makeVolume(order) }
}

// contentAt is what a task that begins on the node would have of the volume.
func contentAt(n *incarnation) string {
	v, there, err := n.node.volumes.Find("default", "data")
	switch {
	case err != nil:
		return string(cluster.CodeOf(err))
	case !there:
		return "nothing"
	}
	text, err := os.ReadFile(v.HostPath + "/rows")
	if err != nil {
		return "an empty volume"
	}
	return string(text)
}

// A task writes on until it is told to end, and begins on the other node with all that it wrote.
func TestAVolumeGoesToAnotherNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		j, from, to, _, set := leave(t)
		defer j.node(1).stop()
		defer j.node(2).stop()
		old := from.change(testAlloc(1, "service", dataJob, "a"), func(*cluster.Allocation) {})
		rows := j.now().HostPath + "/rows"
		j.left = func() {
			from.change(old, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
			to.change(testAlloc(2, "service", dataJob, "a"), func(*cluster.Allocation) {})
			if err := os.WriteFile(rows, []byte("one and two"), 0o600); err != nil { // while it ends
				t.Error(err)
			}
		}
		set()
		sleep(time.Minute)
		if len(from.running()) != 0 || len(to.running()) != 1 {
			t.Errorf("there run %v, and %v", from.running(), to.running())
		}
		if here, there := contentAt(j.node(1)), contentAt(j.node(2)); here != "nothing" || there != "one and two" {
			t.Errorf("there is %s where it was, and %s where it is", here, there)
		}
	})
}

// Whoever dies on the way, and whenever, one node has the data in the end, and until then nobody has an empty volume, nor have two the volume.
func TestAJourneySurvivesAll(t *testing.T) {
	t.Parallel()
	for dying := range 2 { // each of the two nodes
		for at := 1; at < 12; at++ {
			for _, back := range []bool{false, true} {
				synctest.Test(t, func(t *testing.T) {
					j, from, to, begin, set := leave(t)
					worlds := []*world{from, to}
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
							rest(context.Background(), 5*time.Second)
							begin(worlds[dying])
						})
						return errors.New("lost")
					}
					set()
					for range 60 {
						sleep(500 * time.Millisecond)
						here, there := contentAt(j.node(1)), contentAt(j.node(2))
						if state := here + ", " + there; strings.Contains(state, "empty") || here == "one" && there == "one" {
							t.Fatalf("node %d died at call %d: there are %s", dying+1, at, state)
						}
					}
					deaths.Wait()
					here, there := contentAt(j.node(1)), contentAt(j.node(2))
					want := "nothing, one"
					if j.now().NodeID == (cluster.ID{1}) {
						want = "one, nothing"
					}
					if state := here + ", " + there; state != want || !back && j.now().NodeID != (cluster.ID{2}) {
						t.Errorf("node %d died at call %d, taken back %v: there are %s, want %s", dying+1, at, back, state, want)
					}
					j.node(1).stop()
					j.node(2).stop()
				})
			}
		}
	}
}
