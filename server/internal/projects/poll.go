// This file polls a project's repository.

package projects

import (
	"cmp"
	"context"
	"time"

	"github.com/cluster/cluster/server/api"
)

// errorUpdateInterval limits how often a changing error is stored. It can have a port number or a time.
const errorUpdateInterval = 10 * time.Minute

// failingPollInterval is the longest time between the polls of a repository that is failing.
const failingPollInterval = 5 * time.Minute

func (c *controller) poll(ctx context.Context, d dueCheck) checkResult {
	head, err := c.resolve(ctx, d.project)
	if err != nil {
		head = api.GitHead{Error: err.Error()}
	}
	head.Error = d.project.named(head.Error)
	if ctx.Err() != nil {
		return checkResult{}
	}
	c.store(ctx, d, func(e *Edit) { e.notePoll(head, d.lastSuccess, d.changed || d.requested != nil) })
	result := checkResult{head.Error == "", cmp.Or(d.project.Settings.Git.Interval, defaultPollInterval), head.RetryAfter}
	if !result.succeeded {
		result.interval = min(result.interval, failingPollInterval)
	}
	return result
}

func (c *controller) resolve(ctx context.Context, p *Project) (head api.GitHead, err error) {
	remote, err := p.remote(c.Sealer)
	if err != nil {
		return head, err
	}
	nodes, err := capableNodes(c.Store.Snapshot(), p.Namespace, true)
	if err != nil {
		return head, err
	}
	err = c.callNode(ctx, nodes, p.Key.String(), api.NodeGitResolve, remote, &head)
	return head, err
}

// notePoll changes the project only if the poll has a new outcome. lastSuccess is the time of the
// previous successful one, if it is known. With urgent, a user waits for the error.
func (e *Edit) notePoll(head api.GitHead, lastSuccess time.Time, urgent bool) {
	if git := e.Settings.Git; git.HostKey == "" && e.server().scheme == "ssh" {
		git.HostKey = head.HostKey
	}
	f, text := &e.Fetch, cleanText(head.Error)
	switch {
	case text == "" && (f.Head != head.Commit || f.Error != ""):
		*f = FetchStatus{Head: head.Commit, LastSuccess: e.Now}
	case text == "" || text == f.Error:
	case f.Error == "" || urgent || e.Now.Sub(f.ErrorTime) >= errorUpdateInterval:
		f.Error, f.ErrorTime, f.FailingSince = text, e.Now, cmp.Or(f.FailingSince, e.Now)
		if lastSuccess.After(f.LastSuccess) {
			f.LastSuccess = lastSuccess.UTC()
		}
	}
}

// noteFetch clears the error of the polls if a run has fetched the repository since.
func (e *Edit) noteFetch(run *Run) {
	if f := &e.Fetch; f.Error != "" && run.Commit != nil && run.Target.Version == e.Version && !f.ErrorTime.After(run.StartTime) {
		*f = FetchStatus{Head: cmp.Or(f.Head, run.Commit.Hash), LastSuccess: e.Now}
	}
}
