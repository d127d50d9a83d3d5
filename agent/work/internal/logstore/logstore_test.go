package logstore

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver/logindex"
	"github.com/cluster/cluster/internal/text/logsearch"
)

const day = 24 * time.Hour

var start = time.Date(2026, 3, 1, 0, 0, 0, 0, time.UTC)

// memoryLog is a Log with one line in each block. A nil text cannot be read.
type memoryLog []timedLine

type timedLine struct {
	at   int64
	text []byte
}

func (l memoryLog) Blocks() int     { return len(l) }
func (l memoryLog) Span(i int) Span { return Span{l[i].at, l[i].at} }

func (l memoryLog) Times(i int) ([]logindex.Record, error) {
	return []logindex.Record{{Time: l[i].at}}, nil
}

func (l memoryLog) Text(i int, buffer []byte) ([]byte, error) {
	if l[i].text == nil {
		return nil, io.ErrUnexpectedEOF
	}
	return append(append(buffer[:0], l[i].text...), '\n'), nil
}

// linesAt returns the lines "PREFIX<time>".
func linesAt(prefix string, times ...int64) (log memoryLog) {
	for _, at := range times {
		log = append(log, timedLine{at, fmt.Append(nil, prefix, at)})
	}
	return log
}

// noise returns lines of 8 KiB that do not compress, a second apart.
func noise(at time.Time, lines int) (log memoryLog) {
	random := rand.NewChaCha8([32]byte{})
	for i := range lines {
		text := make([]byte, 8<<10)
		random.Read(text)
		log = append(log, timedLine{at.Add(time.Duration(i) * time.Second).UnixNano(), bytes.ReplaceAll(text, []byte{'\n'}, []byte{' '})})
	}
	return log
}

type testArchive struct {
	*Archive
	t      *testing.T
	index  uint64 // of the last allocation
	excess func() int64
}

func newTestArchive(t *testing.T, maxBytes int64) *testArchive {
	a := &testArchive{t: t, excess: func() int64 { return 0 }}
	a.Archive = New(Config{Dir: filepath.Join(t.TempDir(), "logs"), Retention: 7 * day, MaxBytes: maxBytes, DiskExcess: func() int64 { return a.excess() }})
	return a
}

func (a *testArchive) restart() { a.Archive = New(a.config) }

// alloc returns a new allocation of a job or of a launch, with its stdout.
func (a *testArchive) alloc(job string, stdout memoryLog) *Alloc {
	a.index++
	source := logsearch.Source{Job: job, Project: "shop", AllocID: cluster.ID{byte(a.index >> 8), byte(a.index), 1}}
	if parent, _, isLaunch := strings.Cut(job, "/"); isLaunch {
		source.ParentJob = parent
	}
	return &Alloc{Namespace: "default", CreateIndex: a.index, Source: source, Tasks: []string{"main"}, Logs: []TaskLog{{Task: "main", Stream: "stdout", Log: stdout}}}
}

func (a *testArchive) add(alloc *Alloc, now time.Time) {
	a.t.Helper()
	if err := a.Add(alloc, now); err != nil {
		a.t.Fatal(err)
	}
}

func (a *testArchive) trim(now time.Time) {
	a.t.Helper()
	if err := a.Trim(now); err != nil {
		a.t.Fatal(err)
	}
}

func (a *testArchive) search(s Search, live ...*Alloc) (lines []string, gaps []logsearch.Gap) {
	a.t.Helper()
	if s.Namespace == "" {
		s.Namespace = "default"
	}
	response := httptest.NewRecorder()
	out := logsearch.NewWriter(response)
	if err := errors.Join(a.Search(a.t.Context(), s, live, out), out.End()); err != nil {
		a.t.Fatal(err)
	}
	for in := logsearch.NewReader(response.Body); ; {
		line, err := in.Next()
		if err == io.EOF {
			return lines, in.Gaps
		}
		if err != nil {
			a.t.Fatal(err)
		}
		lines = append(lines, line.Text)
	}
}

func ofJob(job string) Search { return Search{Query: logsearch.Query{Jobs: []string{job}}} }

// expect checks the lines of a search, and that its only gap has the text, or that it has none.
func (a *testArchive) expect(s Search, wantLines, wantGap string, live ...*Alloc) {
	a.t.Helper()
	lines, gaps := a.search(s, live...)
	if got := strings.Join(lines, " "); got != wantLines {
		a.t.Errorf("%+v: got %.200q, want %q", s, got, wantLines)
	}
	if len(gaps) != min(len(wantGap), 1) || wantGap != "" && !strings.Contains(gaps[0].Message, wantGap) {
		a.t.Errorf("%+v: got gaps %+v, want %q", s, gaps, wantGap)
	}
}

// diskBytes returns what the archive's files and directories take, in whole disk blocks.
func (a *testArchive) diskBytes() (total int64) {
	filepath.WalkDir(a.config.Dir, func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil, path == a.config.Dir:
		case entry.IsDir():
			total += diskBlockBytes
		default:
			info, _ := entry.Info()
			total += fileName{bytes: info.Size()}.diskBytes()
		}
		return nil
	})
	return total
}

func (a *testArchive) paths(pattern string) []string {
	found, _ := filepath.Glob(filepath.Join(a.config.Dir, "*", pattern))
	return found
}

func TestSearchMergesArchivedAndLiveLogs(t *testing.T) {
	a := newTestArchive(t, 1<<30)
	first := a.alloc("web", linesAt("out", 1, 4))
	first.Logs = append(first.Logs, TaskLog{Task: "main", Stream: "stderr", Log: linesAt("err", 2)})
	a.add(first, start)
	a.add(a.alloc("cron/periodic-1", linesAt("cron", 3)), start)
	a.add(a.alloc("cron/periodic-2", linesAt("cron", 6)), start)
	a.restart()
	live := a.alloc("web", linesAt("live", 5, 7))
	type q = logsearch.Query
	for _, c := range []struct {
		query q
		want  string
	}{
		{q{Project: "shop"}, "out1 err2 cron3 out4 live5 cron6 live7"},
		{q{Project: "other"}, ""},
		{q{Jobs: []string{"cron"}}, "cron3 cron6"},
		{q{Jobs: []string{"cron/periodic-2"}}, "cron6"},
		{q{Project: "shop", Since: 3, Until: 6}, "cron3 out4 live5"},
		{q{Project: "shop", Grep: "[27]$"}, "err2 live7"},
		{q{Project: "shop", Stream: "stderr"}, "err2"},
		{q{Project: "shop", Task: "other"}, ""},
		{q{Project: "shop", Alloc: first.ID()}, "out1 err2 out4"},
		{q{Project: "shop", AllocPrefix: first.ID().Short(), Tail: 1}, "out4"},
		{q{Project: "shop", Tail: 3, Until: 7}, "cron6 live5 out4"},
		{q{Project: "shop", Tail: 1, TailEach: true}, "live7 cron6 err2"},
	} {
		a.expect(Search{Query: c.query}, c.want, "", live, first) // first was archived, but is not removed yet
	}
}

// oneBlock is a Log with all its lines in one block.
type oneBlock []timedLine

func (l oneBlock) Blocks() int   { return 1 }
func (l oneBlock) Span(int) Span { return Span{l[0].at, l[len(l)-1].at} }

func (l oneBlock) Times(int) (times []logindex.Record, _ error) {
	var offset int64
	for _, line := range l {
		times, offset = append(times, logindex.Record{Offset: offset, Time: line.at}), offset+int64(len(line.text))+1
	}
	return times, nil
}

func (l oneBlock) Text(int, []byte) (text []byte, _ error) {
	for _, line := range l {
		text = append(append(text, line.text...), '\n')
	}
	return text, nil
}

func TestLinesWithinBlockAreSelectedAndMergedByTheirOwnTimes(t *testing.T) {
	a := newTestArchive(t, 1<<30)
	alloc := a.alloc("web", linesAt("b", 3))
	alloc.Logs = append(alloc.Logs, TaskLog{Task: "main", Stream: "stderr", Log: oneBlock(linesAt("a", 1, 2, 4, 5))})
	a.add(alloc, start)
	a.expect(Search{Query: logsearch.Query{Project: "shop", Since: 2, Until: 5}}, "a2 b3 a4", "")
	a.expect(Search{Query: logsearch.Query{Project: "shop", Tail: 4}}, "a5 a4 b3 a2", "")
}

func TestLinesOfSameTimeHaveOneOrderInBothDirections(t *testing.T) {
	a := newTestArchive(t, 1<<30)
	for _, prefix := range []string{"a", "b", "c"} {
		a.add(a.alloc("web", append(linesAt(prefix, 1), linesAt(prefix+prefix, 1)...)), start)
	}
	a.expect(ofJob("web"), "a1 aa1 b1 bb1 c1 cc1", "")
	a.expect(Search{Query: logsearch.Query{Jobs: []string{"web"}, Tail: 5}}, "cc1 c1 bb1 b1 aa1", "")
}

// slowLog is a Log whose reads wait until resume is closed.
type slowLog struct {
	memoryLog
	reads  *atomic.Int32
	resume chan struct{}
}

func (l slowLog) Text(i int, buffer []byte) ([]byte, error) {
	l.reads.Add(1)
	<-l.resume
	return l.memoryLog.Text(i, buffer)
}

func TestSearchesTakeTurnsToRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newTestArchive(t, 1<<30)
		log := slowLog{linesAt("a", 1, 2), new(atomic.Int32), make(chan struct{})}
		live := a.alloc("web", nil)
		live.Logs[0].Log = log
		var searches sync.WaitGroup
		defer searches.Wait()
		defer close(log.resume)
		for range 5 {
			searches.Go(func() { a.expect(ofJob("web"), "a1 a2", "", live) })
		}
		if synctest.Wait(); log.reads.Load() != maxReaders {
			t.Fatalf("%d searches read at once, want %d", log.reads.Load(), maxReaders)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := a.Search(ctx, ofJob("web"), []*Alloc{live}, logsearch.NewWriter(httptest.NewRecorder())); err != context.DeadlineExceeded {
			t.Errorf("a waiting search: got %v, want its context's error", err)
		}
	})
}

func TestOtherNamespacesAndEarlierOnesOfSameNameAreHidden(t *testing.T) {
	a := newTestArchive(t, 1<<30)
	a.add(a.alloc("web", linesAt("expired", start.UnixNano())), start)
	a.add(a.alloc("web", linesAt("old", 2)), start.Add(8*day))
	a.add(a.alloc("gone", linesAt("old", 2)), start.Add(8*day))
	a.add(a.alloc("web", linesAt("new", 3)), start.Add(8*day))
	s := Search{Query: logsearch.Query{Project: "shop"}, Namespace: "default", MinIndex: a.index}
	a.expect(s, "new3", "")
	if jobs, err := a.Services(s); err != nil || !slices.Equal(jobs, []string{"web"}) {
		t.Errorf("got jobs %q, %v, want web", jobs, err)
	}
	a.expect(Search{Query: s.Query, Namespace: "other"}, "", "")
}

func TestResultDoesNotDependOnLinesOfDeniedLaunch(t *testing.T) {
	a := newTestArchive(t, 1<<20)
	a.add(a.alloc("web/dispatch-1", linesAt("open", 1)), start)
	a.add(a.alloc("web/dispatch-2", linesAt("secret", 2)), start)
	for grep, want := range map[string]string{"": "open1", "secret": "", "other": ""} {
		s := ofJob("web")
		s.Denied, s.Grep, s.Tail = []string{"*-2"}, grep, 1
		a.expect(s, want, `leaves out launches of job "web"`)
	}
}

func TestUnreadableDirectoryIsNotTakenForEmpty(t *testing.T) {
	a := newTestArchive(t, 1<<20)
	a.add(a.alloc("web", linesAt("line", 1)), start)
	dir, away := filepath.Join(a.config.Dir, a.alloc("web", nil).serviceKey().dirName()), filepath.Join(t.TempDir(), "away")
	if err := errors.Join(os.Rename(dir, away), os.Symlink(dir, dir)); err != nil { // a loop, which even root cannot open
		t.Fatal(err)
	}
	a.restart()
	if err := a.Trim(start); err == nil {
		t.Error("Trim reports no error")
	}
	a.expect(ofJob("web"), "", "cannot read its log archive")
	if err := errors.Join(os.Remove(dir), os.Rename(away, dir)); err != nil {
		t.Fatal(err)
	}
	a.trim(start)
	a.expect(ofJob("web"), "line1", "")
}

func TestExpiredTimeIsReportedAfterRestart(t *testing.T) {
	a := newTestArchive(t, 1<<30)
	at := start.UnixNano()
	a.add(a.alloc("web", memoryLog{{at, []byte("old")}}), start)
	a.trim(start.Add(7 * day))
	a.trim(time.Unix(0, 0)) // a clock that is behind deletes nothing
	a.expect(ofJob("web"), "old", "")
	a.trim(start.Add(7*day + time.Second))
	a.restart()
	a.expect(ofJob("web"), "", `"web" up to 2026-03-01T00:00:00Z, because they have expired`)
	a.expect(Search{Query: logsearch.Query{Jobs: []string{"web"}, Since: at + 1}}, "", "")
	if a.trim(start.Add(8*day + rememberFor)); a.diskBytes() != 0 {
		t.Errorf("the service is remembered for ever: %q", a.paths("*"))
	}
}

func TestSearchOfLiveAllocationReportsNoLossOfOthers(t *testing.T) {
	a := newTestArchive(t, 1<<30)
	expired := a.alloc("web", linesAt("old", start.UnixNano()))
	a.add(expired, start)
	a.trim(start.Add(8 * day))
	live, s := a.alloc("web", linesAt("live", 1)), ofJob("web")
	s.Alloc = expired.ID()
	a.expect(s, "", "have expired", live)
	s.Alloc = live.ID()
	a.expect(s, "live1", "", live)
	a.config.Retention = 0
	a.expect(s, "live1", "", live)
}

func TestRotationIsReportedOnlyForItsTime(t *testing.T) {
	a := newTestArchive(t, 1<<30)
	alloc := a.alloc("web", linesAt("line", 20))
	alloc.Started, alloc.Logs[0].Rotated = 10, true
	a.add(alloc, start)
	for _, c := range []struct {
		since, until int64
		gap          string
	}{{1, 10, ""}, {11, 12, "log rotation"}, {21, 30, ""}} {
		a.expect(Search{Query: logsearch.Query{Jobs: []string{"web"}, Since: c.since, Until: c.until}}, "", c.gap)
	}
}

func TestNoisyServiceLosesOnlyItsOwnOldestLogs(t *testing.T) {
	const limit = 1 << 20
	a := newTestArchive(t, limit)
	a.add(a.alloc("quiet", linesAt("quiet", 1)), start)
	flood := noise(start, 400) // three times the limit, in one allocation
	a.add(a.alloc("noisy/periodic-1", flood), start)
	a.expect(ofJob("quiet"), "quiet1", "")
	lines, gaps := a.search(ofJob("noisy"))
	if used := a.diskBytes(); used > limit || used < limit*3/4 {
		t.Fatalf("the archive takes %d bytes, want nearly %d", used, limit)
	}
	lost := len(flood) - len(lines)
	if lines[0] != string(flood[lost].text) || len(gaps) != 1 || gaps[0].Until != flood[lost-1].at || !strings.Contains(gaps[0].Message, "archive was full") {
		t.Errorf("got %d lines and gaps %+v, want the newest lines and a gap before them", len(lines), gaps)
	}
}

func TestFairShareCutsOnlyLargestServices(t *testing.T) {
	for allowed, want := range map[int64]int64{0: 0, 3: 1, 21: 10, 61: 50, 1000: 100} {
		if got := fairShare([]int64{100, 1, 10}, allowed); got != want {
			t.Errorf("with %d allowed: got %d, want %d", allowed, got, want)
		}
	}
}

func TestFullDiskEmptiesArchiveAndIsReported(t *testing.T) {
	a := newTestArchive(t, 1<<30)
	a.add(a.alloc("quiet", linesAt("quiet", 1)), start)
	a.add(a.alloc("noisy", noise(start, 10)), start)
	a.excess = func() int64 { return a.diskBytes() - 40<<10 }
	a.trim(start)
	a.expect(ofJob("quiet"), "quiet1", "")
	a.expect(ofJob("noisy"), "", "disk was too full")
	a.excess = func() int64 { return 1 << 30 }
	a.add(a.alloc("late", memoryLog{{start.UnixNano(), nil}}), start) // reading it would fail
	a.expect(ofJob("late"), "", "disk was too full")
	if files := a.paths("*.zst"); len(files) > 0 {
		t.Errorf("files remain on a full disk: %q", files)
	}
}

// A year of a daily job, a quiet and a noisy service that are deployed often, and a daily job with a
// new ID. The agent restarts every month.
func TestYearStaysWithinLimits(t *testing.T) {
	const limit = 2 << 20
	a := newTestArchive(t, limit)
	var now time.Time
	for n := range 365 {
		now = start.Add(time.Duration(n) * day)
		if n%30 == 0 {
			a.restart()
		}
		line := memoryLog{{now.UnixNano(), fmt.Append(nil, n)}}
		for _, job := range []string{"quiet", fmt.Sprint("cron/periodic-", n), fmt.Sprint("once-", n)} {
			a.add(a.alloc(job, line), now)
		}
		if n%5 == 0 {
			a.add(a.alloc("noisy", noise(now, 150)), now)
		}
		if used := a.diskBytes(); used > limit {
			t.Fatalf("day %d: the archive takes %d bytes, want at most %d", n, used, limit)
		}
	}
	a.expect(ofJob("quiet"), "357 358 359 360 361 362 363 364", "have expired")
	a.expect(ofJob("cron"), "357 358 359 360 361 362 363 364", "have expired")
	a.expect(ofJob("once-350"), "", "have expired")
	if a.trim(now.Add(100 * day)); a.diskBytes() != 0 {
		t.Errorf("files remain 100 days later: %q", a.paths("*"))
	}
}

func TestDamageLosesOnlyItsOwnPart(t *testing.T) {
	for name, c := range map[string]struct {
		damage func([]byte) []byte
		want   string
	}{
		"first block": {func(b []byte) []byte { b[10] ^= 1; return b }, "a2 b3"},
		"manifest":    {func(b []byte) []byte { b[len(b)-20] ^= 1; return b }, "b3"},
		"truncated":   {func(b []byte) []byte { return b[:len(b)/2] }, "b3"},
		"empty":       {func([]byte) []byte { return nil }, "b3"},
	} {
		t.Run(name, func(t *testing.T) {
			a := newTestArchive(t, 1<<30)
			a.add(a.alloc("web", linesAt("a", 1, 2)), start)
			path := a.paths("*.zst")[0]
			a.add(a.alloc("web", linesAt("b", 3)), start)
			content, _ := os.ReadFile(path)
			if err := errors.Join(os.WriteFile(path, c.damage(content), 0o600), os.Truncate(a.paths(keyFile)[0], 0)); err != nil {
				t.Fatal(err)
			}
			a.restart()
			a.expect(ofJob("web"), c.want, "damaged")
		})
	}
}

func TestInterruptedAddIsRepeatedWithoutDuplicates(t *testing.T) {
	a := newTestArchive(t, 1<<20)
	alloc := a.alloc("web", noise(start, 20))
	a.add(alloc, start)
	parts := a.paths("*.zst")
	last := parts[slices.IndexFunc(parts, func(path string) bool { return !strings.HasSuffix(path, ".more.zst") })]
	if err := os.Rename(last, filepath.Join(filepath.Dir(last), tempFile)); err != nil || len(parts) < 2 {
		t.Fatalf("got %v and %d files, want several", err, len(parts))
	}
	a.restart()
	if lines, _ := a.search(ofJob("web"), alloc); len(lines) != 20 || a.paths(tempFile) != nil {
		t.Errorf("after the crash: got %d lines and %q, want 20 and no temporary file", len(lines), a.paths(tempFile))
	}
	a.add(alloc, start.Add(time.Minute))
	alloc.Logs[0].Log = noise(start, 1) // another crash, while its directory was being removed
	a.add(alloc, start.Add(2*time.Minute))
	if lines, _ := a.search(ofJob("web")); len(lines) != 20 {
		t.Errorf("got %d lines, want 20", len(lines))
	}
}

func TestAllocationThatEndsAtFileBoundaryIsComplete(t *testing.T) {
	a := newTestArchive(t, 1<<20)
	alloc := a.alloc("web", noise(start, 8)) // fills one file
	alloc.Logs = append(alloc.Logs, TaskLog{Task: "main", Stream: "stderr", Log: emptyBlocks{linesAt("", 1)}})
	a.add(alloc, start)
	alloc.Logs[0].Log = noise(start, 1) // a crash, while its directory was being removed
	a.add(alloc, start)
	if lines, _ := a.search(ofJob("web")); len(lines) != 8 {
		t.Errorf("got %d lines, want 8", len(lines))
	}
}

// emptyBlocks is a Log whose blocks have no text, like a last block whose line began in the previous one.
type emptyBlocks struct{ memoryLog }

func (emptyBlocks) Text(int, []byte) ([]byte, error) { return nil, nil }

func TestUnreadableLogIsReportedAndOthersAreKept(t *testing.T) {
	a := newTestArchive(t, 1<<30)
	alloc := a.alloc("web", memoryLog{{start.UnixNano(), nil}})
	alloc.Logs = append(alloc.Logs, TaskLog{Task: "main", Stream: "stderr", Log: linesAt("err", 1)})
	if err := a.Add(alloc, start); err == nil {
		t.Error("got no error")
	}
	a.expect(ofJob("web"), "err1", "could not archive")
}

func TestEmptyLogsAndDisabledArchiveWriteNothing(t *testing.T) {
	a := newTestArchive(t, 1<<30)
	a.add(a.alloc("web", nil), start)
	a.trim(start)
	if _, err := os.Stat(a.config.Dir); err == nil {
		t.Error("an empty log has created the directory")
	}
	a.add(a.alloc("web", linesAt("a", 1)), start)
	a.config.Retention = 0
	a.restart()
	a.add(a.alloc("web", linesAt("b", 2)), start)
	if a.trim(start); a.diskBytes() != 0 {
		t.Errorf("files remain: %q", a.paths("*"))
	}
	a.expect(ofJob("web"), "", "turned off")
}

func TestPurgeDeletesOnlyNamedJob(t *testing.T) {
	a := newTestArchive(t, 1<<30)
	for i, job := range []string{"cron/periodic-1", "cron/periodic-2", "cron2"} {
		a.add(a.alloc(job, linesAt("line", int64(i+1))), start)
	}
	for _, c := range []struct{ namespace, job, want string }{
		{"other", "cron", "line1 line2 line3"}, {"default", "cron/periodic-1", "line2 line3"}, {"default", "cron", "line3"},
	} {
		if err := a.Purge(c.namespace, c.job); err != nil {
			t.Fatal(err)
		}
		a.expect(Search{Query: logsearch.Query{Project: "shop"}}, c.want, "")
	}
}

func TestFileIsValidZstd(t *testing.T) {
	a := newTestArchive(t, 1<<30)
	a.add(a.alloc("web", linesAt("a", 1, 2)), start)
	content, _ := os.ReadFile(a.paths("*.zst")[0])
	if got, err := zstd.DecodeTo(nil, content); err != nil || string(got) != "a1\na2\n" {
		t.Errorf("got %q, %v, want the two lines", got, err)
	}
}

func FuzzDecodeTimes(f *testing.F) {
	f.Add(encodeTimes([]logindex.Record{{Time: 5}, {Offset: 3}, {Offset: 99, Time: 4}}))
	f.Add(encodeTimes([]logindex.Record{{Time: 5}, {Offset: 100}}))
	f.Add(encodeTimes([]logindex.Record{{Offset: 1}}))
	f.Add([]byte{})
	f.Fuzz(func(t *testing.T, encoded []byte) {
		times, err := decodeTimes(encoded, 100)
		if err == nil && (times[0].Offset != 0 || times[len(times)-1].Offset >= 100) {
			t.Errorf("accepted %v", times)
		}
	})
}

func FuzzParseFileName(f *testing.F) {
	f.Add(fileName{archived: start, span: Span{1, 2}, createIndex: 3, bytes: 4, part: 5, alloc: cluster.ID{6}}.String())
	f.Add(keyFile)
	f.Add("1_2_3_4_5_6_not-an-id.zst")
	f.Fuzz(func(t *testing.T, text string) {
		if name, ok := parseFileName(text); ok && name.String() != text {
			t.Errorf("%q was read as %q", text, name)
		}
	})
}
