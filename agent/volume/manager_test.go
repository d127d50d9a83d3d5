package volume

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

func openManager(t *testing.T, dir string) *Manager {
	t.Helper()
	m, problems, err := Open(dir)
	if err != nil || len(problems) > 0 {
		t.Fatal(err, problems)
	}
	return m
}

// volumeRequest returns a volume as the servers request it.
func volumeRequest(number byte, name string) cluster.Volume {
	return cluster.Volume{ID: cluster.ID{number}, Namespace: "default", Name: name, State: cluster.VolumePending}
}

func wantError(t *testing.T, err error, code cluster.Code, text string) {
	t.Helper()
	if err == nil || cluster.CodeOf(err) != code || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v (%q), want %q (%q)", err, cluster.CodeOf(err), text, code)
	}
}

func TestVolumesPersistAcrossRestart(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "volumes")
	m := openManager(t, dir)
	request := volumeRequest(1, "data")
	request.Parameters = map[string]string{"mode": "0750"}
	made, err := m.Create(request)
	if err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(made.HostPath); err != nil || info.Mode().Perm() != 0o750 || made.State != cluster.VolumeReady {
		t.Errorf("created %+v: %v, %v; want a ready volume with mode 0750", made, info, err)
	}
	if err := os.WriteFile(filepath.Join(made.HostPath, "rows"), []byte("1"), 0o600); err != nil {
		t.Fatal(err)
	}
	m = openManager(t, dir)
	if again, err := m.Create(request); err != nil || again.HostPath != made.HostPath {
		t.Errorf("second Create = %+v, %v; want the same volume", again, err)
	}
	found, ok, err := m.Find("default", "data")
	if err != nil || !ok || found.ID != request.ID {
		t.Errorf("found %+v, %v, %v; want the created volume", found, ok, err)
	}
	if _, ok, _ := m.Find("other", "data"); ok {
		t.Error("the volume is visible in another namespace")
	}
	_, err = m.Create(volumeRequest(2, "data"))
	wantError(t, err, cluster.CodeConflict, `a volume with that name already exists on this node in namespace "default"`)
	if text, err := os.ReadFile(filepath.Join(made.HostPath, "rows")); string(text) != "1" {
		t.Errorf("the data is %q, %v; want \"1\"", text, err)
	}
	if err := m.BeginMoveOut(request.ID); err != nil {
		t.Fatal(err)
	}
	twin, err := m.Create(volumeRequest(2, "data"))
	if err != nil {
		t.Errorf("while another node has the first: %v", err)
	}
	if found, ok, err := m.Find("default", "data"); err != nil || !ok || found.ID != twin.ID {
		t.Errorf("Find with two volumes = %+v, %v, %v; want the newer one", found, ok, err)
	}
	if err := errors.Join(m.Remove(twin.ID), m.AbortMoveOut(request.ID)); err != nil {
		t.Fatal(err)
	}
	if err := m.Remove(request.ID); err != nil {
		t.Fatal(err)
	}
	if err := m.Remove(request.ID); err != nil {
		t.Errorf("second Remove: %v", err)
	}
	if left, _ := os.ReadDir(dir); len(left) > 0 {
		t.Errorf("remaining files = %v, want none", left)
	}
}

// A volume that has gone missing is an error.
func TestMissingVolumeIsNotRecreated(t *testing.T) {
	dir := t.TempDir()
	m := openManager(t, dir)
	made, err := m.Create(volumeRequest(1, "data"))
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(made.HostPath); err != nil {
		t.Fatal(err)
	}
	_, _, err = m.Find("default", "data")
	wantError(t, err, cluster.CodeNotFound, "it is never recreated automatically")
	_, err = m.Create(made)
	wantError(t, err, cluster.CodeNotFound, "it is never recreated automatically")
	if err := os.RemoveAll(filepath.Join(dir, made.ID.String())); err != nil {
		t.Fatal(err)
	}
	m = openManager(t, dir)
	_, err = m.Create(made) // the servers know it as ready
	wantError(t, err, cluster.CodeNotFound, "it no longer exists on this node")
	if left, _ := os.ReadDir(dir); len(left) > 0 {
		t.Errorf("files = %v, want none", left)
	}
}

// The directory's content must not change either.
func TestRegisteredDirectoryIsNeverRemoved(t *testing.T) {
	dir, hostDir := t.TempDir(), t.TempDir()
	file := filepath.Join(hostDir, "rows")
	if err := os.WriteFile(file, []byte("1"), 0o600); err != nil {
		t.Fatal(err)
	}
	m := openManager(t, dir)
	request := volumeRequest(1, "data")
	request.HostPath = filepath.Join(hostDir, "missing")
	_, err := m.Create(request)
	wantError(t, err, cluster.CodeNotFound, "create the directory, or mount its disk")
	request.HostPath = "srv"
	_, err = m.Create(request)
	wantError(t, err, cluster.CodeInvalid, "expected an absolute directory path")
	request.HostPath = hostDir
	if made, err := m.Create(request); err != nil || made.HostPath != hostDir {
		t.Fatal(made, err)
	}
	if err := m.Remove(request.ID); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(file); err != nil {
		t.Error(err)
	}
}

// An empty mount point must not be mistaken for the volume.
func TestUnmountedDiskIsRejected(t *testing.T) {
	dir, hostDir := t.TempDir(), t.TempDir()
	m := openManager(t, dir)
	request := volumeRequest(1, "data")
	request.HostPath = hostDir
	if _, err := m.Create(request); err != nil {
		t.Fatal(err)
	}
	r := m.volumes[request.ID]
	r.Mount = hostDir // pretend that a disk was mounted there
	m.volumes[request.ID] = r
	_, _, err := m.Find("default", "data")
	wantError(t, err, cluster.CodeRejected, "its disk is no longer mounted at "+hostDir+":")
	wantError(t, m.Readable(request.ID), cluster.CodeRejected, "its disk is no longer mounted at "+hostDir+":")
}

// A complete volume is readable even if tasks can no longer use it.
func TestReadableRequiresCompleteContent(t *testing.T) {
	m := openManager(t, t.TempDir())
	request := volumeRequest(1, "data")
	request.RestoreTarget = true
	made, err := m.Create(request)
	if err != nil {
		t.Fatal(err)
	}
	wantError(t, m.Readable(request.ID), cluster.CodeUnavailable, "a backup must be restored into it")
	if err := m.setIncomplete(m.volumes[request.ID], false); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(m.Readable(request.ID), m.BeginMoveOut(request.ID), m.Readable(request.ID)); err != nil {
		t.Error(err)
	}
	if err := os.Remove(made.HostPath); err != nil {
		t.Fatal(err)
	}
	wantError(t, m.Readable(request.ID), cluster.CodeNotFound, "mount its disk")
	wantError(t, m.Readable(cluster.ID{2}), cluster.CodeNotFound, "not found on this node")
}

// Volumes that were being created or removed during a crash must disappear.
func TestOpenRemovesLeftovers(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{newPrefix, removedPrefix} {
		if err := os.MkdirAll(filepath.Join(dir, name+cluster.ID{1}.String(), dataDirName), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	bad := filepath.Join(dir, cluster.ID{2}.String())
	if err := os.MkdirAll(filepath.Join(bad, dataDirName), 0o700); err != nil {
		t.Fatal(err)
	}
	m, problems, err := Open(dir)
	if err != nil || len(problems) != 1 || !strings.Contains(problems[0].Error(), metadataFile) {
		t.Fatal(err, problems)
	}
	if left, _ := os.ReadDir(dir); len(left) != 1 {
		t.Errorf("remaining files = %v, want 1", left)
	}
	if _, err := m.Create(volumeRequest(2, "data")); err == nil {
		t.Error("an unknown directory was reused for a new volume")
	}
}

func TestOpenRemovesTemporaryMetadataButNoData(t *testing.T) {
	dir := t.TempDir()
	m, _, err := Open(dir)
	if err == nil {
		_, err = m.Create(volumeRequest(1, "data"))
	}
	if err != nil {
		t.Fatal(err)
	}
	data, name := DataPath(dir, volumeRequest(1, "data").ID), "."+metadataFile+"-123"
	stays := map[string]bool{filepath.Join(data, name): true, filepath.Join(filepath.Dir(data), name): false}
	for path := range stays {
		if err := os.WriteFile(path, nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if _, _, err := Open(dir); err != nil {
		t.Fatal(err)
	}
	for path, want := range stays {
		if _, err := os.Stat(path); (err == nil) != want {
			t.Errorf("%s: %v; want it to stay: %t", path, err, want)
		}
	}
}

func TestInvalidVolumeRequestsAreRejected(t *testing.T) {
	m := openManager(t, t.TempDir())
	for _, row := range []struct {
		edit func(*cluster.Volume)
		want string
	}{
		{func(v *cluster.Volume) { v.Name = "" }, "an ID, a name and a namespace are required"},
		{func(v *cluster.Volume) { v.PluginID = "ebs" }, `unknown plugin "ebs"`},
		{func(v *cluster.Volume) { v.RequestedCapacityMinBytes = 1 << 60 }, "are free on its disk"},
		{func(v *cluster.Volume) { v.RequestedCapacityMaxBytes = 1 << 30 }, "this node cannot enforce a size limit on a directory"},
		{func(v *cluster.Volume) { v.Parameters = map[string]string{"mode": "rwx"} }, `parameter mode is "rwx"`},
		{func(v *cluster.Volume) { v.Parameters = map[string]string{"mode": "7777"} }, `parameter mode is "7777"`},
		{func(v *cluster.Volume) { v.Parameters = map[string]string{"owner": "me"} }, `unknown parameter "owner"`},
	} {
		v := volumeRequest(1, "data")
		row.edit(&v)
		if _, err := m.Create(v); err == nil || !strings.Contains(err.Error(), row.want) {
			t.Errorf("got %v, want %q", err, row.want)
		}
	}
	if left, _ := os.ReadDir(m.dir); len(left) > 0 {
		t.Errorf("remaining files = %v, want none", left)
	}
}

func TestRunningRestoreIsNotInterrupted(t *testing.T) {
	m, target := openManager(t, t.TempDir()), volumeRequest(1, "target")
	target.MarkRestoreTarget()
	for _, v := range []cluster.Volume{target, volumeRequest(2, "ordinary")} {
		if _, err := m.Create(v); err != nil {
			t.Fatal(err)
		}
	}
	release, err := m.Hold(target.ID, "it is being restored")
	if got := m.InterruptedRestores(); err != nil || got != nil {
		t.Fatalf("interrupted during the restore = %v, %v; want none", got, err)
	}
	release()
	if got := m.InterruptedRestores(); !slices.Equal(got, []cluster.ID{target.ID}) {
		t.Errorf("interrupted afterwards = %v, want %v", got, target.ID)
	}
}
