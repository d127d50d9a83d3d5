package drbd

import (
	"context"
	"encoding/binary"
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/testhost"
)

func check(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func writeFiles(t *testing.T, files map[string]string) (root string) {
	root = t.TempDir()
	for name, text := range files {
		path := filepath.Join(root, name)
		check(t, os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600))
	}
	return root
}

func TestHandlerPassesOnlyWithPermit(t *testing.T) {
	dir := writeFiles(t, map[string]string{"handler": handlerScript, "a.permit": ""})
	for call, want := range map[string]int{"fence-peer a": 4, "fence-peer b": 1, "before-resync-target minor-1": 0, "split-brain minor-2": 0} {
		cmd := exec.Command("/bin/sh", append([]string{dir + "/handler"}, strings.Fields(call)...)...)
		if err := cmd.Run(); cmd.ProcessState.ExitCode() != want {
			t.Errorf("%s: %v, want status %d", call, err, want)
		}
	}
	if !exists(dir+"/minor-2.split-brain") || exists(dir+"/minor-1.split-brain") {
		t.Error("want a split-brain marker only for minor 2")
	}
}

func TestInterruptedComparisonIsDetected(t *testing.T) {
	for name, test := range map[string]struct {
		before, after, size int64 // KiB
		want                bool
	}{
		"complete":                    {8, 108, 100, true},
		"interrupted":                 {8, 104, 100, false},
		"complete across the wrap":    {1<<31 - 40, 60, 100, true},
		"interrupted across the wrap": {1<<31 - 40, 56, 100, false},
		"complete, larger than 2 TiB": {8, 108, 1<<31 + 100, true},
	} {
		if got := (Verification{ReadKiB: test.before}).Covers(Status{ReadKiB: test.after, SizeBytes: test.size << 10}); got != test.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}

func TestForeignDRBDIsRefused(t *testing.T) {
	const device = "sys/block/drbd0"
	for _, test := range []struct {
		want  string
		files map[string]string
	}{
		{"", nil},
		{"", map[string]string{handlerParameter: defaultHandler, "etc/drbd.d/global_common.conf": ""}},
		{"", map[string]string{handlerParameter: handlerFile, ownerFile: "/own", device: ""}},
		{"", map[string]string{handlerParameter: handlerFile, ownerFile: t.TempDir()}},
		{"another agent", map[string]string{handlerParameter: handlerFile, ownerFile: writeFiles(t, map[string]string{"replica": ""})}},
		{"/dev/drbd0", map[string]string{handlerParameter: defaultHandler, device: ""}},
		{"/bin/true", map[string]string{handlerParameter: "/bin/true"}},
		{"r0.res", map[string]string{"etc/drbd.d/r0.res": ""}},
	} {
		if err := checkOwner(writeFiles(t, test.files), "/own"); (err == nil) != (test.want == "") || err != nil && !strings.Contains(err.Error(), test.want) {
			t.Errorf("%v: got %v, want %q", test.files, err, test.want)
		}
	}
}

func TestLockOutlivesTheCaller(t *testing.T) {
	dir := t.TempDir()
	_, err := runLocked(t.Context(), dir+"/lock", "sh", "-c", `mkfifo "$0"; cat "$0" >/dev/null 2>&1 &`, dir+"/fifo")
	check(t, err)
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	if lock, err := acquire(canceled, dir+"/lock"); err == nil {
		lock.Close()
		t.Error("the lock is free while a command runs")
	}
	check(t, os.WriteFile(dir+"/fifo", nil, 0))
	_, err = runLocked(t.Context(), dir+"/lock", "true")
	check(t, err)
}

func TestOnlyTasksHaveOwnMounts(t *testing.T) {
	host := parseMounts("1 1 147:3 / /run/v rw\n2 1 147:3 /v/data/sub /my\\040data/subpaths/17/mount rw\n", "147:3")
	if host[1].point != "/my data/subpaths/17/mount" {
		t.Errorf("parsed %q", host)
	}
	for line, want := range map[string]bool{
		"147:3 /v/data /var/lib/postgresql":                     true,
		"147:3 /v/data/sub /mount":                              true,
		"147:30 /v/data /var/lib/postgresql":                    false,
		"147:3 / /host/run/v":                                   false,
		"147:3 /v/data/sub /host/my\\040data/subpaths/17/mount": false,
	} {
		if got := hasOwnMount(parseMounts("9 8 "+line+" rw - ext4", "147:3"), host); got != want {
			t.Errorf("%s: got %t", line, got)
		}
	}
}

func sparseFile(t *testing.T, size int64) *os.File {
	file, err := os.Create(filepath.Join(t.TempDir(), "disk"))
	check(t, err, file.Truncate(size))
	t.Cleanup(func() { file.Close() })
	return file
}

func TestMetadataIsFoundAtEveryPointOfItsMove(t *testing.T) {
	const old, grown = 1 << 20, 2 << 20
	file := sparseFile(t, grown)
	s := Storage{Replica: cluster.ID{1}, Path: file.Name(), Bytes: old}
	write := func(offset int64, value uint64) {
		_, err := file.WriteAt(binary.BigEndian.AppendUint64(nil, value), offset)
		check(t, err)
	}
	expect := func(want int64) {
		t.Helper()
		if got, err := s.Check(); got != want || errors.Is(err, fs.ErrNotExist) != (want == 0) {
			t.Fatalf("got %d, %v; want %d", got, err, want)
		}
	}
	write(old-blockSize+deviceUUIDOffset, deviceUUID(cluster.ID{2}))
	expect(0)
	write(old-blockSize+deviceUUIDOffset, deviceUUID(s.Replica))
	expect(old)
	write(grown-blockSize+deviceUUIDOffset, deviceUUID(s.Replica))
	for offset := int64(grown - trailerSize); offset < grown-blockSize; offset += blockSize {
		expect(old)
		write(offset, activityLogMagic<<32)
	}
	expect(grown)
}

func TestDeviceWithSignatureIsNotBlank(t *testing.T) {
	const size = 3 * blankBytes
	check(t, checkBlank(sparseFile(t, size)))
	for name, offset := range map[string]int64{"second LUKS2 header": 4 << 20, "backup GPT": size - 512} {
		file := sparseFile(t, size)
		_, err := file.WriteAt([]byte{1}, offset)
		if check(t, err); cluster.CodeOf(checkBlank(file)) != cluster.CodeRejected {
			t.Errorf("a device with a %s is accepted", name)
		}
	}
}

func TestFileSystemThatReservesNothingIsRefused(t *testing.T) {
	const size = 8 << 20
	dir := testhost.MemoryDir(t)
	if IgnoresPreallocation(dir) {
		t.Fatal("tmpfs reserves space, but is refused")
	}
	t.Cleanup(func() { fallocate = unix.Fallocate })
	fallocate = func(_ int, _ uint32, _, length int64) error { // ZFS only checks the free space
		if length >= size {
			return unix.ENOSPC
		}
		return nil
	}
	if err := allocate(dir+"/new", os.O_CREATE, size/2); cluster.CodeOf(err) != cluster.CodeRejected || !strings.Contains(err.Error(), "zvol") {
		t.Errorf("got %v, want a refusal that suggests a zvol", err)
	}
	if err := (Storage{Path: sparseFile(t, size).Name(), Bytes: size}).Refill(); err != nil {
		t.Errorf("an existing replica has the fault %v", err)
	}
}

func TestKernelsWithoutUsableModuleAreListed(t *testing.T) {
	dir := writeFiles(t, map[string]string{"6.1/modules.order": "", "6.1-cloud/modules.order": "", "7.9/modules.order": "", "removed/modules.dep": ""})
	got := unusableKernels(dir, func(_ string, args ...string) (string, error) {
		if version, found := map[string]string{"6.1": "8.4.11\n", "7.9": "9.3.0\n"}[args[1]]; found {
			return version, nil
		}
		return "", new(exec.ExitError)
	})
	if want := "6.1-cloud has no drbd module, 7.9 has DRBD 9.3.0"; strings.Join(got, ", ") != want {
		t.Errorf("got %q, want %s", got, want)
	}
}
