package server

import (
	"context"
	"testing"
	"time"

	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/vars"
)

// The leader revokes the lock, and the variable is free after the lock delay.
func TestUnrenewedVariableLockExpires(t *testing.T) {
	t.Parallel()
	l := startServer(t, t.TempDir())
	keys := vars.Keys{Safe: l}
	r := &vars.Record{Namespace: "default", Path: "leader", Lock: &vars.Lock{ID: "a", TTL: time.Millisecond, Delay: time.Millisecond}}
	swaps, err := keys.Seal(l.Snapshot(), r, map[string]string{"a": "b"}, 1)
	l.must(err)
	swap, err := vars.Put(l.Snapshot(), r)
	l.must(err)
	_, err = l.Apply(context.Background(), &state.SwapMeta{At: 1, Swaps: append(swaps, swap)})
	l.must(err)
	sn := l.eventually("the lock to be released", func(sn *state.Snapshot) bool { return len(vars.Held(sn)) == 0 })
	if v, err := vars.Get(sn, keys.Open, "default", "leader"); err != nil || v.Lock != nil || v.Items["a"] != "b" {
		t.Errorf("got %+v, %v; want it unlocked with a=b", v, err)
	}
}
