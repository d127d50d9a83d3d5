// This file has the invariants. They use the process table and HTTP, not what the API claims.

package soak

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/e2e/fleet"
	"github.com/cluster/cluster/server/api"
)

// invariant is a condition that the cluster must reach after each round, within the timeout.
type invariant struct {
	name  string
	check func(*soak, context.Context) error
}

var invariants = []invariant{
	{"restored volumes can be deleted", (*soak).deleteRestoredVolumes},
	{"no task is frozen", (*soak).checkNothingIsFrozen},
	{"what was deployed runs", (*soak).checkProcesses},
	{"each ingress serves what was deployed", (*soak).checkRoutes},
	{"acknowledged records are stored", (*soak).checkRecords},
	{"the Kubernetes Job has run", (*soak).checkJobHasRun},
	{"the cron job keeps running", (*soak).checkCronJobRuns},
	{"built images are available", (*soak).checkImages},
	{"backups have their data until they expire", (*soak).checkBackups},
	{"a failed test restore passes when it is repeated", (*soak).repeatFailedTests},
	{"no test restore is left", (*soak).checkNoTestIsLeft},
	{"no problems are listed", (*soak).checkNoProblems},
	{"incidents have ended", (*soak).checkIncidentsHaveEnded},
	{"the log archives are within their limit", (*soak).checkLogArchives},
}

// historyRules are about what has happened, so waiting cannot help. Each returns its violations.
var historyRules = []struct {
	name  string
	check func(*soak) []error
}{
	{"work runs once", func(s *soak) []error { return repeatedRuns(s.visitor.batchRuns(), s.lossy) }},
	{"cron jobs launch only for times that have come", (*soak).checkLaunchTimes},
	{"agents log no errors", (*soak).checkLogs},
}

func (s *soak) checkHistory() {
	for _, rule := range historyRules {
		for _, err := range rule.check(s) {
			s.violation(rule.name, err)
		}
	}
}

// containersOf returns the identities of the running containers of a service, or of all for "".
func containersOf(service string) []string { return findContainers(service, false) }

// findContainers is containersOf for either the services, or their copies in test restores.
func findContainers(service string, inTest bool) (identities []string) {
	processes, _ := filepath.Glob("/proc/[0-9]*")
	for _, process := range processes {
		if !isContainer(process, service, inTest) {
			continue
		}
		if identity, _ := os.ReadFile(process + "/root/identity"); isContainer(process, service, inTest) { // it may have exited meanwhile
			identities = append(identities, string(identity))
		}
	}
	slices.Sort(identities)
	return identities
}

// isContainer reports whether the process with that directory in /proc is one that findContainers lists.
func isContainer(process, service string, inTest bool) bool {
	line, _ := os.ReadFile(process + "/cmdline") // it may have exited
	if name, ok := bytes.CutPrefix(line, []byte("/workload\x00serve\x00")); !ok || service != "" && string(name) != service+"\x00" {
		return false
	}
	env, _ := os.ReadFile(process + "/environ")
	return len(env) > 0 && bytes.Contains(env, []byte(testInfix)) == inTest
}

// expected returns the services that must run, by name.
func (s *soak) expected() map[string]service {
	services := map[string]service{}
	for _, a := range s.apps {
		for _, each := range a.services(a.release) {
			if a.state == running {
				services[each.name()] = each
			}
		}
	}
	return services
}

func (s *soak) checkProcesses(context.Context) error {
	var want []string
	for _, each := range s.expected() {
		want = append(want, slices.Repeat([]string{each.identity}, each.replicas)...)
	}
	slices.Sort(want)
	if got := containersOf(""); !slices.Equal(got, want) {
		return fmt.Errorf("these containers run:\n%q, want\n%q", got, want)
	}
	return nil
}

func (s *soak) checkRoutes(ctx context.Context) error {
	expected := s.expected()
	for _, a := range s.apps {
		for _, each := range a.services(a.release) {
			if err := onAll(s.hosts, func(h *host) error { return s.checkRoute(ctx, h, each, a.state, expected) }); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkRoute checks one service through one ingress. The route of a stopped service stays reserved.
func (s *soak) checkRoute(ctx context.Context, through *host, want service, state appState, expected map[string]service) error {
	got, status, err := s.visitor.request(ctx, through, http.MethodGet, want.name(), "/")
	switch {
	case state != running && status == http.StatusNotFound, state == stopped && status == http.StatusServiceUnavailable:
		return nil
	case err != nil:
		return err
	case state != running:
		return fmt.Errorf("%s serves %q, which should not run", through.Name, got)
	case got != want.identity:
		return fmt.Errorf("%s serves %q, want %q", through.Name, got, want.identity)
	case want.calls == "":
		return nil
	}
	callee, _, _ := strings.Cut(want.calls, ".")
	got, _, err = s.visitor.request(ctx, through, http.MethodGet, want.name(), "/call/"+want.calls)
	if err == nil && got != expected[callee].identity {
		err = fmt.Errorf("%s reaches %q as %s, want %q", want.name(), got, want.calls, expected[callee].identity)
	}
	return err
}

func (s *soak) checkRecords(ctx context.Context) error {
	for _, v := range dataVolumes {
		acknowledged := s.records.of(v.service)
		if _, runs := s.expected()[v.service]; !runs || len(acknowledged) == 0 {
			continue
		}
		content, _, err := s.visitor.request(ctx, s.hosts[0], http.MethodGet, v.service, "/records")
		if err == nil {
			err = missingRecords(content, acknowledged)
		}
		if err != nil {
			return fmt.Errorf("volume %s: %w", v.name, err)
		}
	}
	return nil
}

func (s *soak) checkJobHasRun(context.Context) error {
	pods := s.apps[slices.IndexFunc(s.apps, func(a *app) bool { return a.name == "pods" })]
	key := fmt.Sprint("seed-", pods.release.job)
	if pods.state == running && !slices.ContainsFunc(s.visitor.batchRuns(), func(r batchRun) bool { return r.key == key }) {
		return fmt.Errorf("%s has not run", key)
	}
	return nil
}

// checkCronJobRuns allows a gap of a few launches, so that it rarely has to wait for the next one.
func (s *soak) checkCronJobRuns(context.Context) error {
	last := s.journal.started
	for _, run := range s.visitor.runsOf("frequent/") {
		last = run.at
	}
	if gap := time.Since(last); gap > 90*time.Second {
		return fmt.Errorf("job frequent has not run for %v", gap.Round(time.Second))
	}
	return nil
}

// checkImages exports the images that no job uses, after a fault that can have lost them.
func (s *soak) checkImages(context.Context) error {
	if !s.lossy[s.round] {
		return nil
	}
	for _, tag := range slices.Sorted(maps.Keys(s.images)) {
		if err := s.newStep().run("image save %s image.tar", tag); err != nil {
			return err
		}
	}
	return nil
}

// checkNoProblems follows the invariants which show that all is well. A launch that was missed during
// a fault is listed until the next one, by design. A backup is overdue after a step of the clocks,
// until its node's next poll and report. To save that time, it counts only from overdueFrom on.
func (s *soak) checkNoProblems(ctx context.Context) error {
	list, err := s.api().Problems(ctx, api.Query{})
	if err != nil {
		return err
	}
	for _, p := range list.Problems {
		expected := p.Code == api.ProblemPeriodicMissed && len(s.lossy) > 0 || p.Code == api.ProblemBackupOverdue && time.Now().Before(s.overdueFrom)
		if !expected {
			err = errors.Join(err, fmt.Errorf("all services work, but there is the problem %s: %s", p.Code, p.Title))
		}
	}
	return err
}

// awaitProblem waits until a running host lists a matching problem.
func (s *soak) awaitProblem(about string, matches func(api.Problem) bool) error {
	return s.await("a problem about "+about, func(ctx context.Context) error {
		var errs []error
		for _, h := range s.running() {
			list, err := h.API().Problems(ctx, api.Query{})
			if err == nil && slices.ContainsFunc(list.Problems, matches) {
				return nil
			}
			errs = append(errs, fmt.Errorf("%s: %w", h.Name, cmp.Or(err, errors.New("it is not listed"))))
		}
		return cmp.Or(errors.Join(errs...), errors.New("no agent is running"))
	})
}

// repeatedRuns returns an error for each work that ran again. That is right only if a fault can have
// lost the result: in the round of the earlier run or the next, and no later than that.
func repeatedRuns(runs []batchRun, lossy map[int]bool) (errs []error) {
	previous := map[string]int{}
	for _, run := range runs {
		before, repeated := previous[run.key]
		if repeated && !strings.HasPrefix(run.key, failingPrefix) && (run.round > before+1 || !lossy[before] && !lossy[run.round]) {
			errs = append(errs, fmt.Errorf("%s ran in round %d, and again in round %d", run.key, before, run.round))
		}
		previous[run.key] = run.round
	}
	return errs
}

func TestWorkMayRunAgainOnlyAfterLossyFault(t *testing.T) {
	for _, c := range []struct {
		first, second, lossy int
		allowed              bool
	}{{3, 3, 3, true}, {3, 4, 3, true}, {3, 4, 4, true}, {3, 3, 2, false}, {3, 4, 5, false}, {3, 5, 4, false}, {3, 5, 5, false}} {
		runs := []batchRun{{key: "seed", round: c.first}, {key: "other", round: c.first}, {key: "seed", round: c.second}}
		if errs := repeatedRuns(runs, map[int]bool{c.lossy: true}); (len(errs) == 0) != c.allowed {
			t.Errorf("%+v: got %v", c, errs)
		}
	}
}

// checkLaunchTimes compares the scheduled time in the ID of each launch with the job's lifetime.
func (s *soak) checkLaunchTimes() (errs []error) {
	for _, run := range s.visitor.batchRuns() {
		_, text, isLaunch := strings.Cut(run.key, "/periodic-")
		if !isLaunch {
			continue
		}
		seconds, err := strconv.ParseInt(text, 10, 64)
		switch scheduled := time.Unix(seconds, 0).UTC(); {
		case err != nil:
			errs = append(errs, err)
		case seconds < s.registered.Unix():
			errs = append(errs, fmt.Errorf("%s was launched for %v, before its registration", run.key, scheduled))
		case scheduled.After(s.now()) && scheduled.After(s.latest):
			errs = append(errs, fmt.Errorf("%s was launched for %v, which no clock has shown", run.key, scheduled))
		}
	}
	return errs
}

// badLogLine matches errors, crashes, and the warning about a scheduler that loops.
var badLogLine = regexp.MustCompile(`(?m)level=ERROR msg="[^"]*"|msg="throttling evaluations[^"]*"|^panic: .*|^fatal error: .*`)

func (s *soak) checkLogs() (errs []error) {
	for _, h := range s.hosts {
		text, err := h.newLogLines()
		if err != nil {
			return []error{err}
		}
		for _, line := range badLogLine.FindAll(text, -1) {
			errs = append(errs, fmt.Errorf("%s has logged %s", h.Name, line))
		}
	}
	return errs
}

// removeEverything removes what the user has created.
func (s *soak) removeEverything() {
	lane := s.newStep()
	var errs []error
	for _, name := range cronJobs {
		errs = append(errs, lane.run("job stop -purge %s", name))
	}
	for _, a := range s.apps {
		errs = append(errs, a.removeServices(lane))
		for _, line := range a.purge {
			errs = append(errs, lane.run("%s", line))
		}
	}
	// This removes the pushed images, including those whose interrupted build no project has recorded.
	errs = append(errs, s.api().CollectGarbage(s.t.Context()), lane.run("prune -yes"))
	if err := errors.Join(errs...); err != nil {
		s.fatal("undisturbed commands succeed", err)
	}
}

// leftoverFile matches the files of an allocation, a volume or an unfinished write.
var leftoverFile = regexp.MustCompile(`[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[^/]*$|\.(bad|lost|tmp|partial)$|/\.[^/]*-\d+$`)

// checkLeftovers collects the history, and then looks for anything that remains.
func (s *soak) checkLeftovers(ctx context.Context) error {
	client, q := s.api(), api.Query{}
	if err := client.CollectGarbage(ctx); err != nil {
		return err
	}
	var left []string
	jobs, _, jobsErr := client.Jobs(ctx, q)
	for _, job := range jobs {
		left = append(left, "job "+job.ID)
	}
	variables, _, variablesErr := client.Variables(ctx, q)
	for _, variable := range variables {
		left = append(left, "variable "+variable.Path)
	}
	volumes, _, volumesErr := client.Volumes(ctx, q)
	for _, volume := range volumes {
		left = append(left, "volume "+volume.Name)
	}
	images, _, imagesErr := client.Images(ctx, q)
	for _, image := range images {
		left = append(left, "image "+image.Name)
	}
	for _, identity := range containersOf("") {
		left = append(left, "container "+identity)
	}
	for _, h := range s.hosts {
		left = append(left, h.leftovers(s.now())...)
	}
	nodes, _, nodesErr := client.Nodes(ctx, q)
	for _, node := range nodes { // an ingress keeps the network through which it reaches allocations
		relay := "/networks/" + cluster.IDFrom(node.ID, 1).String()
		left = slices.DeleteFunc(left, func(thing string) bool { return strings.Contains(thing, relay) })
	}
	err := errors.Join(jobsErr, variablesErr, volumesErr, imagesErr, nodesErr)
	if err == nil && len(left) > 0 {
		err = fmt.Errorf("%d things remain:\n%s", len(left), strings.Join(left[:min(len(left), 40)], "\n"))
	}
	return err
}

// leftovers returns the mounts, cgroups and files of tasks and volumes on a host.
func (h *host) leftovers(now time.Time) (left []string) {
	for _, path := range slices.Concat(fleet.Mounts(h.Data()), fleet.TaskCgroups(filepath.Join(h.Data(), "supervisor"))) {
		if leftoverFile.MatchString(path) {
			left = append(left, "mount or cgroup "+path)
		}
	}
	_ = filepath.WalkDir(h.Data(), func(path string, entry fs.DirEntry, err error) error {
		if err == nil && leftoverFile.MatchString(path) && !isRetainedLog(h, path, now) { // files vanish meanwhile
			if left = append(left, "file "+path); entry.IsDir() {
				return fs.SkipDir
			}
		}
		return nil
	})
	return left
}
