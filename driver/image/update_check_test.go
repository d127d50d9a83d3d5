//go:build linux

package image

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
)

// updateRegistry is a Distribution registry behind a proxy that records requests, and can fail.
type updateRegistry struct {
	t            *testing.T
	origin, host string
	checker      UpdateChecker

	mu        sync.Mutex
	methods   []string // of the requests for manifests
	intercept http.HandlerFunc
}

func newUpdateRegistry(t *testing.T) *updateRegistry {
	if _, err := exec.LookPath("docker-registry"); err != nil {
		t.Skip("needs docker-registry: run .ci/setup")
	}
	t.Parallel()
	r := &updateRegistry{t: t, origin: "127.0.0.1:" + startDistribution(t, t.TempDir(), "")}
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: r.origin})
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		r.mu.Lock()
		defer r.mu.Unlock()
		if strings.Contains(req.URL.Path, "/manifests/") {
			r.methods = append(r.methods, req.Method)
		}
		if r.intercept != nil && req.URL.Path != "/v2/" {
			r.intercept(w, req)
			return
		}
		proxy.ServeHTTP(w, req)
	}))
	t.Cleanup(server.Close)
	r.host = server.Listener.Addr().String()
	return r
}

// push tags an index of images given as "PLATFORM=CONTENT", and returns its digest. A single image has
// no index.
func (r *updateRegistry) push(tag string, images ...string) string {
	r.t.Helper()
	var index v1.ImageIndex = empty.Index
	var pushed interface {
		remote.Taggable
		Digest() (v1.Hash, error)
	}
	for _, text := range images {
		system, arch, _ := strings.Cut(strings.Split(text, "=")[0], "/")
		one, err := mutate.ConfigFile(empty.Image, &v1.ConfigFile{OS: system, Architecture: arch, Author: text})
		if err != nil {
			r.t.Fatal(err)
		}
		index = mutate.AppendManifests(index, mutate.IndexAddendum{Add: one, Descriptor: v1.Descriptor{Platform: &v1.Platform{OS: system, Architecture: arch}}})
		if pushed = index; len(images) == 1 {
			pushed = one
		}
	}
	target, err := name.ParseReference(r.origin + "/app:" + tag)
	if err == nil {
		err = remote.Push(target, pushed)
	}
	id, digestErr := pushed.Digest()
	if err != nil || digestErr != nil {
		r.t.Fatal(err, digestErr)
	}
	return id.String()
}

// check checks app:1, and also returns the methods of its requests for manifests.
func (r *updateRegistry) check(q UpdateQuery) (UpdateStatus, string, error) {
	q.Ref = mustParse(r.t, r.host+"/app:1")
	status, err := r.checker.Check(r.t.Context(), Access{}, q)
	r.mu.Lock()
	defer r.mu.Unlock()
	methods := strings.Join(r.methods, " ")
	r.methods = nil
	return status, methods, err
}

func (r *updateRegistry) respond(handler http.HandlerFunc) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.intercept = handler
}

func TestUpdateCheckComparesOnlyWantedPlatforms(t *testing.T) {
	r := newUpdateRegistry(t)
	deployed := r.push("1", "linux/amd64=a", "linux/arm64=a", "unknown/unknown=a")
	const amd, both = "linux/amd64", "linux/amd64 linux/arm64"
	for _, c := range []struct {
		name, images, platforms string
		outdated                bool
	}{
		{"new attestation", "linux/amd64=a linux/arm64=a unknown/unknown=b", both, false},
		{"unused architecture", "linux/amd64=a linux/arm64=b", amd, false},
		{"used architecture", "linux/amd64=a linux/arm64=b", both, true},
		{"same image without an index", "linux/amd64=a", amd, false},
		{"new image without an index", "linux/amd64=b", amd, true},
		{"manifest lacks a platform", "linux/amd64=b", both, false},
		{"index lacks a platform", "linux/amd64=b linux/s390x=b", both, false},
	} {
		current := r.push("1", strings.Fields(c.images)...)
		status, _, err := r.check(UpdateQuery{Deployed: []string{deployed, current}, Platforms: strings.Fields(c.platforms)})
		if err != nil || status.Digest != current || strings.Join(status.Outdated, "") != map[bool]string{true: deployed}[c.outdated] {
			t.Errorf("%s: got %+v, %v", c.name, status, err)
		}
	}
	deleted := "sha256:" + strings.Repeat("0", 64)
	if status, _, err := r.check(UpdateQuery{Deployed: []string{deleted}, Platforms: []string{amd}}); len(status.Outdated) != 1 {
		t.Errorf("deleted digest: got %+v, %v", status, err)
	}
}

func TestUpdateCheckSparesRateLimitsAndReportsOutages(t *testing.T) {
	r := newUpdateRegistry(t)
	q := UpdateQuery{Deployed: []string{r.push("1", "linux/amd64=a", "linux/arm64=a")}, Platforms: []string{"linux/amd64", "linux/arm64"}}
	for i, want := range []string{"HEAD", "HEAD GET GET", "HEAD"} {
		if status, methods, err := r.check(q); err != nil || methods != want || len(status.Outdated) != min(i, 1) {
			t.Errorf("check %d: got %+v with %q, %v; want %q", i, status, methods, err, want)
		}
		r.push("1", "linux/amd64=b", "linux/arm64=b")
	}
	for _, code := range []int{http.StatusTooManyRequests, http.StatusServiceUnavailable} {
		r.respond(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Retry-After", "90")
			w.WriteHeader(code)
		})
		if status, methods, err := r.check(q); status.Digest != "" || RetryAfter(err) != 90*time.Second || methods != "HEAD" {
			t.Errorf("status %d: got %+v with %q, %v", code, status, methods, err)
		}
	}

	mirrored := Access{Registries: Registries{Keys: AuthConfig{File: emptyDockerConfig(t)}, Mirrors: map[string][]string{r.host: {"http://" + r.origin}}}}
	q.Ref, q.ListTags = mustParse(t, r.host+"/app:1"), true
	if status, err := r.checker.Check(t.Context(), mirrored, q); len(status.Outdated) != 1 || len(status.Tags) != 1 {
		t.Errorf("mirror: got %+v, %v", status, err)
	}
}

func TestUpdateCheckListsTags(t *testing.T) {
	r := newUpdateRegistry(t)
	var current string
	for _, tag := range []string{"2", "sha256-0.sig", "commit-1", "12ab34c", "v3", "1"} {
		current = r.push(tag, "linux/amd64=a")
	}
	if status, _, err := r.check(UpdateQuery{ListTags: true}); !slices.Equal(slices.Sorted(slices.Values(status.Tags)), []string{"1", "2", "v3"}) {
		t.Errorf("got %+v, %v", status, err)
	}
	for pages, want := range map[int]int{3: 3, 1 << 20: maxTagPages} {
		r.respond(func(w http.ResponseWriter, req *http.Request) {
			var last int
			fmt.Sscan(req.FormValue("last"), &last)
			if last+1 < pages {
				w.Header().Set("Link", fmt.Sprintf(`</v2/app/tags/list?last=%d&n=1>; rel="next"`, last+1))
			}
			w.Header().Set("Docker-Content-Digest", current)
			fmt.Fprintf(w, `{"tags": ["%d"]}`, last+1)
		})
		if status, _, err := r.check(UpdateQuery{ListTags: true}); len(status.Tags) != want || status.Tags[want-1] != fmt.Sprint(want) ||
			(status.TagsError != nil) != (want < pages) {
			t.Errorf("%d pages: got %+v, %v", pages, status, err)
		}
	}
}

func TestUpdateCheckReportsIncompleteTags(t *testing.T) {
	r := newUpdateRegistry(t)
	current := r.push("1", "linux/amd64=a")
	for _, c := range []struct {
		filler    string // the tag that fills the first page
		status    int    // of the second page
		wantTags  int
		wantError string
	}{
		{"commit-1", http.StatusOK, 1, "<nil>"},
		{"1.1", http.StatusOK, maxTags, "cut after 20000 similar tags"},
		{"commit-1", http.StatusForbidden, 0, "403"},
	} {
		r.respond(func(w http.ResponseWriter, req *http.Request) {
			w.Header().Set("Docker-Content-Digest", current)
			if req.FormValue("last") == "" {
				w.Header().Set("Link", `</v2/app/tags/list?last=x>; rel="next"`)
				fmt.Fprintf(w, `{"tags": [%s"latest"]}`, strings.Repeat(`"`+c.filler+`",`, maxTags))
				return
			}
			w.WriteHeader(c.status)
			fmt.Fprint(w, `{"tags": ["2"]}`)
		})
		status, _, err := r.check(UpdateQuery{ListTags: true})
		if err != nil || status.Digest != current || len(status.Tags) != c.wantTags || !strings.Contains(fmt.Sprint(status.TagsError), c.wantError) {
			t.Errorf("%+v: got %d tags, %v, and the error %v", c, len(status.Tags), status.TagsError, err)
		}
	}
}
