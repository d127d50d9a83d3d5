//go:build linux

package docker

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moby/moby/client"

	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/drivertest"
	"github.com/cluster/cluster/internal/testhost"
)

// imageServer is a registry that serves one image under any name with the tag "1". Its lowest layer
// contains the probe.
type imageServer struct {
	*httptest.Server
	blobs    map[string][]byte
	layers   []any    // manifest entries, lowest first
	contents []string // digests of the uncompressed layers
	config   []byte
	manifest []byte
	password string        // "" allows anonymous access
	slow     chan struct{} // if not nil, the second half of a layer waits for it
	pulls    atomic.Int32  // layer downloads
}

const manifestType = "application/vnd.docker.distribution.manifest.v2+json"

func newImageServer(t *testing.T) *imageServer { return newImageServerOf(t, 1) }

func newImageServerOf(t *testing.T, layers int) *imageServer {
	t.Helper()
	testhost.NeedsRoot(t) // all callers do; skip before building and compressing the image
	r := &imageServer{blobs: map[string][]byte{}}
	for range layers {
		r.addRandomLayer(t)
	}
	r.Server = httptest.NewUnstartedServer(r)
	r.Server.Config.BaseContext = func(net.Listener) context.Context { return t.Context() } // canceling it ends pending pulls
	r.Server.Start()
	t.Cleanup(r.Close)
	return r
}

func (s *imageServer) addRandomLayer(t *testing.T) {
	t.Helper()
	noise := make([]byte, 1<<20) // makes the layer unique to this registry
	rand.Read(noise)
	files := map[string][]byte{fmt.Sprintf("noise%d", len(s.layers)): noise}
	if len(s.layers) == 0 {
		program, err := os.ReadFile(drivertest.Probe(t))
		if err != nil {
			t.Fatal(err)
		}
		files["probe"] = program
	}
	var plain bytes.Buffer
	w := tar.NewWriter(&plain)
	for name, content := range files {
		w.WriteHeader(&tar.Header{Name: name, Mode: 0o755, Size: int64(len(content)), Typeflag: tar.TypeReg})
		w.Write(content)
	}
	w.Close()
	s.addLayer(plain.Bytes())
}

// addLayer adds a layer with the given uncompressed content.
func (s *imageServer) addLayer(plain []byte) {
	part := func(kind string, content []byte) any {
		s.blobs[digest(content)] = content
		return map[string]any{"mediaType": kind, "size": len(content), "digest": digest(content)}
	}
	var packed bytes.Buffer
	z, _ := gzip.NewWriterLevel(&packed, gzip.BestSpeed) // fails only for an invalid level
	z.Write(plain)
	z.Close()
	s.contents, s.layers = append(s.contents, digest(plain)), append(s.layers, part("application/vnd.docker.image.rootfs.diff.tar.gzip", packed.Bytes()))
	s.config, _ = json.Marshal(map[string]any{
		"architecture": runtime.GOARCH, "os": "linux", "config": map[string]any{"Cmd": []string{"/probe", "exit", "3"}, "StopSignal": "SIGUSR1"},
		"rootfs": map[string]any{"type": "layers", "diff_ids": s.contents},
	})
	s.manifest, _ = json.Marshal(map[string]any{
		"schemaVersion": 2, "mediaType": manifestType, "config": part("application/vnd.docker.container.image.v1+json", s.config), "layers": s.layers,
	})
}

func digest(content []byte) string { return fmt.Sprintf("sha256:%x", sha256.Sum256(content)) }

func (s *imageServer) host() string { return strings.TrimPrefix(s.URL, "http://") }

func (s *imageServer) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	if _, password, _ := req.BasicAuth(); password != s.password {
		w.Header().Set("WWW-Authenticate", `Basic realm="test"`)
		w.WriteHeader(http.StatusUnauthorized)
		fmt.Fprint(w, `{"errors":[{"code":"UNAUTHORIZED","message":"authentication required"}]}`)
		return
	}
	parts := strings.Split(req.URL.Path, "/")
	last := parts[len(parts)-1]
	switch {
	case req.URL.Path == "/v2/":
	case strings.Contains(req.URL.Path, "/manifests/") && (last == "1" || last == digest(s.manifest)):
		w.Header().Set("Content-Type", manifestType)
		w.Header().Set("Docker-Content-Digest", digest(s.manifest))
		w.Write(s.manifest)
	case strings.Contains(req.URL.Path, "/blobs/") && s.blobs[last] != nil:
		s.blob(w, req, s.blobs[last])
	default:
		w.WriteHeader(http.StatusNotFound)
		fmt.Fprint(w, `{"errors":[{"code":"MANIFEST_UNKNOWN","message":"manifest unknown"}]}`)
	}
}

func (s *imageServer) blob(w http.ResponseWriter, req *http.Request, content []byte) {
	w.Header().Set("Content-Length", fmt.Sprint(len(content)))
	if len(content) > 100000 {
		s.pulls.Add(1)
		if s.slow != nil {
			half := len(content) / 2
			w.Write(content[:half])
			content = content[half:]
			w.(http.Flusher).Flush()
			select {
			case <-s.slow:
			case <-req.Context().Done():
				return
			}
		}
	}
	w.Write(content)
}

// pulledTask returns a task whose image is in the registry but not in the engine.
func pulledTask(t *testing.T, d *Driver, r *imageServer, tag string) driver.Task {
	t.Helper()
	task := probeTask(t, d)
	name := fmt.Sprintf("%s/team/app:%s", r.host(), tag)
	task.Config = map[string]any{"image": "https://" + name}
	t.Cleanup(func() {
		d.Destroy(context.Background(), task.ID)
		d.engine.api().ImageRemove(context.Background(), name, client.ImageRemoveOptions{Force: true})
	})
	return task
}

// runTask starts the task and waits for it to exit. It may be called from any goroutine.
func runTask(t *testing.T, d *Driver, task driver.Task, notice func(string)) {
	t.Helper()
	if err := d.Start(t.Context(), task, notice); err != nil {
		t.Error(err)
		return
	}
	if exit, err := d.Wait(t.Context(), task.ID); err != nil || exit.Code != 3 {
		t.Errorf("exit = %+v, %v; want code 3", exit, err)
	}
}

// TestConcurrentStartsSharePull starts three tasks during a slow pull. They share the pull and its
// progress, and one is canceled.
func TestConcurrentStartsSharePull(t *testing.T) {
	d := newTestDriver(t, Config{Options: testOptions(sharedEngine(t)), Dir: t.TempDir()})
	d.pulls.NoticeEvery = 10 * time.Millisecond
	r := newImageServer(t)
	r.slow = make(chan struct{})
	halfway := make(chan struct{})
	var once sync.Once
	notice := func(text string) {
		if strings.Contains(text, "/team/app:1: 0 of 1 layers") && strings.Contains(text, " % of ") {
			once.Do(func() { close(halfway) })
		}
	}
	given, cancel := context.WithCancel(t.Context())
	canceled := make(chan error, 1)
	canceledTask := pulledTask(t, d, r, "1")
	go func() { canceled <- d.Start(given, canceledTask, nil) }()
	var group sync.WaitGroup
	for range 2 {
		task := pulledTask(t, d, r, "1")
		group.Go(func() { runTask(t, d, task, notice) })
	}
	ran := make(chan struct{})
	go func() {
		defer close(ran)
		group.Wait()
	}()
	select {
	case <-halfway:
	case <-ran:
		t.Fatal("no pull progress was reported")
	}
	cancel()
	if err := <-canceled; !errors.Is(err, context.Canceled) {
		t.Errorf("canceled start: error = %v, want context.Canceled", err)
	}
	close(r.slow)
	<-ran
	if n := r.pulls.Load(); n != 1 {
		t.Errorf("the layer was pulled %d times, want once", n)
	}
	runTask(t, d, pulledTask(t, d, r, "1"), func(text string) { t.Errorf("unexpected notice for a cached image: %s", text) })
}

func TestPullStalls(t *testing.T) {
	o := testOptions(sharedEngine(t))
	o.PullActivityTimeout = "1500ms"
	d := newTestDriver(t, Config{Options: o, Dir: t.TempDir()})
	r := newImageServer(t)
	r.slow = make(chan struct{})
	task := pulledTask(t, d, r, "1")
	err := d.Start(t.Context(), task, nil)
	if err == nil || errors.Is(err, driver.ErrInvalid) || !strings.Contains(err.Error(), "no progress for 1.5s") {
		t.Errorf("stalled pull: error = %v, want a retryable \"no progress\" error", err)
	}
	close(r.slow)
	d.pulls.Idle = time.Minute // a busy engine may report no progress for longer
	runTask(t, d, task, nil)
}

func TestPullErrors(t *testing.T) {
	d := newTestDriver(t, Config{Options: testOptions(sharedEngine(t)), Dir: t.TempDir()})
	r := newImageServer(t)
	start := func(task driver.Task) error { return d.Start(t.Context(), task, nil) }

	err := start(pulledTask(t, d, r, "none"))
	if !errors.Is(err, driver.ErrInvalid) || !strings.Contains(err.Error(), `/team/app:none": registry `+r.host()+" has no such image or tag") {
		t.Errorf("missing image: error = %v, want ErrInvalid", err)
	}
	r.password = "s3cr3t-77"
	task := pulledTask(t, d, r, "1")
	if err := start(task); !errors.Is(err, driver.ErrInvalid) || !strings.Contains(err.Error(), "denied access") {
		t.Errorf("no credentials: %v, want \"denied access\"", err)
	}
	task.Config["auth"] = map[string]any{"username": "me", "password": "wr0ng-42"}
	if err := start(task); !errors.Is(err, driver.ErrInvalid) || !strings.Contains(err.Error(), "denied access") || strings.Contains(err.Error(), "wr0ng-42") {
		t.Errorf("wrong credentials: %v, want \"denied access\" without the password", err)
	}
	task.Config["auth"] = []any{map[string]any{"username": "me", "password": r.password}}
	runTask(t, d, task, func(text string) {
		if strings.Contains(text, r.password) {
			t.Errorf("a notice shows the password: %s", text)
		}
	})
	r.Close()
	gone := pulledTask(t, d, r, "2")
	if err := start(gone); err == nil || errors.Is(err, driver.ErrInvalid) || !strings.Contains(err.Error(), r.host()) {
		t.Errorf("unreachable registry: error = %v, want a retryable one that names it", err)
	}
	gone.Config["image"] = "Not//Good"
	if err := start(gone); !errors.Is(err, driver.ErrInvalid) || !strings.Contains(err.Error(), `invalid image name "Not//Good"`) {
		t.Errorf("a bad name: %v, want \"invalid image name\"", err)
	}
}

func TestNodeCredentials(t *testing.T) {
	r := newImageServer(t)
	r.password = "fr0m-file"
	file := filepath.Join(t.TempDir(), "config.json")
	content := fmt.Sprintf(`{"auths":{"http://%s/v1/":{"auth":%q}}}`, r.host(), base64.StdEncoding.EncodeToString([]byte("me:"+r.password)))
	if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	o := testOptions(sharedEngine(t))
	o.Auth.Config = file
	d := newTestDriver(t, Config{Options: o, Dir: t.TempDir()})
	runTask(t, d, pulledTask(t, d, r, "1"), nil)
	if err := os.WriteFile(file, []byte(`{"auths":`), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := d.Start(t.Context(), pulledTask(t, d, r, "3"), nil); err == nil || !strings.Contains(err.Error(), file) {
		t.Errorf("a broken file: %v, want an error with its path", err)
	}
}

// TestForcePull checks that force_pull queries the registry for a cached image, and fails if it is
// down.
func TestForcePull(t *testing.T) {
	d := newTestDriver(t, Config{Options: testOptions(sharedEngine(t)), Dir: t.TempDir()})
	r := newImageServer(t)
	runTask(t, d, pulledTask(t, d, r, "1"), nil)
	r.Close()
	runTask(t, d, pulledTask(t, d, r, "1"), nil)
	task := pulledTask(t, d, r, "1")
	task.Config["force_pull"] = true
	if err := d.Start(t.Context(), task, nil); err == nil {
		t.Error("the image was not pulled")
	}
	name := r.host() + "/team/app"
	if _, err := d.engine.api().ImageTag(t.Context(), client.ImageTagOptions{Source: name + ":1", Target: name + ":latest"}); err != nil {
		t.Fatal(err)
	}
	var msg []string
	latest := pulledTask(t, d, r, "latest")
	latest.Config["image"] = name
	runTask(t, d, latest, func(text string) { msg = append(msg, text) })
	if all := strings.Join(msg, "\n"); !strings.Contains(all, "using the cached image") {
		t.Errorf("notices = %q, want \"using the cached image\"", all)
	}
}
