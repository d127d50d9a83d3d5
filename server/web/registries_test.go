package web

import (
	"encoding/json"
	"net/http"
	"strconv"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/registries"
)

func TestRegistryLoginIsVerifiedAndGoesOnlyToNodesThatNeedIt(t *testing.T) {
	w, ctx := newTestAPI(t), t.Context()
	right := api.RegistryCredentials{Username: "ci", Password: "s3cret-pw"}
	w.node = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var asked api.RegistryCheckRequest
		if r.URL.Path == api.ImageResolve.Path {
			sent := api.RegistryCredentialsOf(r.Header)
			json.NewEncoder(w).Encode(api.ResolvedImage{Pushed: sent != nil && *sent == right})
		} else if json.NewDecoder(r.Body).Decode(&asked); asked.Credentials == right {
			json.NewEncoder(w).Encode(api.RegistryCheck{})
		} else {
			json.NewEncoder(w).Encode(api.RegistryCheck{Error: "rejected", Refused: true})
		}
	})
	register := func(level int) {
		node := newNode(nodeID, "one")
		node.Attributes[cluster.AttributeJobFeatures] = strconv.Itoa(level)
		node.Drivers["docker"] = cluster.DriverState{Detected: true, Healthy: true}
		if err := w.Register(ctx, node); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := w.client.LogInToRegistry(ctx, "ghcr.io", right); cluster.CodeOf(err) != cluster.CodeForbidden {
		t.Errorf("login by a user who may submit jobs, but not write variables: %v", err)
	}
	user := w.client
	w.client = w.asRoot()
	register(2)
	if _, err := w.client.LogInToRegistry(ctx, "ghcr.io", right); err == nil || !strings.Contains(err.Error(), "node one is too old") {
		t.Errorf("login with only an old node: %v", err)
	}
	register(3)
	_, err := w.client.LogInToRegistry(ctx, "ghcr.io", api.RegistryCredentials{Username: "ci", Password: "guess"})
	if err == nil || len(registries.List(w.Snapshot(), "default")) > 0 {
		t.Errorf("a rejected login was stored: %v", err)
	}
	if _, err := w.client.LogInToRegistry(ctx, "index.docker.io", right); err != nil {
		t.Fatal(err)
	}
	if all, _, err := w.client.Registries(ctx, api.Query{}); err != nil || len(all) != 1 || all[0].Registry != "docker.io" {
		t.Errorf("got the logins %v, %v; want docker.io", all, err)
	}
	for image, want := range map[string]bool{"team/app:1": true, "index.docker.io/team/app:1": true, "registry-1.docker.io/team/app:1": true, "ghcr.io/team/app:1": false} {
		if found, err := w.client.ResolveImage(ctx, nodeID, "default", image); err != nil || found.Pushed != want {
			t.Errorf("%s: got %+v, %v; want the login to be sent: %v", image, found, err, want)
		}
	}
	if found, err := user.ResolveImageWith(ctx, nodeID, "default", "ghcr.io/team/app:1", &right); err != nil || !found.Pushed {
		t.Errorf("got %+v, %v; want the caller's credentials to be sent", found, err)
	}

	read := func() error {
		got, err := w.asNode(nodeID).RegistryLoginOf(ctx, nodeID.String(), "registry-1.docker.io", api.ServiceImage{Namespace: "default"}) // as in an image's name
		if err == nil && (got == nil || *got != right) {
			t.Errorf("the node got the login %v", got)
		}
		return err
	}
	if err := read(); cluster.CodeOf(err) != cluster.CodeForbidden {
		t.Errorf("a node without an allocation: %v, want a denial", err)
	}
	w.placeAlloc("web", w.register("web").EvalID)
	if err := read(); err != nil {
		t.Errorf("a node with an allocation: %v", err)
	}
	if err := w.client.LogOutOfRegistry(ctx, "docker.io"); err != nil || len(registries.List(w.Snapshot(), "default")) > 0 {
		t.Errorf("the login is left after a logout: %v", err)
	}
}
