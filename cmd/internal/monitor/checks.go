package monitor

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/termfmt"
	"github.com/cluster/cluster/server/api"
)

const (
	// CheckPollInterval is between two looks at checks that fail: their answers are news that the state does not have.
	CheckPollInterval = 2 * time.Second
	// checkGracePeriod is how long after its start a task may answer no check without anybody hearing of it.
	checkGracePeriod = 3 * time.Second
	// MaxCheckQueries is how many allocations are asked for their checks at a look. What is wrong with one is mostly wrong with all.
	MaxCheckQueries = 3
)

// awaitsHealth reports whether the allocation runs and its health, which the change waits for, is still to come or is bad.
func (s *State) awaitsHealth(a api.AllocListStub) bool {
	return s.Until == UntilPlaced && s.Deployment != nil && a.JobVersion == s.Job.Version && a.ClientStatus == cluster.ClientRunning &&
		a.DesiredStatus == cluster.DesiredRun && (a.DeploymentStatus == nil || a.DeploymentStatus.Healthy == nil || !*a.DeploymentStatus.Healthy)
}

// fetchChecks asks the nodes what is wrong with what is not healthy. What a node does not say is not known: the change is followed all the same.
func (s *State) fetchChecks(ctx context.Context, client *api.Client) {
	asked := 0
	for _, a := range slices.Backward(s.allocs) {
		if asked == MaxCheckQueries || ctx.Err() != nil {
			return
		}
		if !s.awaitsHealth(a) {
			continue
		}
		asked++
		wg, stop := context.WithTimeout(ctx, CheckPollInterval)
		checks, err := client.AllocationChecks(wg, a.ID, api.Query{Namespace: a.Namespace})
		stop()
		if err != nil {
			continue
		}
		if s.FailingChecks == nil {
			s.FailingChecks = map[cluster.ID][]string{}
		}
		if texts := describeFailures(a, checks); len(texts) > 0 {
			s.FailingChecks[a.ID] = texts
		}
	}
}

// CarryOverChecks takes over from the scene before what failed at those that are not asked any more, and never became healthy: it is why they go.
func (s *State) CarryOverChecks(before *State) {
	if before == nil {
		return
	}
	for _, a := range s.allocs {
		healthy := a.DeploymentStatus != nil && a.DeploymentStatus.Healthy != nil && *a.DeploymentStatus.Healthy
		if texts := before.FailingChecks[a.ID]; len(texts) > 0 && !healthy && !s.awaitsHealth(a) {
			if s.FailingChecks == nil {
				s.FailingChecks = map[cluster.ID][]string{}
			}
			s.FailingChecks[a.ID] = texts
		}
	}
}

// describeFailures says which checks of the allocation fail, or warn, and what each was answered. Those of a task that has only just started may.
func describeFailures(a api.AllocListStub, checks map[string]cluster.CheckStatus) []string {
	var startedAt time.Time
	for _, t := range a.TaskStates {
		for _, at := range []time.Time{t.StartedAt, t.LastRestart} {
			if at.After(startedAt) {
				startedAt = at
			}
		}
	}
	var texts []string
	for _, c := range checks {
		verb := map[string]string{cluster.CheckFailure: "is failing", cluster.CheckWarning: "reports a warning"}[c.Status]
		if verb != "" && !isRecovering(c) && time.Unix(c.Timestamp, 0).Sub(startedAt) >= checkGracePeriod {
			texts = append(texts, fmt.Sprintf("%s %s: %s", CheckTitle(c), verb, CheckOutput(c)))
		}
	}
	slices.Sort(texts)
	return texts
}

// CheckTitle says which check it is. One without a name of its own is called by its service.
func CheckTitle(c cluster.CheckStatus) string {
	switch {
	case c.Service == "":
		return fmt.Sprintf("the image HEALTHCHECK of task %q", c.Task)
	case c.Check == fmt.Sprintf("service: %q check", c.Service):
		return fmt.Sprintf("the check of service %q", c.Service)
	}
	return fmt.Sprintf("check %q of service %q", c.Check, c.Service)
}

// isRecovering reports whether a check that fails was answered well the last time: it passes after some more such answers.
func isRecovering(c cluster.CheckStatus) bool {
	return c.Status == cluster.CheckFailure && (c.StatusCode > 0 && c.StatusCode < 400 ||
		slices.Contains([]string{"nomad: tcp ok", "nomad: grpc ok", "nomad: script ok"}, c.Output))
}

// CheckOutput is what a check that fails was answered, in a line.
func CheckOutput(c cluster.CheckStatus) string {
	text := termfmt.FirstLine(strings.TrimPrefix(c.Output, "nomad: "))
	if c.StatusCode == 0 {
		return termfmt.OrNone(text)
	}
	status := strings.TrimSpace(fmt.Sprintf("%d %s", c.StatusCode, http.StatusText(c.StatusCode)))
	if text == "" || text[0] == '<' { // a page says no more than its status
		return "HTTP " + status
	}
	return fmt.Sprintf("HTTP %s: %s", status, text)
}

// CheckChanges are the lines for what has begun to fail, or fails in another way, since the scene before.
func (s *State) CheckChanges(before *State) []string {
	var lines []string
	for _, a := range s.allocs {
		for _, text := range s.FailingChecks[a.ID] {
			if before == nil || !slices.Contains(before.FailingChecks[a.ID], text) {
				lines = append(lines, fmt.Sprintf("Allocation %q: %s", s.FormatID(a.ID), text))
			}
		}
	}
	return lines
}

// NeedsCheckPolling reports whether somebody's checks are to be looked at again although nothing changes in the state.
func (s *State) NeedsCheckPolling() bool { return slices.ContainsFunc(s.allocs, s.awaitsHealth) }
