// This file translates a project, and checks its jobs without a cluster.

package deploy

import (
	"bytes"
	"errors"
	"runtime"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/jobspec"
	"github.com/cluster/cluster/server/api"
)

// ErrNoServices means that a project has no service to deploy.
var ErrNoServices = errors.New("the project has no enabled service")

// translation is a translated project, and the jobs that a request selects from it.
type translation struct {
	*Engine
	in         Input
	request    project.Request
	bundle     *project.Bundle
	selected   []*selectedJob // dependencies first; the last is the one-off job, if any
	warnings   []project.Problem
	stopped    []string // see project.Plan.Stopped
	allStopped bool     // see project.Plan.AllStopped
	held       []project.HeldJob
}

// selectedJob is a job of a bundle, and what has been read about it.
type selectedJob struct {
	*project.Job
	parsed *cluster.Job // as the source has it
	spec   *cluster.Job // as it is submitted
	oneOff bool

	requestID string // of its registration, which is repeated if the response is lost
	dryRun    *api.JobPlanResponse
	stored    *cluster.Variable // its variable in the cluster; empty if it needs none
	external  map[string]string // has the values of its external secrets

	selectsNoNode bool // see checkNodeSelector
}

// Check translates a project, and validates the jobs of the named services, or all. It needs no
// cluster. The error may be a *project.InvalidError.
func (e *Engine) Check(in Input, services []string) (*project.Bundle, error) {
	t := &translation{Engine: e, in: in, request: project.Request{Services: services, NoDependencies: true}}
	err := t.translate(e.record)
	return t.bundle, err
}

// translate translates the project with a record, and keeps what has been read about each job.
func (t *translation) translate(record project.Record) error {
	t.bundle = t.in.Source.Translate(record)
	jobs, held := t.bundle.Hold(t.selectJobs(), t.stopped, t.allStopped)
	t.held = held
	problems := slices.DeleteFunc(slices.Clone(t.bundle.Problems), func(p project.Problem) bool {
		return t.bundle.Job(p.Service) != nil &&
			!slices.ContainsFunc(jobs, func(j *project.Job) bool { return slices.Contains(j.Services, p.Service) })
	})
	if err := t.reportExplained(problems); err != nil {
		return err
	}
	if len(jobs)+len(held) == 0 {
		return ErrNoServices
	}
	found := make([][]project.Problem, len(jobs))
	var parsers errgroup.Group // parsing takes half of the time for a large project
	parsers.SetLimit(runtime.GOMAXPROCS(0))
	for i, job := range jobs {
		if i == len(t.selected) {
			t.selected = append(t.selected, new(selectedJob))
		}
		j := t.selected[i]
		if j.Job == nil || !bytes.Equal(j.HCL, job.HCL) {
			parsers.Go(func() error {
				j.parsed, found[i] = t.parseJob(job)
				return nil
			})
		}
		j.Job, j.oneOff = job, job == t.bundle.OneOff
	}
	_ = parsers.Wait() // none returns an error
	for _, j := range t.selected {
		if j.spec = j.parsed; j.parsed != nil && slices.Contains(record.NoAutoRevert, j.ID) {
			j.spec = project.WithoutAutoRevert(j.parsed)
		}
	}
	return t.report(slices.Concat(found...)...)
}

func (t *translation) selectJobs() (jobs []*project.Job) {
	oneOff := t.bundle.OneOff
	if oneOff == nil {
		return t.bundle.Select(t.request.Services, !t.request.NoDependencies)
	}
	var needed []string
	for _, d := range oneOff.DependsOn {
		needed = append(needed, d.Service)
	}
	if len(needed) > 0 && !t.request.NoDependencies {
		jobs = t.bundle.Select(needed, true)
	}
	return append(jobs, oneOff)
}

// parseJob parses and validates a job. The result is usable only if no problem is fatal.
func (t *translation) parseJob(j *project.Job) (job *cluster.Job, problems []project.Problem) {
	var err error
	raw := j.HCL
	if !j.IsJSON {
		raw, err = jobspec.ParseRaw(jobspec.Config{File: jobspec.File{Name: j.ID + project.JobFileSuffix, Text: j.HCL}})
	}
	if err == nil {
		job, err = cluster.DecodeDraft(raw)
	}
	if err == nil {
		err = job.Validate().Err()
	}
	invalid, located := errors.AsType[cluster.Problems](err)
	if err != nil && !located {
		return nil, []project.Problem{j.Fatal("%v", err)}
	}
	var warnings cluster.Problems
	if err == nil {
		invalid, warnings = job.CheckSupported()
		warnings = append(warnings, job.Warnings()...)
	}
	if err == nil && t.in.CheckTasks != nil {
		wrong, odd := t.in.CheckTasks(job)
		invalid, warnings = append(invalid, wrong...), append(warnings, odd...)
	}
	invalid = append(invalid, checkSecretSize(j)...)
	for i, p := range slices.Concat(invalid, warnings) {
		problems = append(problems, project.Problem{Service: j.Services[0], Path: p.Path, Text: p.Text, Fatal: i < len(invalid)})
	}
	return job, problems
}

// report emits the warnings among the problems of jobs, and returns the fatal ones as an error.
func (t *translation) report(problems ...project.Problem) error {
	for i, p := range problems {
		problems[i] = t.in.Source.Explain(p)
	}
	return t.reportExplained(problems)
}

func (t *translation) reportExplained(problems []project.Problem) error {
	var fatal []project.Problem
	for _, p := range problems {
		if !p.Fatal {
			t.warn(p)
		} else if !slices.ContainsFunc(fatal, func(seen project.Problem) bool { return seen.String() == p.String() }) {
			fatal = append(fatal, p)
		}
	}
	if len(fatal) == 0 {
		return nil
	}
	return cluster.Errorf(cluster.CodeInvalid, "%w", &project.InvalidError{Project: t.config.Name, Problems: fatal})
}

// warn also keeps the warning for the plan.
func (t *translation) warn(p project.Problem) {
	t.warnings = lists.AppendUnique(t.warnings, p)
	t.Engine.warn(p)
}
