package work

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// syslogDriver starts tasks with the log driver syslog.
type syslogDriver struct {
	driver.Driver
	socket string
}

func (d syslogDriver) Start(ctx context.Context, t driver.Task, notice func(string)) error {
	t.SetLogTarget(driver.LogTarget{Type: "syslog", Options: map[string]string{"syslog-address": "unix://" + d.socket}})
	return d.Driver.Start(ctx, t, notice)
}

func TestLogDriverContinuesAfterAgentRestartAndDoesNotPreventGC(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0, func(config *Config) {
			config.Drivers["fake"] = syslogDriver{config.Drivers["fake"], filepath.Join(w.dir, "absent")}
		})
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, nil, "work"), nil)
		sleep(time.Second)
		n.stop()
		n = w.start(0)
		defer n.stop()
		writeStdout(t, n.node, a.ID, "one\n")
		sleep(time.Minute)
		events := n.node.runner(a.ID).record().Tasks[0].Events
		if !slices.ContainsFunc(events, func(e cluster.TaskEvent) bool {
			return e.Details != nil && strings.Contains(e.Details.Message, "syslog: cannot send output")
		}) {
			t.Errorf("got events %+v, want one about the absent receiver", events)
		}
		w.putAlloc(a, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
		sleep(time.Second)
		w.forget(a.ID)
		sleep(time.Minute)
		if state, err := os.ReadDir(n.node.logDriverDir()); err != nil || len(state) > 0 || n.node.runner(a.ID) != nil {
			t.Errorf("the allocation or its forwarder's state remains: %v, %v", state, err)
		}
	})
}
