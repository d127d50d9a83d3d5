//go:build linux

package docker

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/cluster/cluster/driver/drivertest"
)

func TestMountPointsAreCreatedOnlyInTheAllocation(t *testing.T) {
	task, host := drivertest.Task(t, "web"), t.TempDir()
	conf, file := filepath.Join(task.LocalDir, "conf"), filepath.Join(task.LocalDir, "file")
	if err := errors.Join(os.Mkdir(conf, 0o755), os.WriteFile(file, nil, 0o644), os.Symlink(host, filepath.Join(conf, "link"))); err != nil {
		t.Fatal(err)
	}
	binds := []string{file + ":/conf/a/file", host + ":/conf/dir", file + ":/conf/dir/inner", file + ":/conf/link/file", conf + ":/conf:ro",
		host + ":/host:ro", file + ":/host/file"}
	if err := createNestedMountPoints(task, binds, nil); err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(filepath.Join(conf, "a/file")); err != nil || info.IsDir() {
		t.Errorf("the mount point of a file is %v, %v", info, err)
	}
	for _, dir := range []string{filepath.Join(conf, "dir"), host} {
		if entries, err := os.ReadDir(dir); err != nil || len(entries) > 0 {
			t.Errorf("%s has %v, %v; want an empty directory", dir, entries, err)
		}
	}
}
