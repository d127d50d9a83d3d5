// This file starts the copy of a service on the restored volumes of a test, and has its node check it.

package volumes

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/build/buildjob"
	"github.com/cluster/cluster/internal/storage/testrestore"
	"github.com/cluster/cluster/internal/text/oneline"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/diagnosis"
	"github.com/cluster/cluster/server/state"
)

const (
	// placementTimeout is how long the copy waits for capacity on its node.
	placementTimeout = time.Minute
	// logTailSize is how much of each log of a failed copy is kept, in bytes.
	logTailSize = 2000
)

func (r *testRun) runService(ctx context.Context) error {
	scratch := map[string]string{}
	for _, part := range r.parts {
		scratch[part.volume.Name] = part.scratch.Name
	}
	dumps := slices.DeleteFunc(slices.Clone(r.parts), func(p testPart) bool { return !p.backup.Dump })
	c, now := r.Service.Copy(newID(), r.node, scratch), time.Now()
	if r.result.Job = r.Service.Job.ID; len(c.Omitted) > 0 {
		r.note("the copy ran without %s", strings.Join(c.Omitted, ", "))
	}
	r.enter("Starting a copy of %s without a network", r.Service.Job.DisplayName())
	r.stall.Reset(recoveryStallTimeout + c.Checks.Timeout) // the image may have to be pulled
	err := c.Job.Validate().Err()
	if err == nil {
		_, err = r.m.core.Apply(ctx, &state.RegisterJob{At: now.UnixNano(), Job: c.Job, EnforceIndex: true,
			Eval: new(c.Job.NewEval(newID(), cluster.TriggerJobRegister, now))})
	}
	var a *cluster.Allocation
	if err == nil {
		a, err = r.awaitHealth(ctx, c.Job)
	}
	if err == nil && len(dumps) > 0 {
		err = r.loadDumps(ctx, a, c.Checks, dumps)
	}
	if err == nil {
		c.Checks.Command = r.Command
		err = r.runChecks(ctx, a, c.Checks)
	}
	if err == nil {
		r.result.Scope = cluster.TestedService
		return nil
	}
	if a != nil && r.output == "" {
		r.output = r.logTails(ctx, a)
	}
	if len(dumps) > 0 {
		return fmt.Errorf("the copy of %s failed: %w", r.Service.Job.DisplayName(), err)
	}
	return fmt.Errorf("the files were restored, but the copy of %s failed: %w", r.Service.Job.DisplayName(), err)
}

// awaitHealth returns the job's allocation, if it has one, also with an error.
func (r *testRun) awaitHealth(ctx context.Context, job *cluster.Job) (a *cluster.Allocation, err error) {
	placing, cancel := context.WithTimeout(ctx, placementTimeout)
	defer cancel()
	keys := []state.Key{state.JobKey(job.Namespace, job.ID), state.JobAllocsKey(job.Namespace, job.ID), state.NodeKey(r.node)}
	sn, waitCtx := r.m.core.Snapshot(), placing
	for ; err == nil; sn, err = r.m.core.Store().Wait(waitCtx, sn.Index(), keys...) {
		for a = range sn.AllocsByJob(job.Namespace, job.ID) {
			waitCtx = ctx
		}
		switch current, node := sn.Job(job.Namespace, job.ID), sn.Node(r.node); {
		case current == nil || current.Stop:
			return a, errors.New("a user has stopped it")
		case node == nil || !node.Alive():
			return nil, errors.New("its node went down")
		case a == nil:
		case a.Terminal() || a.Health == cluster.HealthUnhealthy:
			return a, errors.New(failureOf(a))
		case a.Health == cluster.HealthHealthy:
			return a, nil
		}
	}
	if stored := sn.Job(job.Namespace, job.ID); a == nil && stored != nil {
		why := buildjob.Pending(diagnosis.Of(sn, stored, slices.Collect(sn.Nodes()), time.Now()))
		return nil, fmt.Errorf("it was not placed: %s", cmp.Or(why, "the scheduler has not tried yet"))
	}
	return a, err
}

// failureOf returns why an allocation is not healthy. Events of checks are left out, because they quote output.
func failureOf(a *cluster.Allocation) string {
	for _, task := range a.TaskStates {
		for _, e := range task.Events {
			switch e.Type {
			case cluster.EventSetupFailure, cluster.EventDriverFailure, cluster.EventFailedValidation, cluster.EventTerminated:
				if task.Failed {
					return fmt.Sprintf("task %s: %s: %s", task.Name, e.Type, e.DisplayMessage())
				}
			}
		}
	}
	if a.Terminal() {
		return "it has stopped: " + cmp.Or(a.Details().DesiredDescription, a.Details().ClientDescription)
	}
	return "it did not become healthy"
}

func (r *testRun) runChecks(ctx context.Context, a *cluster.Allocation, checks testrestore.Checks) error {
	r.enter("Running its checks")
	r.stall.Reset(recoveryStallTimeout + checks.Timeout + time.Duration(len(a.Group().Tasks)+1)*testrestore.CommandTimeout)
	request, err := json.Marshal(checks)
	if err != nil {
		return err
	}
	var report testrestore.Report
	body, err := r.client.Call(ctx, r.node, api.NodeBackupChecks.Method, api.NodeBackupChecks.URL(a.ID.String()), request)
	if err == nil {
		err = decodeFrames(body, nil, &report)
	}
	const maxChecks, maxName = 32, 200
	for _, name := range report.Passed[:min(len(report.Passed), maxChecks)] {
		r.result.Checks = append(r.result.Checks, oneline.Clean(name, maxName))
	}
	if r.output = report.Output; report.Failure != "" {
		return errors.New(report.Failure)
	}
	return err
}

// logTails returns the end of the tasks' logs, which are deleted with the job.
func (r *testRun) logTails(ctx context.Context, a *cluster.Allocation) string {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	var all strings.Builder
	for _, task := range a.TaskStates {
		for _, kind := range []string{"stdout", "stderr"} {
			query := url.Values{"task": {task.Name}, "type": {kind}, "plain": {"true"}, "origin": {"end"}, "offset": {strconv.Itoa(logTailSize)}}
			if body, err := r.client.Call(ctx, r.node, "GET", "/v1/client/fs/logs/"+a.ID.String()+"?"+query.Encode(), nil); err == nil {
				_, _ = io.Copy(&all, io.LimitReader(body, logTailSize)) // a partial log is still useful
				body.Close()
			}
		}
	}
	return all.String()
}
