// This file tests that logs, metrics and incidents stay within their limits.

package soak

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/e2e/fleet"
	"github.com/cluster/cluster/server/api"
)

const (
	logArchiveLimit = 4 << 20 // as in agentConfig
	logRetention    = 7 * day
	metricsDays     = 31 // today, and 30 before
	yearSteps       = 40 // more than metricsDays, and each longer than the logs are kept
	// yearFromOperations is the size from which a run includes the year.
	yearFromOperations = 200
)

func logArchiveOf(h *host) string { return filepath.Join(h.Data(), "client/logs") }

// isRetainedLog reports whether a file has archived logs that have not expired. Its name starts with the Unix
// time at which they were archived.
func isRetainedLog(h *host, path string, now time.Time) bool {
	prefix, _, _ := strings.Cut(filepath.Base(path), "_")
	archived, err := strconv.ParseInt(prefix, 10, 64)
	return err == nil && filepath.Dir(filepath.Dir(path)) == logArchiveOf(h) && now.Sub(time.Unix(archived, 0)) < logRetention
}

// checkLogArchives waits, because a node trims its archive just after it has added to it.
func (s *soak) checkLogArchives(context.Context) (err error) {
	for _, h := range s.hosts {
		if used := diskUsage(logArchiveOf(h)); used > logArchiveLimit {
			err = errors.Join(err, fmt.Errorf("the log archive of %s takes %.2f MiB, and its limit is %.2f", h.Name, mib(used), mib(logArchiveLimit)))
		}
	}
	return err
}

// checkIncidentsHaveEnded fails for an incident that lasts, unless it is that of a current problem.
func (s *soak) checkIncidentsHaveEnded(ctx context.Context) error {
	problems, err := s.api().Problems(ctx, api.Query{})
	if err != nil {
		return err
	}
	list, err := s.api().Incidents(ctx, api.IncidentFilter{}, api.Query{})
	if err != nil {
		return err
	}
	for _, i := range list.Incidents {
		if i.End.IsZero() && !slices.ContainsFunc(problems.Problems, func(p api.Problem) bool { return p.Code == i.Code }) {
			err = errors.Join(err, fmt.Errorf("all services work, but this %s lasts since %s: %s: %s", i.Kind, i.Start, i.Title, i.Cause))
		}
	}
	return err
}

const batchJob = `job %q {
  type = "batch"
  meta { step = "%d" }
  group "work" {
    restart { attempts = 0 }
    reschedule { attempts = 0 }
    task "work" {
      driver = "docker"
      config {
        image = "` + baseImage + `"
        args  = ["/workload", %s]
      }
    }
  }
}
`

// TestHistoryStaysWithinLimitsForAYear steps a node's clock through a year. In each step a quiet job fails,
// and then a noisy one prints more than the log archive holds.
func TestHistoryStaysWithinLimitsForAYear(t *testing.T) {
	if *operationsFlag < yearFromOperations {
		t.Skipf("a long run: `make soak` runs it from %d operations", yearFromOperations)
	}
	s := newSoak(t, fleet.Both)
	h, lane := s.hosts[0], s.newStep()
	nodes, _, err := h.API().Nodes(t.Context(), api.Query{})
	must(t, err)
	metricsDir := filepath.Join(h.Data(), "client/metrics")
	for step := range yearSteps {
		written := s.now().UTC().Format(time.DateOnly)
		must(t, s.await("a sample", func(ctx context.Context) error {
			history, err := h.API().NodeHistory(ctx, nodes[0].ID)
			if err == nil && s.now().Sub(time.Unix(0, history.End)) > time.Hour {
				err = errors.New("the node has taken none since its clock was stepped")
			}
			return err
		}))
		must(t, s.advance(366*day/yearSteps))
		marker := fmt.Sprintf("step-%d.", step)
		must(t, s.writeFiles(".", map[string]string{
			"quiet.hcl": fmt.Sprintf(batchJob, "quiet", step, fmt.Sprintf(`"no-such-command-%s"`, marker)),
			"noisy.hcl": fmt.Sprintf(batchJob, "noisy", step, `"noise"`),
		}))
		for _, job := range []string{"quiet", "noisy"} {
			must(t, lane.run("job run -detach %s.hcl", job))
			must(t, s.await("the end of "+job, func(ctx context.Context) error { return collectJob(ctx, h, job) }))
		}
		s.verify(invariant{"the log archive is within its limit", (*soak).checkLogArchives})
		out, err := lane.cli("job logs -since 400d quiet")
		if must(t, err); strings.Count(out, "step-") != 1 || !strings.Contains(out, marker) {
			t.Fatalf("step %d: the quiet job has these logs, want only its last line:\n%s", step, out)
		}
		var files []os.DirEntry
		must(t, s.await("the metrics of "+written, func(context.Context) (err error) {
			if files, err = os.ReadDir(metricsDir); err == nil && !slices.ContainsFunc(files, func(f os.DirEntry) bool { return strings.Contains(f.Name(), written) }) {
				err = errors.New("they are not stored")
			}
			if len(files) > metricsDays {
				err = fmt.Errorf("there are %d files", len(files))
			}
			return err
		}))
		list, err := h.API().Incidents(t.Context(), api.IncidentFilter{JobID: "quiet"}, api.Query{})
		if must(t, err); len(list.Incidents) == 0 || len(list.Incidents) > 5 {
			t.Fatalf("step %d: %d incidents of the quiet job, want those of 30 days", step, len(list.Incidents))
		}
		t.Logf("step %d: %.2f MiB of logs, %.2f MiB of metrics in %d files, %d incidents",
			step, mib(diskUsage(logArchiveOf(h))), mib(diskUsage(metricsDir)), len(files), len(list.Incidents))
		s.checkHistory()
	}
}

// collectJob succeeds once a batch job has ended, its failure is recorded, and neither the servers nor the
// node have its allocation.
func collectJob(ctx context.Context, h *host, id string) error {
	allocs, _, err := h.API().JobAllocations(ctx, id, true, api.Query{})
	if err == nil && len(allocs) > 0 {
		list, err := h.API().Incidents(ctx, api.IncidentFilter{JobID: id, Since: time.Unix(0, allocs[0].CreateTime)}, api.Query{})
		if err == nil && (allocs[0].ClientStatus == cluster.ClientComplete || allocs[0].ClientStatus.Terminal() && len(list.Incidents) > 0) {
			_, err = h.CLI(ctx, "job", "stop", "-purge", id)
			err = errors.Join(err, h.API().CollectGarbage(ctx))
		}
		return errors.Join(err, errors.New("the servers have its allocation"))
	}
	if _, _, err := h.API().Job(ctx, id, api.Query{}); cluster.CodeOf(err) != cluster.CodeNotFound {
		return errors.Join(err, errors.New("it has not run"))
	}
	dirs, err := os.ReadDir(filepath.Join(h.Data(), "alloc"))
	if len(dirs) > 0 {
		return errors.New("the node has its allocation")
	}
	return err
}
