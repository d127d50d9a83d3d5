package clitest

import (
	"encoding/json"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// variableRoutes returns the variable handlers, for a single caller.
func (f *Cluster) variableRoutes() map[api.Route]func(string, url.Values, []byte) (any, error) {
	stored := map[string]*cluster.Variable{}
	conflict := func(path string) error {
		now := cluster.Variable{Namespace: "default", Path: path}
		if v := stored[path]; v != nil {
			now = *v
		}
		text, _ := json.Marshal(now)
		return cluster.Errorf(cluster.CodeConflict, "%s", text)
	}
	differs := func(path string, q url.Values) bool {
		index := uint64(0)
		if v := stored[path]; v != nil {
			index = v.ModifyIndex
		}
		return q.Has("cas") && q.Get("cas") != strconv.FormatUint(index, 10)
	}
	keys := []api.RootKey{{KeyID: "8d3c1f7a-52be-4e0f-9a55-0c1d2e3f4a5b", Algorithm: "aes256-gcm", State: "active", Variables: 3, CreateTime: Now.Add(-time.Hour).UnixNano()}}
	return map[api.Route]func(string, url.Values, []byte) (any, error){
		api.RootKeysList: func(string, url.Values, []byte) (any, error) { return keys, nil },
		api.RootKeyRotate: func(string, url.Values, []byte) (any, error) {
			keys[0].State = "rekeying"
			keys = append([]api.RootKey{{KeyID: f.id(0xc0).String(), Algorithm: "aes256-gcm", State: "active", CreateTime: Now.UnixNano()}}, keys...)
			return api.RootKeyResponse{Key: &keys[0]}, nil
		},
		api.VariablesList: func(_ string, q url.Values, _ []byte) (any, error) {
			list := []cluster.Variable{}
			for _, path := range slices.Sorted(maps.Keys(stored)) {
				if v := *stored[path]; strings.HasPrefix(path, q.Get("prefix")) {
					v.Items = nil
					list = append(list, v)
				}
			}
			return list, nil
		},
		api.VariableRead: func(path string, _ url.Values, _ []byte) (any, error) {
			if stored[path] == nil {
				return nil, cluster.Errorf(cluster.CodeNotFound, "variable not found")
			}
			return stored[path], nil
		},
		api.VariableWrite: func(path string, q url.Values, body []byte) (any, error) {
			v, before := new(cluster.Variable), stored[path]
			if err := json.Unmarshal(body, v); err != nil {
				return nil, err
			}
			f.Index++
			switch {
			case q.Has("lock-release"):
				before.Lock = nil
				return before, nil
			case q.Has("lock-acquire"):
				if before != nil && before.Lock != nil {
					return nil, conflict(path)
				}
				v.Lock.ID = "held"
				if before != nil && len(v.Items) == 0 {
					v.Items = before.Items
				}
			case differs(path, q):
				return nil, conflict(path)
			}
			v.Namespace, v.Path, v.CreateIndex, v.ModifyIndex = "default", path, f.Index, f.Index
			v.CreateTime, v.ModifyTime = Now.Add(-time.Hour).UnixNano(), Now.Add(-time.Hour).UnixNano()
			if before != nil {
				v.CreateIndex = before.CreateIndex
			}
			stored[path] = v
			return v, nil
		},
		api.VariableDelete: func(path string, q url.Values, _ []byte) (any, error) {
			if differs(path, q) {
				return nil, conflict(path)
			}
			delete(stored, path)
			return nil, nil
		},
	}
}
