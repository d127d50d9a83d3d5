// This file submits the jobs of a Compose project in the order of depends_on, and waits for them.

package composecmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/composeplan"
	"github.com/cluster/cluster/cmd/internal/display"
	"github.com/cluster/cluster/cmd/internal/exitcode"
	"github.com/cluster/cluster/cmd/internal/jobwatch"
	"github.com/cluster/cluster/jobspec/compose"
	"github.com/cluster/cluster/server/api"
)

const (
	// composePollInterval is the time between two looks at the services that are awaited.
	composePollInterval = 200 * time.Millisecond
	// composeBlockedTimeout is how long a replica may wait for a node, as while another releases a port.
	composeBlockedTimeout = 15 * time.Second
)

// startingJob is a job on its way to being healthy.
type startingJob struct {
	id        string
	services  []string
	dependsOn []compose.Dependency
	submit    func() error // nil if the job is not changed
	healthy   func() error // called once the job is healthy; may be nil
	// placeholder means that the caller submits the job itself, once its dependencies are ready.
	placeholder bool

	job          *cluster.Job // nil until it is submitted
	progress     map[string]composeplan.Progress
	status       map[string]string // as last printed, by service
	restarts     map[string]map[cluster.ID]int
	blockedSince time.Time
	done         bool // it is healthy, has completed or has failed
	failure      string
}

// start submits the jobs that have changed. With wait, it returns when all are healthy.
func (d *composeDeployer) start(jobs []*composeJob, wait bool) error {
	var all []*startingJob
	for _, j := range jobs {
		s := &startingJob{id: j.ID, services: j.Services, dependsOn: j.DependsOn}
		if j.action != actionNone {
			s.submit = func() error { return d.submit(j) }
			s.healthy = func() error { return d.storeSecrets(j, true) }
		} else if d.oneOff == nil {
			if err := d.storeSecrets(j, false); err != nil { // its variable may have been deleted
				return err
			}
		}
		all = append(all, s)
	}
	return d.startInOrder(all, wait)
}

// submit stores a job's secrets and registers it, unless it has changed since it was planned.
func (d *composeDeployer) submit(j *composeJob) error {
	if err := d.storeSecrets(j, false); err != nil {
		return err
	}
	options := api.RegisterOptions{Submission: &api.JobSubmission{Source: string(j.HCL), Format: "hcl2"}, CheckIndex: &j.plan.JobModifyIndex}
	if _, err := d.client.RegisterJob(d.Ctx(), j.spec, options); err != nil {
		return display.ExplainIndexMismatch(fmt.Errorf("deploy service %q: %w", j.Services[0], err), "cluster compose up --dry-run")
	}
	return nil
}

// startInOrder submits each job once its dependencies meet their conditions. Without wait, it returns
// when the last one is submitted.
func (p *composeProject) startInOrder(jobs []*startingJob, wait bool) error {
	ctx := p.Ctx()
	if seconds := p.Int("wait-timeout"); seconds > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Duration(seconds)*time.Second)
		defer cancel()
	}
	byService := map[string]*startingJob{}
	for _, j := range jobs {
		j.progress, j.status, j.restarts = map[string]composeplan.Progress{}, map[string]string{}, map[string]map[cluster.ID]int{}
		for _, service := range j.services {
			byService[service] = j
		}
	}
	for reachable := time.Now(); ctx.Err() == nil; cli.Sleep(ctx, composePollInterval) {
		var err error
		for i := 0; i < len(jobs) && err == nil; i++ {
			err = p.advance(jobs[i], byService)
		}
		if err == nil {
			reachable = time.Now()
		} else if !cli.IsTransient(err) || time.Since(reachable) > cli.ReconnectTimeout {
			return err
		}
		if !slices.ContainsFunc(jobs, func(j *startingJob) bool { return !j.done && (wait || j.job == nil) }) {
			return p.reportFailures(jobs, wait)
		}
	}
	if p.Ctx().Err() != nil {
		p.Out.Line("Stopped waiting. Services that have started keep running: see `cluster compose ps`")
		return &cli.ExitStatus{Status: exitcode.Interrupted}
	}
	for _, j := range jobs {
		if !j.done {
			j.failure = "it is not healthy after --wait-timeout"
		}
	}
	return p.reportFailures(jobs, true)
}

// advance submits the job if it is due, and updates its progress.
func (p *composeProject) advance(j *startingJob, byService map[string]*startingJob) error {
	if j.done {
		return nil
	}
	if j.job == nil {
		for _, d := range j.dependsOn {
			switch other := byService[d.Service]; {
			case j.submit == nil && !j.placeholder, other == nil, other.progress[d.Service].Meets(d.Condition):
			case !other.done:
				return nil
			case d.Optional:
				p.warnOnce(fmt.Sprintf("%s starts without its optional dependency %s", j.services[0], d.Service))
			case other.failure == "" && other.job != nil: // it is healthy, and should complete
				other.done = false
				return nil
			default:
				j.done, j.failure = true, fmt.Sprintf("it was not started, because it depends on %s", d.Service)
				return nil
			}
		}
		if j.placeholder {
			j.job, j.done = new(cluster.Job), true
			return nil
		}
		if j.submit != nil {
			if err := j.submit(); err != nil {
				return err
			}
		}
		job, _, err := p.client.Job(p.Ctx(), j.id, p.query())
		if err != nil {
			return fmt.Errorf("read job %q: %v", j.id, err) // not transient, because the job must not be submitted again
		}
		j.job = job
	}
	if err := p.observe(j); err != nil || !j.done || j.failure != "" || j.healthy == nil {
		return err
	}
	return j.healthy()
}

// observe reads the state of a submitted job, and prints what has changed.
func (p *composeProject) observe(j *startingJob) error {
	var deployment *cluster.Deployment
	if j.submit != nil && !j.job.IsBatch() {
		deployments, _, err := p.client.JobDeployments(p.Ctx(), j.id, p.query())
		if err != nil {
			return err
		}
		if i := slices.IndexFunc(deployments, func(d *cluster.Deployment) bool {
			return d.JobVersion == j.job.Version && d.JobCreateIndex == j.job.CreateIndex
		}); i >= 0 {
			deployment = deployments[i]
		}
	}
	evals, _, err := p.client.JobEvaluations(p.Ctx(), j.id, p.query())
	if err != nil {
		return err
	}
	allocs, _, err := p.client.JobAllocations(p.Ctx(), j.id, false, p.query())
	if err != nil {
		return err
	}
	hasEval := func(status string) bool {
		return slices.ContainsFunc(evals, func(e *cluster.Evaluation) bool { return e.Status == status && e.WaitUntil == 0 })
	}
	current := composeplan.Current(j.job, allocs)
	if j.submit == nil { // an unchanged job can be in the middle of an update
		current = composeplan.Latest(j.job, allocs)
	}
	wanted := j.job.TaskGroups[0].Count
	if j.job.IsSystem() {
		wanted = max(len(current), 1)
	}
	if deployment == nil && j.submit != nil && !j.job.IsBatch() && slices.ContainsFunc(current, func(a api.AllocListStub) bool { return !a.DeploymentID.IsZero() && a.DeploymentStatus == nil }) {
		return nil // the deployment was created after it was looked for
	}
	j.done = !hasEval(cluster.EvalPending)
	if wanted == 0 {
		for _, service := range j.services {
			j.progress[service] = composeplan.Progress{Started: true, Healthy: true, Completed: true}
		}
		j.done = j.done && len(composeplan.Latest(j.job, allocs)) == 0
		return nil
	}
	for _, service := range j.services {
		containers, known := p.containers(current, service)
		if j.restarts[service] == nil {
			j.restarts[service] = map[cluster.ID]int{}
			for _, c := range containers {
				j.restarts[service][c.AllocID] = c.Restarts
			}
		}
		progress := composeplan.Assess(containers, wanted, deployment, j.restarts[service])
		progress.Healthy = progress.Healthy && known
		if j.progress[service] = progress; j.failure == "" {
			j.failure = progress.Failure
		}
		j.done = j.done && (progress.Completed || progress.Healthy && !j.job.IsBatch())
		p.printProgress(j, service, progress)
	}
	if len(current) >= wanted || !hasEval(cluster.EvalBlocked) && !j.job.IsSystem() {
		j.blockedSince = time.Time{}
	} else if j.blockedSince.IsZero() {
		j.blockedSince = time.Now()
	} else if time.Since(j.blockedSince) > composeBlockedTimeout {
		j.failure = "no node can run it"
	}
	j.done = j.done || j.failure != ""
	return nil
}

// containers describes a service's task in each allocation. known is false if the health of one could
// not be read from its node.
func (p *composeProject) containers(allocs []api.AllocListStub, service string) (all []composeplan.Container, known bool) {
	known = true
	for _, a := range allocs {
		var checks map[string]cluster.CheckStatus
		if a.TaskStates[service].State == cluster.TaskRunning && a.ClientStatus == cluster.ClientRunning {
			var err error
			checks, err = p.client.AllocationChecks(p.Ctx(), a.ID, p.query())
			known = known && err == nil
		}
		all = append(all, composeplan.NewContainer(p.name, a, service, checks))
	}
	return all, known
}

func (p *composeProject) printProgress(j *startingJob, service string, progress composeplan.Progress) {
	status := "starting"
	switch {
	case progress.Failure != "":
		status = "failed"
	case progress.Completed:
		status = "completed"
	case progress.Healthy && !j.job.IsBatch():
		status = "healthy"
	case progress.Started:
		status = "started"
	}
	if status != j.status[service] && (j.submit != nil || status == "starting" || j.status[service] != "") {
		p.Out.Line("%s: %s %s", p.Out.Clock(), service, status)
		j.status[service] = status
	}
}

// reportFailures explains why jobs have failed. Without wait, only those count that have kept another
// from starting.
func (p *composeProject) reportFailures(jobs []*startingJob, wait bool) error {
	if !wait && !slices.ContainsFunc(jobs, func(j *startingJob) bool { return j.job == nil }) {
		return nil
	}
	var failures []string
	for _, j := range jobs {
		if j.failure == "" {
			continue
		}
		failures = append(failures, fmt.Sprintf("service %q: %s", j.services[0], j.failure))
		if j.job == nil {
			continue
		}
		if d, err := jobwatch.Diagnose(p.Context, p.Ctx(), p.client, j.job.Key()); err == nil && len(d.Causes) > 0 {
			p.Out.Line("")
			jobwatch.PrintDiagnosis(p.Out, d, false)
		}
	}
	if len(failures) == 0 {
		return nil
	}
	return &cli.ExitStatus{Status: exitcode.Failed, Cause: errors.New(strings.Join(failures, "\n") + "\nSee `cluster compose ps -a` and `cluster compose logs`")}
}
