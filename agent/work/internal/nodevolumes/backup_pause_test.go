package nodevolumes

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/policy/backupaction"
)

// databaseHost runs one task with backup hooks that mounts the volumes "data" and "logs". It is also the
// task's driver, and records what happens to it.
type databaseHost struct {
	testHost
	driver.Driver
	mu      sync.Mutex
	events  []string
	stopped bool
}

func (h *databaseHost) record(event string) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.events = append(h.events, event)
	return nil
}

func (*databaseHost) Context() context.Context { return context.Background() }

func (h *databaseHost) Allocs() []Alloc {
	if h.stopped {
		return nil
	}
	a := allocWith(1, "default", cluster.VolumeRequest{Source: "data"})
	a.Group().Volumes["l"] = &cluster.VolumeRequest{Source: "logs"}
	task := Task{RunAction: func(_ context.Context, action string) error { return h.record(action) },
		Spec: &cluster.Task{Driver: "test", VolumeMounts: []cluster.VolumeMount{{Volume: "v"}},
			Actions: []cluster.Action{{Name: backupaction.Before}, {Name: backupaction.After}}}}
	return []Alloc{{Allocation: a, ActiveTasks: func() []Task { return []Task{task} }}}
}

func (h *databaseHost) Freeze(_ context.Context, _ string, frozen bool) error {
	return h.record(map[bool]string{true: "freeze", false: "thaw"}[frozen])
}

func newDatabaseHost(t *testing.T) (h *databaseHost, m *Manager, volumes []cluster.Volume) {
	store, _, err := volume.Open(t.TempDir())
	for i, name := range []string{"data", "logs", "other"} {
		var v cluster.Volume
		if err == nil {
			v, err = store.Create(cluster.Volume{ID: cluster.ID{byte(i + 1)}, Namespace: "default", Name: name})
		}
		volumes = append(volumes, v)
	}
	if err != nil {
		t.Fatal(err)
	}
	h = new(databaseHost)
	return h, New(Config{Host: h, Store: store, Drivers: map[string]driver.Driver{"test": h}, StateDir: t.TempDir(), Logger: slog.New(slog.DiscardHandler)}), volumes
}

func TestVolumesOfAGroupShareOnePause(t *testing.T) {
	for name, c := range map[string]struct {
		logsFail   bool
		logsLimit  time.Duration
		wantEvents string
		wantPause  time.Duration // of "data"; 0 if its backup fails
	}{
		"both":              {wantEvents: "catch-up before-backup freeze data logs thaw after-backup", wantPause: 2 * time.Second},
		"one fails early":   {logsFail: true, wantEvents: "catch-up before-backup freeze data thaw after-backup", wantPause: time.Second},
		"the limit of logs": {logsLimit: time.Millisecond, wantEvents: "catch-up before-backup freeze thaw after-backup data logs"},
	} {
		synctest.Test(t, func(t *testing.T) {
			h, m, volumes := newDatabaseHost(t)
			if got := m.UsedWith(volumes[0]); len(got) != 1 || got[0].Name != "logs" {
				t.Fatalf("volumes used with data = %v, want logs", got)
			}
			var paused [2]time.Duration
			var errs [2]error
			var backups sync.WaitGroup
			for i, ticket := range SharePause(2) {
				opts := BackupOptions{Pause: ticket, MaxPause: time.Duration(i) * c.logsLimit, Paused: func(d time.Duration) { paused[i] = d }}
				backups.Go(func() {
					errs[i] = m.Read(t.Context(), volumes[i], opts, func(_ context.Context, _ string, pause func(_, _ func(context.Context) error) error) error {
						if <-time.After(time.Duration(i) * time.Hour); i == 1 && c.logsFail {
							return errors.New("the destination is down")
						}
						return pause(func(context.Context) error { return h.record("catch-up") }, func(context.Context) error {
							<-time.After(time.Duration(i+1) * time.Second)
							return h.record(volumes[i].Name)
						})
					})
				})
			}
			backups.Wait()
			if got := strings.Join(h.events, " "); got != c.wantEvents || paused[0] != c.wantPause || errors.Is(errs[0], ErrPauseLimit) != (c.wantPause == 0) {
				t.Errorf("%s: events = %s, pause = %v, errors = %v; want %s and %v", name, got, paused[0], errs, c.wantEvents, c.wantPause)
			}
		})
	}
}

func TestArchivesLeaveOutExcludedPaths(t *testing.T) {
	h, m, volumes := newDatabaseHost(t)
	v, opts := volumes[0], BackupOptions{Exclude: func(name string) bool { return name == "cache" }}
	if err := errors.Join(os.Mkdir(v.HostPath+"/cache", 0o700), os.WriteFile(v.HostPath+"/cache/a", nil, 0o600), os.WriteFile(v.HostPath+"/db", nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	for name, save := range map[string]func(io.Writer) error{
		"from a copy":    func(to io.Writer) error { h.stopped = false; return m.Save(t.Context(), v, to, opts) },
		"without a copy": func(to io.Writer) error { h.stopped = false; return m.saveLive(t.Context(), v, to, opts) },
		"unused":         func(to io.Writer) error { h.stopped = true; return m.Save(t.Context(), v, to, opts) },
	} {
		var out bytes.Buffer
		if err := save(&out); err != nil {
			t.Fatal(err)
		}
		var names []string
		for entries := tar.NewReader(&out); ; {
			header, err := entries.Next()
			if err != nil {
				break
			}
			names = append(names, header.Name)
		}
		if got := names[1:]; !slices.Equal(got, []string{"./", "db"}) {
			t.Errorf("%s: the archive has %q", name, got)
		}
	}
}
