package allocfs

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/agent/work/internal/logstore"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver/logindex"
)

// writeRotatedLog writes the n-th line at n seconds, and starts a new file every fileBytes.
func writeRotatedLog(t *testing.T, text string, fileBytes int) Tree {
	t.Helper()
	tree := Tree(t.TempDir())
	dir := filepath.Join(string(tree), logsDir)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	line := int64(1)
	for n := 0; n*fileBytes < len(text); n++ {
		path, content := filepath.Join(dir, "web.stdout."+strconv.Itoa(n)), text[n*fileBytes:min((n+1)*fileBytes, len(text))]
		index, offset := logindex.NewWriter(path, 1<<30), 0
		for part := range strings.Lines(content) {
			index.Mark(int64(offset), time.Unix(line, 0))
			offset, line = offset+len(part), line+int64(strings.Count(part, "\n"))
		}
		index.Close()
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return tree
}

func snapshotOf(t *testing.T, tree Tree) *LogSnapshot {
	t.Helper()
	s, err := SnapshotLog(tree, "web", "stdout", cluster.LogConfig{MaxFiles: 10, MaxFileSizeMB: 1}, logstore.Span{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	return s
}

func blocksOf(t *testing.T, log logstore.Log) (blocks []string) {
	t.Helper()
	for i := range log.Blocks() {
		text, err := log.Text(i, nil)
		if err != nil {
			t.Fatal(err)
		}
		blocks = append(blocks, string(text))
	}
	return blocks
}

// numberedLines returns 1000 lines of about 1 KB, each starting with its number.
func numberedLines() string {
	var text strings.Builder
	for n := 1; n <= 1000; n++ {
		fmt.Fprintln(&text, n, strings.Repeat("x", 1000))
	}
	return text.String()
}

func TestBlocksHaveWholeLinesWithTheirTimesAcrossFiles(t *testing.T) {
	text := numberedLines()
	s := snapshotOf(t, writeRotatedLog(t, text, 300_000))
	blocks := blocksOf(t, s)
	if strings.Join(blocks, "") != text || len(blocks) != 4 || s.IsRotated() {
		t.Fatalf("got %d blocks, rotated %t, want the text in 4", len(blocks), s.IsRotated())
	}
	for i, block := range blocks {
		times, err := s.Times(i)
		if err != nil || !strings.HasSuffix(block, "\n") {
			t.Fatalf("block %d: got %v, or it ends within a line", i, err)
		}
		offset := int64(0)
		for line := range strings.Lines(block) {
			if !slices.ContainsFunc(times, func(r logindex.Record) bool { return r.Offset == offset }) {
				t.Fatalf("block %d: the line %.8q has no time", i, line)
			}
			offset += int64(len(line))
		}
		for _, record := range times {
			line := block[strings.LastIndexByte(block[:record.Offset], '\n')+1:]
			if !strings.HasPrefix(line, fmt.Sprint(record.Time/1e9, " ")) {
				t.Fatalf("block %d: the line %.8q has the time %d", i, line, record.Time)
			}
		}
	}
}

func TestBlocksAreBoundedWithoutNewlines(t *testing.T) {
	text := strings.Repeat("x", 3*logstore.BlockBytes+10)
	blocks := blocksOf(t, snapshotOf(t, writeRotatedLog(t, text, 1<<20)))
	if strings.Join(blocks, "") != text || len(blocks[0]) != logstore.BlockBytes {
		t.Errorf("got %d blocks, the first of %d bytes", len(blocks), len(blocks[0]))
	}
}

func TestSnapshotLeavesIncompleteLineToFollower(t *testing.T) {
	s := snapshotOf(t, writeRotatedLog(t, "one\ntwo\nincomplete", 6))
	s.CutAtLastLine()
	if file, offset := s.End(); file != logsDir+"/web.stdout.1" || offset != 2 || blocksOf(t, s)[0] != "one\ntwo\n" {
		t.Errorf("got %q up to %s:%d, want two lines up to offset 2 of the second file", blocksOf(t, s), file, offset)
	}
}

func TestSnapshotIgnoresLinksAndLimitsSparseFiles(t *testing.T) {
	tree := writeRotatedLog(t, "own\n", 10)
	path := func(name string) string { return filepath.Join(string(tree), logsDir, name) }
	if err := errors.Join(os.WriteFile(path("../data"), []byte("data\n"), 0o600), os.Symlink("../data", path("web.stdout.1")), os.Mkdir(path("web.stdout.2"), 0o700)); err != nil {
		t.Fatal(err)
	}
	if got := strings.Join(blocksOf(t, snapshotOf(t, tree)), ""); got != "own\n" {
		t.Errorf("got %q, want only the regular file", got)
	}
	if err := os.Truncate(path("web.stdout.0"), 1<<30); err != nil {
		t.Fatal(err)
	}
	if s := snapshotOf(t, tree); s.Blocks()*logstore.BlockBytes > 11<<20 || !s.IsRotated() {
		t.Errorf("got %d blocks, rotated %t, want at most what the task may keep", s.Blocks(), s.IsRotated())
	}
}

func TestSnapshotNoticesRotationAndFollowsNoLaterLink(t *testing.T) {
	tree := writeRotatedLog(t, "one\ntwo\n", 4)
	path := func(name string) string { return filepath.Join(string(tree), logsDir, name) }
	if err := os.Rename(path("web.stdout.0"), path("../data")); err != nil {
		t.Fatal(err)
	}
	s := snapshotOf(t, tree)
	if !s.IsRotated() {
		t.Error("the missing first file was not noticed")
	}
	if err := errors.Join(os.Remove(path("web.stdout.1")), os.Symlink("../data", path("web.stdout.1"))); err != nil {
		t.Fatal(err)
	}
	if text, err := s.Text(0, nil); err == nil {
		t.Errorf("read %q through a link", text)
	}
}

func TestArchivedLogIsStreamedLikeItsFiles(t *testing.T) {
	text := numberedLines()
	archive := logstore.New(logstore.Config{Dir: t.TempDir(), Retention: time.Hour, MaxBytes: 1 << 30, DiskExcess: func() int64 { return 0 }})
	alloc := &logstore.Alloc{Tasks: []string{"web"}, Logs: []logstore.TaskLog{{Task: "web", Stream: "stdout", Log: snapshotOf(t, writeRotatedLog(t, text, 300_000))}}}
	alloc.Source.AllocID = cluster.ID{1}
	if err := archive.Add(alloc, time.Unix(2000, 0)); err != nil {
		t.Fatal(err)
	}
	for want, options := range map[string]StreamOptions{
		text:                                   {Timestamps: true},
		text[500_000:]:                         {Offset: 500_000, Timestamps: true},
		text[len(text)-7:]:                     {Offset: 7, FromEnd: true},
		text[strings.Index(text, "\n700 ")+1:]: {Since: 700e9},
		"":                                     {Offset: 1 << 30},
	} {
		log, err := archive.OpenLog(alloc.ID(), "web", "stdout")
		if err != nil {
			t.Fatal(err)
		}
		from, _ := OpenArchivedLog(log, "web", "stdout", options)
		var got bytes.Buffer
		for buffer := make([]byte, 50_000); ; {
			chunk, err := from.next(buffer)
			if err == io.EOF {
				break
			}
			if got.Write(buffer[:chunk.n]); err != nil || options.Timestamps == (len(chunk.times) == 0) {
				t.Fatalf("%+v: got %v and %d times", options, err, len(chunk.times))
			}
			for _, record := range chunk.times {
				if line := strings.Count(text[:record.Offset], "\n") + 1; record.Time != int64(line)*1e9 {
					t.Fatalf("%+v: line %d has the time %d", options, line, record.Time)
				}
			}
		}
		if from.Close(); got.String() != want {
			t.Errorf("%+v: got %d bytes, want %d", options, got.Len(), len(want))
		}
	}
}
