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

// burstDriver reports two notices at once, and then takes a minute to start.
type burstDriver struct{ *incarnation }

func (d burstDriver) Start(ctx context.Context, t driver.Task, notice func(string)) error {
	notice("pulling 1 %")
	notice("unpacking")
	if !rest(ctx, time.Minute) {
		return ctx.Err()
	}
	return d.incarnation.Start(ctx, t, notice)
}

func TestStartingTaskReportsNewestState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		n := w.start(0, func(c *Config) { c.Drivers["fake"] = burstDriver{c.Control.(*incarnation)} })
		a := w.change(testAlloc(1, cluster.JobTypeService, templated(cluster.Template{
			EmbeddedTmpl: `{{ with secret "kv/data/app" }}{{ .Data.data.password }}{{ end }}`, DestPath: "local/out"}), "web"), nil)
		sleep(100 * time.Millisecond)
		w.store(secretOf("kv/app", map[string]string{"other": "1"}))
		sleep(10 * time.Second)
		events := w.alloc(a.ID).TaskStates[0].Events
		if last := events[len(events)-1].DisplayMessage(); last != "unpacking" {
			t.Errorf("the last event is %q, want the driver's newest notice", last)
		}
		if !slices.ContainsFunc(events, func(e cluster.TaskEvent) bool { return strings.Contains(e.DisplayMessage(), "starts without it") }) {
			t.Errorf("no event names the missing item: %s", diary(w.alloc(a.ID).TaskStates[0]))
		}
		for _, e := range events {
			if strings.HasPrefix(e.DisplayMessage(), "waiting:") {
				t.Errorf("the outdated notice %q is still there", e.DisplayMessage())
			}
		}
		w.finish(n, a)
	})
}

func TestNoticeReplacesOnlyTheNoticeBefore(t *testing.T) {
	r := record{Alloc: testAlloc(1, cluster.JobTypeService, nil, "web"), Tasks: []taskRecord{{TaskState: cluster.TaskState{Name: "web"}}}}
	r = r.noticed(0, "copying", "", 1).inherited("has the data", 2).noticed(0, "pulling 1 %", "copying", 3).noticed(0, "pulling 2 %", "pulling 1 %", 4)
	var got []string
	for _, e := range r.Tasks[0].Events {
		got = append(got, e.DisplayMessage())
	}
	if want := []string{"copying", "has the data", "pulling 2 %"}; !slices.Equal(got, want) {
		t.Errorf("events: %q, want %q", got, want)
	}
}
