package image

import (
	"bytes"
	"errors"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/validate"

	"github.com/cluster/cluster/cluster"
)

// storedImage returns an image with a repeated layer, and a source of its parts.
func storedImage(t *testing.T) (*cluster.PushedImage, []PartSource) {
	t.Helper()
	const imageName = "docker.io/team/app:1"
	twice, archive := layerOf(t, fileEntry("a", "a")), filepath.Join(t.TempDir(), "image.tar")
	tag, _ := name.NewTag(imageName)
	if err := tarball.WriteToFile(archive, tag, imageOf(t, twice, layerOf(t, fileEntry("b", string(compressibleBytes(1<<20)))), twice)); err != nil {
		t.Fatal(err)
	}
	stored, err := OpenSource(archive, imageName, "")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { stored.Close() })
	stored.Image.Name = imageName
	return &stored.Image, []PartSource{func(part cluster.ImagePart) (io.ReadCloser, error) {
		r, err := stored.Open(slices.Index(stored.Image.Parts, part))
		if err != nil {
			return nil, err
		}
		defer r.Close()
		content, err := io.ReadAll(r)
		return io.NopCloser(bytes.NewReader(compress(t, content))), err
	}}
}

// The registry redirects uploads to another host, fails once, and challenges a request with a body.
func TestPushUploadsMissingBlobs(t *testing.T) {
	img, sources := storedImage(t)
	backend := registry.New(registry.Logger(log.New(io.Discard, "", 0)))
	var uploads, manifests atomic.Int32
	objectStore := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "" {
			t.Error("another host received the credentials")
		}
		if uploads.Add(1) == 1 {
			http.Error(w, "busy", http.StatusServiceUnavailable)
			return
		}
		backend.ServeHTTP(w, r)
	}))
	defer objectStore.Close()
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, password, _ := r.BasicAuth()
		switch {
		case password != "secret", strings.Contains(r.URL.Path, "/manifests/") && manifests.Add(1) == 1:
			w.Header().Set("WWW-Authenticate", `Basic realm="test"`)
			w.WriteHeader(http.StatusUnauthorized)
		case r.Method == http.MethodPut && strings.Contains(r.URL.Path, "/uploads/"):
			http.Redirect(w, r, objectStore.URL+r.URL.RequestURI(), http.StatusTemporaryRedirect)
		default:
			backend.ServeHTTP(w, r)
		}
	}))
	defer front.Close()
	ref, auth := mustParse(t, front.Listener.Addr().String()+"/team/app:1"), &Credentials{Username: "u", Password: "secret"}

	for want, auth := range map[string]*Credentials{"requires credentials": nil, "denied access": {Username: "u", Password: "wrong"}} {
		if _, err := (Registries{}).Push(t.Context(), ref, auth, img, sources, nil); err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), "docker login") {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	first, err := Registries{}.Push(t.Context(), ref, auth, img, sources, nil)
	if err != nil {
		t.Fatal(err)
	}
	var lines []string
	second, err := Registries{}.Push(t.Context(), ref, auth, img, sources, func(text string) { lines = append(lines, text) })
	if err != nil || second != first || uploads.Load() != 4 || strings.Count(strings.Join(lines, "\n"), "already exists") != 3 {
		t.Errorf("second push: %s after %s, %d uploads, %q, %v; want the same digest and no new upload", second, first, uploads.Load(), lines, err)
	}
	direct, _ := name.ParseReference(objectStore.Listener.Addr().String() + "/team/app@" + first.String())
	pulled, err := remote.Image(direct)
	if err == nil {
		err = validate.Image(pulled)
	}
	if err != nil {
		t.Fatalf("another implementation cannot read it: %v", err)
	}
	if id, _ := pulled.ConfigName(); id.String() != img.ID {
		t.Errorf("pulled image %s, want %s", id, img.ID)
	}
}

func TestPushExplainsUnreachableRegistry(t *testing.T) {
	img, sources := storedImage(t)
	broken := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }))
	defer broken.Close()
	if _, err := (Registries{}).Push(t.Context(), mustParse(t, broken.Listener.Addr().String()+"/app"), nil, img, sources, nil); err == nil || !strings.Contains(err.Error(), "is unreachable") {
		t.Errorf("got %v, want \"is unreachable\"", err)
	}
}

func TestPushOutlastsAnOutage(t *testing.T) {
	status := func(code int) error {
		return newStatusError(&http.Response{StatusCode: code, Body: http.NoBody, Request: httptest.NewRequest("PUT", "/", nil)})
	}
	refused := &url.Error{Err: syscall.ECONNREFUSED}
	for _, tc := range []struct {
		err      error
		scheme   string
		outage   time.Duration
		succeeds bool
	}{
		{status(503), "", 90 * time.Second, true},
		{status(502), "https", 5 * time.Minute, false},
		{status(403), "https", time.Millisecond, false},
		{refused, "https", 90 * time.Second, true},
		{refused, "", 5 * time.Second, true},
		{refused, "", 30 * time.Second, false},
		{errors.New("no upload location"), "https", 3 * time.Second, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			err := (&endpoint{scheme: tc.scheme}).retryPush(t.Context(), func(string) {}, func() error {
				if time.Since(start) < tc.outage {
					return tc.err
				}
				return nil
			})
			if (err == nil) != tc.succeeds {
				t.Errorf("%v for %v: got %v, want success = %v", tc.err, tc.outage, err, tc.succeeds)
			}
		})
	}
}
