package clitest

import (
	"cmp"
	"encoding/json"
	"net/url"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// shareRoutes returns the handlers of storage classes and registered shares. Node n2 cannot reach
// the server "far".
func (f *Cluster) shareRoutes() map[api.Route]func(string, url.Values, []byte) (any, error) {
	f.Classes = []api.StorageClass{{Name: cluster.ClassLocal, Default: true}, {Name: cluster.ClassReplicated}}
	test := func(name string, _ url.Values, _ []byte) (any, error) {
		results := []api.ShareTestResult{{Node: "n1"}, {Node: "n2"}}
		if class := f.class(name); class.Share != nil && class.Share.Server == "far" {
			results[1].Error = "no route to host"
		}
		return results, nil
	}
	return map[api.Route]func(string, url.Values, []byte) (any, error){
		api.StorageClassTest:   test,
		api.StorageClassesList: func(string, url.Values, []byte) (any, error) { return f.Classes, nil },
		api.StorageClassWrite: func(name string, _ url.Values, body []byte) (any, error) {
			var config api.StorageClassConfig
			if err := json.Unmarshal(body, &config); err != nil {
				return nil, err
			}
			f.Credentials = &config.Credentials
			f.Classes = append(f.Classes, api.StorageClass{Name: name, Share: &config.Share, Failover: config.Failover,
				HasCredentials: config.Credentials.Username != ""})
			return test(name, nil, nil)
		},
		api.StorageClassDelete: func(name string, _ url.Values, _ []byte) (any, error) {
			f.Classes = slices.DeleteFunc(f.Classes, func(class api.StorageClass) bool { return class.Name == name })
			return nil, nil
		},
		api.StorageClassDefault: func(name string, _ url.Values, body []byte) (any, error) {
			var req api.DefaultClassRequest
			err := json.Unmarshal(body, &req)
			for i := range f.Classes {
				if f.Classes[i].Default, f.Classes[i].CapacityBytes = f.Classes[i].Name == name, 0; f.Classes[i].Default {
					f.Classes[i].CapacityBytes = req.CapacityBytes
				}
			}
			return nil, err
		},
		api.ShareRegister: func(_ string, q url.Values, body []byte) (any, error) {
			var req api.ShareRequest
			if err := json.Unmarshal(body, &req); err != nil {
				return nil, err
			}
			if err := req.Volume.Validate(); err != nil {
				return nil, err
			}
			f.Credentials, req.Volume.Namespace = req.Credentials, f.key("", q).Namespace
			return f.addSharedVolume(req.Volume, ""), nil
		},
	}
}

// class returns the class with that name, the default class for "", or the zero value.
func (f *Cluster) class(name string) api.StorageClass {
	for _, class := range f.Classes {
		if class.Name == name || name == "" && class.Default {
			return class
		}
	}
	return api.StorageClass{}
}

func (f *Cluster) addSharedVolume(v *cluster.Volume, directory string) api.VolumeResponse {
	v.ID, v.NodeID, v.State, v.CreateTime = f.id(0x70), f.NodeID(0), cluster.VolumeReady, Now.UnixNano()
	v.Sharing, v.Failover = &cluster.Sharing{Directory: directory}, cmp.Or(v.Failover, cluster.FailoverFenced)
	f.Volumes = append(f.Volumes, v)
	return api.VolumeResponse{Volume: v}
}
