package replicas_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/storage/arbiter"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/maintenance"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/internal/storage/replicas"
	"github.com/cluster/cluster/server/internal/storage/replicas/replicastest"
	"github.com/cluster/cluster/server/state"
)

var a, b, c = replicastest.A, replicastest.B, replicastest.C

// leader runs the policy on a cluster with the volume "data" on a and b.
type leader struct {
	*replicastest.Cluster
	timers replicas.Timers
}

func newLeader(t *testing.T) *leader {
	l := &leader{Cluster: replicastest.New(t)}
	l.Add("data", a, b)
	return l
}

// after lets time pass, in which only changes and timers start a round, and checks the volumes.
func (l *leader) after(d time.Duration, want string) {
	l.T.Helper()
	end := l.Now.Add(d)
	for range 10 {
		round, changed := replicas.Round{Now: l.Now, NewID: l.NewID, Previous: l.timers}, false
		for _, set := range replicas.Sets(l.Snapshot()) {
			round.Decide(set)
			changed = l.Save(set.Volumes...) || changed
		}
		if l.timers = round.Timers; changed {
			continue
		}
		if l.Now = round.Next; round.Next.IsZero() || round.Next.After(end) {
			l.Now = end
			l.Expect(want)
			return
		}
	}
	l.T.Fatal("the policy does not settle")
}

func (l *leader) losePrimary() { l.Down(a); l.Disconnect("data", b) }
func (l *leader) drain()       { l.Commit(&state.DrainNode{ID: a, Spec: &cluster.DrainSpec{}}) }

func (l *leader) setDisk(node cluster.ID, disk cluster.DiskState) {
	l.Edit("data", node, func(r *cluster.Replica) { r.Status.Disk = disk })
}

// readmit completes the resynchronization of the secondary.
func (l *leader) readmit(name string) {
	r := l.Volume(name).Replication
	l.Edit(name, r.Secondary().NodeID, func(r *cluster.Replica) {
		r.Status.Disk, r.Status.Connection = cluster.DiskUpToDate, cluster.ConnectionConnected
	})
	l.Propose(name, r.Secondary().NodeID, arbiter.Join, arbiter.MarkInSync)
	l.Propose(name, r.Primary, arbiter.Readmit)
}

func (l *leader) addLogs(primary, secondary cluster.ID) {
	l.Add("logs", primary, secondary)
	l.Submit("db", "abc", "data", "logs")
}

func (l *leader) move(to cluster.ID) {
	set, err := replicas.Move(l.Snapshot(), l.Volume("data"), to)
	l.Must(err)
	l.Save(set...)
}

func TestPolicy(t *testing.T) {
	const long = time.Hour
	for name, run := range map[string]func(*leader){
		"power loss": func(l *leader) { l.losePrimary(); l.after(0, "data ab failover b") },
		"agent restart": func(l *leader) {
			l.Down(a)
			l.after(59*time.Second, "data ab")
			l.after(time.Second, "data ab failover b")
		},
		"link lost":            func(l *leader) { l.Disconnect("data", a, b); l.after(long, "data ab") },
		"stale secondary":      func(l *leader) { l.Exclude("data"); l.Down(a); l.after(long, "data ab") },
		"reattached secondary": func(l *leader) { l.setDisk(b, cluster.DiskConsistent); l.losePrimary(); l.after(long, "data ab") },
		"unusable primary":     func(l *leader) { l.setDisk(a, ""); l.Disconnect("data", b); l.after(0, "data ab failover b") },
		"diskless primary":     func(l *leader) { l.setDisk(a, cluster.DiskDetached); l.after(0, "data ab switchover b") },
		"hung primary": func(l *leader) {
			l.Edit("data", a, func(r *cluster.Replica) { r.Status.DiskHung = true })
			l.after(0, "data ab failover b")
			l.Edit("data", b, func(r *cluster.Replica) { r.Status.DiskHung = true })
			l.after(0, "data ab")
		},
		"primary stops reporting": func(l *leader) {
			l.Disconnect("data", b)
			l.after(29*time.Second, "data ab")
			l.after(time.Second, "data ab failover b")
		},
		"pinned job": func(l *leader) { l.Submit("db", "a", "data"); l.losePrimary(); l.after(long, "data ab") },
		"one of two jobs is pinned": func(l *leader) {
			l.Submit("dump", "a", "data")
			l.Submit("db", "ab", "data")
			l.losePrimary()
			l.after(0, "data ab failover b")
		},
		"local companion": func(l *leader) {
			l.AddLocal("logs", a)
			l.Submit("db", "abc", "data", "logs")
			l.losePrimary()
			l.after(long, "data ab, logs a local")
		},
		"target goes down": func(l *leader) { l.losePrimary(); l.after(0, "data ab failover b"); l.Down(b); l.after(0, "data ab") },
		"target loses its disk": func(l *leader) {
			l.losePrimary()
			l.after(0, "data ab failover b")
			l.setDisk(b, cluster.DiskDetached)
			l.after(0, "data ab")
		},
		"target never claims, and the primary returns": func(l *leader) {
			l.losePrimary()
			l.after(long, "data ab failover b")
			l.Register(a, func(*cluster.Node) {})
			l.Disconnect("data", a)
			l.after(30*time.Second, "data ab")
		},
		"failed node disk": func(l *leader) {
			l.Register(a, func(n *cluster.Node) { n.DiskFailure = &cluster.DiskFailure{} })
			l.after(29*time.Second, "data ab switchover b")
			l.after(time.Second, "data ab failover b")
		},
		"mount fails": func(l *leader) {
			l.Edit("data", a, func(r *cluster.Replica) { r.Status.MountPath, r.Status.Fault = "", "mount" })
			l.after(0, "data ab")
			l.after(time.Minute, "data ab switchover b")
		},
		"set fails over together": func(l *leader) {
			l.addLogs(a, b)
			l.losePrimary()
			l.after(0, "data ab failover b, logs ab failover b")
			l.Propose("data", b, arbiter.Claim)
			l.after(45*time.Second, "data ba, logs ab failover b")
		},
		"set with a stale member": func(l *leader) {
			l.addLogs(a, b)
			l.Exclude("logs")
			l.losePrimary()
			l.after(long, "data ab, logs ab")
		},
		"set with swapped roles": func(l *leader) { l.addLogs(b, a); l.after(0, "data ab, logs ba switchover a") },
		"set on different pairs": func(l *leader) {
			l.addLogs(c, b)
			l.after(0, "data ab, logs cb rebuild a")
			l.Propose("logs", c, arbiter.Replace)
			l.after(time.Minute, "data ab, logs ca")
			l.readmit("logs")
			l.after(0, "data ab, logs ca switchover a")
			l.Propose("logs", c, arbiter.HandOver)
			l.after(0, "data ab, logs ac rebuild b")
		},
		"a new replica that has not connected yet is awaited": func(l *leader) {
			l.addLogs(c, b)
			l.after(0, "data ab, logs cb rebuild a")
			l.Disconnect("logs", c)
			l.Propose("logs", c, arbiter.Replace)
			l.after(time.Minute, "data ab, logs ca")
		},
		"job rejects the primary": func(l *leader) { l.Submit("db", "bc", "data"); l.after(time.Minute, "data ab switchover b") },
		"job rejects both":        func(l *leader) { l.Submit("db", "c", "data"); l.after(time.Minute, "data ab rebuild c") },
		"job rejects the secondary": func(l *leader) {
			l.Submit("db", "ac", "data")
			l.after(time.Minute, "data ab")
			l.after(long, "data ab rebuild c")
		},
		"drain waits for a current replica": func(l *leader) {
			l.Exclude("data")
			l.drain()
			l.after(time.Minute, "data ab")
			l.readmit("data")
			l.after(0, "data ab switchover b")
		},
		"drain waits for capacity": func(l *leader) {
			l.Register(b, func(n *cluster.Node) { n.NodeResources.Memory.MemoryMB = 1 })
			l.Submit("db", "abc", "data")
			l.drain()
			l.after(long, "data ab")
		},
		"move to a third node": func(l *leader) {
			l.move(c)
			l.after(0, "data ab rebuild c")
			l.Propose("data", a, arbiter.Replace)
			l.readmit("data")
			l.after(0, "data ac switchover c")
			l.Propose("data", a, arbiter.HandOver)
			v := l.Volume("data")
			l.Must(replicas.Report(v, b, v.Replication.Retired[0].ID, cluster.ReplicaStatus{Deleted: true}))
			l.Save(v)
			l.after(0, "data ca")
			if r := l.Volume("data").Replication; !r.MoveTo.IsZero() || len(r.Retired) > 0 {
				l.T.Errorf("record = %+v, want no move and no retired replica", r)
			}
		},
		"move is canceled": func(l *leader) { l.move(b); l.after(0, "data ab switchover b"); l.move(a); l.after(0, "data ab") },
		"rebuild": func(l *leader) {
			l.Down(b)
			l.Exclude("data")
			l.after(599*time.Second, "data ab")
			l.after(time.Second, "data ab rebuild c")
			l.Down(c)
			l.after(0, "data ab")
		},
		"rebuild waits for maintenance": func(l *leader) {
			maintain := func(expired bool) {
				swaps, _ := maintenance.Swap(l.Snapshot(), &api.MaintenanceStatus{Nodes: []api.Maintenance{{NodeID: b, Expired: expired}}})
				l.Commit(&state.SwapMeta{Swaps: swaps})
			}
			maintain(false)
			l.Down(b)
			l.Exclude("data")
			l.after(long, "data ab")
			maintain(true)
			l.after(0, "data ab rebuild c")
		},
		"lost replica returns before the primary begins the rebuild": func(l *leader) {
			l.Exclude("data")
			l.after(long, "data ab rebuild c")
			l.readmit("data")
			l.after(0, "data ab")
		},
		"rebuild of a set": func(l *leader) {
			l.addLogs(a, b)
			l.Exclude("logs")
			l.after(long, "data ab rebuild c, logs ab rebuild c")
		},
		"removed node": func(l *leader) {
			l.Exclude("data")
			l.Commit(&state.DeleteNode{ID: b})
			l.after(0, "data ab rebuild c")
		},
		"forced promotion": func(l *leader) {
			l.Exclude("data")
			l.Down(a)
			v := l.Volume("data")
			l.Must(replicas.Promote(l.Snapshot(), v, b, l.Now))
			l.Save(v)
			l.after(0, "data b rebuild c")
		},
		"resynchronizing": func(l *leader) {
			l.Exclude("data")
			l.Edit("data", a, func(r *cluster.Replica) { r.Status.Resyncing = true })
			l.after(long, "data ab")
		},
		"split brain": func(l *leader) {
			l.Exclude("data")
			l.Edit("data", b, func(r *cluster.Replica) { r.Status.SplitBrain = true })
			l.after(long, "data ab")
		},
		"only a broken replica is rebuilt in place": func(l *leader) {
			l.Down(c)
			l.Exclude("data")
			l.after(long, "data ab")
			l.Edit("data", b, func(r *cluster.Replica) { r.Status = cluster.ReplicaStatus{Fault: "missing"} })
			l.after(0, "data ab rebuild b")
		},
		"recovered cluster": func(l *leader) {
			l.losePrimary()
			l.Commit(&state.SetMeta{Key: metakey.Epoch, Value: []byte("7")})
			l.after(long, "data ab")
		},
	} {
		t.Run(name, func(t *testing.T) { run(newLeader(t)) })
	}
}

func TestFailoverReplacesAllocations(t *testing.T) {
	l := newLeader(t)
	running := l.Start(l.Submit("db", "ab", "data"), a, cluster.ClientRunning)
	fenced := l.Start(l.Submit("dump", "ab", "data"), a, cluster.ClientFailed)
	unrelated := l.Start(l.Submit("web", "ab"), a, cluster.ClientRunning)
	l.losePrimary()
	l.after(0, "data ab failover b")
	if sn := l.Snapshot(); sn.Alloc(running).Terminal() || l.Volume("data").Lost(sn.Node(a)) {
		t.Error("the allocation or the volume was given up before the claim")
	}
	l.Propose("data", b, arbiter.Claim)
	sn := l.Snapshot()
	if sn.Alloc(running).ClientStatus != cluster.ClientLost || !sn.Alloc(fenced).ServerTerminal() || sn.Alloc(unrelated).Terminal() ||
		len(slices.Collect(sn.PendingEvals())) != 2 {
		t.Error("want exactly the volume's two allocations stopped, and their jobs evaluated")
	}
}

func TestUnconnectedConversionIsCanceled(t *testing.T) {
	for want, interrupt := range map[string]func(*leader){
		"UDP port":       func(l *leader) { l.Disconnect("data", a) },
		"node b is down": func(l *leader) { l.Down(b); l.Disconnect("data", a) },
	} {
		l := &leader{Cluster: replicastest.New(t)}
		l.AddLocal("data", a)
		v, spec := l.Volume("data"), &cluster.ReplicationSpec{Replicas: 2, PreferSecondary: b}
		l.Must(replicas.Reconfigure(l.Snapshot(), v, &cluster.Volume{ReplicationSpec: spec, RequestedCapacityMinBytes: 1 << 30}, l.Now, l.NewID))
		l.Save(v)
		l.after(time.Minute, "data ab pending")
		l.Edit("data", a, func(r *cluster.Replica) { r.Status.Connection = cluster.ConnectionConnected })
		l.after(time.Hour, "data ab pending")
		interrupt(l)
		l.after(119*time.Second, "data ab pending")
		l.after(time.Second, "data a local")
		if got := l.Volume("data").ConversionFailure; !strings.Contains(got, want) {
			t.Errorf("failure = %q, want %q in it", got, want)
		}
	}
}
