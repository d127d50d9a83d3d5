package clitest

import (
	"cmp"
	"encoding/json"
	"net/url"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/scheduler"
	"github.com/cluster/cluster/server/api"
)

// volumeRoutes returns volume handlers whose nodes complete every operation immediately.
func (f *Cluster) volumeRoutes() map[api.Route]func(string, url.Values, []byte) (any, error) {
	claims := []cluster.VolumeClaim{{ID: cluster.ID{0xc1}, Namespace: "default", JobID: "db", TaskGroupName: "db", VolumeName: "data", NodeID: f.NodeID(1)}}
	put := func(_ string, q url.Values, body []byte) (any, error) {
		var req api.VolumeRequest
		if err := json.Unmarshal(body, &req); err != nil {
			return nil, err
		}
		v := req.Volume
		v.Namespace = f.key("", q).Namespace
		for _, old := range f.Volumes {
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
		if class := f.class(v.Class); class.Share != nil && v.HostPath == "" {
			v.Class, v.Share = class.Name, class.Share
			return f.addSharedVolume(v, v.Namespace+"-"+v.Name), nil
		}
		home, err := scheduler.PlaceVolume(v, f.Nodes, f.Volumes)
		if err != nil {
			return nil, err
		}
		v.ID, v.NodeID, v.State, v.CreateTime = f.id(0x70), home.ID, cluster.VolumeReady, Now.UnixNano()
		v.HostPath = cmp.Or(v.HostPath, "/volumes/"+v.Name)
		f.Volumes = append(f.Volumes, v)
		return api.VolumeResponse{Volume: v}, nil
	}
	at := func(id string) int {
		return slices.IndexFunc(f.Volumes, func(v *cluster.Volume) bool { return v.ID.String() == id })
	}
	return map[api.Route]func(string, url.Values, []byte) (any, error){
		api.VolumeCreate: put, api.ClassVolumeCreate: put, api.VolumeRegister: put,
		api.VolumesList: func(string, url.Values, []byte) (any, error) {
			list := []api.VolumeStub{}
			for _, v := range f.Volumes {
				list = append(list, api.VolumeStub{ID: v.ID, Name: v.Name, Namespace: v.Namespace, NodeID: v.NodeID, State: v.State,
					Class: v.Class, Share: v.Share, Sharing: v.Sharing, ClassMove: v.ClassMove})
			}
			return list, nil
		},
		api.VolumeRead: func(id string, _ url.Values, _ []byte) (any, error) {
			if i := at(id); i >= 0 {
				return api.VolumeView{Volume: f.Volumes[i]}, nil
			}
			return nil, cluster.Errorf(cluster.CodeNotFound, "volume not found")
		},
		api.VolumeDelete: func(id string, _ url.Values, _ []byte) (any, error) {
			i := at(id)
			if i < 0 {
				return nil, cluster.Errorf(cluster.CodeNotFound, "volume not found")
			}
			f.Volumes = append(f.Volumes[:i:i], f.Volumes[i+1:]...)
			return nil, nil
		},
		api.DeletedBackupsList: func(string, url.Values, []byte) (any, error) { return api.StoredBackups{}, nil },
		api.VolumeClaimsList:   func(string, url.Values, []byte) (any, error) { return claims, nil },
		api.VolumeClaimDelete: func(string, url.Values, []byte) (any, error) {
			claims = claims[:0]
			return nil, nil
		},
	}
}

// NodeID returns the ID of the node at index i.
func (f *Cluster) NodeID(i int) cluster.ID { return f.Nodes[i].ID }
