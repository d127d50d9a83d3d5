package nodevolumes

import (
	"testing"

	"github.com/cluster/cluster/cluster"
)

// testHost has the host volume "static" in its configuration.
type testHost struct{ Host }

func (testHost) Self() *cluster.Node {
	n := &cluster.Node{Attributes: map[string]string{}}
	cluster.HostVolume{Name: "static", Path: "/srv"}.SetAttribute(n.Attributes)
	return n
}

func allocWith(id byte, namespace string, request cluster.VolumeRequest) *cluster.Allocation {
	group := cluster.TaskGroup{Name: "g", Volumes: map[string]*cluster.VolumeRequest{"v": &request}}
	job := &cluster.Job{Namespace: namespace, TaskGroups: []cluster.TaskGroup{group}}
	return &cluster.Allocation{ID: cluster.ID{id}, TaskGroup: "g", Job: job}
}

func TestSingleWriterConflictsOnlyWithWritersOfSameVolume(t *testing.T) {
	m := New(Config{Host: testHost{}})
	for name, test := range map[string]struct {
		source, namespace string
		readOnly          bool
		want              string
	}{
		"writer":                          {"data", "default", false, "data"},
		"reader":                          {"data", "default", true, ""},
		"dynamic volume, other namespace": {"data", "other", false, ""},
		"host volume, other namespace":    {"static", "other", false, "static"},
	} {
		holder := allocWith(1, "default", cluster.VolumeRequest{Source: test.source, AccessMode: "single-node-writer"})
		other := allocWith(2, test.namespace, cluster.VolumeRequest{Source: test.source, ReadOnly: test.readOnly})
		if got := m.ConflictingVolume(other, holder); got != test.want {
			t.Errorf("%s: conflict = %q, want %q", name, got, test.want)
		}
	}
}
