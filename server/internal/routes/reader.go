// This file reads the declared routes from jobs and variables.

package routes

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/kube"
	"github.com/cluster/cluster/internal/project/kube/kubedeploy"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/vars"
)

// WatchKeys returns the state keys that the declared routes depend on.
func WatchKeys() []state.Key {
	return []state.Key{state.TableKey(state.Jobs), vars.PrefixKey(cluster.AllNamespaces, "")}
}

// Reader reads declared routes. It decrypts and translates a namespace's variables only when they have
// changed. The zero value is ready to use, and safe for concurrent use.
type Reader struct {
	mu         sync.Mutex // guards namespaces, and is held while they are read
	namespaces map[string]storedRoutes
}

// storedRoutes is what the variables of one namespace declare.
type storedRoutes struct {
	digest  string                    // of the encrypted variables
	records map[string]project.Record // by project
	objects []Declaration
}

// Read returns the routes of all projects, [WithDefaultDomain]. It fails if a variable cannot be decrypted.
func (r *Reader) Read(sn *state.Snapshot, open vars.Open) (all []Declaration, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	next := map[string]storedRoutes{}
	for ns := range sn.Namespaces() {
		stored := r.namespaces[ns.Name]
		if digest := digestOf(sn, ns.Name); digest != stored.digest {
			if stored, err = readStored(sn, open, ns.Name); err != nil {
				return nil, fmt.Errorf("read the routes of namespace %q: %w", ns.Name, err)
			}
			stored.digest = digest
		}
		next[ns.Name], all = stored, append(all, stored.objects...)
		for job := range sn.Jobs(ns.Name, "") {
			if routes := OfJob(job); routes != nil && !stored.records[routes[0].Project].HasWithdrawn(job) {
				all = append(all, routes...)
			}
		}
		for _, name := range slices.Sorted(maps.Keys(stored.records)) {
			all = append(all, ofRecord(sn, api.ProjectName{Namespace: ns.Name, Name: name}, stored.records[name])...)
		}
	}
	r.namespaces = next
	return WithDefaultDomain(sn, all), nil
}

// digestOf identifies the variables of a namespace that can declare routes. A large object gets a new main
// variable whenever its parts change.
func digestOf(sn *state.Snapshot, namespace string) string {
	digest, root := sha256.New(), metakey.VariablePrefix+namespace+"/"
	for key, value := range sn.Metas(root + project.RecordPath("")) {
		if projectOfRecord(strings.TrimPrefix(key, root)) != "" {
			digest.Write(value)
		}
	}
	for _, kind := range kube.RouteKinds() {
		for _, value := range sn.Metas(root + kubedeploy.KindPrefix(kind)) {
			digest.Write(value)
		}
	}
	return string(digest.Sum(nil))
}

// projectOfRecord returns the project whose record a variable has, or "".
func projectOfRecord(path string) string {
	if name, found := strings.CutPrefix(path, project.RecordPath("")); found && !strings.Contains(name, "/") {
		return cluster.VariableText(name)
	}
	return ""
}

// decodeRecord returns the fields that concern routes. A user's own variable has none.
func decodeRecord(items map[string]string) project.Record {
	record, _ := project.DecodeRecord(items[project.RecordItem])
	return project.Record{Routes: record.Routes, Stops: record.Stops}
}

func readStored(sn *state.Snapshot, open vars.Open, namespace string) (stored storedRoutes, err error) {
	stored.records = map[string]project.Record{}
	for r, err := range vars.Records(sn, namespace, project.RecordPath("")) {
		if err != nil {
			return stored, err
		}
		if name := projectOfRecord(r.Path); name != "" {
			items, err := open(sn, r)
			if err != nil {
				return stored, err
			}
			stored.records[name] = decodeRecord(items)
		}
	}
	stored.objects, err = readObjects(sn, open, &cluster.Variable{Namespace: namespace})
	return stored, err
}

// readObjects returns the routes of the Kubernetes objects in pending's namespace, as they are once that
// variable is written. It skips the variables that have no valid object.
func readObjects(sn *state.Snapshot, open vars.Open, pending *cluster.Variable) (_ []Declaration, failure error) {
	readPart := func(path string) (*cluster.Variable, error) {
		v, err := vars.Get(sn, open, pending.Namespace, path)
		if err != nil {
			failure = err
		} else if v == nil {
			err = cluster.Errorf(cluster.CodeNotFound, "variable not found")
		}
		return v, err
	}
	var objects []*kube.Object
	for _, kind := range kube.RouteKinds() {
		prefix, byPath := kubedeploy.KindPrefix(kind), map[string]*cluster.Variable{}
		for v, err := range vars.List(sn, open, pending.Namespace, prefix) {
			if err != nil {
				return nil, err
			}
			byPath[v.Path] = v
		}
		if strings.HasPrefix(pending.Path, prefix) {
			byPath[pending.Path] = pending
		}
		for _, v := range byPath {
			if o, err := kubedeploy.DecodeObject(kind, v, readPart); err == nil {
				objects = append(objects, o)
			}
		}
	}
	kube.Sort(objects)
	return OfObjects(pending.Namespace, kubedeploy.DeclaredRoutes(pending.Namespace, objects)), failure
}

// OfVariable returns the routes that a variable declares or affects once it is written.
func OfVariable(sn *state.Snapshot, open vars.Open, v *cluster.Variable) ([]Declaration, error) {
	if name := projectOfRecord(v.Path); name != "" {
		return ofRecord(sn, api.ProjectName{Namespace: v.Namespace, Name: name}, decodeRecord(v.Items)), nil
	}
	if slices.ContainsFunc(kube.RouteKinds(), func(kind kube.Kind) bool { return strings.HasPrefix(v.Path, kubedeploy.KindPrefix(kind)) }) {
		return readObjects(sn, open, v)
	}
	return nil, nil
}
