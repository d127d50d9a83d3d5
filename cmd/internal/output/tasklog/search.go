// This file prints the existing output through the servers' log search, for -since, -until and -grep.
// The search also covers garbage-collected allocations. Single logs are still read to follow them, and
// from nodes that are too old to search.

package tasklog

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"sort"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/internal/rollout"
	"github.com/cluster/cluster/internal/text/logmerge"
	"github.com/cluster/cluster/internal/text/logsearch"
	"github.com/cluster/cluster/server/api"
)

// lineOutput is where and how the lines of one log are printed. The zero value drops them.
type lineOutput struct {
	to    io.Writer
	label string
}

// backlogSearch is a search that has begun. A nil one has covered nothing.
type backlogSearch struct {
	Range
	c         *cli.Context
	results   *api.LogResults
	outputOf  func(*api.LogSource) lineOutput
	outputs   map[*api.LogSource]lineOutput // caches outputOf
	follows   bool                          // it has asked for positions
	positions map[logKey]api.LogPosition

	next api.LogLine
	err  error // instead of next; io.EOF at the end
}

type logKey struct {
	alloc        cluster.ID
	task, stream string
}

// startSearch adds the range to the query. tail is as in Reader. It returns nil if nothing is to be
// searched, or the servers cannot. Otherwise the caller closes the search.
func startSearch(c *cli.Context, client *api.Client, namespace string, q api.LogSearch, r Range, tail int, follow bool) (*backlogSearch, error) {
	if !r.Searches() || tail == 0 {
		return nil, nil
	}
	q.Since, q.Tail, q.TailEach, q.Positions = r.since, max(tail, 0), true, follow
	if r.until != noUntil {
		q.Until = max(r.until, 1)
	}
	if r.grep != nil {
		q.Grep = r.grep.String()
	}
	results, err := client.SearchLogs(c.Ctx(), q, api.Query{Namespace: namespace})
	if cluster.ReasonOf(err) == cluster.ErrorUnknownRoute {
		c.Out.Warn("the server runs an older version, so the logs of garbage-collected allocations are left out")
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	s := &backlogSearch{Range: r, c: c, results: results, follows: follow,
		outputs: map[*api.LogSource]lineOutput{}, positions: map[logKey]api.LogPosition{}}
	s.next, s.err = results.Next()
	for _, p := range results.Positions() {
		s.positions[logKey{p.AllocID, p.Task, p.Stream}] = p
	}
	return s, nil
}

func (s *backlogSearch) close() {
	if s != nil {
		s.results.Close()
	}
}

// output returns where a log's lines are printed.
func (s *backlogSearch) output(source *api.LogSource) lineOutput {
	out, known := s.outputs[source]
	if !known {
		out = s.outputOf(source)
		s.outputs[source] = out
	}
	return out
}

// isEmpty reports whether the search has found neither a line to print nor a gap.
func (s *backlogSearch) isEmpty() bool {
	for s != nil && s.err == nil && s.output(s.next.Source).to == nil {
		s.next, s.err = s.results.Next()
	}
	return s == nil || errors.Is(s.err, io.EOF) && len(s.results.Gaps()) == 0
}

// olderNodes returns the nodes that cannot search.
func (s *backlogSearch) olderNodes() (ids []cluster.ID) {
	for _, gap := range s.results.Gaps() {
		if gap.Kind == logsearch.GapOlderNode {
			ids = append(ids, gap.NodeID)
		}
	}
	return ids
}

// covers reports whether the search prints the existing logs of a node, or says why not.
func (s *backlogSearch) covers(node cluster.ID) bool {
	return s != nil && !slices.Contains(s.olderNodes(), node)
}

// skipSearched makes a log continue where the search has stopped, if that has read it.
func (s *backlogSearch) skipSearched(t *timedLog) {
	if s == nil {
		return
	}
	p, searched := s.positions[logKey{t.reader.Alloc.ID, t.reader.Task, t.reader.Stream}]
	if !searched {
		return
	}
	t.searched, t.reader.Tail = true, -1
	if p.Offset > 0 || !strings.HasSuffix(p.File, ".0") { // otherwise the task may not have started
		t.reader.file, t.reader.offset = p.File, p.Offset
	}
}

// chunks yields the formatted lines.
func (s *backlogSearch) chunks(yield func(logmerge.Chunk) bool) {
	warned, last := map[logKey]bool{}, int64(0)
	for ; s.err == nil; s.next, s.err = s.results.Next() {
		line, out := s.next, s.output(s.next.Source)
		if out.to == nil {
			continue
		}
		if task := (logKey{alloc: line.AllocID, task: line.Task}); line.Time == 0 && !warned[task] {
			warned[task] = true
			if !yield(logmerge.Chunk{At: last, To: s.c.App.Stderr, Lines: untimedWarning(line.AllocName, line.Task)}) {
				return
			}
		}
		last = max(last, line.Time)
		if !yield(logmerge.Chunk{At: last, To: out.to, Lines: []byte(s.prefix(out.label, line.Time) + line.Text + "\n")}) {
			return
		}
	}
}

// finish warns of what is missing, and returns the error that has ended the search early.
func (s *backlogSearch) finish() error {
	if s == nil {
		return nil
	}
	WarnOfGaps(s.c, s.results.Gaps())
	if errors.Is(s.err, io.EOF) {
		return nil
	}
	return s.err
}

// maxExpiredWarnings limits the warnings about deleted logs, of which each job has one per node.
const maxExpiredWarnings = 5

// WarnOfGaps names what a search cannot show.
func WarnOfGaps(c *cli.Context, gaps []api.LogGap) {
	sort.Slice(gaps, func(i, k int) bool {
		return cmp.Or(cmp.Compare(gaps[k].Until, gaps[i].Until), strings.Compare(gaps[i].Message, gaps[k].Message)) < 0
	})
	expired := 0
	for _, gap := range slices.Compact(gaps) {
		switch gap.Kind {
		case logsearch.GapOlderNode:
			gap.Message = "node " + gap.NodeName + " runs an older version, so the logs of its garbage-collected allocations are left out"
		case logsearch.GapExpired:
			if expired++; expired > maxExpiredWarnings {
				continue
			}
		}
		c.Out.Warn("%s", termfmt.OneLine(gap.Message))
	}
	if expired > maxExpiredWarnings {
		c.Out.Warn("more logs were deleted before those times (%d warnings): select fewer jobs, or a later -since", expired-maxExpiredWarnings)
	}
}

// search starts the search for the jobs of the set.
func (s JobSet) search(c *cli.Context, r Range, follow bool) (*backlogSearch, error) {
	all := s.Jobs
	if s.Project != "" {
		all = append(slices.Clip(all), s.Former(""))
	}
	if len(all) == 0 {
		return nil, nil
	}
	first := all[0]
	q := api.LogSearch{Project: s.Project, Group: first.Group, Task: first.Task, Alloc: first.Alloc, AllocPrefix: first.AllocPrefix}
	if len(first.Streams) == 1 {
		q.Stream = first.Streams[0].Name
	}
	for _, l := range all {
		if job := cmp.Or(l.Parent, l.Key.ID); s.Project == "" && !slices.Contains(q.Jobs, job) {
			q.Jobs = append(q.Jobs, job)
		}
		if l.Task != first.Task {
			q.Task = ""
		}
		if l.AllocPrefix != first.AllocPrefix {
			q.AllocPrefix = ""
		}
	}
	found, err := startSearch(c, first.Client, first.Key.Namespace, q, r, first.Tail, follow)
	if found != nil {
		found.outputOf = s.outputOf
	}
	return found, err
}

// outputOf returns the output of the first streamer that selects a log.
func (s JobSet) outputOf(source *api.LogSource) lineOutput {
	streamers := slices.DeleteFunc(slices.Clone(s.Jobs), func(l *JobStreamer) bool {
		return l.Key.ID != source.Job && cmp.Or(l.Parent, l.Key.ID) != source.Service()
	})
	if len(streamers) == 0 && s.Project != "" {
		streamers = append(streamers, s.Former(source.Service()))
	}
	var stub api.AllocListStub
	stub.ID, stub.Name, stub.JobID, stub.TaskGroup, stub.NodeID = source.AllocID, source.AllocName, source.Job, source.Group, source.NodeID
	stub.ContainerName = source.Container
	for _, l := range streamers {
		i := slices.IndexFunc(l.Streams, func(stream Stream) bool { return stream.Name == source.Stream })
		if i >= 0 && (l.Task == "" || l.Task == source.Task) && (l.Selects == nil || l.Selects(stub)) {
			return lineOutput{l.Streams[i].To, l.label(stub, source.Task, source.TaskCount, rollout.Number(stub)-1)}
		}
	}
	return lineOutput{}
}

// hasLogs reports whether the set has logs at any time, or may have.
func (s JobSet) hasLogs(c *cli.Context) bool {
	all, _ := s.search(c, Range{until: noUntil, searches: true}, false)
	defer all.close()
	return !all.isEmpty()
}

// FindSources returns the newest log with a line for each stream of each replica's tasks, newest first. It
// describes jobs that no longer exist. A caller that misses a log warns of the gaps.
func FindSources(c *cli.Context, client *api.Client, namespace string, q api.LogSearch) (found []*api.LogSource, gaps []api.LogGap) {
	q.Tail, q.TailEach = 1, true
	results, err := client.SearchLogs(c.Ctx(), q, api.Query{Namespace: namespace})
	if err != nil {
		return nil, nil
	}
	defer results.Close()
	for line, err := results.Next(); err == nil; line, err = results.Next() {
		found = append(found, line.Source)
	}
	slices.Reverse(found)
	return found, results.Gaps()
}

// FindJob is resolve.Job, but with a search it also finds a job that exists only in logs, and it needs
// only the capability read-logs. r may be nil.
func FindJob(c *cli.Context, client *api.Client, input string, r *Range) (cluster.JobKey, error) {
	if !r.Searches() {
		key, err := resolve.Job(c, client, input)
		if cluster.CodeOf(err) == cluster.CodeNotFound {
			err = fmt.Errorf("%w; `-since 24h` searches the logs of a removed job, by its full ID", err)
		}
		return key, err
	}
	key := cluster.JobKey{Namespace: c.Namespace(cluster.DefaultNamespace), ID: input}
	q := api.Query{Namespace: key.Namespace}
	_, _, jobErr := client.Job(c.Ctx(), input, q)
	if jobErr == nil && key.Namespace != cluster.AllNamespaces {
		return key, nil
	}
	results, err := client.SearchLogs(c.Ctx(), api.LogSearch{Jobs: []string{input}, Tail: 1}, q)
	if err != nil {
		return resolve.Job(c, client, input)
	}
	defer results.Close()
	_, err = results.Next()
	if err == nil || cluster.CodeOf(jobErr) == cluster.CodeForbidden || slices.ContainsFunc(results.Gaps(), func(g api.LogGap) bool { return g.Job == input }) {
		return key, nil
	}
	key, err = resolve.Job(c, client, input)
	if cluster.CodeOf(err) == cluster.CodeNotFound {
		WarnOfGaps(c, results.Gaps())
	}
	return key, err
}
