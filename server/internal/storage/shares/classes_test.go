package shares

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// reversingSealer binds a secret to its purpose, without real encryption.
type reversingSealer struct{}

func (reversingSealer) SealSecret(purpose string, secret []byte) ([]byte, error) {
	sealed := append([]byte(purpose), secret...)
	slices.Reverse(sealed)
	return sealed, nil
}

func (reversingSealer) OpenSecret(purpose string, sealed []byte) ([]byte, error) {
	text := slices.Clone(sealed)
	slices.Reverse(text)
	if secret, found := bytes.CutPrefix(text, []byte(purpose)); found {
		return secret, nil
	}
	return nil, fmt.Errorf("not sealed for %s", purpose)
}

func (w world) swap(swaps []state.MetaSwap, err error) {
	w.T.Helper()
	w.Must(err)
	w.Commit(&state.SwapMeta{Swaps: swaps})
}

func (w world) putClass(name, server string) {
	w.T.Helper()
	w.swap(w.planClass(name, server))
}

func (w world) planClass(name, server string) ([]state.MetaSwap, error) {
	config := api.StorageClassConfig{Share: cluster.Share{Type: cluster.ShareSMB, Server: server, Path: "/data"}, Credentials: api.ShareCredentials{Username: "ann", Password: server}}
	return PutClass(w.Snapshot(), reversingSealer{}, name, "marker", config, true)
}

func TestClassOfARequest(t *testing.T) {
	w := newWorld(t)
	w.putClass("nas", "nas")
	w.AddLocal("old", nodeA)
	many := []cluster.VolumeCapability{{AccessMode: "multi-node-multi-writer"}}
	for _, c := range []struct {
		defaultClass string
		request      cluster.Volume
		want         string
	}{
		{"local", cluster.Volume{Name: "new"}, "class= replicas=0 size=0"},
		{"nas", cluster.Volume{Name: "new"}, "class=nas replicas=0"},
		{"replicated", cluster.Volume{Name: "new"}, "class= replicas=2 size=7"},
		{"nas", cluster.Volume{Name: "new", Class: "local"}, "class= replicas=0"},
		{"nas", cluster.Volume{Name: "new", NodeID: nodeB}, "class= replicas=0"},
		{"nas", cluster.Volume{Name: "new", HostPath: "/srv"}, "class= replicas=0"},
		{"nas", cluster.Volume{Name: "new", ReplicationSpec: &cluster.ReplicationSpec{Replicas: 2}}, "class= replicas=2"},
		{"replicated", cluster.Volume{Name: "old"}, "class= replicas=0 size=0"},
		{"local", cluster.Volume{Name: "old", Class: "nas"}, "it exists in class local"},
		{"local", cluster.Volume{Name: "data", ReplicationSpec: &cluster.ReplicationSpec{Replicas: 2}}, "it exists in class nas"},
		{"local", cluster.Volume{Name: "new", Class: "nas", ReplicationSpec: &cluster.ReplicationSpec{Replicas: 2}}, "cannot be combined"},
		{"local", cluster.Volume{Name: "new", RequestedCapabilities: many}, "only to a shared volume"},
		{"local", cluster.Volume{Name: "new", RequestedCapabilities: many, RestoreTarget: true}, "class= replicas=0"},
		{"local", cluster.Volume{Name: "new", Failover: cluster.FailoverLease}, "only to a shared volume"},
	} {
		w.swap(SetDefault(w.Snapshot(), c.defaultClass, map[string]int64{"replicated": 7}[c.defaultClass]))
		c.request.Namespace = "default"
		v, err := ResolveClass(w.Snapshot(), &c.request)
		got := fmt.Sprint(err)
		if err == nil {
			replicas := 0
			if v.ReplicationSpec != nil {
				replicas = v.ReplicationSpec.Replicas
			}
			got = fmt.Sprintf("class=%s replicas=%d size=%d", v.Class, replicas, v.RequestedCapacityMinBytes)
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%+v with the default %s: %q, want %q", c.request, c.defaultClass, got, c.want)
		}
	}
}

func TestVolumesFollowTheirClass(t *testing.T) {
	w := newWorld(t)
	w.putClass("nas", "first")
	w.putClass("nas", "second")
	w.round(0)
	v := w.data()
	credentials, err := Credentials(w.Snapshot(), reversingSealer{}, v.Class, v.ID)
	if v.Share.Server != "second" || v.Sharing.Revision != 2 || credentials.Password != "second" {
		t.Errorf("share %s, revision %d, password %q, %v; want those of the second version", v.Share, v.Sharing.Revision, credentials.Password, err)
	}
	_, err = DeleteClass(w.Snapshot(), "nas")
	expectError(t, err, `has volume "data"`)
	w.putClass("empty", "nas")
	w.swap(SetDefault(w.Snapshot(), "empty", 0))
	_, err = DeleteClass(w.Snapshot(), "empty")
	expectError(t, err, "is the default")
}

func TestClassInUseKeepsItsLocation(t *testing.T) {
	for want, use := range map[string]func(world){
		`in use by job "db"`: func(w world) { w.writer("db", nodeB, cluster.ClientPending) },
		"claimed by node a":  func(w world) { w.grant(nodeA, cluster.ClaimMultiNode, 0) },
		"is being moved":     func(w world) { w.Must(w.beginMove(cluster.ClassLocal)) },
	} {
		w := newWorld(t)
		w.putClass("nas", "first")
		use(w)
		w.putClass("nas", "first")
		_, err := w.planClass("nas", "second")
		expectError(t, err, want)
		if marker, create := MarkerFor(w.Snapshot(), "nas", &cluster.Share{Type: cluster.SharePath, Path: "/empty"}, "new"); marker != "marker" || create {
			t.Errorf("another location needs the marker %q, which may be created: %v", marker, create)
		}
	}
}
