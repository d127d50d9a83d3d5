// This file tracks tasks whose templates wait for an unreachable server.

package work

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
)

// serverWait is how long a starting task waits for a server before it uses the lookups cached on
// disk. They may be days old, so a current answer is worth this delay.
const serverWait = 5 * time.Second

// offlineTasks lists the tasks that cannot start because no server answers. The zero value is
// empty, and the methods may be called concurrently.
type offlineTasks struct {
	mu       sync.Mutex
	messages map[offlineTask]string
}

type offlineTask struct {
	alloc cluster.ID
	name  string
}

// set records what a task needs, and reports whether that changed.
func (o *offlineTasks) set(a *cluster.Allocation, task, needs string) bool {
	line := fmt.Sprintf("Task %q of job %q (allocation %s) cannot start on this node until a server provides %s.", task, a.JobID(), a.ID.Short(), needs)
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.messages == nil {
		o.messages = map[offlineTask]string{}
	}
	key := offlineTask{a.ID, task}
	changed := o.messages[key] != line
	o.messages[key] = line
	return changed
}

func (o *offlineTasks) clear(alloc cluster.ID, task string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	delete(o.messages, offlineTask{alloc, task})
}

// WaitingForServers returns one sentence for each task that cannot start because no server is
// reachable. The sentences name variables but contain no values.
func (n *Node) WaitingForServers() []string {
	n.offline.mu.Lock()
	defer n.offline.mu.Unlock()
	return slices.Sorted(maps.Values(n.offline.messages))
}

// describePending lists the lookups that have no answer yet.
func (r *renderResult) describePending() string {
	const listed = 5
	var names []string
	for _, q := range r.lookups {
		if r.results[q] == nil {
			names = append(names, describeLookup(q))
		}
	}
	slices.Sort(names)
	names = slices.Compact(names)
	if len(names) > listed {
		names = append(names[:listed], fmt.Sprintf("and %d more", len(names)-listed))
	}
	return strings.Join(names, ", ")
}

func describeLookup(q cluster.Lookup) string {
	switch q.Kind {
	case cluster.LookupVariables, cluster.LookupPaths:
		return fmt.Sprintf("the variables under %q", q.Name)
	case cluster.LookupServices:
		return "the list of services"
	case cluster.LookupNodes:
		return "the list of nodes"
	case cluster.LookupIdentity:
		return fmt.Sprintf("a token for identity %q", q.Name)
	}
	return fmt.Sprintf("%s %q", q.Kind, q.Name)
}
