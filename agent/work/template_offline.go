// This file tracks tasks whose templates wait for an unreachable server.

package work

import (
	"fmt"
	"maps"
	"slices"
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
