package kubedeploy

import (
	"context"
	"errors"
	"maps"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project/deploy"
	"github.com/cluster/cluster/internal/project/kube"
	"github.com/cluster/cluster/internal/project/kube/manifest"
	"github.com/cluster/cluster/server/api"
)

// fakeVariables has the limits of real ones. It fails each write after the first writesLeft, unless that is
// negative.
type fakeVariables struct {
	all        map[string]*cluster.Variable
	index      uint64
	writesLeft int
}

func (f *fakeVariables) Variables(_ context.Context, q api.Query) (list []cluster.Variable, _ api.Meta, _ error) {
	for _, path := range sortedKeys(f.all) {
		if strings.HasPrefix(path, q.Prefix) {
			list = append(list, cluster.Variable{Path: path, ModifyIndex: f.all[path].ModifyIndex})
		}
	}
	return list, api.Meta{}, nil
}

func (f *fakeVariables) Variable(_ context.Context, path string, _ api.Query) (*cluster.Variable, api.Meta, error) {
	if f.all[path] == nil {
		return nil, api.Meta{}, cluster.Errorf(cluster.CodeNotFound, "no variable %s", path)
	}
	return f.all[path], api.Meta{}, nil
}

func (f *fakeVariables) admit(path string, check *uint64) error {
	if f.writesLeft == 0 {
		return errors.New("interrupted")
	}
	if old := f.all[path]; check != nil && (old == nil && *check != 0 || old != nil && old.ModifyIndex != *check) {
		return new(api.VariableConflict)
	}
	f.index, f.writesLeft = f.index+1, f.writesLeft-1
	return nil
}

func (f *fakeVariables) PutVariable(_ context.Context, v *cluster.Variable, check *uint64) (*cluster.Variable, error) {
	size := 0
	for key, value := range v.Items {
		size += len(key) + len(value)
	}
	if size > cluster.MaxVariableSize || len(v.Path) > 128 {
		return nil, errors.New("too large")
	}
	if err := f.admit(v.Path, check); err != nil {
		return nil, err
	}
	f.all[v.Path] = &cluster.Variable{Path: v.Path, Items: maps.Clone(v.Items), ModifyIndex: f.index}
	return f.all[v.Path], nil
}

func (f *fakeVariables) DeleteVariable(_ context.Context, _, path string, check *uint64) error {
	err := f.admit(path, check)
	if err == nil {
		delete(f.all, path)
	}
	return err
}

func loadObjects(t testing.TB, text string) []*kube.Object {
	t.Helper()
	var r manifest.Reader
	if err := r.Add("f", []byte(text)); err != nil {
		t.Fatal(err)
	}
	objects, problems := kube.Load(r.Documents, "default", false)
	if len(problems) > 0 {
		t.Fatal(problems)
	}
	return objects["default"]
}

func configMap(t *testing.T, name, value string) *kube.Object {
	return loadObjects(t, "{apiVersion: v1, kind: ConfigMap, metadata: {name: "+name+"}, data: {k: "+value+"}}")[0]
}

// reopen returns a store that has read the only object.
func reopen(t *testing.T, f *fakeVariables) (*Store, *kube.Object) {
	t.Helper()
	s := NewStore(f, "default")
	objects, err := s.List(t.Context())
	if err != nil || len(objects) != 1 {
		t.Fatalf("got %d objects and the error %v, want one", len(objects), err)
	}
	return s, objects[0]
}

func TestStoreKeepsOneWholeVersion(t *testing.T) {
	name := strings.Repeat("a.", 120) + "z"
	before, after := configMap(t, name, strings.Repeat("é", 50_000)), configMap(t, name, strings.Repeat("x", 100_000))
	after.Project = "shop"
	for writes, complete := 0, false; !complete; writes++ {
		f := &fakeVariables{all: map[string]*cluster.Variable{}, writesLeft: -1}
		if err := NewStore(f, "default").Put(t.Context(), before); err != nil {
			t.Fatal(err)
		}
		s, _ := reopen(t, f)
		f.writesLeft = writes
		complete = s.Put(t.Context(), after) == nil
		f.writesLeft = -1
		s, got := reopen(t, f)
		if isNew := got.Project == "shop"; isNew && !got.SameContent(after) || !isNew && (complete || !got.SameContent(before)) {
			t.Fatalf("after %d writes, the object is neither the old nor the new one", writes)
		}
		index := f.index
		if err := s.Put(t.Context(), got); err != nil || f.index != index {
			t.Errorf("storing it again takes %d writes, with the error %v", f.index-index, err)
		}
		if err := s.Delete(t.Context(), got.Ref); err != nil || len(f.all) > 0 {
			t.Errorf("deleting it leaves %q, with the error %v", sortedKeys(f.all), err)
		}
	}
}

func TestStoreRefusesConcurrentChange(t *testing.T) {
	f := &fakeVariables{all: map[string]*cluster.Variable{}, writesLeft: -1}
	if err := NewStore(f, "default").Put(t.Context(), configMap(t, "a", "first")); err != nil {
		t.Fatal(err)
	}
	if err := NewStore(f, "default").Put(t.Context(), configMap(t, "a", "second")); err == nil || !strings.Contains(err.Error(), "another command") {
		t.Errorf("got the error %v, want a conflict", err)
	}
	f.all["kube/configmap/a"].Items[formatItem] = "2"
	if _, err := NewStore(f, "default").List(t.Context()); err == nil || !strings.Contains(err.Error(), "upgrade this CLI") {
		t.Errorf("got the error %v for a newer format", err)
	}
}

func TestRestoreUndoesStoredChanges(t *testing.T) {
	variables := &fakeVariables{all: map[string]*cluster.Variable{}, writesLeft: -1}
	n := &Namespace{store: NewStore(variables, "default")}
	old := configMap(t, "changed", "old")
	secret := loadObjects(t, "{apiVersion: v1, kind: Secret, metadata: {name: new}}")[0]
	n.Changes = kube.Merge([]*kube.Object{old}, []*kube.Object{configMap(t, "changed", "new"), configMap(t, "new", "x"), secret}, kube.MergeOptions{}).Changes
	plan := &Plan{Namespaces: []*Namespace{n}}
	err := errors.Join(n.store.Put(t.Context(), old), applier{plan: plan}.store(t.Context(), func(*kube.Object) bool { return true }),
		applier{plan: plan}.restore(t.Context(), nil))
	stored, listErr := NewStore(variables, "default").List(t.Context())
	if err != nil || listErr != nil || len(stored) != 2 || !stored[0].SameContent(old) || stored[1].Kind != kube.Secret {
		t.Errorf("the store has %d objects and the errors %v and %v, want the old ConfigMap and the Secret", len(stored), err, listErr)
	}
}

func TestPlanIsStaleOnceAnotherObjectChanges(t *testing.T) {
	for name, change := range map[string]func(*Store, *kube.Object) error{
		"created": func(s *Store, _ *kube.Object) error { return s.Put(t.Context(), configMap(t, "b", "x")) },
		"updated": func(s *Store, _ *kube.Object) error { return s.Put(t.Context(), configMap(t, "a", "x")) },
		"deleted": func(s *Store, o *kube.Object) error { return s.Delete(t.Context(), o.Ref) },
		"kept":    func(s *Store, o *kube.Object) error { return s.Put(t.Context(), o) },
	} {
		f := &fakeVariables{all: map[string]*cluster.Variable{lockPath: {}}, writesLeft: -1}
		if err := NewStore(f, "default").Put(t.Context(), configMap(t, "a", "first")); err != nil {
			t.Fatal(err)
		}
		n := &Namespace{Changes: []kube.Change{{Action: kube.Created, New: configMap(t, "own", "x")}}}
		n.store, _ = reopen(t, f)
		if err := change(reopen(t, f)); err != nil {
			t.Fatal(err)
		}
		err := applier{plan: &Plan{Namespaces: []*Namespace{n}}}.apply(t.Context())
		stale, applied := errors.As(err, new(*deploy.StaleError)), f.all["kube/configmap/own"] != nil
		if stale == applied || applied != (name == "kept") {
			t.Errorf("an object was %s: error = %v, plan applied = %t", name, err, applied)
		}
	}
}
