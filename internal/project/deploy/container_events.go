// This file follows what happens to a project's containers.

package deploy

import (
	"strconv"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
)

// ContainerEvent is an event of a container, in Docker's terms. Its JSON is printed by `compose events`.
type ContainerEvent struct {
	Action     string            `json:"action"`
	Attributes map[string]string `json:"attributes"`
	AllocID    cluster.ID        `json:"id"`
	Service    string            `json:"service"`
	Time       time.Time         `json:"time"`
	Type       string            `json:"type"` // always "container"
}

// eventActions has Docker's names for the task events that it also reports.
var eventActions = map[cluster.EventType]string{
	cluster.EventReceived: "create", cluster.EventStarted: "start", cluster.EventTerminated: "die", cluster.EventKilling: "kill",
	cluster.EventSignaling: "kill", cluster.EventKilled: "stop", cluster.EventRestartSignaled: "restart",
}

// EventFeed turns successive lists of a project's allocations into events. The zero value has seen none.
type EventFeed struct{ seen map[eventKey]bool }

type eventKey struct {
	alloc      cluster.ID
	task, kind string
	at         int64
}

// Next returns the events that the previous list did not have, in time order. Nodes keep only the
// latest events of each task.
func (f *EventFeed) Next(project string, allocs []api.AllocListStub) (all []ContainerEvent) {
	seen := map[eventKey]bool{}
	for _, a := range allocs {
		for service, state := range a.TaskStates {
			for _, e := range state.Events {
				key, action := eventKey{a.ID, service, e.Type, e.Time}, eventActions[cluster.ParseEventType(e.Type)]
				if seen[key] = true; f.seen[key] || action == "" {
					continue
				}
				attributes := map[string]string{"name": NewContainer(project, a, service, nil).Name, "node": a.NodeName}
				event := ContainerEvent{action, attributes, a.ID, service, time.Unix(0, e.Time), "container"}
				if code, exited := exitCodeOf(e); exited {
					if attributes["exitCode"] = strconv.Itoa(code); e.Facts.OOMKilled {
						all = append(all, ContainerEvent{"oom", attributes, a.ID, service, event.Time, event.Type})
					}
				}
				all = append(all, event)
			}
		}
	}
	f.seen = seen
	lists.SortStable(all, func(a, b ContainerEvent) int { return a.Time.Compare(b.Time) })
	return all
}
