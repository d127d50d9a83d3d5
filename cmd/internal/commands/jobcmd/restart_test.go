package jobcmd

import (
	"bytes"
	"context"
	"errors"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/server/api"
)

// The command exits with the permission error and prints it once.
func TestRestartStopsOnPermissionDenied(t *testing.T) {
	s := newSession(t)
	if out, status := s.Run("job", "run", "../../../testdata/jobs/web.hcl"); status != exitcode.OK {
		t.Fatal(out)
	}
	s.Fake.Handlers[api.AllocRestart] = func(string, url.Values, []byte) (any, error) {
		return nil, cluster.Errorf(cluster.CodeForbidden, "Permission denied")
	}
	out, status := s.Run("job", "restart", "-batch-size", "100%", "web")
	if status != exitcode.Error || strings.Count(out, "Permission denied") != 1 || !strings.HasSuffix(out, ": Permission denied\n") {
		t.Errorf("got %d\n%s\nwant an error with one \"Permission denied\"", status, out)
	}
}

func TestBatchSizes(t *testing.T) {
	for _, c := range []struct {
		text        string
		total, want int // 0 means rejected
	}{
		{"1", 10, 1}, {"20", 10, 20}, {"25%", 10, 3}, {"1%", 10, 1}, {"100%", 7, 7}, {"50%", 1, 1},
		{"0", 1, 0}, {"-1", 1, 0}, {"0%", 1, 0}, {"101%", 1, 0}, {"many", 1, 0}, {"", 1, 0}, {"%", 1, 0},
	} {
		size, err := parseBatchSize(c.text)
		if (err != nil) != (c.want == 0) || err == nil && size(c.total) != c.want {
			t.Errorf("%q of %d: %v, want size %d (0 means an error)", c.text, c.total, err, c.want)
		}
	}
}

func TestRestartSelectsAllocations(t *testing.T) {
	alloc := func(group string, created uint64, status cluster.ClientStatus, tasks map[string]cluster.TaskPhase) api.AllocListStub {
		a := api.AllocListStub{AllocFields: api.AllocFields{TaskGroup: group, CreateIndex: created, ClientStatus: status, TaskStates: map[string]cluster.TaskStateView{}}}
		for name, state := range tasks {
			a.TaskStates[name] = cluster.TaskStateView{State: state}
		}
		return a
	}
	runs := map[string]cluster.TaskPhase{"main": cluster.TaskRunning, "init": cluster.TaskDead}
	stubs := []api.AllocListStub{
		alloc("web", 5, cluster.ClientRunning, runs), alloc("api", 9, cluster.ClientRunning, runs), alloc("web", 3, cluster.ClientRunning, runs),
		alloc("web", 1, cluster.ClientComplete, runs), alloc("api", 2, cluster.ClientPending, nil),
	}
	stopped := alloc("web", 4, cluster.ClientRunning, runs)
	stopped.DesiredStatus = cluster.DesiredStop
	stubs = append(stubs, stopped)
	for _, c := range []struct {
		r    api.Restart
		want []uint64 // create indexes
	}{
		{api.Restart{}, []uint64{9, 3, 5}},
		{api.Restart{Groups: []string{"web"}}, []uint64{3, 5}},
		{api.Restart{Tasks: []string{"main"}}, []uint64{9, 3, 5}},
		{api.Restart{Tasks: []string{"init"}}, nil}, // it is not running
		{api.Restart{Tasks: []string{"init"}, All: true}, []uint64{9, 3, 5}},
	} {
		var got []uint64
		for _, a := range c.r.Choose(stubs) {
			got = append(got, a.CreateIndex)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%+v: %v, want %v", c.r, got, c.want)
		}
	}
}

// cancelOnText cancels a context when a given text is written.
type cancelOnText struct {
	bytes.Buffer
	text string
	end  func()
}

func (c *cancelOnText) Write(b []byte) (int, error) {
	n, err := c.Buffer.Write(b)
	if strings.Contains(c.Buffer.String(), c.text) {
		c.end()
	}
	return n, err
}

func TestInterruptedRestartReportsProgress(t *testing.T) {
	s := newSession(t)
	s.Run("run", "-detach", "../../../testdata/jobs/web.hcl")
	s.Fake.Apply("settle")
	ctx, end := context.WithCancel(t.Context())
	defer end()
	out := &cancelOnText{text: "Waiting 1h", end: end}
	c := s.App(out, out).NewContext(ctx)
	client, err := api.New(api.Config{Address: s.Fake.Server.URL})
	if err != nil {
		t.Fatal(err)
	}
	var batches [][]api.AllocListStub
	for _, a := range s.Fake.Allocs {
		stub := api.StubOf(a)
		stub.TaskStates = nil // nothing to wait for
		batches = append(batches, []api.AllocListStub{stub})
	}
	err = restartBatches(c, client, restartOptions{batchWait: time.Hour}, batches)
	if exit, ok := errors.AsType[*cli.ExitStatus](err); !ok || exit.Status != exitcode.Interrupted || !strings.Contains(out.String(), "Restart interrupted after batch 1 of 2; the remaining allocations were not restarted") {
		t.Errorf("got %v\n%s\nwant an interrupt after batch 1 of 2", err, out)
	}
}
