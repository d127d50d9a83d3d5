package nodevolumes

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/policy/backupaction"
)

// dumpHost runs one task that dumps the volume "data". The task starts once the volume can be opened.
type dumpHost struct {
	testHost
	store   *volume.Manager
	readyAt time.Time // zero if it never runs
	output  string
	err     error // of each action
	loaded  string
	listed  bool // the schedule could back the volume up during the load
	manager *Manager
	inDump  func()
}

func (h *dumpHost) Allocs() []Alloc {
	task := Task{Ready: !time.Now().Before(h.readyAt), Spec: &cluster.Task{Name: "db", VolumeMounts: []cluster.VolumeMount{{Volume: "v"}},
		Actions: []cluster.Action{{Name: backupaction.Dump}, {Name: backupaction.Load}}}}
	task.StreamAction = func(_ context.Context, action string, stdin io.ReadCloser, stdout io.Writer) error {
		if action == backupaction.Dump {
			io.WriteString(stdout, h.output)
			h.inDump()
		} else {
			text, _ := io.ReadAll(stdin)
			h.loaded, h.listed = string(text), len(h.manager.List()) > 0
		}
		return h.err
	}
	if h.readyAt.IsZero() || h.store.AwaitsRestore(cluster.ID{7}) {
		return nil
	}
	return []Alloc{{Allocation: allocWith(1, "default", cluster.VolumeRequest{Source: "data"}), ActiveTasks: func() []Task { return []Task{task} }}}
}

func newDumpHost(t *testing.T, awaitsRestore bool) (*dumpHost, *Manager, cluster.Volume) {
	store, _, err := volume.Open(t.TempDir())
	v := cluster.Volume{ID: cluster.ID{7}, Namespace: "default", Name: "data"}
	if awaitsRestore {
		v.MarkRestoreTarget()
	}
	if err == nil {
		v, err = store.Create(v)
	}
	if err != nil {
		t.Fatal(err)
	}
	h := &dumpHost{store: store, readyAt: time.Now(), output: "INSERT 1", inDump: func() {}}
	h.manager = New(Config{Host: h, Store: store, StateDir: t.TempDir(), Logger: slog.New(slog.DiscardHandler)})
	return h, h.manager, v
}

func dumpOf(ctx context.Context, m *Manager, v cluster.Volume) ([]byte, error) {
	var stream bytes.Buffer
	err := m.Dump(ctx, v, func(dir string) error {
		_, err := volume.Tree{Dir: dir, Info: volume.Info{Dump: true}}.Write(ctx, &stream)
		return err
	})
	return stream.Bytes(), err
}

func TestOnlyACompleteDumpIsStored(t *testing.T) {
	for want, edit := range map[string]func(*dumpHost){
		"exited with status 1": func(h *dumpHost) { h.err = errors.New("exited with status 1") },
		"it wrote nothing":     func(h *dumpHost) { h.output = "" },
		"unhealthy":            func(h *dumpHost) { h.readyAt = h.readyAt.Add(time.Hour) },
	} {
		h, m, v := newDumpHost(t, false)
		edit(h)
		stream, err := dumpOf(t.Context(), m, v)
		if len(stream) > 0 || err == nil || !strings.Contains(err.Error(), want) || errors.Is(err, ErrTaskStarting) != (want == "unhealthy") {
			t.Errorf("%d bytes were stored, and the error is %v; want none and %q", len(stream), err, want)
		}
		if left, _ := os.ReadDir(v.HostPath + "/../.."); len(left) != 1 {
			t.Errorf("%s: the directory of volumes has %v", want, left)
		}
	}
}

func TestDumpIsLoadedByTheRunningTask(t *testing.T) {
	for name, c := range map[string]struct {
		awaited, replace, truncated bool
		readyIn                     time.Duration // negative if the task never runs
		want                        string        // a part of the error
	}{
		"running":             {replace: true},
		"without -replace":    {want: "add -replace"},
		"truncated":           {replace: true, truncated: true, want: "nothing was changed: read dump"},
		"stopped":             {replace: true, readyIn: -1, want: "start the job first"},
		"replacement":         {awaited: true, readyIn: time.Minute},
		"replacement, no job": {awaited: true, readyIn: -1, want: "was running and healthy within 10m"},
	} {
		synctest.Test(t, func(t *testing.T) {
			_, m, v := newDumpHost(t, false)
			stream, err := dumpOf(t.Context(), m, v)
			if err != nil {
				t.Fatal(err)
			}
			if c.truncated {
				stream = stream[:len(stream)-1]
			}
			h, m, v := newDumpHost(t, c.awaited)
			if h.readyAt = h.readyAt.Add(c.readyIn); c.readyIn < 0 {
				h.readyAt = time.Time{}
			}
			_, err = m.Restore(t.Context(), v, c.replace, func() (io.Reader, error) { return bytes.NewReader(stream), nil })
			if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) || (h.loaded == "INSERT 1") != (err == nil) {
				t.Errorf("%s: loaded %q, error %v; want %q", name, h.loaded, err, c.want)
			}
			if files, _ := os.ReadDir(v.HostPath); len(files) > 0 || h.listed || err == nil && time.Now().Before(h.readyAt) {
				t.Errorf("%s: the volume has %v, or it was listed, or the task was not healthy", name, files)
			}
		})
	}
}

// A new volume's first backup starts when its task is healthy, which is also when a user restores it.
func TestRestoreWaitsForADump(t *testing.T) {
	for dumpTakes, want := range map[time.Duration]string{time.Minute: "", 2 * loaderTimeout: "a dump is being made"} {
		synctest.Test(t, func(t *testing.T) {
			h, m, v := newDumpHost(t, false)
			stream, err := dumpOf(t.Context(), m, v)
			must(t, err)
			restored := make(chan error, 1)
			h.inDump = func() {
				go func() {
					_, err := m.Restore(t.Context(), v, true, func() (io.Reader, error) { return bytes.NewReader(stream), nil })
					restored <- err
				}()
				<-time.After(dumpTakes)
				if h.loaded != "" {
					t.Errorf("%q was loaded during the dump", h.loaded)
				}
			}
			_, err = dumpOf(t.Context(), m, v)
			must(t, err)
			err = <-restored
			if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) || (h.loaded != "") != (err == nil) {
				t.Errorf("after a dump of %v: loaded %q, error %v; want %q", dumpTakes, h.loaded, err, want)
			}
		})
	}
}
