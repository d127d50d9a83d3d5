package server

import (
	"context"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/vars"
)

// The leader resumes the rotation after a restart, and users see no change in the variables.
func TestKeyRotationReencryptsVariables(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	l := startServer(t, dir)
	apply := func(swaps ...state.MetaSwap) {
		t.Helper()
		_, err := l.Apply(context.Background(), &state.SwapMeta{At: 1, Swaps: swaps})
		l.must(err)
	}
	keys := vars.Keys{Safe: l}
	for _, path := range []string{"a", "b"} {
		r := &vars.Record{Namespace: "default", Path: path}
		swaps, err := keys.Seal(l.Snapshot(), r, map[string]string{"is": path}, 1)
		l.must(err)
		swap, err := vars.Put(l.Snapshot(), r)
		l.must(err)
		apply(append(swaps, swap)...)
	}
	before, err := vars.Find(l.Snapshot(), "default", "a")
	l.must(err)
	stale := &vars.Record{Namespace: "default", Path: "c"} // in flight during the key rotation
	late, err := keys.Seal(l.Snapshot(), stale, map[string]string{"is": "c"}, 1)
	l.must(err)
	_, swap, err := keys.Rotate(l.Snapshot(), 2)
	l.must(err)
	apply(swap)
	l.must(l.stop())
	l = startServer(t, dir)
	sn := l.eventually("one key", func(sn *state.Snapshot) bool {
		list, _, err := vars.DataKeys(sn)
		return err == nil && len(list) == 1 && list[0].ID != before.Key
	})
	keys = vars.Keys{Safe: l}
	for _, path := range []string{"a", "b"} {
		if v, err := vars.Get(sn, keys.Open, "default", path); err != nil || v.Items["is"] != path {
			t.Errorf("%s: %+v, %v; want its path as the value", path, v, err)
		}
	}
	if after, err := vars.Find(sn, "default", "a"); err != nil || after.Key == before.Key || after.ModifyIndex != before.ModifyIndex || after.CreateIndex != before.CreateIndex {
		t.Errorf("before %+v, after %+v, %v; want a new key and the same indexes", before, after, err)
	}
	put, err := vars.Put(sn, stale)
	l.must(err)
	if _, err := l.Apply(context.Background(), &state.SwapMeta{At: 1, Swaps: append(late, put)}); cluster.CodeOf(err) != cluster.CodeConflict {
		t.Errorf("write with a removed key: %v, want CodeConflict", err)
	}
}

func TestNewClusterHasOneDataKey(t *testing.T) {
	t.Parallel()
	l := startServer(t, t.TempDir())
	if keys, _, err := vars.DataKeys(l.Snapshot()); err != nil || len(keys) != 1 {
		t.Errorf("got %d keys, %v; want 1", len(keys), err)
	}
}
