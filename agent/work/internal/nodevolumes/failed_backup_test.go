package nodevolumes

import (
	"bytes"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
)

// failedHost is a writerHost whose volume has failed.
type failedHost struct {
	writerHost
	failure cluster.VolumeFailure
}

func (h failedHost) Self() *cluster.Node {
	return &cluster.Node{VolumeFailures: []cluster.VolumeFailure{h.failure}}
}

// backUpFailedVolume backs up a volume in use, on a node that can write no state.
func backUpFailedVolume(t *testing.T, kind cluster.DiskFailureKind) (archive string, _ error) {
	store, _, err := volume.Open(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	v, err := store.Create(cluster.Volume{ID: cluster.ID{7}, Namespace: "default", Name: "data"})
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(v.HostPath, "table"), []byte("last row"), 0o600); err != nil {
		t.Fatal(err)
	}
	host := failedHost{writerHost{ctx: t.Context()}, cluster.VolumeFailure{ID: v.ID, DiskFailure: cluster.DiskFailure{Kind: kind}}}
	m := New(Config{Host: host, Store: store, StateDir: filepath.Join(t.TempDir(), "missing"), Logger: slog.New(slog.DiscardHandler)})
	var out bytes.Buffer
	err = m.Save(t.Context(), v, &out, BackupOptions{})
	return out.String(), err
}

func TestBackupOfReadOnlyDisk(t *testing.T) {
	archive, err := backUpFailedVolume(t, cluster.DiskReadOnly)
	if err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(archive, "last row") {
		t.Errorf("archive = %q, want the file's content", archive)
	}
}

func TestBackupOfHungDiskFailsAtOnce(t *testing.T) {
	if _, err := backUpFailedVolume(t, cluster.DiskHung); err == nil || !strings.Contains(err.Error(), "does not respond") {
		t.Errorf("error = %v, want the disk's failure", err)
	}
}

func TestReadOnlyDiskIsNotIntact(t *testing.T) {
	failure := cluster.VolumeFailure{ID: cluster.ID{7}, DiskFailure: cluster.DiskFailure{Kind: cluster.DiskReadOnly}}
	m := New(Config{Host: failedHost{failure: failure}})
	for id, wantErr := range map[cluster.ID]bool{{7}: true, {8}: false} {
		if err := m.CheckIntact(cluster.Volume{ID: id}); (err != nil) != wantErr {
			t.Errorf("volume %s: error = %v, want an error: %v", id.Short(), err, wantErr)
		}
	}
}
