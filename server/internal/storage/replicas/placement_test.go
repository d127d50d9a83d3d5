package replicas_test

import (
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/internal/storage/replicas"
)

func TestPlace(t *testing.T) {
	others := func(l *leader, edit func(*cluster.Node)) { l.Register(a, edit); l.Register(b, edit) }
	elsewhere := func(n *cluster.Node) { n.Datacenter = n.Name }
	for name, test := range map[string]struct {
		prepare func(*leader, *cluster.Volume)
		want    string // the nodes, or a part of the error
	}{
		"most space":           {func(*leader, *cluster.Volume) {}, "ca"},
		"companion":            {func(l *leader, _ *cluster.Volume) { l.Submit("db", "abc", "data", "new") }, "ab"},
		"constraints":          {func(l *leader, _ *cluster.Volume) { l.Submit("db", "bc", "new") }, "cb"},
		"requested":            {func(_ *leader, v *cluster.Volume) { v.NodeID, v.ReplicationSpec.PreferSecondary = b, a }, "ba"},
		"too small":            {func(_ *leader, v *cluster.Volume) { v.RequestedCapacityMinBytes = 0 }, "at least 64MiB"},
		"secondary's space":    {func(_ *leader, v *cluster.Volume) { v.RequestedCapacityMinBytes = 10 << 30 }, "node b has 9216 MiB free"},
		"one datacenter":       {func(l *leader, _ *cluster.Volume) { l.Register(c, elsewhere) }, "ab"},
		"no shared datacenter": {func(l *leader, _ *cluster.Volume) { others(l, elsewhere) }, "request cross-datacenter"},
		"two datacenters": {func(l *leader, v *cluster.Volume) {
			l.Register(b, elsewhere)
			v.ReplicationSpec.CrossDatacenter = new(true)
		}, "cb"},
		"obstacle": {func(l *leader, _ *cluster.Volume) {
			others(l, func(n *cluster.Node) {
				n.Attributes = map[string]string{cluster.AttributeReplicationObstacle: "install it"}
			})
		}, "node a cannot replicate: install it"},
		"devices": {func(_ *leader, v *cluster.Volume) {
			v.RequestedCapacityMinBytes, v.ReplicationSpec.Devices = 1<<40, map[string]string{"a": "/dev/x", "b": "/dev/x"}
		}, "ab"},
		"device in use": {func(l *leader, v *cluster.Volume) {
			l.Edit("data", b, func(r *cluster.Replica) { r.Device = "/dev/x" })
			v.ReplicationSpec.Devices = map[string]string{"a": "/dev/x", "b": "/dev/x"}
		}, "node b uses /dev/x"},
	} {
		t.Run(name, func(t *testing.T) {
			l := newLeader(t)
			v := newVolume(l)
			test.prepare(l, v)
			if err := replicas.Place(l.Snapshot(), v, l.Now, l.NewID); err == nil {
				l.Save(v)
				l.Expect("data ab, new " + test.want + " pending")
			} else if len(test.want) == 2 || !strings.Contains(err.Error(), test.want) {
				t.Errorf("error = %v, want %q", err, test.want)
			}
		})
	}
}

func TestSpreadAlgorithmSpreadsPrimariesAndSecondaries(t *testing.T) {
	l := newLeader(t)
	l.Register(a, func(n *cluster.Node) { n.NodeResources.Disk.DiskMB = 1 << 20 })
	l.Spread()
	for _, name := range []string{"x", "y"} {
		v := newVolume(l)
		v.Name = name
		l.Must(replicas.Place(l.Snapshot(), v, l.Now, l.NewID))
		l.Save(v)
	}
	l.Expect("data ab, x cb pending, y ba pending")
}

func newVolume(l *leader) *cluster.Volume {
	return &cluster.Volume{ID: l.NewID(), Namespace: "default", Name: "new", RequestedCapacityMinBytes: 1 << 30,
		ReplicationSpec: &cluster.ReplicationSpec{Replicas: 2}}
}

func TestMinorsOfOldCopiesAreNotReused(t *testing.T) {
	l := newLeader(t)
	var copies []cluster.Volume
	for minor := range 50 {
		copies = append(copies, cluster.Volume{ID: l.NewID(), Replication: &cluster.Replication{Minor: minor}})
	}
	l.Register(c, func(n *cluster.Node) { *n = *n.WithVolumeCopies(copies) })
	v := newVolume(l)
	if l.Must(replicas.Place(l.Snapshot(), v, l.Now, l.NewID)); v.Replication.Minor < 50 {
		t.Errorf("minor = %d, which an old copy has", v.Replication.Minor)
	}
}

func TestJobObstacles(t *testing.T) {
	l := newLeader(t)
	l.AddLocal("logs", a)
	for want, job := range map[string]*cluster.Job{
		"": l.Submit("free", "ac", "data"), "cannot run on node b": l.Submit("pinned", "a", "data"),
		`local volume "logs"`: l.Submit("mixed", "abc", "data", "logs"),
	} {
		if got := replicas.JobObstacles(l.Snapshot(), job)["app"]; !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("obstacle of %s = %q, want %q", job.ID, got, want)
		}
	}
}
