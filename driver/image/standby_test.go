//go:build linux

package image

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// keptIDs is a Standby that only protects images.
type keptIDs map[string]bool

func (k keptIDs) Keeps(id string) bool                                 { return k[id] }
func (keptIDs) Obtain(ctx context.Context, p TaskPull) (string, error) { return "", p.Pull(ctx) }

func TestStandbyImageIsNamelessAndSurvivesGC(t *testing.T) {
	r, kept := newTestRegistry(t), keptIDs{}
	ref := r.push(t, "team/app:1", imageOf(t, layerOf(t, fileEntry("a", "a"))))
	running := openStore(t, t.TempDir(), Settings{})
	want := mustPull(t, running, ref).ID
	r.push(t, "team/app:1", imageOf(t, layerOf(t, fileEntry("a", "newer"))))
	from, err := Access{}.Open(t.Context(), ref, running.TaskImage("", ref).Metadata)
	if err != nil {
		t.Fatal(err)
	}
	defer from.Close()
	s := openStore(t, t.TempDir(), Settings{Standby: kept})
	id, err := s.Import(t.Context(), ref, from, nil)
	if err != nil || id != want {
		t.Fatalf("imported %s, %v; want the running version %s", id, err, want)
	}
	_, named, _ := s.Find(ref, Use{})
	if _, shared := s.Shares("", from.Layers()); named || shared[0] {
		t.Errorf("found by name: %v, shared: %v; want neither", named, shared[0])
	}
	s.refs.Used[id] = time.Now().Add(-time.Hour)
	for _, keep := range []bool{true, false} {
		kept[id] = keep
		_, err := s.Prune(true)
		if err = errors.Join(err, s.gc(time.Now(), time.Minute, nil)); err != nil || s.Has(id) != keep {
			t.Errorf("stored = %v, %v; want %v", s.Has(id), err, keep)
		}
	}
}

func TestCachedPrivateImageNeedsTheTasksCredentials(t *testing.T) {
	r := newTestRegistry(t)
	r.push(t, "team/app:1", imageOf(t, layerOf(t, fileEntry("a", "a"))))
	proxy := newRegistryProxy(t, "127.0.0.1", r)
	ref := mustParse(t, proxy.host()+"/team/app:1")
	s, right := openStore(t, t.TempDir(), Settings{}), &Credentials{Username: "u", Password: "right"}
	if _, err := s.Pull(t.Context(), Request{Ref: ref, Auth: right}, nil); err != nil {
		t.Fatal(err)
	}
	used := s.TaskImage("", ref)
	r.push(t, "team/app:1", imageOf(t, layerOf(t, fileEntry("a", "newer"))))
	for _, deleted := range []bool{false, true} {
		proxy.setIntercept(func(w http.ResponseWriter, request *http.Request) bool {
			switch _, password, _ := request.BasicAuth(); {
			case password != right.Password:
				w.WriteHeader(http.StatusUnauthorized)
			case deleted && strings.Contains(request.URL.Path, "manifests/sha256:"):
				w.WriteHeader(http.StatusNotFound)
			default:
				return false
			}
			return true
		})
		for _, auth := range []*Credentials{right, {Username: "u", Password: "wrong"}, {}} {
			used.Access = func(context.Context) (Access, error) { return Access{Credentials: auth}, nil }
			if got, err := used.Verify(t.Context()); (err == nil) != (auth == right) || err == nil && got != used.Metadata {
				t.Errorf("digest deleted: %v, password %q: got %s, %v", deleted, auth.Password, got.digest(), err)
			}
		}
	}
}

func TestMissingDigestErrorNamesTheCommand(t *testing.T) {
	ref := mustParse(t, "registry.test/app:main@sha256:"+strings.Repeat("a", 64))
	compose := map[string]string{cluster.MetaComposeProject: "shop"}
	for want, meta := range map[string]map[string]string{
		"`cluster job run`":                               nil,
		"`cluster compose up --pull always`":              compose,
		"`cluster project sync -pull -namespace=qa shop`": compose,
		"`cluster kube apply`":                            {cluster.MetaComposeProject: "kube.shop", cluster.MetaKubeObject: "Deployment/web"},
	} {
		pull := TaskPull{Task: driver.Task{Namespace: "qa", JobMeta: meta}, Ref: ref,
			Pull: func(context.Context) error { return PullError(ref, errors.New("manifest unknown")) }}
		if _, err := pull.Run(t.Context(), nil); !errors.Is(err, driver.ErrInvalid) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want a permanent error with %s", err, want)
		}
	}
}
