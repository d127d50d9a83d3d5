// This file runs commands in order, even across agent restarts.

package drbd

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/internal/timeutil"
)

const pollInterval = 20 * time.Millisecond

// findTool also searches the directories that a minimal PATH lacks.
func findTool(name string) (path string, err error) {
	for _, dir := range []string{"/usr/sbin", "/sbin", "/usr/bin", "/bin", ""} {
		if path, err = exec.LookPath(filepath.Join(dir, name)); err == nil {
			break
		}
	}
	return path, err
}

// run returns a command's standard output. When ctx is done it kills the command, but does not wait for
// its exit. The command inherits lock, which may be nil.
func run(ctx context.Context, lock *os.File, name string, args ...string) (string, error) {
	path, err := findTool(name)
	if err != nil {
		return "", err
	}
	var stdout, stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, path, args...)
	cmd.Stdout, cmd.Stderr, cmd.Dir, cmd.ExtraFiles = &stdout, &stderr, "/", []*os.File{lock}
	cmd.Env = []string{"PATH=/usr/sbin:/sbin:/usr/bin:/bin", "LC_ALL=C"}
	if err := cmd.Start(); err != nil {
		return "", fmt.Errorf("run %s: %w", name, err)
	}
	exited := make(chan error, 1)
	go func() { exited <- cmd.Wait() }()
	select {
	case err = <-exited:
	case <-ctx.Done():
		return "", fmt.Errorf("run %s: %w", name, context.Cause(ctx))
	}
	if err != nil {
		return "", fmt.Errorf("run %s: %w: %.300s", name, err, strings.Join(strings.Fields(stderr.String()), " "))
	}
	return stdout.String(), nil
}

// acquire waits for a file lock. It is released when the file and all inherited copies are closed.
func acquire(ctx context.Context, path string) (*os.File, error) {
	lock, err := os.OpenFile(path, os.O_RDONLY|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	if err := awaitLock(ctx, lock); err != nil {
		lock.Close()
		return nil, err
	}
	return lock, nil
}

func awaitLock(ctx context.Context, lock *os.File) error {
	for {
		switch err := unix.Flock(int(lock.Fd()), unix.LOCK_EX|unix.LOCK_NB); {
		case err == nil:
			return nil
		case err != unix.EWOULDBLOCK:
			return &os.PathError{Op: "lock", Path: lock.Name(), Err: err}
		case !timeutil.Sleep(ctx, pollInterval):
			return fmt.Errorf("wait for an earlier command to exit: %w", context.Cause(ctx))
		}
	}
}

// runLocked is like run, once all earlier commands with that lock file have exited.
func runLocked(ctx context.Context, lockFile, name string, args ...string) (string, error) {
	lock, err := acquire(ctx, lockFile)
	if err != nil {
		return "", err
	}
	defer lock.Close()
	return run(ctx, lock, name, args...)
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// readText returns a small file without surrounding space, or "" if it is unreadable.
func readText(path string) string {
	text, _ := os.ReadFile(path)
	return strings.TrimSpace(string(text))
}
