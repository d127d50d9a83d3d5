//go:build linux

package image

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
)

// fakeEngine is an Engine whose images have two layers.
type fakeEngine struct {
	images map[string][2]string // layer contents by image ID
	saves  atomic.Int32
	ready  chan struct{} // if not nil, Save waits for it
	full   atomic.Bool   // the disk is full
}

func (e *fakeEngine) MaySave(_ context.Context, id string) error {
	if _, ok := e.images[id]; !ok {
		return fs.ErrNotExist
	}
	if e.full.Load() {
		return errDiskFull
	}
	return nil
}

func (e *fakeEngine) Save(ctx context.Context, id string, to io.Writer) error {
	e.saves.Add(1)
	if e.ready != nil {
		select {
		case <-e.ready:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	texts := e.images[id]
	found := e.describe(texts)
	return writeDockerArchive(to, found.Config, "", found.Layers(), func(i int) (int64, func(io.Writer) error, error) {
		return int64(len(texts[i])), func(to io.Writer) error { _, err := io.WriteString(to, texts[i]); return err }, nil
	})
}

func (e *fakeEngine) describe(texts [2]string) Shared {
	return Shared{Config: fmt.Appendf(nil, `{"os":"linux","rootfs":{"diff_ids":[%q,%q]}}`, digest.FromString(texts[0]), digest.FromString(texts[1]))}
}

func (e *fakeEngine) add(t *testing.T, x *Exports, name string, texts [2]string) (id string) {
	t.Helper()
	found := e.describe(texts)
	id = digest.FromBytes(found.Config).String()
	e.images[id] = texts
	if err := x.Add(id, name, found); err != nil {
		t.Fatal(err)
	}
	return id
}

func openExports(t *testing.T, dir string, e *fakeEngine) *Exports {
	t.Helper()
	x, err := OpenExports(dir, e)
	if err != nil {
		t.Fatal(err)
	}
	return x
}

// TestConcurrentLayerRequestsShareOneExport also checks that waiting peers get keepalives.
func TestConcurrentLayerRequestsShareOneExport(t *testing.T) {
	e := &fakeEngine{images: map[string][2]string{}, ready: make(chan struct{})}
	dir := t.TempDir()
	texts := [2]string{randomString(100_000), randomString(100_000)}
	e.add(t, openExports(t, dir, e), "registry.example/app:1", texts)
	x := openExports(t, dir, e) // simulate a restart
	x.layerServer.keepaliveInterval = time.Millisecond
	var all sync.WaitGroup
	flushed := make(chan struct{}, 100)
	for i := range 6 {
		all.Go(func() {
			want := texts[i%2]
			to := &flushRecorder{flushed: flushed}
			if err := x.WriteLayer(t.Context(), digest.FromString(want), to); err != nil {
				t.Error(err)
				return
			}
			plain, err := decompress(&to.Buffer)
			if err != nil {
				t.Error(err)
				return
			}
			if got, err := io.ReadAll(plain); err != nil || string(got) != want {
				t.Errorf("received %d bytes, %v; want the layer", len(got), err)
			}
		})
	}
	for range 20 {
		<-flushed
	}
	close(e.ready)
	all.Wait()
	if n := e.saves.Load(); n != 1 {
		t.Errorf("the engine exported the image %d times, want once", n)
	}
	if left, err := os.ReadDir(dir + "/" + savedDir); err != nil || len(left) > 0 {
		t.Errorf("left: %v, %v; want no files", left, err)
	}
}

// TestQueuedExportRechecksDiskSpace checks that an export sees the disk space used by the one
// before it.
func TestQueuedExportRechecksDiskSpace(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		e := &fakeEngine{images: map[string][2]string{}, ready: make(chan struct{})}
		x := openExports(t, dir, e)
		var came [2]error
		var all sync.WaitGroup
		for i, name := range []string{"app:1", "app:2"} {
			texts := [2]string{name, "upon it"}
			e.add(t, x, name, texts)
			all.Go(func() { came[i] = x.WriteLayer(t.Context(), digest.FromString(texts[0]), io.Discard) })
			synctest.Wait()
		}
		e.full.Store(true)
		close(e.ready)
		all.Wait()
		if came[0] != nil || !errors.Is(came[1], errDiskFull) || e.saves.Load() != 1 {
			t.Errorf("errors = %v after %d exports, want one export and then errDiskFull", came, e.saves.Load())
		}
	})
}

// flushRecorder is a buffer that signals each Flush.
type flushRecorder struct {
	bytes.Buffer
	flushed chan struct{}
}

func (r *flushRecorder) Flush() {
	select {
	case r.flushed <- struct{}{}:
	default:
	}
}

// TestExportNameMapsToOneImage also checks that a replaced image's layers are served while the
// engine has them.
func TestExportNameMapsToOneImage(t *testing.T) {
	e := &fakeEngine{images: map[string][2]string{}}
	dir := t.TempDir()
	a, b, c, d := randomString(1024), randomString(1024), randomString(1024), randomString(1024)
	x := openExports(t, dir, e)
	old := e.add(t, x, "app:1", [2]string{a, b})
	e.add(t, x, "app:1", [2]string{a, c})
	e.add(t, x, "app:2", [2]string{a, c})
	written, err := os.ReadFile(x.path(old))
	if err == nil {
		err = os.WriteFile(x.path(old)+".new", written, 0o600) // as if the agent exited before the rename
	}
	if err != nil {
		t.Fatal(err)
	}
	layers := []digest.Digest{digest.FromString(a), digest.FromString(b), digest.FromString(c), digest.FromString(d)}
	for _, x := range []*Exports{x, openExports(t, dir, e)} {
		for _, name := range []string{"app:1", "app:2"} {
			if found, has := x.Shares(name, layers); found == nil || found.Layers()[1] != layers[2] || fmt.Sprint(has) != "[true true true false]" {
				t.Errorf("%s: %+v, %v; want the newer image", name, found, has)
			}
		}
	}
	if x = openExports(t, dir, e); len(x.images) != 2 {
		t.Errorf("there are %d images, want 2", len(x.images))
	}
	delete(e.images, old)
	var to bytes.Buffer
	if err := x.WriteLayer(t.Context(), layers[1], &to); !errors.Is(err, fs.ErrNotExist) || to.Len() > 0 {
		t.Errorf("got %v after %d bytes, want ErrNotExist and no data", err, to.Len())
	}
	if _, has := x.Shares("", layers); fmt.Sprint(has) != "[true false true false]" {
		t.Errorf("shared layers = %v, want the first and third", has)
	}
	if err := x.WriteLayer(t.Context(), layers[0], &to); err != nil {
		t.Error(err)
	}
	blob, loaded := digest.FromString("what the engine made up").String(), &RemoteImage{Shared: e.describe([2]string{a, d})}
	if x.Is(blob, loaded) || x.Is("", loaded) || !x.Is(digest.FromBytes(loaded.Config).String(), loaded) {
		t.Error("an ID matches the wrong image")
	}
	if err := x.Add(blob, "loaded", loaded.Shared); err != nil || !x.Is(blob, loaded) {
		t.Errorf("the loaded image is not recognized: %v", err)
	}
	if err := x.Add("sha256:"+strings.Repeat("a", 64), "large", Shared{Config: make([]byte, maxSharedSize+1)}); err != nil {
		t.Error(err)
	}
	if found, _ := x.Shares("large", nil); found != nil {
		t.Error("oversized metadata is shared with peers")
	}
}

// TestExportPrefersRequestedImage checks that another image with the same layer, which may be much
// larger, is not exported.
func TestExportPrefersRequestedImage(t *testing.T) {
	e := &fakeEngine{images: map[string][2]string{}}
	x := openExports(t, t.TempDir(), e)
	const base = "base"
	var wanted string
	for i := range 10 {
		if id := e.add(t, x, fmt.Sprintf("app:%d", i), [2]string{base, fmt.Sprint("upon it: ", i)}); i == 5 {
			wanted = id
		}
	}
	x.Shares("", []digest.Digest{digest.FromString(base), digest.FromString("upon it: 5")})
	x.Shares("", []digest.Digest{digest.FromString("nobody has it")})
	if err := x.WriteLayer(t.Context(), digest.FromString(base), io.Discard); err != nil || x.saved[wanted] == nil {
		t.Errorf("the wrong image was exported: %v", err)
	}
}

// TestLayerServerLimitsConcurrency checks that a queued peer gets keepalives, and times out if the
// others stall.
func TestLayerServerLimitsConcurrency(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, done := newLayerServer(), make(chan struct{})
		var all sync.WaitGroup
		for range maxConcurrentSends {
			all.Go(func() {
				err := o.send(t.Context(), io.Discard, func() error { return nil }, func(io.Writer) error { <-done; return nil })
				if err != nil {
					t.Error(err)
				}
			})
		}
		synctest.Wait()
		to := &flushRecorder{flushed: make(chan struct{}, 100)}
		if err := o.send(t.Context(), to, func() error { return nil }, func(io.Writer) error { return nil }); err == nil {
			t.Error("a transfer over the concurrency limit was accepted")
		}
		if beats := len(to.flushed); beats < int(defaultQueueTimeout/defaultKeepaliveInterval) {
			t.Errorf("the queued request received %d keepalives, want one per interval", beats)
		}
		close(done)
		all.Wait()
		if err := o.send(t.Context(), to, func() error { return nil }, func(io.Writer) error { return nil }); err != nil {
			t.Error(err)
		}
	})
}
