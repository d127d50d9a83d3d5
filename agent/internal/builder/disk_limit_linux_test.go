package builder

import (
	"context"
	"crypto/rand"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"
)

func TestDiskBudgetCountsWhatTheBuildWrites(t *testing.T) {
	const limit = 1 << 20
	for _, tc := range []struct {
		name string
		// Bytes in the work directory and in a cache mount before the free space is first read, and
		// bytes that each of two steps adds to a cache mount of its own.
		work, existing, added int
		exceeded              bool
	}{
		{name: "writes that the free space does not show", work: 2 * limit, exceeded: true},
		{name: "cache mount of an earlier build", existing: 2 * limit, added: limit / 4},
		{name: "cache mounts of two steps", added: limit * 3 / 4, exceeded: true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			fill := func(dir, name string, size int) string {
				content := make([]byte, size)
				rand.Read(content) // the file system may compress
				if err := os.WriteFile(filepath.Join(dir, name), content, 0o600); err != nil {
					t.Fatal(err)
				}
				return dir
			}
			budget := newDiskBudget(fill(t.TempDir(), "work", tc.work), limit, func(context.Context, int64) {})
			mounts := []string{fill(t.TempDir(), "existing", tc.existing), t.TempDir()}
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithCancel(t.Context())
				result := make(chan error, 1)
				go func() { result <- budget.watch(ctx) }()
				for _, dir := range mounts {
					budget.setMounts([]string{dir})
					time.Sleep(time.Second)
					fill(dir, "added", tc.added)
					time.Sleep(2 * minMeasureInterval)
				}
				cancel()
				if err := <-result; (err != nil) != tc.exceeded {
					t.Errorf("watch returned %v, want limit exceeded = %v", err, tc.exceeded)
				}
			})
		})
	}
}
