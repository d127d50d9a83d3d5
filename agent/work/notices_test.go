package work

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/timeutil"
)

func TestNoticeThrottleDeliversNewestNotice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		delivered := make(chan string, 10)
		throttle := &noticeThrottle{deliver: func(text string) { delivered <- text }}
		expect := func(want ...string) {
			t.Helper()
			var got []string
			for len(delivered) > 0 {
				got = append(got, <-delivered)
			}
			if !slices.Equal(got, want) {
				t.Errorf("delivered %q, want %q", got, want)
			}
		}
		throttle.send("a")
		throttle.send("b")
		throttle.send("c")
		expect("a")
		sleep(noticeInterval)
		expect("c")
		throttle.send("d")
		expect()
		sleep(time.Minute)
		expect("d")
		throttle.send("e")
		throttle.send("f")
		throttle.close()
		throttle.send("g")
		sleep(time.Minute)
		expect("e", "f")
	})
}

// burstDriver reports three notices at once, and then takes a minute to start.
type burstDriver struct{ *testAgent }

func (d burstDriver) Start(ctx context.Context, t driver.Task, notice func(string)) error {
	driver.Warn(notice, "the directory is missing")
	notice("pulling 1 %")
	notice("unpacking")
	if !timeutil.Sleep(ctx, time.Minute) {
		return ctx.Err()
	}
	return d.testAgent.Start(ctx, t, notice)
}

func TestStartingTaskReportsNewestState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0, func(c *Config) { c.Drivers["fake"] = burstDriver{c.Control.(*testAgent)} })
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, withTemplate(cluster.Template{
			EmbeddedTmpl: `{{ with secret "kv/data/app" }}{{ .Data.data.password }}{{ end }}`, DestPath: "local/out"}), "web"), nil)
		sleep(100 * time.Millisecond)
		w.store(variableLookup("kv/app", map[string]string{"other": "1"}))
		sleep(10 * time.Second)
		events := w.alloc(a.ID).TaskStates[0].Events
		if last := events[len(events)-1].DisplayMessage(); last != "unpacking" {
			t.Errorf("the last event is %q, want the driver's newest notice", last)
		}
		if !slices.ContainsFunc(events, func(e cluster.TaskEvent) bool { return strings.Contains(e.DisplayMessage(), "starts without it") }) {
			t.Errorf("no event names the missing item: %s", eventTypes(w.alloc(a.ID).TaskStates[0]))
		}
		if !slices.ContainsFunc(events, func(e cluster.TaskEvent) bool { return e.DisplayMessage() == "warning: the directory is missing" }) {
			t.Error("progress replaced the driver's warning")
		}
		for _, e := range events {
			if strings.HasPrefix(e.DisplayMessage(), "waiting:") {
				t.Errorf("the outdated notice %q is still there", e.DisplayMessage())
			}
		}
		w.finish(n, a)
	})
}

func TestNoticeReplacesOnlyPreviousNotice(t *testing.T) {
	r := allocRecord{Alloc: testAlloc(1, cluster.JobTypeService, nil, "web"), Tasks: []taskRecord{{TaskState: cluster.TaskState{Name: "web"}}}}
	r = r.withNotice(0, "copying", "", 1).withDiskMigrated("has the data", 2).withNotice(0, "pulling 1 %", "copying", 3).withNotice(0, "pulling 2 %", "pulling 1 %", 4)
	var got []string
	for _, e := range r.Tasks[0].Events {
		got = append(got, e.DisplayMessage())
	}
	if want := []string{"copying", "has the data", "pulling 2 %"}; !slices.Equal(got, want) {
		t.Errorf("events: %q, want %q", got, want)
	}
}
