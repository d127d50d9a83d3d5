package projects

import (
	"testing"
	"time"

	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/registries"
	"github.com/cluster/cluster/server/state"
)

func (w *world) logIn(namespace string) {
	w.pass(time.Second)
	now := time.Now().UnixNano()
	swaps, err := registries.Put(w.store.Snapshot(), xorSealer{}, namespace, "docker.io", api.RegistryCredentials{Username: "ci", Password: "pw"}, now)
	w.must(err)
	w.commit(&state.SwapMeta{At: now, Swaps: swaps})
	w.pass(time.Second)
}

func TestLoginRetriesARejectedSyncOnce(t *testing.T) {
	inWorld(t, func(w *world) {
		denied := api.ProjectRunResult{State: api.RunRejected, Message: "denied", Awaits: api.CauseCluster}
		w.addShop()
		w.push("c2")
		w.report(denied)
		if w.logIn("other"); w.project().ActiveDeployment() != nil {
			t.Fatal("the login of another namespace has started a sync")
		}
		if w.logIn(shop.Namespace); w.project().ActiveDeployment() == nil {
			t.Fatal("the login has started no sync")
		}
		w.report(denied)
		if w.pass(time.Second); w.project().ActiveDeployment() != nil {
			t.Error("the login has started a second sync")
		}
	})
}

func TestLoginRepeatsImageChecks(t *testing.T) {
	for name, failure := range map[string]api.ImageCheck{"digest": {Error: "denied"}, "tags": {Digest: "sha256:old", TagsError: "denied"}} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.setImage(failure)
				w.watchImages(shop, api.ImageUpdatePolicy{Mode: api.ImagesNotify})
				w.setImage(api.ImageCheck{Digest: "sha256:old"})
				w.logIn(shop.Namespace)
				if text, _ := w.project().ImageCheckFailure(time.Now()); text != "" || w.countImageChecks() != 2 {
					t.Errorf("failure %q after %d checks, want none after 2", text, w.countImageChecks())
				}
			})
		})
	}
}
