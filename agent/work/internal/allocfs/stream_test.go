package allocfs

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/timeutil"
)

func FuzzLogNames(f *testing.F) {
	f.Add("web.stdout.0", "web.stdout.")
	f.Add("web.stdout.-1", "web.stdout.")
	f.Fuzz(func(t *testing.T, name, prefix string) {
		if n, ok := logNumber(name, prefix); ok && fmt.Sprint(prefix, n) != name {
			t.Errorf("logNumber(%q, %q) = %d, which does not round-trip", name, prefix, n)
		}
	})
}

// readAll reads a source until it ends or has no more data.
func readAll(t *testing.T, s Source) string {
	t.Helper()
	var out bytes.Buffer
	p := make([]byte, 7)
	for {
		got, err := s.next(p)
		if errors.Is(err, io.EOF) || err == nil && got.n == 0 && got.event == "" {
			return out.String()
		}
		if err != nil {
			t.Fatal(err)
		}
		out.Write(p[:got.n])
	}
}

func TestLogOffsets(t *testing.T) {
	files, dir := newTestTree(t)
	for n, text := range map[int]string{3: "aaaa", 4: "", 10: "bbbbbb", 11: "cc"} {
		writeFileIn(t, dir, fmt.Sprintf("alloc/logs/web.stdout.%d", n), text)
	}
	for _, other := range []string{"web.stderr.5", "web.stdout.x", "web.stdout.05", "webby.stdout.5"} {
		writeFileIn(t, dir, "alloc/logs/"+other, "other")
	}
	const all = "aaaabbbbbbcc"
	for offset := range len(all) + 4 {
		for _, fromEnd := range []bool{false, true} {
			s, err := OpenLogs(files, "web", "stdout", StreamOptions{Offset: int64(offset), FromEnd: fromEnd}, func() bool { return true })
			if err != nil {
				t.Fatal(err)
			}
			want := all[min(offset, len(all)):]
			if fromEnd {
				want = all[max(len(all)-offset, 0):]
			}
			if got := readAll(t, s); got != want {
				t.Errorf("offset %d, from the end %v: %q, want %q", offset, fromEnd, got, want)
			}
			s.Close()
		}
	}
}

func TestTruncatedLogIsReread(t *testing.T) {
	files, dir := newTestTree(t)
	writeFileIn(t, dir, "alloc/logs/web.stdout.0", "before")
	s, err := OpenLogs(files, "web", "stdout", StreamOptions{}, func() bool { return false })
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	if got := readAll(t, s); got != "before" {
		t.Fatalf("got %q, want \"before\"", got)
	}
	if err := os.Truncate(dir+"/alloc/logs/web.stdout.0", 0); err != nil {
		t.Fatal(err)
	}
	if got, err := s.next(make([]byte, 9)); err != nil || got.event != cluster.FileTruncated {
		t.Errorf("got %+v, %v; want FileTruncated", got, err)
	}
	writeFileIn(t, dir, "alloc/logs/web.stdout.0", "new")
	if got := readAll(t, s); got != "new" {
		t.Errorf("got %q, want \"new\"", got)
	}
}

// The log is read while several attempts of the task write and rotate it.
func TestLogFollowerMissesNothing(t *testing.T) {
	files, dir := newTestTree(t)
	var done atomic.Bool
	s, err := OpenLogs(files, "web", "stdout", StreamOptions{}, done.Load)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	const lines = 60_000
	var ahead atomic.Int64 // unread lines; keeps the writer from rotating them away
	failed := make(chan error, 1)
	go func() {
		failed <- func() error {
			defer done.Store(true)
			var log *driver.Log
			var err error
			for i := range lines {
				if i%20_000 == 0 { // a new attempt
					if log, err = driver.OpenLog(dir+"/alloc/logs", "web.stdout", cluster.LogConfig{MaxFiles: 3, MaxFileSizeMB: 1}); err != nil {
						return err
					}
					defer log.Close()
				}
				for ahead.Load() > 15_000 {
					if !timeutil.Sleep(t.Context(), time.Millisecond) {
						return nil
					}
				}
				if _, err := fmt.Fprintf(log, "line %08d of a log that is long enough to be rotated a few times\n", i); err != nil {
					return err
				}
				ahead.Add(1)
			}
			return nil
		}()
	}()
	pr, pw := io.Pipe()
	go func() {
		pw.CloseWithError(copyStream(t.Context(), s, &frameWriter{w: pw, flush: func() {}, plain: true}, true))
	}()
	var n int
	buffer, start := make([]byte, 1<<15), ""
	for {
		got, err := pr.Read(buffer)
		text := start + string(buffer[:got])
		for {
			line, after, ok := strings.Cut(text, "\n")
			if !ok {
				break
			}
			if !strings.HasPrefix(line, fmt.Sprintf("line %08d ", n)) {
				t.Fatalf("line %d: %q, want it to start with its number", n, line)
			}
			n++
			ahead.Add(-1)
			text = after
		}
		start = text
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := <-failed; err != nil || n != lines {
		t.Errorf("got %d lines, %v; want %d lines", n, err, lines)
	}
}

func TestFileStreamFrames(t *testing.T) {
	files, dir := newTestTree(t)
	path := dir + "/alloc/data/plain"
	s, err := OpenFile(files, "/alloc/data/plain", 2, true)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	pr, pw := io.Pipe()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	go func() { pw.CloseWithError(copyStream(ctx, s, &frameWriter{w: pw, flush: func() {}}, true)) }()
	frames := json.NewDecoder(pr)
	next := func() cluster.FileFrame {
		t.Helper()
		var f cluster.FileFrame
		for f.Offset == 0 && f.File == "" && f.FileEvent == "" {
			if err := frames.Decode(&f); err != nil {
				t.Fatal(err)
			}
		}
		return f
	}
	if f := next(); string(f.Data) != "lo" || f.Offset != 5 || f.File != "alloc/data/plain" {
		t.Errorf("got %+v, want \"lo\" at offset 5 of alloc/data/plain", f)
	}
	file, err := os.OpenFile(path, os.O_APPEND|os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	fmt.Fprint(file, " world")
	if f := next(); string(f.Data) != " world" || f.Offset != 11 || f.File != "" {
		t.Errorf("got %+v, want \" world\" at offset 11 without a file name", f)
	}
	file.Truncate(0)
	file.Close()
	if f := next(); f.FileEvent != cluster.FileTruncated || f.Offset != 0 {
		t.Errorf("got %+v, want FileTruncated at offset 0", f)
	}
	os.Remove(path)
	if f := next(); f.FileEvent != cluster.FileDeleted {
		t.Errorf("got %+v, want FileDeleted", f)
	}
	if err := frames.Decode(new(cluster.FileFrame)); !errors.Is(err, io.EOF) {
		t.Errorf("after the end: %v, want io.EOF", err)
	}
}

func TestStreamSendsHeartbeats(t *testing.T) {
	t.Parallel()
	files, _ := newTestTree(t)
	s, err := OpenFile(files, "alloc/data/plain", 0, true)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	pr, pw := io.Pipe()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	start := time.Now() // before copyStream starts its timer
	go copyStream(ctx, s, &frameWriter{w: pw, flush: func() {}}, true)
	got := make([]byte, 10)
	n, err := pr.Read(got)
	if err != nil || string(got[:n]) != "{}" || time.Since(start) < streamHeartbeatInterval {
		t.Errorf("got %q after %v, %v; want {} after at least %v", got[:n], time.Since(start), err, streamHeartbeatInterval)
	}
}
