// This file builds the product with a wall clock that the test can step.

package soak

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

const day = 24 * time.Hour

// buildWithClock compiles a main package with the files of testdata/clock. Only that package is
// compiled again, so the build cache is shared with the real binary.
func buildWithClock(t *testing.T, pkg, path string) {
	t.Helper()
	if runtime.GOARCH != "amd64" {
		t.Skip("the clock can be stepped only on amd64")
	}
	pkg, err := filepath.Abs(pkg)
	must(t, err)
	added := map[string]string{}
	for _, name := range []string{"clock_hook.go", "clock_hook_amd64.s"} {
		added[filepath.Join(pkg, name)], err = filepath.Abs(filepath.Join("testdata/clock", name))
		must(t, err)
	}
	text, err := json.Marshal(map[string]any{"Replace": added})
	must(t, err)
	overlay := filepath.Join(t.TempDir(), "overlay.json")
	must(t, os.WriteFile(overlay, text, 0o644))
	build := exec.Command("go", "build", "-overlay", overlay, "-ldflags=-s -w", "-o", path, ".")
	build.Dir, build.Env = pkg, append(os.Environ(), "CGO_ENABLED=0")
	if output, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build %s: %v\n%s", pkg, err, output)
	}
}

// shiftClock sets the offset from the real time for all processes of a binary from buildWithClock,
// including those that are running.
func shiftClock(program string, offset time.Duration) error {
	seconds := binary.NativeEndian.AppendUint64(nil, uint64(offset/time.Second))
	if err := unix.Setxattr(program, "user.soak.clock", seconds, 0); err != nil {
		return fmt.Errorf("shift the clock of %s: %w; TMPDIR must support extended attributes", program, err)
	}
	return nil
}

// offsetTo1970 returns the offset of a host that has just booted without a hardware clock.
func offsetTo1970() time.Duration { return time.Until(time.Unix(60, 0)) }

func TestClockStepsOnlyWallTimeOfRunningProcess(t *testing.T) {
	if testing.Short() {
		t.Skip("needs extended attributes: `make soak` runs it")
	}
	program := filepath.Join(t.TempDir(), "clockprobe")
	buildWithClock(t, "testdata/clockprobe", program)
	probe := exec.Command(program)
	input, err := probe.StdinPipe()
	must(t, err)
	output, err := probe.StdoutPipe()
	must(t, err)
	started := time.Now()
	must(t, probe.Start())
	t.Cleanup(func() { input.Close(); _ = probe.Wait() })

	for _, offset := range []time.Duration{0, 400 * day, offsetTo1970(), -time.Hour, 0} {
		must(t, shiftClock(program, offset))
		var wall, age int64
		earliest := time.Now().Add(offset).Unix() - 1 // offsets are whole seconds
		fmt.Fprintln(input)
		_, err := fmt.Fscanln(output, &wall, &age)
		must(t, err)
		if latest := time.Now().Add(offset).Unix() + 1; wall < earliest || wall > latest {
			t.Errorf("offset %v: the wall clock shows %d, want %d to %d", offset, wall, earliest, latest)
		}
		if age < 0 || age > int64(time.Since(started).Seconds()) {
			t.Errorf("offset %v: the monotonic clock has moved by %d s", offset, age)
		}
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
