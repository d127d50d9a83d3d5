// This file implements the page that restarts a job.

package ui

import (
	"bytes"
	"crypto/rand"
	"net/http"
	"slices"
	"strings"
	"sync"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// restartPage streams the progress of a job's restart until the last allocation is running again.
type restartPage struct {
	Name   string
	Back   pageLink
	Noun   string // for what restarts
	Allocs int
	AtOnce int
	Here   string // a placeholder that marks where the steps are written
}

// restartStep is one line of progress.
type restartStep struct {
	Condition cluster.Condition
	Name      string
	ID        cluster.ID
	Text      string
}

// restartJob restarts the running allocations in batches, like `cluster job restart`. Closing the
// page stops it and leaves the remaining allocations alone.
func restartJob(v *pageRequest) error {
	key := parseJobKey(v.PathValue("job"))
	atOnce, err := v.formNumber("batch")
	if err != nil {
		return err
	}
	stubs, _, err := v.JobAllocations(v.Context(), key.ID, false, api.Query{Namespace: key.Namespace})
	if err != nil {
		return err
	}
	p := restartPage{Name: v.jobName(v.Context(), key), Noun: "allocation", AtOnce: max(1, int(atOnce)), Here: rand.Text()}
	p.Back = pageLink{p.Name, jobURL(key.Namespace, key.ID)}
	section := "jobs"
	if project, _, found := strings.Cut(p.Name, "/"); found && p.Name != key.ID {
		if p.Noun, section = "container", "applications"; v.PostFormValue("from") == "project" {
			p.Back = projectKey{project, key.Namespace}.link()
		}
	}
	var how api.Restart
	all := how.Choose(stubs)
	if len(all) == 0 {
		return cluster.Errorf(cluster.CodeConflict, "Cannot restart %s: it has no running %ss.", p.Name, p.Noun)
	}
	p.Allocs = len(all)
	f := layout{Title: "Restart " + p.Name, Section: section, Here: p.Back.URL, Page: p}
	if v.token != "" {
		f.User = "Signed in"
	}
	var whole bytes.Buffer
	if err := templates()["restart"].Execute(&whole, f); err != nil {
		return err
	}
	before, after, _ := strings.Cut(string(stripControlChars(whole.Bytes())), p.Here)
	v.w.Header().Set("Content-Type", "text/html; charset=utf-8")
	v.w.Write([]byte(before))
	control := http.NewResponseController(v.w)
	var writing sync.Mutex // guards v.w
	report := func(s restartStep) {
		var line bytes.Buffer
		if templates()["restart"].ExecuteTemplate(&line, "step", s) != nil {
			return
		}
		writing.Lock()
		defer writing.Unlock()
		v.w.Write(stripControlChars(line.Bytes()))
		control.Flush()
	}
	last := restartStep{Condition: cluster.ConditionHealthy, Text: "All " + p.Noun + "s restarted"}
	for batch := range slices.Chunk(all, p.AtOnce) {
		if !v.restartBatch(how, batch, report) {
			last = restartStep{Condition: cluster.ConditionUnhealthy, Text: "Restart aborted: the remaining " + p.Noun + "s were not restarted"}
			break
		}
	}
	report(last)
	v.w.Write([]byte(after))
	return nil
}

// restartBatch restarts allocations concurrently, and reports whether all are running again.
func (pr *pageRequest) restartBatch(how api.Restart, batch []api.AllocListStub, report func(restartStep)) bool {
	problems := make([]error, len(batch))
	var group sync.WaitGroup
	for i, a := range batch {
		report(restartStep{Condition: cluster.ConditionChanging, Name: a.Container(""), ID: a.ID, Text: "restarting on " + a.NodeName})
		group.Go(func() {
			s := restartStep{Condition: cluster.ConditionHealthy, Name: a.Container(""), ID: a.ID, Text: "is running again"}
			if problems[i] = pr.Restart(pr.Context(), how, a); problems[i] != nil {
				s.Condition, s.Text = cluster.ConditionUnhealthy, "failed to restart: "+problems[i].Error()
			}
			report(s)
		})
	}
	group.Wait()
	return !slices.ContainsFunc(problems, func(err error) bool { return err != nil })
}
