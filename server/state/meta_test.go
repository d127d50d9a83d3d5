package state

import (
	"encoding/hex"
	"maps"
	"slices"
	"testing"

	"github.com/cluster/cluster/cluster"
)

func TestSwapMetaIsAtomic(t *testing.T) {
	s := newTestStore(t)
	s.mustApply(&SetMeta{Key: "token/1", Value: []byte("one use")})
	s.mustApply(&SwapMeta{Swaps: []MetaSwap{{Key: "token/1", Old: []byte("one use"), New: []byte("none")}, {Key: "member/1", New: []byte("a")}}})
	s.wantError(cluster.CodeConflict, `update "token/1": it was modified concurrently`,
		&SwapMeta{Swaps: []MetaSwap{{Key: "member/2", New: []byte("b")}, {Key: "token/1", Old: []byte("one use"), New: []byte("none")}}})
	s.wantError(cluster.CodeConflict, `update "member/1": it was modified concurrently`, &SwapMeta{Swaps: []MetaSwap{{Key: "member/1", New: []byte("c")}}})
	s.wantError(cluster.CodeConflict, `update "member/3": it was modified concurrently`, &SwapMeta{Swaps: []MetaSwap{{Key: "member/3", Old: []byte{}, New: []byte("c")}}})
	s.mustApply(&SwapMeta{Swaps: []MetaSwap{{Key: "token/1", Old: []byte("none")}}})
	if got := maps.Collect(s.Snapshot().Metas("")); len(got) != 1 || string(got["member/1"]) != "a" {
		t.Errorf("metadata = %q, want only member/1=a", got)
	}
}

func TestMetasListsByPrefix(t *testing.T) {
	s := newTestStore(t)
	for _, key := range []string{"a", "b/2", "b/1", "b", "c"} {
		s.mustApply(&SetMeta{Key: key, Value: []byte{1}})
	}
	var keys []string
	for key := range s.Snapshot().Metas("b/") {
		keys = append(keys, key)
	}
	if !slices.Equal(keys, []string{"b/1", "b/2"}) {
		t.Errorf("listed %q, want b/1 and b/2", keys)
	}
}

// The encoding of a released command never changes.
func TestSwapMetaEncodingIsStable(t *testing.T) {
	text, err := Encode(&SwapMeta{At: 1, RequestID: "r", Swaps: []MetaSwap{{Key: "k", Old: []byte{1}, New: []byte{}}}})
	if err != nil {
		t.Fatal(err)
	}
	if got, want := hex.EncodeToString(text), "12010c0201720100016b0101010100"; got != want {
		t.Errorf("encoding = %s, want %s", got, want)
	}
}
