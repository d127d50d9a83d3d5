// This file searches the logs of a node. A heap merges files, blocks and lines by time. Files and
// blocks enter it with the bound of their span, and are read only when that comes up.

package logstore

import (
	"cmp"
	"container/heap"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver/logindex"
	"github.com/cluster/cluster/internal/text/linegrep"
	"github.com/cluster/cluster/internal/text/logsearch"
	"github.com/cluster/cluster/internal/text/wildcard"
)

// maxReaders is how many searches read and filter a block at once, which limits the cores that they
// take from tasks. They take turns by block, so a search whose client has paused holds up no other.
const maxReaders = 2

// Search is a query with its scope on a node.
type Search struct {
	logsearch.Query
	Namespace string
	MinIndex  uint64 // allocations with a lower CreateIndex are left out
	NodeName  string // for messages
	// Denied has patterns of jobs whose logs are not read. A policy can deny single launches of a job,
	// and the result must not depend on their lines.
	Denied []string
}

// Denies reports whether the job matches a pattern of Denied.
func (s Search) Denies(job string) bool {
	return slices.ContainsFunc(s.Denied, func(pattern string) bool { return wildcard.Match(pattern, job) })
}

// Covers reports whether the search can select a log of the allocation.
func (s Search) Covers(a *Alloc) bool {
	return a.Namespace == s.Namespace && a.CreateIndex >= s.MinIndex && s.Selects(a.SourceOf(s.Task, s.Stream))
}

func (s Search) coversService(v *service) bool {
	return v.key.Namespace == s.Namespace && v.createIndex >= s.MinIndex && (s.Project == "" || s.Project == v.key.Project) &&
		(len(s.Jobs) == 0 || slices.ContainsFunc(s.Jobs, v.key.mayHave))
}

// Services returns the IDs of the jobs that the search can select, and that the archive has or had
// logs of.
func (a *Archive) Services(s Search) (jobs []string, err error) {
	all, err := a.list()
	for i := range all {
		if s.coversService(&all[i]) {
			jobs = append(jobs, all[i].key.Job)
		}
	}
	return jobs, err
}

// Search writes the selected lines of the archive and of the given allocations, and the gaps in them.
// The allocations must have been listed before the call. Then one that is being archived is found once.
func (a *Archive) Search(ctx context.Context, s Search, live []*Alloc, out *logsearch.Writer) error {
	matcher, err := linegrep.Compile(s.Grep)
	if err != nil {
		return err
	}
	m := &merger{Search: s, matcher: matcher, readers: a.readers, out: out, tail: logsearch.NewTailCounter(s.Query)}
	defer m.reader.Close()
	m.isOfLiveAlloc = slices.ContainsFunc(live, func(alloc *Alloc) bool { return alloc.ID() == s.Alloc })
	if a.config.isOff() && !m.isOfLiveAlloc {
		m.gap(logsearch.Gap{Kind: logsearch.GapExpired}, "keeps no logs of garbage-collected allocations, because its log archive is turned off")
	}
	all, err := a.list()
	if err != nil {
		m.unreadable("", err)
	}
	unarchived := map[cluster.ID]*Alloc{}
	for _, alloc := range live {
		unarchived[alloc.ID()] = alloc
	}
	for i := range all {
		if s.coversService(&all[i]) {
			m.addService(&all[i], unarchived)
		} else if all[i].loadErr != nil {
			m.unreadable("", all[i].loadErr)
		}
	}
	for _, alloc := range unarchived {
		m.addAlloc(alloc, 0)
	}
	return m.run(ctx)
}

// cursor is a position in a log, or a file that has not been opened.
type cursor struct {
	key   int64 // the sort key of its next line, or a lower bound of it
	alloc cluster.ID
	part  int

	path, job string // of a file

	source *logsearch.Source // nil for a file
	log    Log
	unread int              // the number of blocks that remain
	lines  []logsearch.Line // what remains of the current block, in the order of output
}

// merger is a heap of cursors.
type merger struct {
	Search
	matcher *linegrep.Matcher
	readers *semaphore.Weighted
	out     *logsearch.Writer
	tail    *logsearch.TailCounter
	reader  fileReader
	text    []byte // the block that was read last
	cursors []*cursor

	isOfLiveAlloc bool // so nothing that the archive has lost is missing from the result
}

func (m *merger) Len() int      { return len(m.cursors) }
func (m *merger) Swap(i, k int) { m.cursors[i], m.cursors[k] = m.cursors[k], m.cursors[i] }
func (m *merger) Push(c any)    { m.cursors = append(m.cursors, c.(*cursor)) }

func (m *merger) Pop() any {
	last := m.cursors[len(m.cursors)-1]
	m.cursors = slices.Delete(m.cursors, len(m.cursors)-1, len(m.cursors))
	return last
}

// Less orders lines of the same time alike in every search, so that a client can page through them.
func (m *merger) Less(i, k int) bool {
	a, b := m.cursors[i], m.cursors[k]
	if a.key != b.key {
		return a.key < b.key
	}
	if a.source == nil || b.source == nil {
		return b.source != nil
	}
	order := cmp.Or(a.alloc.Compare(b.alloc), cmp.Compare(a.source.Task, b.source.Task), cmp.Compare(b.source.Stream, a.source.Stream), cmp.Compare(a.part, b.part))
	return order < 0 != m.isBackwards()
}

func (m *merger) isBackwards() bool { return m.Tail > 0 }

// bound returns the lowest sort key of the lines in a span.
func (m *merger) bound(span Span) int64 {
	if m.isBackwards() {
		return -span.Last
	}
	return span.First
}

// gap reports a gap. The message continues the node's name.
func (m *merger) gap(gap logsearch.Gap, format string, args ...any) {
	gap.Message = "node " + m.NodeName + " " + fmt.Sprintf(format, args...)
	m.out.Gap(gap) // the next line or keepalive returns the error
}

func (m *merger) unreadable(job string, err error) {
	gap := logsearch.Gap{Kind: logsearch.GapUnreadable, Job: job}
	switch {
	case job == "":
		m.gap(gap, "cannot read its log archive, so older logs are missing: %v", err)
	case errors.Is(err, fs.ErrNotExist), cluster.CodeOf(err) == cluster.CodeNotFound:
		m.gap(gap, "has moved or deleted logs of job %q during the search, so some lines are missing: search again", job)
	default:
		m.gap(gap, "cannot read some logs of job %q, so their lines are missing: %v", job, err)
	}
}

// dropCauses continue "because".
var dropCauses = map[dropReason]string{
	droppedForAge:   "they have expired (client.log_retention)",
	droppedForSize:  "its log archive was full (client.log_retention_size)",
	droppedForDisk:  "its disk was too full (client.gc_disk_usage_threshold)",
	droppedForError: "it could not archive them (see its agent's log)",
}

func formatTime(at int64) string { return time.Unix(0, at).UTC().Format(time.RFC3339) }

// addService adds the files of a service. An allocation that is in both places is read from the archive
// only if it is complete there, and is then deleted from unarchived.
func (m *merger) addService(s *service, unarchived map[cluster.ID]*Alloc) {
	if lost := s.dropped; lost.reason != "" && lost.until >= m.Since && lost.createIndex >= m.MinIndex && !m.isOfLiveAlloc {
		m.gap(logsearch.Gap{Kind: logsearch.GapExpired, Job: s.key.Job, Until: lost.until},
			"has deleted logs of job %q up to %s, because %s", s.key.Job, formatTime(lost.until), dropCauses[lost.reason])
	}
	files, err := s.files("")
	if err != nil {
		m.unreadable(s.key.Job, err)
	}
	for _, file := range files {
		if file.isLastPart {
			delete(unarchived, file.alloc)
		}
	}
	for _, file := range files {
		if unarchived[file.alloc] == nil && file.createIndex >= m.MinIndex && m.Overlaps(file.span.First, file.span.Last) &&
			(m.Alloc.IsZero() || m.Alloc == file.alloc) {
			heap.Push(m, &cursor{key: m.bound(file.span), part: file.part, path: s.path(file), job: s.key.Job})
		}
	}
}

func (m *merger) addAlloc(alloc *Alloc, part int) {
	for _, log := range alloc.Logs {
		source := alloc.SourceOf(log.Task, log.Stream)
		if !m.Selects(source) || m.tail.IsFull(source) || log.Blocks() == 0 {
			continue
		}
		if m.Denies(source.Job) {
			m.gap(logsearch.Gap{Kind: logsearch.GapDenied, Job: source.Service()},
				"leaves out launches of job %q, because you lack the capability read-logs for them", source.Service())
			return
		}
		if log.Rotated {
			m.reportRotation(alloc, log)
		}
		c := &cursor{alloc: alloc.ID(), part: part, source: source, log: log.Log, unread: log.Blocks()}
		if m.seekBlock(c) {
			heap.Push(m, c)
		}
	}
}

func (m *merger) reportRotation(alloc *Alloc, log TaskLog) {
	if until := log.Span(0).First; m.Overlaps(alloc.Started, until-1) {
		m.gap(logsearch.Gap{Kind: logsearch.GapExpired, Job: alloc.Source.Job, Until: until},
			"has deleted the %s of task %q of %s up to %s, because of log rotation (the task's `logs` block)",
			log.Stream, log.Task, alloc.Source.AllocName, formatTime(until))
	}
}

func (m *merger) nextBlock(c *cursor) int {
	if m.isBackwards() {
		return c.unread - 1
	}
	return c.log.Blocks() - c.unread
}

// seekBlock skips the blocks outside the time range, and reports whether one remains.
func (m *merger) seekBlock(c *cursor) bool {
	for ; c.unread > 0; c.unread-- {
		if span := c.log.Span(m.nextBlock(c)); m.Overlaps(span.First, span.Last) {
			c.key = m.bound(span)
			return true
		}
	}
	return false
}

func (m *merger) run(ctx context.Context) error {
	for len(m.cursors) > 0 && !m.tail.IsDone() {
		c := m.cursors[0]
		if len(c.lines) == 0 {
			if err := cmp.Or(ctx.Err(), m.out.Keepalive()); err != nil {
				return err
			}
		}
		switch {
		case c.source == nil:
			heap.Pop(m)
			m.openFile(c)
			continue
		case m.tail.IsFull(c.source):
			heap.Pop(m)
			continue
		case len(c.lines) > 0:
			m.tail.Add(c.source)
			if err := m.out.Line(c.lines[0]); err != nil {
				return err
			}
			c.lines = c.lines[1:]
		default:
			if err := m.readers.Acquire(ctx, 1); err != nil {
				return err
			}
			err := m.readBlock(c)
			if m.readers.Release(1); err != nil {
				m.unreadable(c.source.Job, err)
			}
		}
		if len(c.lines) > 0 {
			c.key = m.SortKey(c.lines[0].Time)
		} else if c.lines = nil; !m.seekBlock(c) {
			heap.Pop(m)
			continue
		}
		heap.Fix(m, 0)
	}
	return nil
}

func (m *merger) openFile(c *cursor) {
	alloc, err := m.reader.open(c.path)
	if err != nil {
		m.unreadable(c.job, err)
		return
	}
	m.addAlloc(alloc, c.part)
}

// readBlock sets the cursor's lines to the selected ones of its next block.
func (m *merger) readBlock(c *cursor) error {
	block := m.nextBlock(c)
	c.unread--
	text, err := c.log.Text(block, m.text)
	if err != nil {
		return err
	}
	m.text = text
	var times []logindex.Record // from that of the current line; nil until a line matches
	for start, end := range m.matcher.VisibleLines(text) {
		if times == nil {
			if times, err = c.log.Times(block); err != nil {
				return err
			}
		}
		for len(times) > 1 && times[1].Offset <= int64(start) {
			times = times[1:]
		}
		if at := times[0].Time; at == 0 || m.Overlaps(at, at) {
			c.lines = append(c.lines, logsearch.Line{Source: c.source, Time: at, Text: string(text[start:end])})
		}
	}
	if m.isBackwards() {
		slices.Reverse(c.lines)
	}
	return nil
}
