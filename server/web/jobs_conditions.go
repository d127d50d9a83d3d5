// This file implements the cache of job conditions.

package web

import (
	"slices"
	"sync"
	"time"
	"weak"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project/syncjob"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/diagnosis"
	"github.com/cluster/cluster/server/state"
)

// conditionsTTL is how long conditions are cached for one snapshot. Some causes depend on elapsed
// time.
const conditionsTTL = time.Second

// jobConditions caches the conditions of jobs for one snapshot, because all open UI pages request
// them at once after a change. The cache is shared by all callers; ACL filtering happens elsewhere.
type jobConditions struct {
	snapshot *state.Snapshot
	now      time.Time

	mu        sync.Mutex      // guards what follows
	nodes     []*cluster.Node // loaded on first use
	nodesByID map[cluster.ID]*cluster.Node
	byJob     map[*cluster.Job]api.JobCondition
}

// conditionsCache holds the latest jobConditions by a weak pointer, so that an idle server keeps
// none.
type conditionsCache struct {
	mu     sync.Mutex // guards latest
	latest weak.Pointer[jobConditions]
}

// forSnapshot returns the conditions for sn, from the cache if they are fresh.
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

// conditionOf returns the condition of a job of the snapshot.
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
	e := diagnosis.Collect(c.snapshot, j, c.nodes, c.now)
	e.Node = func(id cluster.ID) *cluster.Node { return c.nodesByID[id] } // called once per allocation
	d := e.Diagnose()
	found := api.JobCondition{
		ID: j.ID, Namespace: j.Namespace, Name: j.Name, ParentID: j.ParentID, Type: j.Type, Status: j.Status, Version: j.Version, SubmitTime: j.SubmitTime,
		Project: syncjob.ProjectOf(j), Stop: j.Stop, Periodic: j.IsPeriodic(), Parameterized: j.IsParameterized(),
		Condition: d.Condition, Code: d.Code, Text: d.Text, Since: d.Since, Wanted: d.Wanted, Running: d.Running,
	}
	if j.ProjectName() != "" {
		found.DisplayName = j.DisplayName()
	}
	c.byJob[j] = found
	return found
}
