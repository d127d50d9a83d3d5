package planner

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/scheduler/scaling"
	"github.com/cluster/cluster/server/state"
)

// scaledJob returns a job whose only group targets 70 % CPU usage.
func scaledJob(cooldown string) *cluster.Job {
	job := newJob("web", 1, 100)
	job.TaskGroups[0].Scaling = &cluster.ScalingPolicy{Enabled: true, Type: "horizontal", Min: new(int64(1)), Max: new(int64(5)), Policy: map[string]any{
		"cooldown": cooldown, "check": map[string]any{"cpu": map[string]any{"query": "avg_cpu-allocated", "strategy": map[string]any{"target-value": map[string]any{"target": 70.0}}}}}}
	return job
}

func (l *testState) autoscaling(config cluster.AutoscalingConfig) {
	l.t.Helper()
	swap, err := l.Snapshot().PutAutoscaling(config)
	if err != nil {
		l.t.Fatal(err)
	}
	l.apply(&state.SwapMeta{At: time.Now().UnixNano(), Swaps: []state.MetaSwap{swap}})
}

// Nothing happens until an operator enables autoscaling. The count then follows CPU usage, the
// reason is recorded on the job, and no event is repeated.
func TestGroupScalesWithResourceUsage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestState(t)
		l.apply(&state.RegisterNode{At: time.Now().UnixNano(), Node: newNode(nodeID, "one")})
		l.apply(&state.NodeStatus{At: time.Now().UnixNano(), ID: nodeID, Status: cluster.NodeStatusReady})
		l.register(scaledJob("1m"))
		for eval := range l.Snapshot().EvalsByJob("default", "web") {
			alloc := l.place("web", *eval)
			l.apply(&state.ReportAllocs{At: time.Now().UnixNano(), Updates: []cluster.AllocUpdate{{ID: alloc.ID, ClientStatus: cluster.ClientRunning}}})
		}
		var busy atomic.Int64
		var asked atomic.Int64
		busy.Store(140)
		p, _ := l.planner()
		p.config.Measure = func(context.Context, *cluster.Allocation) (use cluster.AllocResourceUsage, err error) {
			asked.Add(1)
			if busy.Load() < 0 {
				return use, errors.New("no path to node")
			}
			use.ResourceUsage.CpuStats.TotalTicks = float64(busy.Load())
			return use, nil
		}
		ctx, end := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- p.runAutoscaler(ctx) }()
		count := func(after time.Duration) int {
			synctest.Sleep(after)
			return l.Snapshot().Job("default", "web").TaskGroups[0].Count
		}
		events := func() []cluster.ScalingEvent { return l.Snapshot().ScalingEvents("default", "web")["app"] }

		if n := count(time.Hour); n != 1 || asked.Load() != 0 {
			t.Errorf("disabled: %d allocations, %d node queries; want 1, 0", n, asked.Load())
		}
		l.autoscaling(cluster.AutoscalingConfig{Enabled: true, DryRun: true})
		if n := count(time.Minute); n != 1 || len(events()) != 1 || !strings.Contains(events()[0].Message, "dry run: the count would become 2") {
			t.Errorf("dry run: %d allocations, %+v; want 1 and one dry-run event", n, events())
		}
		l.autoscaling(cluster.AutoscalingConfig{Enabled: true})
		if n := count(11 * time.Second); n != 2 {
			t.Errorf("busy: %d allocations, want 2", n)
		}
		if n := count(time.Hour); n != 2 || len(events()) != 2 || fmt.Sprint(events()[0].Meta["cpu"]) != "140" || !strings.Contains(events()[0].Message, `check "cpu": 140, with a target of 70`) {
			t.Errorf("after an hour: %d allocations, %+v; want 2 and a second event about cpu 140", n, events())
		}
		if looks := p.AutoscalerStatuses(); len(looks) != 1 || looks[0].Count != 2 || looks[0].Figures["cpu"] != 140 {
			t.Errorf("statuses = %+v, want count 2 and cpu 140", looks)
		}
		busy.Store(-1)
		if n := count(30 * time.Minute); n != 2 || len(events()) != 3 || !events()[0].Error || !strings.Contains(events()[0].Message, "no path to node") {
			t.Errorf("without a metric: %d allocations, %+v; want 2 and a third event with the error", n, events())
		}
		busy.Store(1)
		if n := count(30 * time.Second); n != 2 {
			t.Errorf("idle for a moment: %d allocations, want 2", n)
		}
		if n := count(time.Minute); n != 1 {
			t.Errorf("idle for longer: %d allocations, want 1", n)
		}
		end()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

// A second problem within the hour and recoveries are recorded too, but a flapping source does not
// fill the event list.
func TestScalingProblemsAreRecordedWithLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestState(t)
		l.apply(&state.RegisterNode{At: time.Now().UnixNano(), Node: newNode(nodeID, "one")})
		l.apply(&state.NodeStatus{At: time.Now().UnixNano(), ID: nodeID, Status: cluster.NodeStatusReady})
		l.register(scaledJob("1m"))
		for eval := range l.Snapshot().EvalsByJob("default", "web") {
			l.apply(&state.ReportAllocs{At: time.Now().UnixNano(), Updates: []cluster.AllocUpdate{{ID: l.place("web", *eval).ID, ClientStatus: cluster.ClientRunning}}})
		}
		<-time.After(time.Hour)
		l.autoscaling(cluster.AutoscalingConfig{Enabled: true})
		var panicValue atomic.Value
		var asked atomic.Int64
		panicValue.Store("")
		p, _ := l.planner()
		p.config.Measure = func(context.Context, *cluster.Allocation) (use cluster.AllocResourceUsage, err error) {
			if panicValue.Load() != "" {
				return use, fmt.Errorf("%s from port %d", panicValue.Load(), asked.Add(1))
			}
			use.ResourceUsage.CpuStats.TotalTicks = 70
			return use, nil
		}
		ctx, end := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- p.runAutoscaler(ctx) }()
		after := func(span time.Duration, what string) []cluster.ScalingEvent {
			panicValue.Store(what)
			<-time.After(span)
			synctest.Wait()
			return l.Snapshot().ScalingEvents("default", "web")["app"]
		}
		for i, what := range []string{"refused", "reset", "", "reset"} {
			if events := after(2*time.Minute, what); len(events) != i+1 || events[0].Error != (what != "") || !strings.Contains(events[0].Message, what) {
				t.Errorf("events after %q = %+v, want %d, the newest about it", what, events, i+1)
			}
		}
		for range 20 {
			after(time.Minute, "")
			if events := after(time.Minute, "reset"); len(events) > maxProblemEvents || !events[0].Error {
				t.Errorf("events while flapping = %+v, want at most %d, the newest an error", events, maxProblemEvents)
				break
			}
		}
		if events := after(time.Hour, ""); events[0].Error {
			t.Errorf("events an hour after the last failure = %+v, want a recovery", events)
		}
		end()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

// A quota, for example, can stay exhausted for hours.
func TestRejectedScalingIsRecordedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestState(t)
		job := scaledJob("1m")
		job.TaskGroups[0].Scaling.Policy["check"] = map[string]any{"three": map[string]any{"strategy": map[string]any{"fixed-value": map[string]any{"value": 3.0}}}}
		l.register(job)
		l.autoscaling(cluster.AutoscalingConfig{Enabled: true})
		p, log := l.planner()
		p.config.Apply = func(ctx context.Context, c state.Command) (state.Result, error) {
			if scaling, ok := c.(*state.ScaleJob); ok && scaling.Event.Count != nil {
				return state.Result{}, cluster.Errorf(cluster.CodeRejected, "too large for quota")
			}
			return l.Apply(ctx, c)
		}
		ctx, end := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- p.runAutoscaler(ctx) }()
		time.Sleep(90 * time.Minute)
		end()
		if err := <-done; err != nil {
			t.Error(err)
		}
		events := l.Snapshot().ScalingEvents("default", "web")["app"]
		if len(events) != 2 || !events[0].Error || !strings.Contains(events[0].Message, "cannot scale to 3: too large for quota") {
			t.Errorf("events after 90 minutes = %+v, want 2, the newest about the quota", events)
		}
		if n := strings.Count(log.String(), "cannot scale group"); n != 2 {
			t.Errorf("the failure was logged %d times, want 2", n)
		}
	})
}

func TestQueryExternalMetric(t *testing.T) {
	answers := map[string]string{
		"/plain": " 42\n", "/json": `{"messages": {"ready": 7, "text": "8.5"}, "queues": [{"length": 9}], "a.b": 10}`, "/word": "many", "/nan": "NaN",
		"/long": strings.Repeat("1", maxResponseBytes+1),
	}
	prometheus := map[string]string{
		"scalar(a)": `{"status":"success","data":{"resultType":"scalar","result":[1.5,"3.25"]}}`,
		"one":       `{"status":"success","data":{"resultType":"vector","result":[{"metric":{},"value":[1.5,"4"]}]}}`,
		"none":      `{"status":"success","data":{"resultType":"vector","result":[]}}`,
		"two":       `{"status":"success","data":{"resultType":"vector","result":[{"value":[1,"4"]},{"value":[1,"5"]}]}}`,
		"zero/zero": `{"status":"success","data":{"resultType":"scalar","result":[1.5,"NaN"]}}`,
		"range":     `{"status":"success","data":{"resultType":"matrix","result":[]}}`,
	}
	var here netip.AddrPort
	client := newMetricsClient(func(host string) []netip.AddrPort {
		if host != "queue.cluster.internal" {
			return nil
		}
		return []netip.AddrPort{here}
	})
	defer client.CloseIdleConnections()
	var asked atomic.Int64
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		asked.Add(1)
		if r.URL.Path == "/prom/api/v1/query" {
			fmt.Fprint(w, prometheus[r.URL.Query().Get("query")])
			return
		}
		if r.URL.Path == "/cut" {
			panic(http.ErrAbortHandler)
		}
		if r.URL.Path == "/elsewhere" {
			http.Redirect(w, r, "/plain", http.StatusFound)
			return
		}
		text, ok := answers[r.URL.Path]
		if !ok {
			http.Error(w, "no such queue", http.StatusNotFound)
			return
		}
		fmt.Fprint(w, text)
	}))
	defer server.Close()
	here = netip.MustParseAddrPort(server.Listener.Addr().String())
	for _, c := range []struct{ source, query, want string }{
		{"url", "/plain", "42"},
		{"url", "/json#messages.ready", "7"},
		{"url", "/json#messages.text", "8.5"},
		{"url", "/json#queues.0.length", "9"},
		{"url", "/json#/a.b", "10"},
		{"url", "/json#messages.gone", `no value at "messages.gone"`},
		{"url", "/json#queues.1", `no value at "queues.1"`},
		{"url", "/json", "is not a number"},
		{"url", "/plain#a", `no value at "a"`},
		{"url", "/word", `"many" is not a number`},
		{"url", "/nan", "is not a number"},
		{"url", "/long", "exceeds the limit of 1 MB"},
		{"url", "/elsewhere", "redirects are not followed"},
		{"url", "/gone", "404 Not Found: no such queue"},
		{"url", "http://queue.cluster.internal/plain", "42"},
		{"url", fmt.Sprintf("http://queue.cluster.internal:%d/plain", here.Port()), "42"},
		{"prometheus", "scalar(a)", "3.25"},
		{"prometheus", "one", "4"},
		{"prometheus", "none", "returned 0 values"},
		{"prometheus", "two", "returned 2 values"},
		{"prometheus", "zero/zero", "is not a number"},
		{"prometheus", "range", "expected a single value"},
	} {
		query := c.query
		if strings.HasPrefix(query, "/") {
			query = server.URL + query
		}
		var metric scaling.Metric
		var err error
		if c.source == "url" {
			metric.Value, err = queryURL(t.Context(), client, query)
		} else {
			metric, err = (&prometheusClient{plain: client}).query(t.Context(), server.URL+"/prom/", query)
		}
		if got := fmt.Sprint(metric.Value); err == nil && got != c.want || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s %s: %v, %v; want %s", c.source, c.query, metric.Value, err, c.want)
		}
	}
	if n := asked.Load(); n != 22 {
		t.Errorf("got %d queries, want 22", n)
	}
	for _, query := range []string{strings.Replace(server.URL, "//", "//ann:secret@", 1) + "/cut?token=secret", "http://a/\x7f?token=secret"} {
		if _, err := queryURL(t.Context(), client, query); err == nil || strings.Contains(err.Error(), "secret") {
			t.Errorf("%q: %v, want an error without the secret", query, err)
		}
	}
}

func TestScalingEventFromTheFutureStartsNoCooldown(t *testing.T) {
	l := newTestState(t)
	l.register(newJob("web", 1, 100))
	job, at, count := l.Snapshot().Job("default", "web"), time.Now(), int64(2)
	l.apply(&state.ScaleJob{At: at.UnixNano(), Namespace: "default", ID: "web", Group: "app", JobModifyIndex: job.JobModifyIndex, Event: cluster.ScalingEvent{Count: &count}})
	for now, want := range map[time.Time]time.Time{at: at, at.AddDate(-1, 0, 0): {}} {
		if got := lastScaledAt(l.Snapshot(), job, &job.TaskGroups[0], now); !got.Equal(want) {
			t.Errorf("at %v: lastScaledAt = %v, want %v", now, got, want)
		}
	}
}

func TestScalingScheduleWaitsWhileTheClockIsBehind(t *testing.T) {
	l := newTestState(t)
	job := scaledJob("1m")
	job.TaskGroups[0].Scaling.Min = new(int64(2))
	job.TaskGroups[0].Count = 2
	job.TaskGroups[0].Scaling.Policy = map[string]any{"check": map[string]any{"day": map[string]any{
		"schedule": map[string]any{"start": "* * * * *", "duration": "1h"},
		"strategy": map[string]any{"fixed-value": map[string]any{"value": 4.0}}}}}
	l.register(job)
	rules, _ := job.TaskGroups[0].Scaling.Rules()
	p, _ := l.planner()
	clock, set := pastClock(t)
	p.config.Clock = clock
	for _, want := range []int{2, 4} {
		p.evaluateGroup(t.Context(), cluster.AutoscalingConfig{Enabled: true}, &scaledGroup{groupKey: groupKey{job.Key(), "app"}, rules: rules})
		if got := l.Snapshot().Job("default", "web").TaskGroups[0].Count; got != want {
			t.Errorf("clock behind: %t; count = %d, want %d", clock.IsBehind(), got, want)
		}
		set()
	}
}
