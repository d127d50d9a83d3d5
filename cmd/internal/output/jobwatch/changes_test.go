package jobwatch

import (
	"slices"
	"testing"

	"github.com/cluster/cluster/cluster"
)

// Every task exit is reported once, even if its time is earlier than that of a previous event.
func TestNewEvents(t *testing.T) {
	event := func(at int64, kind cluster.EventType) cluster.TaskEventView {
		return cluster.TaskEventView{Time: at, Type: kind.String()}
	}
	received, started := event(1, cluster.EventReceived), event(9, cluster.EventStarted)
	ended, again := event(7, cluster.EventTerminated), event(10, cluster.EventRestarting)
	for _, c := range []struct {
		name           string
		old, now, want []cluster.TaskEventView
	}{
		{"first poll", nil, []cluster.TaskEventView{received, started, ended}, []cluster.TaskEventView{ended}},
		{"exit before the start was recorded", []cluster.TaskEventView{received, started}, []cluster.TaskEventView{received, started, ended, again}, []cluster.TaskEventView{ended, again}},
		{"nothing new", []cluster.TaskEventView{started, ended}, []cluster.TaskEventView{started, ended}, nil},
		{"last known event was dropped", []cluster.TaskEventView{event(8, cluster.EventDriver)}, []cluster.TaskEventView{ended, again}, []cluster.TaskEventView{again}},
	} {
		got := newEvents(c.old, c.now)
		if !slices.EqualFunc(got, c.want, func(a, b cluster.TaskEventView) bool { return a.Time == b.Time && a.Type == b.Type }) {
			t.Errorf("%s: %v, want %v", c.name, got, c.want)
		}
	}
}
