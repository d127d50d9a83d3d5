// This file defines the results of a search.

package logsearch

import (
	"cmp"
	"math"

	"github.com/cluster/cluster/cluster"
)

// Source is one log: a stream of a task of an allocation.
type Source struct {
	Job       string
	ParentJob string `json:",omitempty"` // of a launch
	Project   string `json:",omitempty"`
	// KubeObject is the workload of a job that runs Kubernetes manifests, such as "deployment/web".
	KubeObject string `json:",omitempty"`
	Group      string
	AllocID    cluster.ID
	AllocName  string
	Container  string `json:",omitempty"` // the task's name in its project, such as shop/web-2
	// Replica is the same for the allocations that replace each other, also across launches.
	Replica   string
	Task      string
	TaskIndex int    // its position in the group
	TaskCount int    // of the allocation
	Stream    string // "stdout" or "stderr"
	NodeID    cluster.ID
	NodeName  string
}

// Service returns the ID of the job, or for a launch that of its parent.
func (s *Source) Service() string { return cmp.Or(s.ParentJob, s.Job) }

// Line is a line of a log. The lines of one log share their Source, which must not be modified.
type Line struct {
	*Source
	Time int64  // when its first byte was written, by its node's clock; 0 if unknown
	Text string // without the newline; any bytes that the task wrote, so not always UTF-8
}

// SortKey orders the lines that the logs of a search yield next: oldest first, or with a Tail newest
// first. A line without a time stays beside the previous line of its log.
func (q Query) SortKey(time int64) int64 {
	switch {
	case time == 0:
		return math.MinInt64
	case q.Tail > 0:
		return -time
	}
	return time
}

// GapKind is why logs are missing from a result.
type GapKind string

// The kinds of gaps.
const (
	GapUnreachable GapKind = "unreachable" // the node is down, or did not respond completely
	GapOlderNode   GapKind = "older_node"  // the node's version cannot search; it serves single logs
	GapExpired     GapKind = "expired"     // the node has deleted lines up to Gap.Until
	GapUnreadable  GapKind = "unreadable"  // a file is damaged, or was deleted during the search
	GapDenied      GapKind = "denied"      // the caller may not read the logs of a job of the project
)

// Gap is a part of the selected logs that a search cannot show.
type Gap struct {
	Kind     GapKind
	NodeID   cluster.ID
	NodeName string
	Job      string `json:",omitempty"` // "" if it concerns all jobs
	Until    int64  `json:",omitempty"` // for GapExpired; 0 if unknown
	// Message tells a user all this in one line, without a capital or a full stop.
	Message string
}

// Position is where a search stopped reading a log, so that a client can follow it from there.
type Position struct {
	AllocID      cluster.ID
	Task, Stream string
	File         string // as in cluster.FileFrame
	Offset       int64  // in File
}

// TailCounter counts lines against a query's Tail.
type TailCounter struct {
	limit  int
	each   bool
	counts map[tailKey]int
}

type tailKey struct{ service, replica, task, stream string }

// NewTailCounter returns a counter without lines.
func NewTailCounter(q Query) *TailCounter {
	return &TailCounter{limit: q.Tail, each: q.TailEach, counts: map[tailKey]int{}}
}

func (c *TailCounter) key(s *Source) tailKey {
	if !c.each {
		return tailKey{}
	}
	return tailKey{s.Service(), s.Replica, s.Task, s.Stream}
}

// Add counts a line of the log, and reports whether it is within the limit.
func (c *TailCounter) Add(s *Source) bool {
	if c.limit == 0 {
		return true
	}
	key := c.key(s)
	c.counts[key]++
	return c.counts[key] <= c.limit
}

// IsFull reports whether no further line of the log is wanted.
func (c *TailCounter) IsFull(s *Source) bool { return c.limit > 0 && c.counts[c.key(s)] >= c.limit }

// IsDone reports whether no further line of any log is wanted.
func (c *TailCounter) IsDone() bool { return !c.each && c.IsFull(nil) }
