//go:build linux

package image

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/distribution/reference"
	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/testhost"
)

// testRegistry is a loopback registry with injectable failures.
type testRegistry struct {
	*httptest.Server
	blobs    atomic.Int32                                                           // number of layer and configuration requests
	override atomic.Pointer[func(http.ResponseWriter, *http.Request, http.Handler)] // if set, handles GET requests
}

func newTestRegistry(t testing.TB) *testRegistry {
	t.Helper()
	s := &testRegistry{}
	inner := registry.New(registry.Logger(discardLogger()))
	s.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if req.Method == http.MethodGet && strings.Contains(req.URL.Path, "/blobs/") {
			s.blobs.Add(1)
		}
		if override := s.override.Load(); override != nil && req.Method == http.MethodGet {
			(*override)(w, req, inner)
			return
		}
		inner.ServeHTTP(w, req)
	}))
	t.Cleanup(s.Close)
	return s
}

func (r *testRegistry) host() string { return strings.TrimPrefix(r.URL, "http://") }

func (r *testRegistry) setOverride(override func(http.ResponseWriter, *http.Request, http.Handler)) {
	if override == nil {
		r.override.Store(nil)
		return
	}
	r.override.Store(&override)
}

// tarEntry is an entry of a layer.
type tarEntry struct {
	tar.Header
	text string
}

func fileEntry(name, text string) tarEntry {
	return tarEntry{tar.Header{Name: name, Mode: 0o644}, text}
}

func dirEntry(name string, mode int64, uid int) tarEntry {
	return tarEntry{tar.Header{Name: name, Typeflag: tar.TypeDir, Mode: mode, Uid: uid, Gid: uid, ModTime: time.Unix(1e9, 0)}, ""}
}

func linkEntry(name, to string) tarEntry {
	return tarEntry{tar.Header{Name: name, Typeflag: tar.TypeSymlink, Linkname: to}, ""}
}

func layerOf(t testing.TB, files ...tarEntry) v1.Layer {
	t.Helper()
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, f := range files {
		if f.Typeflag == 0 {
			f.Typeflag = tar.TypeReg
		}
		f.Size = int64(len(f.text))
		if err := w.WriteHeader(&f.Header); err != nil {
			t.Fatal(err)
		}
		io.WriteString(w, f.text)
	}
	w.Close()
	l, err := tarball.LayerFromOpener(func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(b.Bytes())), nil })
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func imageOf(t testing.TB, layers ...v1.Layer) v1.Image {
	t.Helper()
	i, err := mutate.AppendLayers(empty.Image, layers...)
	if err == nil {
		i, err = mutate.Config(i, v1.Config{User: "app", Entrypoint: []string{"/run"}, Cmd: []string{"it"}, Env: []string{"A=b"}, WorkingDir: "/srv",
			Volumes: map[string]struct{}{"/data": {}}, StopSignal: "SIGINT", Healthcheck: &v1.HealthConfig{Test: []string{"CMD", "/ok"}, Interval: time.Second}})
	}
	if err == nil {
		var c *v1.ConfigFile
		if c, err = i.ConfigFile(); err == nil {
			c = c.DeepCopy()
			c.OS, c.Architecture = "linux", runtime.GOARCH
			i, err = mutate.ConfigFile(i, c)
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	return i
}

func (r *testRegistry) push(t testing.TB, path string, i v1.Image) reference.Named {
	t.Helper()
	ref, err := name.ParseReference(r.host() + "/" + path)
	if err == nil {
		err = remote.Write(ref, i)
	}
	if err != nil {
		t.Fatal(err)
	}
	return mustParse(t, ref.Name())
}

func mustParse(t testing.TB, text string) reference.Named {
	t.Helper()
	ref, err := Parse(text)
	if err != nil {
		t.Fatal(err)
	}
	return ref
}

func openStore(t testing.TB, dir string, c Settings) *Store {
	t.Helper()
	testhost.NeedsRoot(t)
	s, err := Open(dir, c)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func mustPull(t testing.TB, s *Store, ref reference.Named) Image {
	t.Helper()
	i, err := s.Pull(t.Context(), Request{Ref: ref}, nil)
	if err != nil {
		t.Fatal(err)
	}
	return i
}

// listEntries returns the entries of the given subdirectories of a store.
func listEntries(t *testing.T, dir string, parts ...string) (all []string) {
	t.Helper()
	for _, part := range parts {
		entries, err := os.ReadDir(filepath.Join(dir, part))
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range entries {
			all = append(all, part+"/"+e.Name())
		}
	}
	return all
}

func randomString(n int) string {
	b := make([]byte, n)
	rand.Read(b)
	return string(b)
}

func TestPull(t *testing.T) {
	r := newTestRegistry(t)
	base := layerOf(t, dirEntry("tmp", 0o1777, 0), dirEntry("home/app", 0o700, 1000), fileEntry("etc/old", "x"), fileEntry("opt/a/1", "x"))
	ref := r.push(t, "team/app:1", imageOf(t, base, layerOf(t,
		fileEntry("tmp/here", "1"), fileEntry("home/app/mine", "2"), tarEntry{tar.Header{Name: "bin/su", Mode: 0o4755, Uid: 0, Gid: 42, PAXRecords: map[string]string{"SCHILY.xattr.user.color": "red"}}, "3"},
		tarEntry{tar.Header{Name: "bin/other", Typeflag: tar.TypeLink, Linkname: "bin/su", Mode: 0o4755, Gid: 42}, ""}, linkEntry("bin/sh", "/bin/su"),
		tarEntry{tar.Header{Name: "dev/null", Typeflag: tar.TypeChar, Mode: 0o666, Devmajor: 1, Devminor: 3}, ""},
		fileEntry("etc/.wh.old", ""), fileEntry("opt/a/.wh..wh..opq", ""))))
	dirPath := t.TempDir()
	s := openStore(t, dirPath, Settings{})
	i := mustPull(t, s, ref)
	if len(i.Layers) != 2 || i.Config.User != "app" || i.Config.Entrypoint[0] != "/run" || i.Config.Cmd[0] != "it" || i.Config.WorkingDir != "/srv" ||
		i.Config.StopSignal != "SIGINT" || i.Config.Healthcheck.Interval != time.Second || len(i.Config.Volumes) != 1 {
		t.Errorf("the image is %+v, want the configuration that was pushed", i)
	}
	top := i.Layers[1]
	stat := func(path string) (s unix.Stat_t) {
		t.Helper()
		if err := unix.Lstat(filepath.Join(top, path), &s); err != nil {
			t.Fatalf("%s: %v", path, err)
		}
		return s
	}
	if got := stat("tmp"); got.Mode&0o7777 != 0o1777 {
		t.Errorf("an implied directory has the mode %o, want 1777", got.Mode)
	}
	if got := stat("home/app"); got.Mode&0o7777 != 0o700 || got.Uid != 1000 || got.Mtim.Sec != 1e9 {
		t.Errorf("user directory: mode %o, owner %d, mtime %d; want 700, 1000, 1e9", got.Mode, got.Uid, got.Mtim.Sec)
	}
	if got := stat("bin/su"); got.Mode&0o7777 != 0o4755 || got.Gid != 42 || got.Nlink != 2 {
		t.Errorf("setuid binary: mode %o, group %d, %d links; want 4755, 42, 2", got.Mode, got.Gid, got.Nlink)
	}
	color := make([]byte, 10)
	if n, err := unix.Getxattr(filepath.Join(top, "bin/su"), "user.color", color); err != nil || string(color[:n]) != "red" {
		t.Errorf("xattr = %q, %v; want \"red\"", color, err)
	}
	if got := stat("dev/null"); got.Mode&unix.S_IFMT != unix.S_IFCHR || got.Rdev != unix.Mkdev(1, 3) {
		t.Errorf("device: mode %o, number %d; want character device 1:3", got.Mode, got.Rdev)
	}
	if got := stat("etc/old"); got.Mode&unix.S_IFMT != unix.S_IFCHR || got.Rdev != 0 {
		t.Errorf("deleted file: mode %o, device %d; want a whiteout", got.Mode, got.Rdev)
	}
	if n, err := unix.Getxattr(filepath.Join(top, "opt/a"), "trusted.overlay.opaque", color); err != nil || string(color[:n]) != "y" {
		t.Errorf("opaque directory: %q, %v; want \"y\"", color[:max(n, 0)], err)
	}

	// Another image reuses the base layer, and a reopened store has everything.
	asked := r.blobs.Load()
	other := r.push(t, "team/other:1", imageOf(t, base, layerOf(t, fileEntry("b", "b"))))
	if got := mustPull(t, s, other); got.Layers[0] != i.Layers[0] || r.blobs.Load() != asked+2 {
		t.Errorf("%d requests for the layers %v, want 2 and a shared base layer", r.blobs.Load()-asked, got.Layers)
	}
	r.Close()
	if again := mustPull(t, openStore(t, dirPath, Settings{}), ref); again.ID != i.ID || again.Layers[1] != top || again.Config.User != "app" {
		t.Errorf("image after reopening the store = %+v, want the same", again)
	}
	if rest := listEntries(t, dirPath, blobsDir, workDir); len(rest) > 0 {
		t.Errorf("left: %q, want no files", rest)
	}
}

// TestHostileLayers checks that layers cannot read or write outside their directory. An absolute
// link resolves within the layer, as it would in a container; all other attempts fail.
func TestHostileLayers(t *testing.T) {
	outside := filepath.Join(t.TempDir(), "outside")
	up := strings.Repeat("../", 30) + strings.TrimPrefix(outside, "/")
	for what, files := range map[string][]tarEntry{
		"parent directory":                        {fileEntry(up+"/new", "x")},
		"through an absolute link (inside)":       {linkEntry("l", outside), fileEntry("l/new", "x")},
		"through a relative link":                 {linkEntry("l", up), fileEntry("l/new", "x")},
		"through two links":                       {linkEntry("a", up), linkEntry("b", "a"), fileEntry("b/new", "x")},
		"a file behind a link (inside)":           {linkEntry("l", outside+"/old"), tarEntry{tar.Header{Name: "l", Mode: 0o666}, "x"}},
		"hard link":                               {tarEntry{tar.Header{Name: "l", Typeflag: tar.TypeLink, Linkname: up + "/old"}, ""}, fileEntry("l", "x")},
		"hard link through a symlink":             {linkEntry("d", outside), tarEntry{tar.Header{Name: "l", Typeflag: tar.TypeLink, Linkname: "d/old"}, ""}},
		"a removal":                               {fileEntry(up+"/.wh.old", "")},
		"a removal through a link (inside)":       {linkEntry("l", outside), fileEntry("l/.wh.old", "")},
		"whiteout of the parent directory":        {fileEntry("a/.wh...", "")},
		"whiteout of the directory itself":        {fileEntry("a/.wh..", "")},
		"hiding a folder through a link (inside)": {linkEntry("l", outside), fileEntry("l/.wh..wh..opq", "")},
		"a mode through a link (inside)":          {linkEntry("l", outside), tarEntry{tar.Header{Name: "l/", Typeflag: tar.TypeDir, Mode: 0o777}, ""}},
		"a device through a link (inside)":        {linkEntry("l", outside), tarEntry{tar.Header{Name: "l/dev", Typeflag: tar.TypeBlock, Devmajor: 8}, ""}},
	} {
		t.Run(what, func(t *testing.T) {
			os.RemoveAll(outside)
			if err := errors.Join(os.Mkdir(outside, 0o700), os.WriteFile(outside+"/old", []byte("safe"), 0o600)); err != nil {
				t.Fatal(err)
			}
			dirPath := t.TempDir()
			s := openStore(t, dirPath, Settings{})
			r := newTestRegistry(t)
			i, err := s.Pull(t.Context(), Request{Ref: r.push(t, "evil:1", imageOf(t, layerOf(t, files...)))}, nil)
			entries, _ := os.ReadDir(outside)
			content, _ := os.ReadFile(outside + "/old")
			info, _ := os.Stat(outside)
			var links unix.Stat_t
			unix.Stat(outside+"/old", &links)
			opaque, _ := unix.Getxattr(outside, "trusted.overlay.opaque", make([]byte, 1))
			if len(entries) != 1 || string(content) != "safe" || info.Mode().Perm() != 0o700 || links.Nlink != 1 || opaque > 0 {
				t.Errorf("files outside the layer changed: %v, %q, %v", entries, content, info.Mode())
			}
			if inside := strings.HasSuffix(what, " (inside)"); (err == nil) != inside {
				t.Errorf("unpacked to %v: %v; want success = %v", i.Layers, err, inside)
			}
			if err == nil {
				return
			}
			if rest := listEntries(t, dirPath, layersDir, imagesDir, workDir); len(rest) > 0 {
				t.Errorf("left: %q, want no files", rest)
			}
		})
	}
}

// TestPullResumesAfterRegistryStall uses a registry that disconnects or stalls in the middle of a
// layer.
func TestPullResumesAfterRegistryStall(t *testing.T) {
	t.Parallel()
	r := newTestRegistry(t)
	ref := r.push(t, "app:1", imageOf(t, layerOf(t, fileEntry("big", randomString(3<<20)))))
	dirPath := t.TempDir()
	s := openStore(t, dirPath, Settings{})
	s.blobs.stallTimeout = time.Second
	var mu sync.Mutex
	var starts []int
	broke, hung := false, false
	r.setOverride(func(w http.ResponseWriter, req *http.Request, inner http.Handler) {
		kept := httptest.NewRecorder()
		start := 0
		fmt.Sscanf(req.Header.Get("Range"), "bytes=%d-", &start)
		req.Header.Del("Range")
		inner.ServeHTTP(kept, req)
		if kept.Body.Len() < 1<<20 {
			w.Header().Set("Content-Type", kept.Header().Get("Content-Type"))
			w.Write(kept.Body.Bytes())
			return
		}
		mu.Lock()
		defer mu.Unlock()
		starts = append(starts, start)
		rest := kept.Body.Bytes()[start:]
		w.Header().Set("Content-Length", fmt.Sprint(len(rest)))
		if start > 0 {
			w.WriteHeader(http.StatusPartialContent)
		}
		switch {
		case !broke:
			broke = true
			w.Write(rest[:1<<20])
			w.(http.Flusher).Flush()
			panic(http.ErrAbortHandler)
		case !hung && start > 0:
			hung = true
			w.Write(rest[:1<<20])
			w.(http.Flusher).Flush()
			<-req.Context().Done()
		default:
			w.Write(rest)
		}
	})
	mustPull(t, s, ref)
	mu.Lock()
	defer mu.Unlock()
	if !hung || !slices.IsSorted(starts) || starts[len(starts)-1] <= starts[1] {
		t.Errorf("requested offsets = %d, want the download to resume", starts)
	}
}

// TestPullResumes cancels a pull, and checks that the next agent resumes it.
func TestPullResumes(t *testing.T) {
	r := newTestRegistry(t)
	ref := r.push(t, "app:1", imageOf(t, layerOf(t, fileEntry("big", randomString(3<<20)))))
	dirPath := t.TempDir()
	half, asked := make(chan struct{}), make(chan string, 1)
	r.setOverride(func(w http.ResponseWriter, req *http.Request, inner http.Handler) {
		kept := httptest.NewRecorder()
		inner.ServeHTTP(kept, req)
		if kept.Body.Len() < 1<<20 {
			inner.ServeHTTP(w, req)
			return
		}
		w.Write(kept.Body.Bytes()[:2<<20])
		w.(http.Flusher).Flush()
		<-half
		<-req.Context().Done()
	})
	ctx, cancel := context.WithCancel(t.Context())
	s := openStore(t, dirPath, Settings{})
	s.pulls.NoticeEvery = time.Millisecond
	var once sync.Once
	_, err := s.Pull(ctx, Request{Ref: ref}, func(text string) {
		if strings.Contains(text, "0 of 1 layers, 66 % of 3.1 MB") {
			once.Do(func() { close(half); cancel() })
		}
	})
	if !errors.Is(err, context.Canceled) {
		t.Fatalf("canceled pull: error = %v, want context.Canceled", err)
	}
	if rest := listEntries(t, dirPath, layersDir, imagesDir, workDir); len(rest) > 0 {
		t.Errorf("a partial layer was stored: %q", rest)
	}
	came, err := os.Stat(filepath.Join(dirPath, listEntries(t, dirPath, blobsDir)[0]))
	if err != nil || came.Size() < 1<<20 {
		t.Fatal(came, err)
	}
	r.setOverride(func(w http.ResponseWriter, req *http.Request, inner http.Handler) {
		if from := req.Header.Get("Range"); from != "" {
			asked <- from
		}
		inner.ServeHTTP(w, req)
	})
	mustPull(t, openStore(t, dirPath, Settings{}), ref)
	if from := <-asked; !strings.HasPrefix(from, fmt.Sprintf("bytes=%d-", came.Size())) {
		t.Errorf("Range = %q, want it to start at %d", from, came.Size())
	}
}

// TestPullResumeKeepsUpperLayerBlob cancels a pull whose upper layer is unpacked while the registry
// withholds the lower one.
func TestPullResumeKeepsUpperLayerBlob(t *testing.T) {
	const size = 3 << 20
	r, dirPath := newTestRegistry(t), t.TempDir()
	lower, upper := layerOf(t, fileEntry("low", "l")), layerOf(t, fileEntry("big", randomString(size)))
	ref := r.push(t, "app:1", imageOf(t, lower, upper))
	asksFor := func(req *http.Request, l v1.Layer) bool {
		id, err := l.Digest()
		return err == nil && strings.HasSuffix(req.URL.Path, id.String())
	}
	ctx, cancel := context.WithCancel(t.Context())
	r.setOverride(func(w http.ResponseWriter, req *http.Request, inner http.Handler) {
		if !asksFor(req, lower) {
			inner.ServeHTTP(w, req)
			return
		}
		tick := time.NewTicker(time.Millisecond)
		defer tick.Stop()
		for req.Context().Err() == nil {
			<-tick.C
			all, _ := filepath.Glob(filepath.Join(dirPath, workDir, "*/files/big"))
			if len(all) == 1 {
				if info, err := os.Stat(all[0]); err == nil && info.Size() == size {
					cancel()
				}
			}
		}
	})
	if _, err := openStore(t, dirPath, Settings{}).Pull(ctx, Request{Ref: ref}, nil); !errors.Is(err, context.Canceled) {
		t.Fatalf("canceled pull: error = %v, want context.Canceled", err)
	}
	var again atomic.Bool
	r.setOverride(func(w http.ResponseWriter, req *http.Request, inner http.Handler) {
		again.Store(again.Load() || asksFor(req, upper))
		inner.ServeHTTP(w, req)
	})
	mustPull(t, openStore(t, dirPath, Settings{}), ref)
	if again.Load() {
		t.Error("a downloaded layer was fetched again")
	}
	if rest := listEntries(t, dirPath, blobsDir, workDir); len(rest) > 0 {
		t.Errorf("left: %q, want no files", rest)
	}
}

func TestBadRegistries(t *testing.T) {
	r := newTestRegistry(t)
	ref := r.push(t, "app:1", imageOf(t, layerOf(t, fileEntry("a", randomString(100000)))))
	for _, c := range []struct {
		name, want string
		invalid    bool
		odd        func(http.ResponseWriter, *http.Request, http.Handler)
	}{
		{"layer with a wrong digest", "layer digest mismatch", false, func(w http.ResponseWriter, req *http.Request, inner http.Handler) {
			kept := httptest.NewRecorder()
			inner.ServeHTTP(kept, req)
			b := kept.Body.Bytes()
			if len(b) > 50000 {
				b[40000]++
			}
			w.Header().Set("Content-Type", kept.Header().Get("Content-Type"))
			w.Write(b)
		}},
		{"a manifest of 100 MB", "exceeds the limit of 4 MB", true, func(w http.ResponseWriter, req *http.Request, inner http.Handler) {
			if !strings.Contains(req.URL.Path, "/manifests/") {
				inner.ServeHTTP(w, req)
				return
			}
			for range 100 {
				if _, err := w.Write(make([]byte, 1<<20)); err != nil {
					return
				}
			}
		}},
		{"invalid manifest", "is not valid JSON", true, func(w http.ResponseWriter, req *http.Request, inner http.Handler) {
			if !strings.Contains(req.URL.Path, "/manifests/") {
				inner.ServeHTTP(w, req)
				return
			}
			io.WriteString(w, "<html>please log in</html>")
		}},
		{"access is refused", "denied access", true, func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
			w.Header().Set("WWW-Authenticate", `Basic realm="x"`)
			w.WriteHeader(http.StatusUnauthorized)
		}},
		{"too many requests", "rate limited by registry", false, func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
			w.WriteHeader(http.StatusTooManyRequests)
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			r.setOverride(c.odd)
			dirPath := t.TempDir()
			s := openStore(t, dirPath, Settings{})
			_, err := s.Pull(t.Context(), Request{Ref: ref}, nil)
			if err == nil || !strings.Contains(err.Error(), c.want) || errors.Is(err, driver.ErrInvalid) != c.invalid {
				t.Errorf("%v; want %q", err, c.want)
			}
			if rest := listEntries(t, dirPath, layersDir, imagesDir, workDir); len(rest) > 0 {
				t.Errorf("left: %q, want no files", rest)
			}
			r.setOverride(nil)
			mustPull(t, s, ref)
		})
	}
	if _, err := openStore(t, t.TempDir(), Settings{}).Pull(t.Context(), Request{Ref: mustParse(t, r.host()+"/app:none")}, nil); !errors.Is(err, driver.ErrInvalid) || !strings.Contains(err.Error(), "has no such image or tag") {
		t.Errorf("no such tag: %v, want ErrInvalid", err)
	}
}

// TestDiskFull pulls into a small file system.
func TestDiskFull(t *testing.T) {
	dirPath := t.TempDir()
	openStore(t, dirPath, Settings{}) // skips the test if it cannot mount
	if err := unix.Mount("tmpfs", dirPath, "tmpfs", 0, "size=8m"); err != nil {
		t.Skipf("mount a small file system: %v", err)
	}
	t.Cleanup(func() { unix.Unmount(dirPath, unix.MNT_DETACH) })
	s, err := Open(dirPath, Settings{})
	if err != nil {
		t.Fatal(err)
	}
	r := newTestRegistry(t)
	for what, l := range map[string]v1.Layer{"during the download": layerOf(t, fileEntry("a", randomString(10<<20))), "during unpacking": layerOf(t, fileEntry("a", strings.Repeat("0", 10<<20)))} {
		_, err = s.Pull(t.Context(), Request{Ref: r.push(t, "big:1", imageOf(t, l))}, nil)
		if err == nil || errors.Is(err, driver.ErrInvalid) || !strings.Contains(err.Error(), "the node's disk is full") {
			t.Errorf("%s: %v, want a retryable full disk error", what, err)
		}
		if rest := listEntries(t, dirPath, layersDir, imagesDir, workDir, blobsDir); len(rest) > 0 {
			t.Errorf("%s, left: %q; want no files", what, rest)
		}
	}
	mustPull(t, s, r.push(t, "small:1", imageOf(t, layerOf(t, fileEntry("a", "a")))))
	if err := CheckDiskSpace(dirPath, 100<<20); !errors.Is(err, errDiskFull) || !strings.Contains(err.Error(), "101 MB are needed") {
		t.Error(err)
	}
}

func TestHangingMirrorFallsBackToRegistry(t *testing.T) {
	t.Parallel()
	r := newTestRegistry(t)
	ref := r.push(t, "app:1", imageOf(t, layerOf(t, fileEntry("a", "a"))))
	mirror := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, req *http.Request) { <-req.Context().Done() }))
	defer mirror.Close()
	// The mirror uses up half of this. The rest must be enough for the registry on an overloaded host.
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	found, err := Registries{Mirrors: map[string][]string{r.host(): {mirror.URL}}}.resolve(ctx, ref, nil)
	if err != nil {
		t.Fatal(err)
	}
	found.Close()
}

func TestMirror(t *testing.T) {
	far, other, mirror := newTestRegistry(t), newTestRegistry(t), newTestRegistry(t) // only the last has the image
	i := imageOf(t, layerOf(t, fileEntry("a", "a")))
	mirror.push(t, "library/app:1", i)
	ref := mustParse(t, far.host()+"/library/app:1")
	s := openStore(t, t.TempDir(), Settings{Registries: Registries{Mirrors: map[string][]string{far.host(): {other.URL, mirror.URL}}}})
	want, _ := i.ConfigName()
	if got := mustPull(t, s, ref); got.ID != want.String() {
		t.Errorf("it is %s, want %s", got.ID, want)
	}
}

// TestPowerLoss opens a store whose newest image may not have been synced to disk.
func TestPowerLoss(t *testing.T) {
	r := newTestRegistry(t)
	first, second := r.push(t, "a:1", imageOf(t, layerOf(t, fileEntry("a", "a")))), r.push(t, "b:1", imageOf(t, layerOf(t, fileEntry("b", "b"))))
	dirPath := t.TempDir()
	s := openStore(t, dirPath, Settings{})
	mustPull(t, s, first)
	if err := s.syncLayers(); err != nil {
		t.Fatal(err)
	}
	lost := mustPull(t, s, second)
	note := filepath.Join(filepath.Dir(lost.Layers[0]), "layer")
	if err := os.WriteFile(note, []byte(`{"Boot":"another"}`), 0o600); err != nil {
		t.Fatal(err)
	}
	s = openStore(t, dirPath, Settings{})
	asked := r.blobs.Load()
	if mustPull(t, s, first); r.blobs.Load() != asked {
		t.Error("a synced image was pulled again")
	}
	if mustPull(t, s, second); r.blobs.Load() == asked {
		t.Error("an unsynced image was reused after a power loss")
	}
}

// TestImageGC uses three versions of a job, and unreferenced images.
func TestImageGC(t *testing.T) {
	r := newTestRegistry(t)
	s := openStore(t, t.TempDir(), Settings{})
	shared := layerOf(t, fileEntry("shared", "s"))
	alloc := [3]cluster.ID{cluster.IDFrom([16]byte{1}, 1), cluster.IDFrom([16]byte{1}, 2), cluster.IDFrom([16]byte{1}, 3)}
	refs := [4]reference.Named{}
	for n := range refs {
		refs[n] = r.push(t, fmt.Sprintf("app:%d", n), imageOf(t, shared, layerOf(t, fileEntry("own", fmt.Sprint(n)))))
	}
	for n, id := range alloc {
		if _, err := s.Pull(t.Context(), Request{Ref: refs[n], Use: Use{By: id.String() + "/web", Slot: "default/web"}}, nil); err != nil {
			t.Fatal(err)
		}
		if n > 0 {
			if err := s.Release(alloc[n-1].String() + "/web"); err != nil {
				t.Fatal(err)
			}
		}
	}
	mustPull(t, s, refs[3])
	here := func() (all string) {
		for n, ref := range refs {
			if i, ok, _ := s.Find(ref, Use{}); ok {
				all += fmt.Sprint(n)
				if _, err := os.Stat(filepath.Join(i.Layers[1], "own")); err != nil {
					t.Error(err)
				}
			}
		}
		return all
	}
	everybody := func(cluster.ID) bool { return true }
	clean := func(after time.Duration, known func(cluster.ID) bool) string {
		t.Helper()
		if err := s.gc(time.Now().Add(after), 3*time.Minute, known); err != nil {
			t.Fatal(err)
		}
		return here()
	}
	if got := clean(30*time.Second, everybody); got != "0123" {
		t.Errorf("images after a minute = %s, want 0123", got)
	}
	if got := clean(time.Hour, everybody); got != "12" {
		t.Errorf("images after an hour = %s, want the running and the previous one", got)
	}
	if clean(time.Hour, func(cluster.ID) bool { return false }); here() != "12" {
		t.Errorf("images right after their release = %s, want 12", here())
	}
	if got := clean(3*time.Hour, everybody); got != "" {
		t.Errorf("without holders, %s remain; want none", got)
	}
	if rest := listEntries(t, s.dir, layersDir, imagesDir, workDir); len(rest) > 0 {
		t.Errorf("left: %q, want no files", rest)
	}
}

// TestUnusedSlotsExpire uses one image for many launches of a job, and a version that starts
// shortly after the previous one.
func TestUnusedSlotsExpire(t *testing.T) {
	r := newTestRegistry(t)
	s := openStore(t, t.TempDir(), Settings{})
	first, second := r.push(t, "app:1", imageOf(t, layerOf(t, fileEntry("a", "1")))), r.push(t, "app:2", imageOf(t, layerOf(t, fileEntry("a", "2"))))
	mustPull(t, s, first)
	mustPull(t, s, second)
	alloc := cluster.IDFrom([16]byte{1}, 1).String()
	use := func(ref reference.Named, slot string) {
		t.Helper()
		_, ok, err := s.Find(ref, Use{By: alloc + "/" + slot, Slot: slot})
		if err = errors.Join(err, s.Release(alloc+"/"+slot)); err != nil || !ok {
			t.Fatal(ok, err)
		}
	}
	for n := range 100 {
		use(first, fmt.Sprint("default/backup/periodic-", n))
	}
	use(first, "default/web")
	for _, delay := range []time.Duration{3 * time.Minute, 0} {
		for after, want := range map[time.Duration]int{30 * time.Second: 101, 25 * time.Hour: 0} {
			was := maps.Clone(s.refs.Slots)
			if err := s.gc(time.Now().Add(after), delay, func(cluster.ID) bool { return true }); err != nil {
				t.Fatal(err)
			}
			if got := len(s.refs.Slots); got != want {
				t.Errorf("%v later, with a delay of %v, %d slots are known, want %d", after, delay, got, want)
			}
			s.refs.Slots = was
		}
		mustPull(t, s, first)
		mustPull(t, s, second)
	}
	use(second, "default/web")
	if got := s.refs.Slots["default/web"]; got.Before == "" || got.Before == got.Now {
		t.Errorf("slot = %+v, want a distinct previous version", got)
	}
}

func TestGCAfterUsageFileIsLost(t *testing.T) {
	r, dirPath := newTestRegistry(t), t.TempDir()
	mustPull(t, openStore(t, dirPath, Settings{}), r.push(t, "app:1", imageOf(t, layerOf(t, fileEntry("a", "a")))))
	if err := os.Truncate(filepath.Join(dirPath, usesFile), 0); err != nil {
		t.Fatal(err)
	}
	s := openStore(t, dirPath, Settings{})
	everybody := func(cluster.ID) bool { return true }
	if err := s.gc(time.Now().Add(30*time.Second), 3*time.Minute, everybody); err != nil || len(listEntries(t, dirPath, imagesDir)) != 1 {
		t.Errorf("the image was removed before its delay: %v", err)
	}
	if err := s.gc(time.Now().Add(time.Hour), 3*time.Minute, everybody); err != nil {
		t.Fatal(err)
	}
	if rest := listEntries(t, dirPath, imagesDir, layersDir); len(rest) > 0 {
		t.Errorf("files after an hour = %q, want none", rest)
	}
}
