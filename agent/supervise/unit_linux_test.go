package supervise

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/iotest"
	"time"

	"github.com/cluster/cluster/agent/supervise/internal/cgroup"
	"github.com/cluster/cluster/internal/testhost"
)

func TestRestartDelay(t *testing.T) {
	var got []time.Duration
	d := time.Duration(0)
	for range 8 {
		d = restartDelay(d, time.Millisecond)
		got = append(got, d/time.Millisecond)
	}
	if want := []time.Duration{100, 200, 400, 800, 1600, 3200, 5000, 5000}; !slices.Equal(got, want) {
		t.Errorf("delays in a crash loop = %d, want %d", got, want)
	}
	if d := restartDelay(5*time.Second, stableUptime); d != restartBackoff.Min {
		t.Errorf("delay after a stable run = %v, want %v", d, restartBackoff.Min)
	}
}

func TestParseStat(t *testing.T) {
	line := "42 (a) b (c) Z 7 8 9 0 -1 4228364 0 0 0 0 3 4 0 0 20 0 1 0 123456 0 5 18446744073709551615 0 0 0 0 0 0 0 0 0 0 0 0 17 0 0 0 0 0 0 0 0 0 0 0 0 0 256\n"
	got, err := parseStat(line)
	want := procStat{pid: 42, ppid: 7, pgrp: 8, session: 9, state: 'Z', start: 123456, ticks: 7, rss: 5, status: 256}
	if err != nil || got != want {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
	for _, bad := range []string{"", "1", "1 (x", "1 (x) R 1", ") (", "x (y) " + strings.Repeat("1 ", 50)} {
		if _, err := parseStat(bad); err == nil {
			t.Errorf("%q was accepted", bad)
		}
	}
}

func TestFileName(t *testing.T) {
	seen := map[string]string{}
	for _, id := range []string{"a/b", "a-b", "a.b", "../..", strings.Repeat("x", 500), strings.Repeat("x", 501), "ü/\n"} {
		name := fileName(id)
		if strings.ContainsAny(name, "/.\n") || len(name) > 100 {
			t.Errorf("fileName(%q) = %q, want a short, safe name", id, name)
		}
		if other, ok := seen[name]; ok {
			t.Errorf("%q and %q have the same file name", id, other)
		}
		seen[name] = id
	}
}

func TestWireErrorRoundTrip(t *testing.T) {
	for _, err := range []error{ErrUnknownTask, ErrExited, errors.New("other")} {
		b, _ := json.Marshal(toWireError(fmt.Errorf("verb: %w", err)))
		got := new(wireError)
		if json.Unmarshal(b, got) != nil || got.Error() != "verb: "+err.Error() {
			t.Errorf("round trip changed %v to %v", err, got)
		}
		if errors.Is(got, ErrUnknownTask) != (err == ErrUnknownTask) || errors.Is(got, ErrExited) != (err == ErrExited) {
			t.Errorf("round trip changed the identity of %v", err)
		}
	}
	b, _ := json.Marshal(toWireError(&TaskError{"start", "x/web/1", fmt.Errorf("its program: %w", ErrUnrunnable)}))
	got := new(wireError)
	if err := json.Unmarshal(b, got); err != nil {
		t.Fatal(err)
	}
	tree, ok := errors.AsType[*TaskError](got.toError())
	if !ok || tree.Error() != got.Text || tree.Err.Error() != "its program: the command cannot be executed" || !errors.Is(tree, ErrUnrunnable) || got.Text != `start task "x/web/1": its program: the command cannot be executed` {
		t.Errorf("decoded error = %#v, want ErrUnrunnable with its text", tree)
	}
}

// Frames decode the same however the stream is split, and garbage is an error.
func FuzzFrames(f *testing.F) {
	f.Add([]byte{0, 0, 0, 2, '{', '}', 0, 0, 0, 0})
	f.Add([]byte{0xff, 0xff, 0xff, 0xff})
	f.Add([]byte("GET / HTTP/1.1\r\n\r\n"))
	f.Fuzz(func(t *testing.T, b []byte) {
		whole := frameReader{from: bytes.NewReader(b)}
		pieces := frameReader{from: iotest.OneByteReader(bytes.NewReader(b))}
		for {
			x, errX := whole.next()
			y, errY := pieces.next()
			if (errX == nil) != (errY == nil) || !bytes.Equal(x, y) {
				t.Fatalf("read at once: %q %v; read in pieces: %q %v; want the same", x, errX, y, errY)
			}
			if errX != nil {
				return
			}
			var q request
			json.Unmarshal(x, &q)
		}
	})
}

func TestFrameReaderResumes(t *testing.T) {
	frame, err := encodeFrame(request{ID: 7, Verb: verbList})
	if err != nil {
		t.Fatal(err)
	}
	two := append(slices.Clone(frame), frame...)
	for cut := range two {
		first := frameReader{from: bytes.NewReader(two[:cut])}
		n := 0
		for {
			if _, err := first.next(); err != nil {
				break
			}
			n++
		}
		second := frameReader{from: bytes.NewReader(two[cut:]), rest: first.rest}
		for {
			if _, err := second.next(); err != nil {
				break
			}
			n++
		}
		if n != 2 {
			t.Errorf("cut at %d: %d frames, want 2", cut, n)
		}
	}
}

func FuzzRecord(f *testing.F) {
	good, _ := json.Marshal(&taskRecord{Version: 1, Spec: Spec{ID: "a", Command: "b"}, PID: 7, Start: 8, Exit: &Exit{Code: 3}, Final: true})
	f.Add(good)
	f.Add([]byte(`{"Version":1,"Spec":{"ID":"a","Command":"b"},"Cgroup":"../.."}`))
	f.Add([]byte(`{"Version":99}`))
	f.Fuzz(func(t *testing.T, b []byte) {
		r, err := decodeRecord(b)
		if err != nil {
			return
		}
		if strings.Contains(r.Cgroup, "/") || r.PID == 1 || r.PID < 0 || r.Final && r.Exit == nil {
			t.Errorf("accepted the invalid record %+v", r)
		}
		replay, err := json.Marshal(r)
		if err != nil {
			t.Fatal(err)
		}
		r2, err := decodeRecord(replay)
		if err != nil || !reflect.DeepEqual(r, r2) {
			t.Errorf("round trip changed %+v to %+v, %v", r, r2, err)
		}
	})
}

func TestJournalRejectsNewerVersion(t *testing.T) {
	j := journal{dir: t.TempDir()}
	os.WriteFile(filepath.Join(j.dir, "x.json"), []byte(`{"Version":99}`), 0o600)
	if _, err := j.read(nil); !errors.Is(err, errNewerVersion) {
		t.Errorf("got %v, want errNewerVersion", err)
	}
}

func TestJournalRemovesBlankRecordsWithoutAWarning(t *testing.T) {
	for content, warns := range map[string]bool{"": false, "\x00\x00": false, `{"Version":`: true} {
		j, logged := journal{dir: t.TempDir()}, new(strings.Builder)
		if err := os.WriteFile(j.path("x"), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		records, err := j.read(slog.New(slog.NewTextHandler(logged, nil)))
		if left, _ := os.ReadDir(j.dir); err != nil || len(records)+len(left) > 0 || (logged.Len() > 0) != warns {
			t.Errorf("%q: records %v, files %v, error %v, log %q; want only a warning: %t", content, records, left, err, logged, warns)
		}
	}
}

// Without the unified hierarchy, a fork bomb is frozen before it is killed. This uses the real
// freezer.
func TestFreezerKillsForkBomb(t *testing.T) {
	testhost.NeedsCgroupV1(t, "freezer")
	c, reason := cgroup.Open("cluster-test-freezer", false)
	if c == nil {
		t.Fatal("no cgroups:", reason)
	}
	c = c.WithUnifiedParent("")
	if c.Group("x").ProcsDir() == "" {
		t.Fatal("the freezer controller was not found")
	}
	defer c.Close()
	g := c.Group("bomb")
	s := cgroup.Limits{CPUShares: 1000, CPUQuota: 250_000, CPUPeriod: 100_000, MemoryLimit: 64 << 20, MemoryLow: 32 << 20, PidsLimit: 200}
	if err := g.Create(s); err != nil {
		t.Fatal(err)
	}
	cs, err := newReaper()
	if err != nil {
		t.Fatal(err)
	}
	defer close(cs.forks)
	null, err := os.OpenFile("/dev/null", os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer null.Close()
	pid := 0
	err = cs.spawn(spawnAttr{
		path:       "/bin/sh",
		argv:       []string{"sh", "-c", forkBomb},
		attr:       &syscall.ProcAttr{Files: []uintptr{null.Fd(), null.Fd(), null.Fd()}, Sys: &syscall.SysProcAttr{Setsid: true}},
		beforeFork: g.EnterThread,
		afterFork:  g.LeaveThread,
		onStart:    func(p, fd int) { pid = p; syscall.Close(fd) },
	})
	if err != nil {
		t.Fatal(err)
	}
	h := &harness{t: t}
	h.eventually("a bomb", func() bool {
		pids, _ := g.PIDs()
		return len(pids) > 100
	})
	if err := (processTree{cgroup: g, id: "bomb"}).kill(h.ctx()); err != nil {
		t.Error(err)
	}
	syscall.Wait4(pid, nil, 0, nil)
	if err := g.Remove(h.ctx()); err != nil {
		t.Error(err)
	}
}
