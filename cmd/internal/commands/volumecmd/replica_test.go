package volumecmd

import (
	"encoding/json"
	"net/url"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/server/api"
)

// newReplicated returns a cluster whose volume "db" is on n1 and n2.
func newReplicated(t *testing.T) (*volumeFixture, *cluster.Volume) {
	c := newVolumeFixture(t)
	c.want(exitcode.OK, "Created volume", "volume", "create", "-name", "db", "-node", "n1")
	w, v := c.session.Fake, c.session.Fake.Volumes[0]
	v.Replication = &cluster.Replication{Formatted: true, Primary: w.NodeID(0), Replicas: []cluster.Replica{
		{NodeID: w.NodeID(0), State: cluster.ReplicaCurrent, Status: cluster.ReplicaStatus{MountPath: "/data", UsedBytes: 2048}},
		{NodeID: w.NodeID(1), State: cluster.ReplicaCurrent},
	}}
	w.Handlers[api.VolumeRead] = func(string, url.Values, []byte) (any, error) { return api.VolumeView{Volume: v}, nil }
	return c, v
}

// respond makes the route return the volume with a change, which later reads no longer have.
func (f *volumeFixture) respond(route api.Route, v *cluster.Volume, change func(r *cluster.Replication, body []byte)) {
	f.session.Fake.Handlers[route] = func(_ string, _ url.Values, body []byte) (any, error) {
		changed := *v
		changed.Replication = v.Replication.Clone()
		change(changed.Replication, body)
		return api.VolumeResponse{Volume: &changed}, nil
	}
}

func TestCreateReplicated(t *testing.T) {
	c, v := newReplicated(t)
	c.session.Fake.Handlers[api.ReplicatedVolumeCreate] = func(string, url.Values, []byte) (any, error) {
		return nil, cluster.Errorf(cluster.CodeNotFound, "404 page not found")
	}
	c.want(exitcode.Error, "without replicated volumes", strings.Fields("volume create -name old -replicas 2 -capacity 1GB")...)
	if len(c.session.Fake.Volumes) != 1 {
		t.Error("an old server created a local volume")
	}
	want := &cluster.ReplicationSpec{Replicas: 2, CrossDatacenter: new(false), Devices: map[string]string{"n1": "/dev/sdb"}, RebuildAfter: time.Hour}
	c.respond(api.ReplicatedVolumeCreate, v, func(r *cluster.Replication, body []byte) {
		var request struct{ Volume cluster.Volume }
		if err := json.Unmarshal(body, &request); err != nil || !reflect.DeepEqual(request.Volume.ReplicationSpec, want) {
			t.Errorf("request = %s, want the settings %+v", body, want)
		}
		r.Formatted = false
	})
	create := strings.Fields("volume create -name db -replicas 2 -cross-datacenter=false -device n1=/dev/sdb -rebuild-after 1h")
	c.want(exitcode.OK, "replicated on n1 (primary) and n2", create...)
	c.session.Stdin = "name = \"db\"\nreplication {\nreplicas = 2\ncross_datacenter = false\n" +
		"devices = { n1 = \"/dev/sdb\" }\nrebuild_after = \"1h\"\n}"
	c.want(exitcode.OK, "is accepted", "volume", "create", "-detach", "-")
	v.Replication.Formatted, v.Replication.Replicas[1].Status = false, cluster.ReplicaStatus{Fault: "it has data", Permanent: true}
	c.want(exitcode.Error, "on node n2: it has data", create...)
	c.want(exitcode.OK, "Node n2: it has data", "volume", "status", "db")
	for flags, message := range map[string]string{
		"-replicas 3": "use 2", "-device n1=/dev/sdb": "need -replicas 2", "-replicas 2 -device /dev/sdb": "one device per node",
	} {
		c.want(exitcode.Error, message, strings.Fields("volume create -name db "+flags)...)
	}
}

func TestCanceledConversionFails(t *testing.T) {
	c, v := newReplicated(t)
	v.ConversionFailure = "node n1: the files do not fit"
	c.respond(api.VolumeCreate, v, func(r *cluster.Replication, _ []byte) { r.Conversion = cluster.ConvertToLocal })
	c.want(exitcode.Error, "stays replicated and its tasks start again: node n1", strings.Fields("volume create -name db -replicas 1")...)
	c.respond(api.ReplicatedVolumeCreate, v, func(r *cluster.Replication, _ []byte) { r.Conversion, v.Replication = cluster.ConvertToReplicated, nil })
	c.want(exitcode.Error, "stays local and its tasks start again: node n1", strings.Fields("volume create -name db -replicas 2")...)
	c.want(exitcode.OK, "canceled: node n1", "volume", "status", "db")
}

func TestPromoteNeedsConfirmation(t *testing.T) {
	c, v := newReplicated(t)
	v.Replication.Replicas[1].State = cluster.ReplicaExcluded
	requests := 0
	c.respond(api.VolumePromote, v, func(*cluster.Replication, []byte) { requests++ })
	c.want(exitcode.Error, "add -yes", "volume", "promote", "-node", "n2", "db")
	c.want(exitcode.OK, "later writes are lost", "volume", "promote", "-node", "n2", "-yes", "db")
	if requests != 1 {
		t.Errorf("%d requests, want only the confirmed one", requests)
	}
}

func TestStatusNamesTheFormerReplica(t *testing.T) {
	c, v := newReplicated(t)
	old := cluster.VolumeCopy{ID: cluster.ID{0xdd}, Name: "db", NodeID: c.session.Fake.NodeID(1), Replica: true, FormerReplicaOf: v.ID}
	c.session.Fake.Handlers[api.VolumeCopiesList] = func(string, url.Values, []byte) (any, error) { return []cluster.VolumeCopy{old}, nil }
	c.want(exitcode.OK, "until you delete it with `cluster volume delete dd000000`", "volume", "status", "db")
}

func TestCompareReportsOnlyItsOwnResult(t *testing.T) {
	c, v := newReplicated(t)
	status := &v.Replication.Replicas[0].Status
	for mismatch, want := range map[int64]struct {
		code int
		text string
	}{0: {exitcode.OK, "are identical"}, 4096: {exitcode.Error, "KiB differ"}} {
		c.respond(api.VolumeCompare, v, func(r *cluster.Replication, _ []byte) {
			status.CompareRequest++
			r.CompareRequest, status.MismatchBytes = status.CompareRequest, mismatch
		})
		c.want(want.code, want.text, "volume", "compare", "db")
	}
}

func TestCanceledRebuildFails(t *testing.T) {
	c, v := newReplicated(t)
	c.respond(api.VolumeRebuild, v, func(r *cluster.Replication, _ []byte) { r.Replacement = new(cluster.Replica) })
	c.want(exitcode.Error, "was canceled", "volume", "rebuild", "db")
}
