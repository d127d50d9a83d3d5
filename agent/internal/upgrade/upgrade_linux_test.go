package upgrade

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// The watcher went down with the host.
func TestUnwatchedUpgradeIsResolvedByRunningBinary(t *testing.T) {
	start := time.Unix(1_700_000_000, 0)
	for _, c := range []struct {
		state, runningDigest string
		later                time.Duration
		want                 string
	}{
		{api.UpgradePending, "new", time.Minute, api.UpgradePending},
		{api.UpgradePending, "new", time.Hour, api.UpgradeComplete},
		{api.UpgradePending, "old", time.Hour, api.UpgradeRolledBack},
		{api.UpgradeRolledBack, "new", time.Hour, api.UpgradeRolledBack},
	} {
		state := upgradeState{Timeout: time.Minute, BinaryUpgrade: api.BinaryUpgrade{SHA256: "new", At: start, State: c.state}}
		if got := state.resolve(c.runningDigest, start.Add(c.later)); got.State != c.want || got.State == api.UpgradeRolledBack && c.state != c.want && got.Why == "" {
			t.Errorf("%s, running the %s binary after %v: got %+v, want %v (a rollback with a reason)", c.state, c.runningDigest, c.later, got.BinaryUpgrade, c.want)
		}
	}
}

// A request that was abandoned during a network outage can still be delivered afterwards.
func TestRepeatedChunkKeepsLaterChunks(t *testing.T) {
	type part struct {
		offset int
		text   string
	}
	for name, c := range map[string]struct {
		parts []part
		want  string
	}{
		"repeated immediately": {[]part{{0, "ab"}, {2, "cd"}, {2, "cd"}, {4, "e"}}, "abcde"},
		"late":                 {[]part{{0, "ab"}, {2, "cd"}, {4, "ef"}, {2, "cd"}, {0, "ab"}, {6, "g"}}, "abcdefg"},
		"shorter binary":       {[]part{{0, "ab"}, {2, "cd"}, {4, "ef"}, {0, "ab"}, {2, "x"}}, "abx"},
	} {
		u := &Upgrader{path: filepath.Join(t.TempDir(), "cluster")}
		for _, p := range c.parts {
			got, err := u.writeChunk(httptest.NewRequest(http.MethodPut, "/?offset="+strconv.Itoa(p.offset), strings.NewReader(p.text)))
			if want := (api.ProgramPart{Size: int64(p.offset + len(p.text))}); err != nil || got != want {
				t.Errorf("%s: chunk %v: got %v, %v; want %v", name, p, got, err, want)
			}
		}
		if got, err := os.ReadFile(u.uploadPath()); string(got) != c.want {
			t.Errorf("%s: %q has come, want %q: %v", name, got, c.want, err)
		}
	}
}

func TestStalledChunkDoesNotBlockNext(t *testing.T) {
	u := &Upgrader{path: filepath.Join(t.TempDir(), "cluster")}
	body, sender := io.Pipe()
	var stopped sync.WaitGroup
	defer stopped.Wait()
	defer sender.CloseWithError(io.ErrUnexpectedEOF)
	stopped.Go(func() { u.writeChunk(httptest.NewRequest(http.MethodPut, "/?offset=0", body)) })
	io.WriteString(sender, "a") // returns once the byte was read
	if !u.mu.TryLock() {
		t.Fatal("the lock is held, so the next chunk would block")
	}
	u.mu.Unlock()
}

// Otherwise the tail of a longer binary with the same start would survive every retry.
func TestChecksumMismatchDeletesUpload(t *testing.T) {
	u := &Upgrader{path: filepath.Join(t.TempDir(), "cluster")}
	if err := os.WriteFile(u.uploadPath(), []byte("program and more"), 0o600); err != nil {
		t.Fatal(err)
	}
	_, err := u.install(httptest.NewRequest(http.MethodPut, "/", strings.NewReader(`{"SHA256": "00"}`)))
	if _, left := os.Stat(u.uploadPath()); cluster.CodeOf(err) != cluster.CodeInvalid || left == nil {
		t.Errorf("error = %v, upload exists = %t; want CodeInvalid, false", err, left == nil)
	}
}

// Otherwise the upload would be deleted as not runnable, and a retried install would find nothing.
func TestBinaryCheckIgnoresCanceledRequest(t *testing.T) {
	u := &Upgrader{path: filepath.Join(t.TempDir(), "cluster")}
	const binary = "#!/bin/sh\necho something else\n"
	if err := os.WriteFile(u.uploadPath(), []byte(binary), 0o700); err != nil {
		t.Fatal(err)
	}
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	body := fmt.Sprintf(`{"SHA256": "%x"}`, sha256.Sum256([]byte(binary)))
	if _, err := u.install(httptest.NewRequestWithContext(canceled, http.MethodPut, "/", strings.NewReader(body))); err == nil || errors.Is(err, context.Canceled) {
		t.Errorf("install = %v, want an error other than context.Canceled", err)
	}
}
