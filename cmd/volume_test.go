package cmd

import (
	"cmp"
	"encoding/json"
	"net/url"
	"reflect"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/jobspec"
	"github.com/cluster/cluster/scheduler"
	"github.com/cluster/cluster/server/api"
)

// volumeRoutes returns volume handlers whose nodes complete every operation immediately.
func (f *fakeCluster) volumeRoutes() map[api.Route]func(string, url.Values, []byte) (any, error) {
	claims := []cluster.VolumeClaim{{ID: cluster.ID{0xc1}, Namespace: "default", JobID: "db", TaskGroupName: "db", VolumeName: "data", NodeID: f.nodeID(1)}}
	put := func(_ string, q url.Values, body []byte) (any, error) {
		var req api.VolumeRequest
		if err := json.Unmarshal(body, &req); err != nil {
			return nil, err
		}
		v := req.Volume
		v.Namespace = f.key("", q).Namespace
		for _, old := range f.volumes {
			if old.Name == v.Name && (v.NodeID.IsZero() || v.NodeID == old.NodeID) {
				return api.VolumeResponse{Volume: old}, nil
			}
		}
		for i := range v.Constraints {
			v.Constraints[i].Operand = cmp.Or(v.Constraints[i].Operand, "=")
		}
		if err := v.Validate(); err != nil {
			return nil, err
		}
		home, err := scheduler.PlaceVolume(v, f.nodes, f.volumes)
		if err != nil {
			return nil, err
		}
		v.ID, v.NodeID, v.State, v.CreateTime = f.id(0x70), home.ID, cluster.VolumeReady, fakeNow.UnixNano()
		if v.HostPath == "" {
			v.HostPath = "/volumes/" + v.Name
		}
		f.volumes = append(f.volumes, v)
		return api.VolumeResponse{Volume: v}, nil
	}
	at := func(id string) int {
		for i, v := range f.volumes {
			if v.ID.String() == id {
				return i
			}
		}
		return -1
	}
	return map[api.Route]func(string, url.Values, []byte) (any, error){
		api.VolumeCreate: put, api.VolumeRegister: put,
		api.VolumesList: func(string, url.Values, []byte) (any, error) {
			list := []api.VolumeStub{}
			for _, v := range f.volumes {
				list = append(list, api.VolumeStub{ID: v.ID, Name: v.Name, Namespace: v.Namespace, NodeID: v.NodeID, State: v.State})
			}
			return list, nil
		},
		api.VolumeRead: func(id string, _ url.Values, _ []byte) (any, error) {
			if i := at(id); i >= 0 {
				return api.VolumeView{Volume: f.volumes[i]}, nil
			}
			return nil, cluster.Errorf(cluster.CodeNotFound, "volume not found")
		},
		api.VolumeDelete: func(id string, _ url.Values, _ []byte) (any, error) {
			i := at(id)
			if i < 0 {
				return nil, cluster.Errorf(cluster.CodeNotFound, "volume not found")
			}
			f.volumes = append(f.volumes[:i:i], f.volumes[i+1:]...)
			return nil, nil
		},
		api.VolumeClaimsList: func(string, url.Values, []byte) (any, error) { return claims, nil },
		api.VolumeClaimDelete: func(string, url.Values, []byte) (any, error) {
			claims = claims[:0]
			return nil, nil
		},
	}
}

func (f *fakeCluster) nodeID(i int) cluster.ID { return f.nodes[i].ID }

func TestParseSize(t *testing.T) {
	for text, want := range map[string]int64{"10GB": 1e10, "10g": 1e10, "1.5 GiB": 3 << 29, "512MiB": 512 << 20, "100": 100, "7B": 7, "2T": 2e12,
		"": -1, "GB": -1, "-1GB": -1, "1XB": -1, "1IB": -1, "1GBB": -1, "9999999P": -1, "1 2": -1} {
		got, err := parseSize(text)
		if err != nil {
			got = -1
		}
		if got != want {
			t.Errorf("%q is %d, want %d", text, got, want)
		}
	}
}

func TestExampleVolumeIsValid(t *testing.T) {
	text, err := jobspec.Object(jobspec.File{Name: "volume.hcl", Text: []byte(exampleVolume)}, reflect.TypeFor[volumeFile](), "volume")
	if err != nil || !strings.Contains(string(text), `"Name":"data"`) {
		t.Errorf("%s, %v", text, err)
	}
}

func FuzzSize(f *testing.F) {
	for _, text := range []string{"10GB", "1.5 GiB", "1e3", "0x1p4", "infB", "nan", "-0", ".5k", "9999999P"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if n, err := parseSize(text); n < 0 || err != nil && n != 0 {
			t.Errorf("%q is %d, %v", text, n, err)
		}
	})
}
