package metricarchive

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

var epoch = time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)

func openStore(dir string) *store {
	return &store{dir: directory{dir, maxBytes}, logger: slog.New(slog.DiscardHandler)}
}

func jobSample(job string, value float64) sample {
	return sample{source{api.MetricSource{Kind: api.MetricsOfJob, Namespace: "default", Job: job}, "shop"}, cluster.MetricMemory, value, 1, 0}
}

var hostSample = sample{hostSource, cluster.MetricMemory, 1000, 1, 0}

// run adds a sample of the host and the job web at each interval of a period.
func run(s *store, from time.Time, period, interval time.Duration, value float64) {
	for at := from; at.Before(from.Add(period)); at = at.Add(interval) {
		s.add(at, []sample{hostSample, jobSample("web", value)})
	}
}

func queryProject(t *testing.T, s *store, start time.Time, step time.Duration, points int) *api.MetricsHistory {
	t.Helper()
	h, err := s.query(api.MetricsSelection{MetricsGrid: api.MetricsGrid{Start: start, Step: step, Points: points}, Namespace: "default", Project: "shop"})
	if err != nil {
		t.Fatal(err)
	}
	return h
}

// describe returns the mean and peak of each series.
func describe(h *api.MetricsHistory) string {
	var lines []string
	for _, s := range h.Series {
		lines = append(lines, fmt.Sprintf("%s%s %.4g %.4g", s.Job, s.Name, s.Mean, s.Peak))
	}
	return strings.Join(lines, "; ")
}

func listFiles(t *testing.T, s *store) (files []dayFile, size int64) {
	t.Helper()
	files, err := s.dir.list()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range files {
		size += f.size
	}
	return files, size
}

func TestSamplesSurviveARestart(t *testing.T) {
	dir := t.TempDir()
	s := openStore(dir)
	run(s, epoch, 90*time.Second, 30*time.Second, 10)
	s.flush()
	s = openStore(dir)
	run(s, epoch.Add(90*time.Second), 90*time.Second, 30*time.Second, 30)
	if got, want := describe(queryProject(t, s, epoch, time.Minute, 4)), "web [10 20 30 -1] [10 30 30 -1]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestPowerCutLosesAtMostOneBatch(t *testing.T) {
	dir := t.TempDir()
	run(openStore(dir), epoch, 30*time.Minute, 30*time.Second, 10)
	if got, want := describe(queryProject(t, openStore(dir), epoch, 10*time.Minute, 3)), "web [10 10 -1] [10 10 -1]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestJobCountsAsZeroWhileOnlyItsHostIsSampled(t *testing.T) {
	s := openStore(t.TempDir())
	s.add(epoch, []sample{hostSample, jobSample("web", 100)})
	s.add(epoch.Add(30*time.Second), []sample{hostSample})
	s.add(epoch.Add(time.Minute), []sample{hostSample})
	if got, want := describe(queryProject(t, s, epoch, time.Minute, 2)), "web [50 -1] [100 -1]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestQuerySelectsSources(t *testing.T) {
	s := openStore(t.TempDir())
	of := func(kind api.MetricSourceKind, namespace, job, name, project string) sample {
		return sample{source{api.MetricSource{Kind: kind, Namespace: namespace, Job: job, Name: name}, project}, "m", 1, 1, 0}
	}
	samples := []sample{hostSample, of(api.MetricsOfJob, "a", "web", "", "shop"), of(api.MetricsOfJob, "a", "solo", "", ""), of(api.MetricsOfJob, "b", "web", "", "shop"),
		of(api.MetricsOfRoute, "a", "web", "www", ""), of(api.MetricsOfVolume, "a", "", "data", ""), of(api.MetricsOfVolume, "b", "", "data", "")}
	s.add(epoch, samples)
	s.add(epoch.Add(batchPeriod), samples) // the first are on disk now, and these in memory
	for _, start := range []time.Time{epoch, epoch.Add(batchPeriod)} {
		for want, selection := range map[string]api.MetricsSelection{
			"node///":                    {},
			"job/a/web/":                 {Namespace: "a", Project: "shop"},
			"job/a/web/ route/a/web/www": {Namespace: "a", Jobs: []string{"web"}},
			"job/a/solo/ volume/a//data": {Namespace: "a", Jobs: []string{"solo"}, Volumes: []string{"data"}},
			"":                           {Namespace: "c", Project: "shop"},
		} {
			selection.MetricsGrid = api.MetricsGrid{Start: start, Step: time.Minute, Points: 1}
			h, err := s.query(selection)
			if err != nil {
				t.Fatal(err)
			}
			var got []string
			for _, s := range h.Series {
				got = append(got, strings.Join([]string{string(s.Kind), s.Namespace, s.Job, s.Name}, "/"))
			}
			if slices.Sort(got); strings.Join(got, " ") != want {
				t.Errorf("%+v: got %q, want %q", selection, got, want)
			}
		}
	}
	if _, err := s.query(api.MetricsSelection{}); cluster.CodeOf(err) != cluster.CodeInvalid {
		t.Errorf("query without steps: %v, want it refused", err)
	}
}

func TestDamageLosesOnlyItsRecord(t *testing.T) {
	s := openStore(t.TempDir())
	for i := range 3 {
		s.add(epoch.Add(time.Duration(i)*batchPeriod), []sample{jobSample("web", 10)})
	}
	s.flush()
	files, _ := listFiles(t, s)
	path := s.dir.pathOf(files[0])
	intact, _ := os.ReadFile(path)
	length := len(intact) / 3
	damages := [][]byte{slices.Concat(intact[:length+length/2], intact[2*length:])} // a write that a power cut interrupted
	for i := length; i < 2*length; i++ {
		damages = append(damages, bytes.Clone(intact))
		damages[len(damages)-1][i] ^= 0x10
	}
	for i, data := range damages {
		if err := os.WriteFile(path, data, 0o600); err != nil {
			t.Fatal(err)
		}
		h := queryProject(t, s, epoch, batchPeriod, 3)
		if got := describe(h); got != "web [10 -1 10] [10 -1 10]" || len(h.Missing) != 1 || !strings.Contains(h.Missing[0].Reason, "2027-01-01 is damaged") {
			t.Fatalf("damage %d: got %s and %v, want a gap in the middle that is named", i, got, h.Missing)
		}
	}
}

func TestFailedWriteIsRepeatedAndLoggedOnce(t *testing.T) {
	blocker := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(blocker, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	var log bytes.Buffer
	s := openStore(filepath.Join(blocker, "metrics"))
	s.logger = slog.New(slog.NewTextHandler(&log, nil))
	run(s, epoch, 8*batchPeriod, batchPeriod, 10)
	os.Remove(blocker)
	s.flush()
	got := queryProject(t, openStore(s.dir.path), epoch, batchPeriod, 8).Series[0].Mean
	if !slices.Equal(got, []float32{-1, -1, 10, 10, 10, 10, 10, 10}) || strings.Count(log.String(), "\n") != 1 {
		t.Errorf("got %v and the log %q, want the last hour and one warning", got, &log)
	}
}

func TestYearKeepsThirtyDaysWithPeaks(t *testing.T) {
	s := openStore(t.TempDir())
	var sizeAfterTwoMonths int64
	for i := range 365 {
		start := epoch.Add(time.Duration(i) * day)
		s.add(start, []sample{jobSample("web", 10)})
		s.add(start.Add(9*time.Minute), []sample{jobSample("web", 90)})
		if i == 60 || i == 364 {
			s.add(start.Add(batchPeriod), nil) // writes the day's batch
		}
		if i == 60 {
			_, sizeAfterTwoMonths = listFiles(t, s)
		}
	}
	today := epoch.Add(364 * day)
	if files, size := listFiles(t, s); len(files) != 31 || size != sizeAfterTwoMonths {
		t.Errorf("%d files of %d bytes, want 31 of %d as after two months", len(files), size, sizeAfterTwoMonths)
	}
	for age, want := range map[int]string{1: "web [10 90 -1] [10 90 -1]", 7: "web [50 50 -1] [90 90 -1]", 30: "web [50 50 50] [90 90 90]", 31: ""} {
		if got := describe(queryProject(t, s, today.Add(-time.Duration(age)*day), 5*time.Minute, 3)); got != want {
			t.Errorf("%d days ago: got %s, want %s", age, got, want)
		}
	}
}

func TestClockStepsKeepTheHistory(t *testing.T) {
	for _, wrong := range []time.Time{epoch.AddDate(0, 8, 0), time.Unix(0, 0), epoch.Add(5 * day)} {
		s := openStore(t.TempDir())
		run(s, epoch, 20*day, day, 10)
		run(s, wrong, time.Hour, batchPeriod, 10)
		run(s, epoch.Add(20*day), time.Hour, batchPeriod, 10)
		if got := queryProject(t, s, epoch, day, 21).Series[0].Mean; !slices.Equal(got, slices.Repeat([]float32{10}, 21)) {
			t.Errorf("after a step to %v: %v, want all 21 days", wrong, got)
		}
	}
}

func TestFlappingClockLeavesFewFiles(t *testing.T) {
	s := openStore(t.TempDir())
	for i := range 2 * maxFiles {
		s.add(epoch.Add(time.Duration(i%2)*day), []sample{hostSample})
	}
	if files, _ := listFiles(t, s); len(files) != maxFiles {
		t.Errorf("%d files, want %d", len(files), maxFiles)
	}
}

func TestSizeLimitDeletesTheOldestFiles(t *testing.T) {
	s := openStore(t.TempDir())
	s.dir.limit = 2000
	for i := range 50 {
		run(s, epoch.Add(time.Duration(i)*batchPeriod), batchPeriod, batchPeriod, 10)
		if _, size := listFiles(t, s); size > s.dir.limit {
			t.Fatalf("%d bytes, want at most %d", size, s.dir.limit)
		}
	}
	if got := queryProject(t, s, epoch, batchPeriod, 50).Series[0].Mean; got[0] != -1 || got[46] != 10 {
		t.Errorf("got %v, want only the newest values", got)
	}
}

func TestTooManySeriesAreNamed(t *testing.T) {
	s := openStore(t.TempDir())
	for i := range maxSeries + 1 {
		s.add(epoch, []sample{jobSample(fmt.Sprint(i), 1)})
	}
	if h := queryProject(t, s, epoch, time.Minute, 1); len(h.Series) != maxSeries || len(h.Missing) != 1 {
		t.Errorf("%d series and %v, want %d and a note", len(h.Series), h.Missing, maxSeries)
	}
}

func TestPackedFloatsAreAccurate(t *testing.T) {
	for value := float32(1e-9); value < 1e18; value *= 1.37 {
		if got := unpackFloat(packFloat(value)); math.Abs(float64(got/value)-1) > 0.001 {
			t.Errorf("%g became %g", value, got)
		}
	}
	if low, high := unpackFloat(packFloat(0)), unpackFloat(packFloat(float32(math.Inf(1)))); low != 0 || high < 1e19 || high > 1e20 {
		t.Errorf("0 and infinity became %g and %g", low, high)
	}
}

// FuzzRecords gives each payload a valid checksum, so that it reaches the decoder.
func FuzzRecords(f *testing.F) {
	grid := api.MetricsGrid{Start: epoch, Step: time.Minute, Points: 10}
	seed := newTable(grid)
	seed.add(hostSource, cluster.MetricCPU, epoch, 0, point{1, 2, 3})
	f.Add(appendRecords(nil, seed)[headerSize:])
	f.Fuzz(func(t *testing.T, payload []byte) {
		data := binary.BigEndian.AppendUint16([]byte(magic), uint16(len(payload)))
		data = append(binary.BigEndian.AppendUint32(data, crc32.ChecksumIEEE(payload)), payload...)
		into := newTable(grid)
		if _, err := readRecords(bytes.NewReader(data), func(r record) { into.addRecord(r.source, r) }); err != nil {
			t.Fatal(err)
		}
		if _, err := json.Marshal(into.export()); err != nil {
			t.Fatal(err)
		}
	})
}
