package volumecmd

import (
	"context"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/server/api"
)

// runningOperation is an operation whose request is answered while it runs, and that has finished
// when the command next reads its state.
type runningOperation struct {
	*volumeFixture
	command, success string
	requests         int
	readErrors       []func() error // of the reads after the request, in order
}

// serve handles the operation's request and the route that has its state.
func (op *runningOperation) serve(request, read api.Route, running, finished any) {
	handlers := op.session.Fake.Handlers
	handlers[request] = func(string, url.Values, []byte) (any, error) {
		op.requests++
		handlers[read] = func(string, url.Values, []byte) (any, error) {
			if len(op.readErrors) == 0 {
				return finished, nil
			}
			next := op.readErrors[0]
			op.readErrors = op.readErrors[1:]
			return nil, next()
		}
		return running, nil
	}
}

func (op *runningOperation) serveVolume(request api.Route, running, finished cluster.Volume) {
	op.serve(request, api.VolumeRead, api.VolumeResponse{Volume: &running}, api.VolumeView{Volume: &finished})
}

// forEachOperation runs a test for each kind of operation that a command follows.
func forEachOperation(t *testing.T, test func(*testing.T, *runningOperation)) {
	started := api.VolumeOperation{Started: time.Unix(1, 0), Backup: "nightly"}
	finished := api.VolumeOperation{Started: started.Started, Finished: time.Unix(2, 0), Backup: "nightly"}
	for name, prepare := range map[string]func(*testing.T) *runningOperation{
		"move to a node": func(t *testing.T) *runningOperation {
			c, v, _, _ := newLostVolume(t)
			op := &runningOperation{volumeFixture: c, command: "volume move db -to n2", success: "is on node n2"}
			moving, moved := *v, *v
			moved.NodeID = c.session.Fake.NodeID(1)
			moving.Move = &cluster.VolumeMove{From: v.NodeID, To: moved.NodeID}
			op.serveVolume(api.VolumeMove, moving, moved)
			return op
		},
		"move to a class": func(t *testing.T) *runningOperation {
			c, v := newShared(t)
			op := &runningOperation{volumeFixture: c, command: "volume move db -class local", success: "is in class local"}
			moving, moved := *v, *v
			moving.ClassMove = &cluster.ClassMove{Class: cluster.ClassLocal, Phase: cluster.MoveCopying}
			moved.Class, moved.Share, moved.Sharing = "", nil, nil
			op.serveVolume(api.VolumeClassMove, moving, moved)
			return op
		},
		"promote a replica": func(t *testing.T) *runningOperation {
			c, v := newReplicated(t)
			op := &runningOperation{volumeFixture: c, command: "volume promote -yes -node n1 db", success: "with the replica"}
			pending := *v
			pending.State = cluster.VolumePending
			op.serveVolume(api.VolumePromote, pending, *v)
			return op
		},
		"stored backup": func(t *testing.T) *runningOperation {
			c, _, _, _ := newLostVolume(t)
			op := &runningOperation{volumeFixture: c, command: "volume backup -stored db", success: "saved and verified"}
			op.serve(api.StoredBackupCreate, api.StoredBackupsList, started, api.StoredBackups{Operation: &finished})
			return op
		},
		"stored restore": func(t *testing.T) *runningOperation {
			c, v := newReplacement(t, nil)
			op := &runningOperation{volumeFixture: c, command: "volume restore -stored db", success: "Restored volume"}
			onLeader := started
			onLeader.VolumeID = v.ID
			op.serve(api.VolumeRecover, api.VolumeRecoveryRead, onLeader, finished)
			return op
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, prepare(t))
		})
	}
}

func TestOperationIsFollowedThroughAnOutageAndRequestedOnce(t *testing.T) {
	forEachOperation(t, func(t *testing.T, op *runningOperation) {
		op.readErrors = append(op.readErrors, func() error {
			return cluster.Errorf(cluster.CodeUnavailable, "node n1 was lost during the request")
		})
		op.wantLine(exitcode.OK, op.success, op.command)
		if op.requests != 1 || len(op.readErrors) > 0 {
			t.Errorf("%d requests and %d unused errors, want 1 and 0", op.requests, len(op.readErrors))
		}
	})
}

func TestCommandThatStopsFollowingSaysThatTheOperationContinues(t *testing.T) {
	for name, code := range map[string]cluster.Code{"interrupt": cluster.CodeUnavailable, "error": cluster.CodeForbidden} {
		t.Run(name, func(t *testing.T) {
			forEachOperation(t, func(t *testing.T, op *runningOperation) {
				ctx, interrupt := context.WithCancel(t.Context())
				defer interrupt()
				op.session.Context = ctx
				op.readErrors = append(op.readErrors, func() error {
					if name == "interrupt" {
						interrupt()
					}
					return cluster.Errorf(code, "injected error")
				})
				out, status := op.session.Run(strings.Fields(op.command)...)
				if status == exitcode.OK || !strings.Contains(out, "continues in the background") {
					t.Errorf("status %d, want a failure and a note that the operation continues:\n%s", status, out)
				}
			})
		})
	}
}

func TestCanceledMoveToANodeFails(t *testing.T) {
	c, v, _, _ := newLostVolume(t)
	op, moving := &runningOperation{volumeFixture: c}, *v
	moving.Move = &cluster.VolumeMove{From: v.NodeID, To: c.session.Fake.NodeID(1)}
	op.serveVolume(api.VolumeMove, moving, *v)
	c.session.Fake.Handlers[api.VolumeProgress] = func(string, url.Values, []byte) (any, error) {
		return cluster.VolumeProgress{Fault: "disk full"}, nil
	}
	c.wantLine(exitcode.Error, "disk full: retrying; to cancel the move, run `cluster volume move -cancel db`",
		"volume move db -to n2")
	c.wantLine(exitcode.Error, "canceled: the volume stays on node n1", "volume move db -to n2")
}

// The API reports a volume as unavailable while its node is down.
func TestMoveOfALostVolumeCanBeCanceled(t *testing.T) {
	for route, start := range map[api.Route]func(*cluster.Volume){
		api.VolumeMove:      func(v *cluster.Volume) { v.Move = &cluster.VolumeMove{From: v.NodeID, To: cluster.ID{9}} },
		api.VolumeClassMove: func(v *cluster.Volume) { v.ClassMove = &cluster.ClassMove{Phase: cluster.MoveCopying} },
	} {
		c, v, _, _ := newLostVolume(t)
		v.State = cluster.VolumeUnavailable
		op := &runningOperation{volumeFixture: c}
		op.serveVolume(route, *v, *v)
		start(v)
		c.wantLine(exitcode.OK, "Canceled the move", "volume move -cancel db")
		if op.requests != 1 {
			t.Errorf("%s got %d requests, want 1", route.Path, op.requests)
		}
	}
}

// The node holds the request for some seconds, in which an outage loses the response.
func TestStoredOperationIsFoundAfterALostResponse(t *testing.T) {
	for _, arrives := range []bool{true, false} {
		serve := func(c *volumeFixture, request api.Route, latest *api.VolumeOperation) {
			c.session.Fake.Handlers[request] = func(string, url.Values, []byte) (any, error) {
				if arrives {
					latest.Started = latest.Started.Add(time.Hour)
				}
				return nil, cluster.Errorf(cluster.CodeUnavailable, "connection timed out")
			}
		}
		want := func(c *volumeFixture, success, command string) {
			t.Helper()
			if arrives {
				c.wantLine(exitcode.OK, success, command)
			} else {
				c.wantLine(exitcode.Error, "connection timed out", command) // the earlier operation does not count
			}
		}
		c, _, _, _ := newLostVolume(t)
		backup := &api.VolumeOperation{Started: time.Unix(1, 0), Finished: time.Unix(2, 0)}
		serve(c, api.StoredBackupCreate, backup)
		c.session.Fake.Handlers[api.StoredBackupsList] = func(string, url.Values, []byte) (any, error) {
			return api.StoredBackups{Operation: backup}, nil
		}
		want(c, "saved and verified", "volume backup -stored db")

		c, v := newReplacement(t, nil)
		restore := &api.VolumeOperation{Restore: true, Backup: "nightly", VolumeID: v.ID, Finished: backup.Finished}
		serve(c, api.VolumeRecover, restore)
		c.session.Fake.Handlers[api.VolumeRecoveryRead] = func(string, url.Values, []byte) (any, error) {
			return restore, nil
		}
		want(c, "Restored volume", "volume restore -stored db")
	}
}

func TestMoveIsFoundAfterALostResponse(t *testing.T) {
	type volume = cluster.Volume
	copying := &cluster.ClassMove{Class: cluster.ClassLocal, Phase: cluster.MoveCopying}
	for _, test := range []struct {
		command, success string
		route            api.Route
		before           func(*testing.T) (*volumeFixture, *volume)
		effect           func(*volumeFixture, *volume)
	}{
		{"-to n2", "is moving to node n2", api.VolumeMove, func(t *testing.T) (*volumeFixture, *volume) {
			c, v, _, _ := newLostVolume(t)
			return c, v
		}, func(c *volumeFixture, v *volume) { v.Move = &cluster.VolumeMove{To: c.session.Fake.NodeID(1)} }},
		{"-class local", "db", api.VolumeClassMove, newShared, func(_ *volumeFixture, v *volume) { v.ClassMove = copying }},
		{"-class local", "db", api.VolumeCreate, newReplicated, func(_ *volumeFixture, v *volume) { v.Replication = nil }},
		{"-cancel", "db", api.VolumeClassMove, func(t *testing.T) (*volumeFixture, *volume) {
			c, v := newShared(t)
			v.ClassMove = copying
			return c, v
		}, func(_ *volumeFixture, v *volume) { v.ClassMove = nil }},
	} {
		for arrives, want := range map[bool]int{true: exitcode.OK, false: exitcode.Error} {
			c, v := test.before(t)
			requests := 0
			c.session.Fake.Handlers[test.route] = func(string, url.Values, []byte) (any, error) {
				if requests++; requests > 1 {
					return api.VolumeResponse{Volume: v}, nil
				}
				if arrives {
					test.effect(c, v)
				}
				return nil, cluster.Errorf(cluster.CodeUnavailable, "connection timed out")
			}
			text := map[bool]string{true: test.success, false: "connection timed out"}[arrives]
			c.wantLine(want, text, "volume move -detach db "+test.command)
			// The record of a move to a node does not show whether that node has started to copy.
			if resumed := requests > 1; resumed != (v.Move != nil) {
				t.Errorf("%s, arrives = %v: %d requests", test.command, arrives, requests)
			}
		}
	}
}
