//go:build linux

package image

import (
	"net/http"
	"testing"

	"github.com/cluster/cluster/cluster"
)

func TestResolvedDigestStartsWithoutRegistry(t *testing.T) {
	registry := newTestRegistry(t)
	built := imageOf(t, layerOf(t, fileEntry("a", "a")))
	ref := registry.push(t, "team/app:1", built)
	want, _ := built.Digest()
	pinned := mustParse(t, ref.String()+"@"+want.String())
	first, private := openStore(t, t.TempDir(), Settings{}), openStore(t, t.TempDir(), Settings{})
	if found, err := first.Resolve(t.Context(), ref, nil); err != nil || found.Digest != want.String() || len(first.images) > 0 {
		t.Fatalf("got %+v, %v; want digest %s and no pull", found, err, want)
	}
	if _, err := first.Resolve(t.Context(), mustParse(t, ref.Name()+":2"), nil); cluster.CodeOf(err) != cluster.CodeNotFound {
		t.Errorf("a missing tag: %v, want CodeNotFound", err)
	}
	mustPull(t, first, ref)
	if _, err := private.Pull(t.Context(), Request{Ref: ref, Auth: &Credentials{Username: "u", Password: "p"}}, nil); err != nil {
		t.Fatal(err)
	}

	registry.setOverride(func(w http.ResponseWriter, _ *http.Request, _ http.Handler) { w.WriteHeader(http.StatusBadGateway) })
	peer := openStore(t, t.TempDir(), Settings{Neighbours: &fakePeers{Store: first}})
	for name, s := range map[string]*Store{"cache": first, "private cache": private, "peer": peer} {
		if found, err := s.Resolve(t.Context(), ref, nil); err != nil || found.Digest != want.String() {
			t.Errorf("%s: %+v, %v; want digest %s", name, found, err, want)
		}
		mustPull(t, s, pinned)
	}
	if _, err := peer.Resolve(t.Context(), mustParse(t, ref.Name()+":2"), nil); cluster.CodeOf(err) != cluster.CodeUnavailable {
		t.Errorf("a tag that no node has: %v, want CodeUnavailable", err)
	}
	if shared, _ := private.Shares(pinned.String(), nil); shared != nil {
		t.Error("a private image is shared by its digest")
	}
	if _, ok, _ := private.Find(mustParse(t, registry.host()+"/other@"+want.String()), Use{}); ok {
		t.Error("a private image is found under another repository")
	}
}
