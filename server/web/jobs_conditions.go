package web

import (
	"slices"
	"sync"
	"time"
	"weak"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// conditionsTTL is for how long an answer about one state counts: some causes are seen by the time that has passed.
const conditionsTTL = time.Second

// jobConditions are how the jobs are by one state, whoever asks: when something happens, all open pages ask at once. What is shown to whom is decided elsewhere.
type jobConditions struct {
	snapshot *state.Snapshot
	now      time.Time

	mu        sync.Mutex      // guards what follows
	nodes     []*cluster.Node // of the state, once a job was looked at
	nodesByID map[cluster.ID]*cluster.Node
	byJob     map[*cluster.Job]api.JobCondition
}

// conditionsCache has those that were asked for last, for as long as somebody uses them or memory is not needed: a node that nobody looks at keeps none.
type conditionsCache struct {
	mu     sync.Mutex // guards at
	latest weak.Pointer[jobConditions]
}

// forSnapshot are the conditions by this state.
func (c *conditionsCache) forSnapshot(sn *state.Snapshot) *jobConditions {
	c.mu.Lock()
	defer c.mu.Unlock()
	if conditions := c.latest.Value(); conditions != nil && conditions.snapshot == sn && time.Since(conditions.now) < conditionsTTL {
		return conditions
	}
	conditions := &jobConditions{snapshot: sn, now: time.Now(), byJob: map[*cluster.Job]api.JobCondition{}}
	c.latest = weak.Make(conditions)
	return conditions
}

// conditionOf is how the job of that state is.
func (c *jobConditions) conditionOf(j *cluster.Job) api.JobCondition {
	c.mu.Lock()
	defer c.mu.Unlock()
	if found, ok := c.byJob[j]; ok {
		return found
	}
	if c.nodesByID == nil {
		c.nodes = slices.Collect(c.snapshot.Nodes())
		c.nodesByID = make(map[cluster.ID]*cluster.Node, len(c.nodes))
		for _, node := range c.nodes {
			c.nodesByID[node.ID] = node
		}
	}
	e := collectEvidence(c.snapshot, j, c.nodes, c.now)
	e.Node = func(id cluster.ID) *cluster.Node { return c.nodesByID[id] } // each instance asks for its own
	d := e.Diagnose()
	found := api.JobCondition{
		ID: j.ID, Namespace: j.Namespace, Name: j.Name, ParentID: j.ParentID, Type: j.Type, Status: j.Status, Version: j.Version, SubmitTime: j.SubmitTime,
		Stop: j.Stop, Periodic: j.IsPeriodic(), Parameterized: j.IsParameterized(),
		Condition: d.Condition, Code: d.Code, Text: d.Text, Since: d.Since, Wanted: d.Wanted, Running: d.Running,
	}
	c.byJob[j] = found
	return found
}
