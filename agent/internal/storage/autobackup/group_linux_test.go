package autobackup

import (
	"context"
	"errors"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/agent/work"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// groupNode has one allocation that uses all its volumes.
type groupNode struct {
	*fakeVolumeStore
	volumes []cluster.Volume

	mu      sync.Mutex
	broken  string // the name of a volume whose backups fail
	err     error
	written []string // the volumes that were read, with "!" after a failure
}

func (n *groupNode) Volumes() []cluster.Volume { return n.volumes }

func (n *groupNode) VolumesUsedWith(v cluster.Volume) []cluster.Volume {
	return slices.DeleteFunc(slices.Clone(n.volumes), func(other cluster.Volume) bool { return other.ID == v.ID })
}

func (n *groupNode) ArchiveVolume(ctx context.Context, v cluster.Volume, to io.Writer, _ work.BackupOptions) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if v.Name == n.broken {
		n.written = append(n.written, v.Name+"!")
		return n.err
	}
	n.written = append(n.written, v.Name)
	_, err := volume.Write(ctx, to, v.HostPath)
	return err
}

func TestVolumesWithTheSameScheduleAreBackedUpTogether(t *testing.T) {
	node, all, d := &groupNode{fakeVolumeStore: new(fakeVolumeStore)}, api.BackupAssignments{}, new(api.DestinationConfig)
	d.Location = t.TempDir()
	add := func(name string, interval time.Duration) {
		v := cluster.Volume{Name: name, ID: cluster.ID{byte(len(all) + 1)}, HostPath: t.TempDir()}
		node.volumes = append(node.volumes, v)
		all[v.ID] = api.BackupAssignment{Policy: &cluster.BackupPolicy{Interval: interval, Keep: 2}, Destination: d}
	}
	runner, now := newVolumeBackupRunner(config.VolumeBackup{}, node), time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	runner.report = func(context.Context, cluster.Volume, cluster.VolumeBackup) {}
	runner.assignments.fetch = func(context.Context) (api.BackupAssignments, error) { return all, nil }
	t.Cleanup(runner.requests.accept(&operationEnv{ctx: t.Context(), assignments: &runner.assignments, node: node, report: runner.report}))
	pollAfter := func(wait time.Duration, want string) {
		t.Helper()
		now, node.written = now.Add(wait), nil
		runner.run(t.Context(), func() time.Time { return now })
		if got := strings.Join(slices.Sorted(slices.Values(node.written)), " "); got != want {
			t.Fatalf("at %s, the backups are %q, want %q", now.Format("15:04"), got, want)
		}
	}
	add("data", time.Hour)
	add("photos", 24*time.Hour)
	pollAfter(0, "data photos")
	add("log", time.Hour)
	pollAfter(time.Minute, "data log")
	pollAfter(59*time.Minute, "")
	for range 3 {
		pollAfter(time.Hour, "data log")
		if files, _ := os.ReadDir(d.Location); len(files) != 5 {
			t.Fatalf("the destination has %v, want two backups of data and of log, and one of photos", files)
		}
	}
	node.broken, node.err = "log", errors.New("the disk fails")
	pollAfter(time.Hour, "data log! log!")
	pollAfter(volumeRetryDelay, "log!")
	node.broken = ""
	pollAfter(volumeRetryDelay, "log")
	pollAfter(40*time.Minute, "data log")
	node.broken, node.err = "data", work.ErrTaskStarting // it is retried at each poll
	pollAfter(time.Hour, "data! log")
	pollAfter(volumePollInterval, "data!")
}
