// This file schedules the polls of repositories and the checks of images. The schedule is only in the
// leader's memory.

package projects

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"maps"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/registries"
	"github.com/cluster/cluster/server/state"
)

// CheckKind is what a check looks at.
type CheckKind int

// The kinds of checks.
const (
	CheckRepository CheckKind = iota
	CheckImages
)

// CheckKinds returns the checks that the project's settings ask for. p can be nil.
func (p *Project) CheckKinds() (kinds []CheckKind) {
	if p.Source() == api.SourceGit {
		kinds = append(kinds, CheckRepository)
	}
	if p != nil && p.Settings != nil && p.Settings.Images.Mode != "" {
		kinds = append(kinds, CheckImages)
	}
	return kinds
}

// maxConcurrent limits the checks of each kind. Image checks take turns, so that they share results.
var maxConcurrent = [...]int{CheckRepository: 16, CheckImages: 1}

const (
	// minCheckGap is the least time between two checks of a project, however many webhooks arrive.
	minCheckGap = 500 * time.Millisecond
	// firstImageCheckDelay keeps frequent elections from using up a registry's rate limit.
	firstImageCheckDelay = time.Minute
	maxRetryAfter        = 24 * time.Hour
	nodeCallTimeout      = time.Minute
)

type checkKey struct {
	Key
	kind CheckKind
}

// check is the schedule of one kind of check for one project.
type check struct {
	basis          [3]uint64 // what it was scheduled for; a change makes it due
	due, notBefore time.Time
	running        bool
	requested      chan struct{} // closed when a check that started after the request has ended; nil without one
	lastSuccess    time.Time
}

// Checks is the schedule of all checks. The zero value is ready to use, and it is safe for concurrent use.
type Checks struct {
	mu      sync.Mutex // guards what follows
	all     map[checkKey]*check
	started bool // the leader's loop has seen the projects once
	notify  func()
}

func (c *Checks) entryLocked(key checkKey) *check {
	if c.all == nil {
		c.all = map[checkKey]*check{}
	}
	if c.all[key] == nil {
		c.all[key] = new(check)
	}
	return c.all[key]
}

// Request makes a check due. The channel is closed when it has ended, or is not going to happen.
func (c *Checks) Request(key Key, kind CheckKind) <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	entry := c.entryLocked(checkKey{key, kind})
	if entry.requested == nil {
		entry.requested = make(chan struct{})
	}
	if c.notify != nil {
		c.notify()
	}
	return entry.requested
}

// LastSuccess returns the time of the last successful check by this leader, or zero.
func (c *Checks) LastSuccess(key Key, kind CheckKind) time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return cmp.Or(c.all[checkKey{key, kind}], new(check)).lastSuccess
}

// onChange sets the function that is called when a check may have become due. It must not block.
func (c *Checks) onChange(notify func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.notify = notify
}

func (c *Checks) forget() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, entry := range c.all {
		entry.release()
	}
	c.all, c.started, c.notify = nil, false, nil
}

func (c *check) release() {
	if c.requested != nil {
		close(c.requested)
		c.requested = nil
	}
}

// dueCheck is a check that has been started.
type dueCheck struct {
	project     *Project
	kind        CheckKind
	requested   chan struct{}
	changed     bool // its basis is new
	lastSuccess time.Time
}

// checkResult is how a check has ended.
type checkResult struct {
	succeeded  bool
	interval   time.Duration
	retryAfter time.Duration
}

// takeDue marks the due checks as running. wake is when the next one is due, or zero.
func (c *Checks) takeDue(sn *state.Snapshot, projects []*Project, now time.Time) (due []dueCheck, wake time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	var running [len(maxConcurrent)]int
	for key, entry := range c.all {
		if entry.running {
			running[key.kind]++
		}
	}
	wanted := map[checkKey]bool{}
	consider := func(p *Project, kind CheckKind) {
		basis := [3]uint64{p.Version}
		if kind == CheckImages {
			basis[1], basis[2] = sn.MetaIndex(historyKey(p.Key)), uint64(registries.LastLogin(sn, p.Namespace).UnixMicro())
		}
		entry := c.entryLocked(checkKey{p.Key, kind})
		wanted[checkKey{p.Key, kind}] = true
		if !c.started && kind == CheckImages {
			entry.basis, entry.due = basis, now.Add(firstImageCheckDelay)
		}
		at := entry.due
		if entry.requested != nil || entry.basis != basis || at.Before(entry.notBefore) {
			at = entry.notBefore
		}
		switch {
		case entry.running || running[kind] == maxConcurrent[kind]: // the end of a check wakes the loop
		case at.After(now):
			wake = earliest(wake, at)
		default:
			due = append(due, dueCheck{p, kind, entry.requested, entry.basis != basis, entry.lastSuccess})
			entry.basis, entry.running, entry.requested = basis, true, nil
			running[kind]++
		}
	}
	for _, p := range projects {
		for _, kind := range p.CheckKinds() {
			consider(p, kind)
		}
	}
	maps.DeleteFunc(c.all, func(key checkKey, entry *check) bool {
		// A request can be for settings that are newer than sn. Their change wakes the loop again.
		if gone := !wanted[key] && !entry.running; gone && (entry.requested == nil || entry.basis != [3]uint64{}) {
			entry.release()
			return true
		}
		return false
	})
	c.started = true
	return due, wake
}

func (c *Checks) finish(d dueCheck, result checkResult, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	entry := c.entryLocked(checkKey{d.project.Key, d.kind})
	entry.running, entry.due = false, now.Add(result.interval)
	entry.notBefore = now.Add(min(max(result.retryAfter, minCheckGap), maxRetryAfter))
	if result.succeeded {
		entry.lastSuccess = now
	}
	if d.requested != nil {
		close(d.requested)
	}
	if c.notify != nil {
		c.notify()
	}
}

// startChecks starts the due checks, and returns when the next one is due.
func (c *controller) startChecks(ctx context.Context, sn *state.Snapshot, projects []*Project, now time.Time) time.Time {
	due, wake := c.Checks.takeDue(sn, projects, now)
	for _, d := range due {
		run := c.poll
		if d.kind == CheckImages {
			run = c.checkImages
		}
		c.workers.Go(func() {
			result := run(ctx, d)
			c.Checks.finish(d, result, time.Now())
		})
	}
	return wake
}

// store commits the result of a check, unless the project's settings have changed since it started.
func (c *controller) store(ctx context.Context, d dueCheck, change func(*Edit)) {
	for ctx.Err() == nil {
		err := c.commit(ctx, c.Store.Snapshot(), d.project.Key, func(e *Edit) {
			if e.Settings != nil && e.Version == d.project.Version {
				change(e)
			}
		})
		if cluster.CodeOf(err) != cluster.CodeConflict {
			if err != nil && ctx.Err() == nil {
				c.Logger.Warn("cannot store the result of a project's check; the next check repeats it", "namespace", d.project.Namespace, "project", d.project.Name, "err", err)
			}
			return
		}
	}
}

// callNode sends a request to one of the nodes. It prefers the same one for the same subject, and tries
// another if that does not respond.
func (c *controller) callNode(ctx context.Context, nodes []*cluster.Node, subject string, route api.Route, in, out any) error {
	const attempts = 3
	body, err := json.Marshal(in)
	if err != nil {
		return err
	}
	first := int(crc32.ChecksumIEEE([]byte(subject)) % uint32(len(nodes)))
	for i := range min(attempts, len(nodes)) {
		n := nodes[(first+i)%len(nodes)]
		callCtx, cancel := context.WithTimeout(ctx, nodeCallTimeout)
		err = c.CallNode(callCtx, n.ID, route.Method, route.Path, body, out)
		if cancel(); err == nil {
			break
		}
		err = fmt.Errorf("node %s: %w", n.Name, err)
	}
	return err
}
