// This file estimates the disk's fsync time from the log's own commits.

package raftstore

import (
	"slices"
	"sync"
	"time"
)

const (
	fsyncsPerCommit = 2
	// latencyTTL is how long a commit counts, because an idle server makes no new ones.
	latencyTTL = 10 * time.Minute
)

// commitTimes holds the latest commits. It is safe for concurrent use.
type commitTimes struct {
	mu      sync.Mutex
	next    int
	commits [5]struct{ start, end time.Time }
}

func (c *commitTimes) add(start, end time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.commits[c.next].start, c.commits[c.next].end = start, end
	c.next = (c.next + 1) % len(c.commits)
}

// median counts missing and expired commits as instant.
func (c *commitTimes) median(now time.Time) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	took := make([]time.Duration, len(c.commits))
	for i, commit := range c.commits {
		if now.Sub(commit.end) < latencyTTL {
			took[i] = commit.end.Sub(commit.start)
		}
	}
	slices.Sort(took)
	return took[len(took)/2]
}

// FsyncTime returns how long an fsync has typically taken of late, or 0 if there were too few.
func (l *LogStore) FsyncTime() time.Duration {
	return l.commitTimes.median(time.Now()) / fsyncsPerCommit
}
