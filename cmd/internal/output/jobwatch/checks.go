// This file fetches and describes failing health checks.

package jobwatch

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/output/display"
	"github.com/cluster/cluster/server/api"
)

const (
	// CheckPollInterval is the time between queries for health check results, which are not part of
	// the cluster state and so wake no blocking query.
	CheckPollInterval = 2 * time.Second
	// checkGracePeriod is how long after a task starts its failing checks are not reported.
	checkGracePeriod = 3 * time.Second
	// maxCheckQueries limits how many allocations are queried for check results per poll.
	// Allocations usually fail for the same reason.
	maxCheckQueries = 3
)

// awaitsHealth reports whether the allocation is running and the deployment still waits for it to
// become healthy.
func (s *State) awaitsHealth(a api.AllocListStub) bool {
	return s.Until == UntilPlaced && s.Deployment != nil && a.JobVersion == s.Job.Version && a.ClientStatus == cluster.ClientRunning &&
		a.DesiredStatus == cluster.DesiredRun && (a.DeploymentStatus == nil || a.DeploymentStatus.Healthy == nil || !*a.DeploymentStatus.Healthy)
}

// fetchChecks queries nodes for the failing checks of allocations that are not healthy yet. It
// ignores errors, so that monitoring continues.
func (s *State) fetchChecks(ctx context.Context, client *api.Client) {
	asked := 0
	for _, a := range slices.Backward(s.Allocs) {
		if asked == maxCheckQueries || ctx.Err() != nil {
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

// carryOverChecks copies from the previous state the failing checks of allocations that never
// became healthy and are no longer queried. They explain why those allocations stop.
func (s *State) carryOverChecks(before *State) {
	if before == nil {
		return
	}
	for _, a := range s.Allocs {
		healthy := a.DeploymentStatus != nil && a.DeploymentStatus.Healthy != nil && *a.DeploymentStatus.Healthy
		if texts := before.FailingChecks[a.ID]; len(texts) > 0 && !healthy && !s.awaitsHealth(a) {
			if s.FailingChecks == nil {
				s.FailingChecks = map[cluster.ID][]string{}
			}
			s.FailingChecks[a.ID] = texts
		}
	}
}

// describeFailures describes the allocation's failing and warning checks with their output. It
// skips results within checkGracePeriod of a task's start.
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
			texts = append(texts, fmt.Sprintf("%s %s: %s", checkTitle(c), verb, display.CheckOutput(c)))
		}
	}
	slices.Sort(texts)
	return texts
}

// checkTitle names a check for messages. A check without its own name is described by its service.
func checkTitle(c cluster.CheckStatus) string {
	switch {
	case c.IsProbe():
		return fmt.Sprintf("the %s of task %q", strings.ReplaceAll(c.Check, "_", " "), c.Task)
	case c.Service == "":
		return fmt.Sprintf("the image HEALTHCHECK of task %q", c.Task)
	case c.Check == fmt.Sprintf("service: %q check", c.Service):
		return fmt.Sprintf("the check of service %q", c.Service)
	}
	return fmt.Sprintf("check %q of service %q", c.Check, c.Service)
}

// isRecovering reports whether a failing check's last probe succeeded. It passes after enough
// further successes.
func isRecovering(c cluster.CheckStatus) bool {
	return c.Status == cluster.CheckFailure && (c.StatusCode > 0 && c.StatusCode < 400 ||
		slices.Contains([]string{"nomad: tcp ok", "nomad: grpc ok", "nomad: script ok"}, c.Output))
}

// checkChanges returns a line for each check that is newly failing, or failing differently, since
// before, which may be nil.
func (s *State) checkChanges(before *State) []string {
	var lines []string
	for _, a := range s.Allocs {
		for _, text := range s.FailingChecks[a.ID] {
			if before == nil || !slices.Contains(before.FailingChecks[a.ID], text) {
				lines = append(lines, fmt.Sprintf("Allocation %q: %s", s.FormatID(a.ID), text))
			}
		}
	}
	return lines
}

// needsCheckPolling reports whether check results must be polled even if the cluster state does not
// change.
func (s *State) needsCheckPolling() bool { return slices.ContainsFunc(s.Allocs, s.awaitsHealth) }
