//go:build linux

package image

import (
	"context"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
)

// startTokenRegistry serves the repositories of origin, and returns its host. Only the password pw gets a
// token, which is needed for those in private/. Access to private/absent is denied, as Docker Hub does.
func startTokenRegistry(t *testing.T, origin *testRegistry) string {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, password, hasLogin := r.BasicAuth()
		switch token := r.Header.Get("Authorization"); {
		case r.URL.Path == "/token" && hasLogin && password != "pw":
			http.Error(w, "token expired", http.StatusUnauthorized)
		case r.URL.Path == "/token":
			w.Write([]byte(`{"token": "for-` + password + `"}`))
		case token == "", strings.Contains(r.URL.Path, "/private/") && token != "Bearer for-pw", strings.Contains(r.URL.Path, "/absent/"):
			w.Header().Set("WWW-Authenticate", `Bearer realm="http://`+r.Host+`/token"`)
			w.WriteHeader(http.StatusUnauthorized)
		default:
			origin.Config.Handler.ServeHTTP(w, r)
		}
	}))
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

func TestExpiredLoginBlocksOnlyPrivateImages(t *testing.T) {
	origin, ctx := newTestRegistry(t), t.Context()
	host := startTokenRegistry(t, origin)
	for _, path := range []string{"public/app:1", "private/app:1"} {
		origin.push(t, path, imageOf(t, layerOf(t, fileEntry("name", path))))
	}
	for _, c := range []struct{ path, password, loginRegistry, want string }{
		{"public/app:1", "old", host, ""},
		{"private/app:1", "pw", host, ""},
		{"private/app:1", "old", host, "rejected the namespace's login"},
		{"private/absent:1", "pw", host, "denied access"},
		{"public/app:1", "old", "", "denied access"}, // a task's own credentials
		{"private/app:1", "pw", "docker.io", "login is for docker.io"},
	} {
		ref, auth := mustParse(t, host+"/"+c.path), &Credentials{Username: "ci", Password: c.password, LoginRegistry: c.loginRegistry}
		_, lookupErr := Registries{}.Describe(ctx, ref, auth, nil, nil)
		_, checkErr := new(UpdateChecker).Check(ctx, Access{Credentials: auth}, UpdateQuery{Ref: ref})
		_, pullErr := openStore(t, t.TempDir(), Settings{}).Pull(ctx, Request{Ref: ref, Auth: auth}, nil)
		for operation, err := range map[string]error{"lookup": lookupErr, "check": checkErr, "pull": pullErr} {
			rejected := strings.HasPrefix(c.want, "rejected")
			if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) || IsLoginRejected(err) != rejected || rejected && IsMissing(err) {
				t.Errorf("%s of %+v: %v", operation, c, err)
			}
		}
	}
}

func TestGrantsAreRemovedWithTheirImages(t *testing.T) {
	origin, ctx := newTestRegistry(t), t.Context()
	logins := &Logins{Dir: t.TempDir(), Lookup: func(_ context.Context, _, registry string) (*Credentials, error) {
		return &Credentials{Username: "ci", Password: "pw", LoginRegistry: registry}, nil
	}}
	store := openStore(t, t.TempDir(), Settings{Logins: logins})
	expect := func(allocsExist bool, grants, files int) {
		t.Helper()
		for i := range 2 { // the first round releases the images
			if err := store.gc(time.Now().Add(time.Duration(i+1)*time.Hour), time.Minute, func(cluster.ID) bool { return allocsExist }); err != nil {
				t.Fatal(err)
			}
		}
		entries, _ := os.ReadDir(logins.Dir)
		if r, _ := logins.read(origin.host() + "/app"); len(r.Grants) != grants || len(entries) != files {
			t.Errorf("grants = %v in %v, want %d in %d files", r.Grants, entries, grants, files)
		}
	}
	for tag, use := range map[string]Use{"1": {}, "2": {By: cluster.ID{1}.String() + "/app"}} {
		ref := origin.push(t, "app:"+tag, imageOf(t, layerOf(t, fileEntry("tag", tag))))
		err := logins.Pull(ctx, "shop", ref, nil, func(login *Credentials, verify bool) (string, error) {
			pulled, err := store.Pull(ctx, Request{Ref: ref, Auth: login, Fresh: verify, Use: use}, nil)
			return pulled.ID, err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	expect(true, 1, 1)
	expect(false, 0, 0)
}
