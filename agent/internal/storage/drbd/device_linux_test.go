package drbd

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/testhost"
)

const testDeviceBytes = 128 << 20

// newLoopDevice returns a block device that starts with content.
func newLoopDevice(t *testing.T, content []byte) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "disk")
	if err := errors.Join(os.WriteFile(file, content, 0o600), os.Truncate(file, testDeviceBytes)); err != nil {
		t.Fatal(err)
	}
	out, err := exec.Command("losetup", "--find", "--show", file).CombinedOutput()
	if err != nil {
		t.Fatalf("losetup: %v: %s", err, out)
	}
	device := strings.TrimSpace(string(out))
	t.Cleanup(func() {
		if out, err := exec.Command("losetup", "--detach", device).CombinedOutput(); err != nil {
			t.Errorf("detach %s: %v: %s", device, err, out)
		}
	})
	return device
}

func deviceStartsWith(t *testing.T, path string, want []byte) bool {
	t.Helper()
	device, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer device.Close()
	head, err := readUncached(device, 0, blockSize)
	return err == nil && bytes.HasPrefix(head, want)
}

func TestOnlyOwnOrBlankUnusedDeviceIsWritten(t *testing.T) {
	testhost.NeedsNamespaces(t)
	s, data, blank := Storage{Replica: cluster.ID{1}}, []byte("rows"), make([]byte, 8)
	claim := func(s Storage) error {
		_, err := s.claimDevice(64<<20, 0)
		return err
	}
	wipe := func(s Storage) error { return wipeDevice(location{path: s.Path, metadataEnd: testDeviceBytes}) }
	for name, c := range map[string]struct {
		before, after []byte
		inUse         bool
		write         func(Storage) error
		wantErr       string
	}{
		"claim a blank device":     {blank, s.claim(), false, claim, ""},
		"claim a device with data": {data, data, false, claim, "contains data"},
		"claim a device in use":    {blank, blank, true, claim, "in use"},
		"release the claim":        {s.claim(), blank, false, Storage.releaseClaim, ""},
		"release without a claim":  {data, data, false, Storage.releaseClaim, ""},
		"wipe":                     {data, blank, false, wipe, ""},
		"wipe a device in use":     {data, data, true, wipe, "in use"},
	} {
		t.Run(name, func(t *testing.T) {
			s.Path = newLoopDevice(t, c.before)
			if c.inUse {
				user, err := os.OpenFile(s.Path, os.O_RDONLY|os.O_EXCL, 0)
				if err != nil {
					t.Fatal(err)
				}
				defer user.Close()
			}
			if err := c.write(s); (err != nil) != (c.wantErr != "") || err != nil && !strings.Contains(err.Error(), c.wantErr) {
				t.Errorf("error = %v, want %q", err, c.wantErr)
			}
			if !deviceStartsWith(t, s.Path, c.after) {
				t.Errorf("the device does not start with %q", c.after)
			}
		})
	}
}
