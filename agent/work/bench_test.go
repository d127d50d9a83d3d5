package work

import (
	"context"
	"errors"
	"io"
	"runtime"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// benchServers is a ServerClient that returns the assignments that a benchmark sends it.
type benchServers struct {
	give chan Assignments
}

func (s *benchServers) Register(context.Context, *cluster.Node) error { return nil }

func (s *benchServers) Heartbeat(context.Context, cluster.ID) (NodeStatus, error) {
	return NodeStatus{Status: cluster.NodeStatusReady, Leader: true}, nil
}

func (s *benchServers) Lookups(ctx context.Context, _ cluster.ID, _, _ uint64, _ []cluster.TaskLookups) (LookupResults, error) {
	<-ctx.Done()
	return LookupResults{}, ctx.Err()
}

func (s *benchServers) Turn(context.Context, cluster.ID, cluster.ID, func(string)) error { return nil }
func (s *benchServers) Forebears(context.Context, cluster.ID, cluster.ID, uint64) ([]cluster.PreviousAlloc, uint64, error) {
	return nil, 1, nil
}
func (s *benchServers) Heritage(context.Context, cluster.ID) (io.ReadCloser, error) {
	return nil, errors.ErrUnsupported
}

func (s *benchServers) Allocations(ctx context.Context, _ cluster.ID, _, _ uint64) (Assignments, error) {
	select {
	case a := <-s.give:
		return a, nil
	case <-ctx.Done():
		return Assignments{}, ctx.Err()
	}
}

func (s *benchServers) Report(context.Context, cluster.ID, []cluster.AllocUpdate) error { return nil }

// benchDriver reports when Start is called.
type benchDriver struct {
	missingDriver
	started chan time.Time
}

func (d *benchDriver) Start(context.Context, driver.Task, func(string)) error {
	d.started <- time.Now()
	return nil
}

func (d *benchDriver) Wait(ctx context.Context, _ string) (driver.Exit, error) {
	<-ctx.Done()
	return driver.Exit{}, ctx.Err()
}

// BenchmarkStart measures the time from an assignment to the driver's Start, on a real disk, and
// what an idle allocation of one task costs in memory.
func BenchmarkStart(b *testing.B) {
	control := &benchServers{give: make(chan Assignments)}
	fake := &benchDriver{started: make(chan time.Time, 1)}
	start := time.Now()
	n, err := Open(Config{Dir: b.TempDir(), AllocDir: b.TempDir(), Control: control, Drivers: map[string]driver.Driver{"fake": fake}})
	if err != nil {
		b.Fatal(err)
	}
	opened := time.Since(start)
	ctx, cancel := context.WithCancel(b.Context())
	done := make(chan struct{})
	go func() { defer close(done); n.Run(ctx) }()
	defer func() { cancel(); <-done }()
	var before, after runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&before)
	var elapsed time.Duration
	var ids []cluster.ID
	for i := 0; b.Loop(); i++ {
		a := testAlloc(1, cluster.JobTypeService, nil, "web")
		a.ID = cluster.IDFrom([16]byte{1}, uint32(i))
		ids = append(ids, a.ID)
		start := time.Now()
		control.give <- Assignments{Index: uint64(i + 1), IDs: ids, Changed: []*cluster.Allocation{a}}
		elapsed += (<-fake.started).Sub(start)
	}
	runtime.GC()
	runtime.ReadMemStats(&after)
	b.ReportMetric(float64(opened.Microseconds())/1000, "ms/open")
	b.ReportMetric(float64(elapsed.Microseconds())/1000/float64(len(ids)), "ms/start")
	b.ReportMetric(float64(after.HeapAlloc+after.StackInuse-before.HeapAlloc-before.StackInuse)/float64(len(ids)), "B/alloc")
}
