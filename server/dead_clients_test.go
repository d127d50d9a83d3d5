package server

import (
	"encoding/json"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/maintenance"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/pki"
	"github.com/cluster/cluster/server/state"
)

func TestDeadClientTimeoutRemovesOnlyDisposableClients(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		live, plain, withCopy, withImage, withVolume, server := cluster.ID{1}, cluster.ID{2}, cluster.ID{3}, cluster.ID{4}, cluster.ID{5}, cluster.ID{6}
		all := []cluster.ID{live, plain, withCopy, withImage, withVolume, server}
		s := startOffline(t, t.TempDir())
		apply := func(c state.Command) {
			_, err := s.Apply(t.Context(), c)
			s.must(err)
		}
		set := func(swap state.MetaSwap, err error) {
			s.must(err)
			apply(&state.SetMeta{Key: swap.Key, Value: swap.New})
		}
		for _, id := range all {
			member := memberRecord{ID: id, Role: pki.RoleClient}
			if id == server {
				member.Role = pki.RoleServer
			}
			text, err := json.Marshal(member)
			set(state.MetaSwap{Key: metakey.MemberPrefix + id.String(), New: text}, err)
			s.registerNode(id, 1000)
		}
		defer s.startHeartbeats(live)()
		apply(&state.UpsertVolume{Volume: &cluster.Volume{ID: cluster.ID{8}, Namespace: "default", Name: "data", NodeID: withVolume, State: cluster.VolumeReady}})
		for name, holders := range map[string][]cluster.ImageHolder{
			"copied": {{NodeID: live, Whole: true}, {NodeID: withCopy, Whole: true}},
			"single": {{NodeID: withImage, Whole: true}, {NodeID: live}},
		} {
			set(s.Snapshot().PutImage(&cluster.PushedImage{Namespace: "default", Name: name, Holders: holders}))
		}
		expectAfter := func(d time.Duration, want ...cluster.ID) {
			t.Helper()
			timeutil.Sleep(t.Context(), d)
			var got []cluster.ID
			for node := range s.Snapshot().Nodes() {
				got = append(got, node.ID)
			}
			if slices.SortFunc(got, cluster.ID.Compare); !slices.Equal(got, want) {
				t.Fatalf("nodes = %v, want %v", got, want)
			}
		}
		expectAfter(2*minDeadClientTimeout, all...)

		config := defaultAutopilotConfig
		config.DeadClientTimeout = api.TextDuration(minDeadClientTimeout)
		set(PutAutopilotConfig(s.Snapshot(), config))
		expectAfter(minDeadClientTimeout-time.Second, all...)
		expectAfter(time.Minute, live, withImage, withVolume, server)
		if !s.Removed(plain) {
			t.Error("the removed client is still a member")
		}

		apply(&state.DeleteVolume{ID: cluster.ID{8}})
		expectAfter(minDeadClientTimeout+time.Minute, live, withImage, server)
	})
}

// newStore returns a state without Raft, and a function that applies a command to it.
func newStore(t *testing.T) (*state.Store, func(state.Command)) {
	store := state.New()
	return store, func(c state.Command) {
		text, err := state.Encode(c)
		if err == nil {
			_, err = store.Apply(store.Snapshot().Index()+1, text)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

func TestClientWithAnyDataIsNotDisposable(t *testing.T) {
	pin := func(operand string) func(*cluster.Node, *cluster.Job) {
		return func(n *cluster.Node, j *cluster.Job) {
			j.TaskGroups[0].Constraints = []cluster.Constraint{{LTarget: "${node.unique.id}", Operand: operand, RTarget: n.ID.String()}}
		}
	}
	hostVolume := func(readOnly bool) func(*cluster.Node, *cluster.Job) {
		return func(n *cluster.Node, _ *cluster.Job) {
			cluster.HostVolume{Name: "data", Path: "/srv", ReadOnly: readOnly}.SetAttribute(n.Attributes)
		}
	}
	for name, c := range map[string]struct {
		change func(*cluster.Node, *cluster.Job)
		want   bool
	}{
		"anonymous volume": {func(n *cluster.Node, _ *cluster.Job) { n.AnonymousVolumes = make([]cluster.AnonymousVolume, 1) }, true},
		"old copy": {func(n *cluster.Node, _ *cluster.Job) {
			n.Attributes["unique.host_volume_data."+otherID.String()] = "default/db:/v"
		}, true},
		"host volume":           {hostVolume(false), true},
		"read-only host volume": {hostVolume(true), false},
		"pinned job":            {pin("="), true},
		"job that avoids it":    {pin("!="), false},
	} {
		store, apply := newStore(t)
		node, job := newNode(nodeID, "one"), newJob("db", 1, 100)
		c.change(node, job)
		apply(&state.RegisterJob{Job: job})
		if got := mayHaveData(store.Snapshot(), node); got != c.want {
			t.Errorf("%s: mayHaveData = %t, want %t", name, got, c.want)
		}
	}
}

func TestDeadClientTimeoutRestartsAfterAClientWasUp(t *testing.T) {
	store, apply := newStore(t)
	setStatus := func(status string, at time.Time) {
		apply(&state.NodeStatus{At: at.UnixNano(), ID: nodeID, Status: status})
	}
	start := time.Unix(1e9, 0)
	apply(&state.RegisterNode{At: start.UnixNano(), Node: newNode(nodeID, "one")})
	setStatus(cluster.NodeStatusDown, start)
	down := downSince{}.update(store.Snapshot(), start)

	later := start.Add(time.Hour)
	setStatus(cluster.NodeStatusReady, later)
	setStatus(cluster.NodeStatusDown, later)
	if ids, next := down.update(store.Snapshot(), later).expired(store.Snapshot(), time.Hour, later); len(ids) != 0 || !next.Equal(later.Add(time.Hour)) {
		t.Errorf("expired = %v, next check at %v; want none, and a full timeout", ids, next)
	}
}

func TestDeadClientTimeoutOutlastsAReboot(t *testing.T) {
	config := defaultAutopilotConfig
	for timeout, valid := range map[time.Duration]bool{-time.Hour: false, 0: true, time.Minute: false, minDeadClientTimeout: true} {
		config.DeadClientTimeout = api.TextDuration(timeout)
		if problem := autopilotConfigProblem(config); (problem == "") != valid {
			t.Errorf("%v: problem %q, want valid = %t", timeout, problem, valid)
		}
	}
}

func TestClientIsNotDisposableUntilItsMaintenanceExpires(t *testing.T) {
	store, apply := newStore(t)
	apply(&state.RegisterNode{Node: newNode(nodeID, "one")})
	for _, expired := range []bool{false, true} {
		swaps, _ := maintenance.Swap(store.Snapshot(), &api.MaintenanceStatus{Nodes: []api.Maintenance{{NodeID: nodeID, Expired: expired}}})
		apply(&state.SwapMeta{Swaps: swaps})
		if got := isDisposable(store.Snapshot(), nodeID); got != expired {
			t.Errorf("expired = %t: isDisposable = %t", expired, got)
		}
	}
}
