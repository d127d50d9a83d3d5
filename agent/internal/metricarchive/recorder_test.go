package metricarchive

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/agent/work"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/route"
	"github.com/cluster/cluster/server/api"
)

func describeSamples(samples []sample) string {
	var all []string
	for _, s := range samples {
		all = append(all, fmt.Sprintf("%s:%s:%s=%g*%g", s.project, s.Job, s.metric, s.value, s.weight))
	}
	return strings.Join(all, " ")
}

func TestTasksAndLaunchesAddUpToTheirJob(t *testing.T) {
	web := &cluster.Job{ID: "web", Meta: map[string]string{cluster.MetaComposeProject: "shop"}}
	var usage []work.UsageSample
	for i, job := range []*cluster.Job{nil, web, web, {ID: "cron/periodic-1", ParentID: "cron"}, {ID: "cron/periodic-2", ParentID: "cron"}} {
		usage = append(usage, work.UsageSample{Job: job, Metric: cluster.MetricCPU, Value: float64(i + 1)})
	}
	usage = append(usage, work.UsageSample{Job: web, Metric: cluster.MetricCPU, Value: cluster.NotMeasured})
	if got, want := describeSamples(usageSamples(usage)), "::cpu=1*1 shop:web:cpu=5*1 :cron:cpu=9*1"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestRouteCountersBecomeRates(t *testing.T) {
	counters := routeCounters{at: epoch.Add(time.Nanosecond)}
	for i, c := range []struct {
		name, protocol string
		proxyStart     time.Time
		requests       route.Requests
		want           string
	}{
		{"the first reading", route.HTTP, epoch, route.Requests{Total: 100, Seconds: 50}, ""},
		{"traffic", route.HTTP, epoch, route.Requests{Total: 130, Open: 10, Errors: 2, ByStatus: map[string]uint64{"5xx": 5}, Seconds: 60}, "::requests=3*1 ::errors=0.5*1 ::latency=0.5*20"},
		{"no traffic", route.HTTP, epoch, route.Requests{Total: 130, Open: 10, Errors: 2, ByStatus: map[string]uint64{"5xx": 5}, Seconds: 60}, "::requests=0*1 ::errors=0*1"},
		{"a new proxy", route.HTTP, epoch.Add(time.Second), route.Requests{Total: 200, Seconds: 50}, "::requests=20*1 ::errors=0*1 ::latency=0.25*200"},
		{"a route that was replaced", route.TCP, epoch.Add(time.Second), route.Requests{Total: 10, Errors: 1, Seconds: 9}, "::requests=1*1 ::errors=0.1*1"},
	} {
		state := route.IngressState{Since: c.proxyStart, Routes: []route.RouterState{{Name: "www", Protocol: c.protocol, Requests: c.requests}}}
		if got := describeSamples(counters.advance(state, epoch.Add(time.Duration(i+1)*10*time.Second))); got != c.want {
			t.Errorf("%s: got %s, want %s", c.name, got, c.want)
		}
	}
}

// The first requests of a new proxy count, and so does a peak between two samples.
func TestRecorderKeepsWhatPrecedesASample(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		var state route.IngressState
		r := New(Config{Dir: dir, Logger: slog.Default(), Now: time.Now, Volumes: func() []cluster.Volume { return nil },
			Ingress: func(context.Context) (route.IngressState, bool) { return state, !state.Since.IsZero() }})
		time.Sleep(time.Hour)
		r.Record(t.Context(), nil)
		time.Sleep(20 * time.Second)
		state = route.IngressState{Since: time.Now(), Routes: []route.RouterState{
			{Name: "www", Origin: route.Origin{Namespace: "default", Job: "web"}, Requests: route.Requests{Total: 60}}}}
		time.Sleep(10 * time.Second)
		web := &cluster.Job{Namespace: "default", ID: "web"}
		r.Record(t.Context(), []work.UsageSample{{Job: web, Metric: cluster.MetricMemory, Peak: 512}, {Job: web, Metric: cluster.MetricMemory, Value: 8}})

		history, err := r.store.query(api.MetricsSelection{Namespace: "default", Jobs: []string{"web"},
			MetricsGrid: api.MetricsGrid{Start: time.Now().Truncate(time.Minute), Step: time.Minute, Points: 1}})
		if err != nil {
			t.Fatal(err)
		}
		got := map[cluster.Metric][2]float32{}
		for _, s := range history.Series {
			got[s.Metric] = [2]float32{s.Mean[0], s.Peak[0]}
		}
		if got[cluster.MetricRequests] != [2]float32{2, 2} || got[cluster.MetricMemory] != [2]float32{8, 512} {
			t.Errorf("means and peaks = %v, want 2 requests per second, and 8 bytes with a peak of 512", got)
		}
	})
}

func TestLocalVolumeIsWalkedHourly(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		var sizes volumeSizes
		volumes := []cluster.Volume{{ID: cluster.ID{1}, HostPath: dir}, {ID: cluster.ID{2}, HostPath: dir, Share: &cluster.Share{}}}
		sizes.samples(volumes)
		if err := os.WriteFile(filepath.Join(dir, "file"), []byte(strings.Repeat("data", 1<<12)), 0o600); err != nil {
			t.Fatal(err)
		}
		time.Sleep(59 * time.Minute)
		if got := sizes.samples(volumes); len(got) != 1 || got[0].value != 0 {
			t.Errorf("within the hour: %v, want only the local volume, and its cached size", got)
		}
		time.Sleep(time.Minute)
		if got := sizes.samples(volumes); got[0].value == 0 {
			t.Errorf("after an hour: %v, want the new size", got)
		}
	})
	if slow, slowest := walkInterval(9*time.Second, 2), walkInterval(time.Hour, 500); slow != 10*time.Hour || slowest != day {
		t.Errorf("intervals of slow walks = %v and %v, want 10 hours and a day", slow, slowest)
	}
}

// BenchmarkDay records days of 30 services with a route each, after 31 days that fill the archive.
func BenchmarkDay(b *testing.B) {
	var usage []work.UsageSample
	var state route.IngressState
	for i := range 31 {
		var job *cluster.Job
		if i > 0 {
			job = &cluster.Job{Namespace: "default", ID: fmt.Sprint("shop-service-", i), Meta: map[string]string{cluster.MetaComposeProject: "shop"}}
			state.Routes = append(state.Routes, route.RouterState{Name: job.ID, Protocol: route.HTTP, Origin: route.Origin{Namespace: "default", Job: job.ID}})
		}
		for _, metric := range []cluster.Metric{"cpu", "memory", "throttled", "read", "written", "received", "sent"} {
			usage = append(usage, work.UsageSample{Job: job, Metric: metric, Value: float64(i)})
		}
	}
	now := epoch
	r := New(Config{Dir: b.TempDir(), Logger: slog.Default(), Now: func() time.Time { return now }, Volumes: func() []cluster.Volume { return nil },
		Ingress: func(context.Context) (route.IngressState, bool) {
			for i := range state.Routes {
				state.Routes[i].Total++
			}
			return state, true
		}})
	recordDay := func() {
		for end := now.Add(day); now.Before(end); now = now.Add(30 * time.Second) {
			r.Record(b.Context(), usage)
		}
	}
	before := liveHeap()
	for range 31 {
		recordDay()
	}
	writtenBefore := blockWrites(b)
	for b.Loop() {
		recordDay()
	}
	b.ReportMetric((blockWrites(b)-writtenBefore)/float64(b.N)/1e6, "MB-written/day")
	b.ReportMetric((liveHeap()-before)/1e6, "MB-heap")
	files, _ := r.store.dir.list()
	size := 0.0
	for _, f := range files {
		size += float64(f.size)
	}
	b.ReportMetric(size/1e6, "MB-on-disk")
	start := time.Now()
	if _, err := r.store.query(api.MetricsSelection{MetricsGrid: api.MetricsGrid{Start: now.Add(-30 * day), Step: 4 * time.Hour, Points: 180}, Namespace: "default", Project: "shop"}); err != nil {
		b.Fatal(err)
	}
	b.ReportMetric(float64(time.Since(start).Milliseconds()), "ms/30-day-query")
}

func liveHeap() float64 {
	var stats runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&stats)
	return float64(stats.HeapAlloc)
}

// blockWrites returns the bytes that the process has caused to be written to block devices.
func blockWrites(b *testing.B) (bytes float64) {
	text, err := os.ReadFile("/proc/self/io")
	if err != nil {
		b.Skip("needs /proc/self/io")
	}
	_, value, _ := strings.Cut(string(text), "\nwrite_bytes:")
	fmt.Sscan(value, &bytes)
	return bytes
}
