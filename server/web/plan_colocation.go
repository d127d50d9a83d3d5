// This file chooses a node for the data that several jobs share.

package web

import (
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/policy/balance"
	"github.com/cluster/cluster/scheduler"
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/storage/volumes"
	"github.com/cluster/cluster/server/state"
)

// volumePreviewer makes the dry runs that choose a node for new volumes. Config.Keeper may implement it.
type volumePreviewer interface {
	PreviewWithVolumes(*state.Snapshot, *cluster.Job, *cluster.Evaluation, map[cluster.ID]int) scheduler.Preview
}

var _ volumePreviewer = (*server.Server)(nil)

// planColocation responds to a plan request that has Colocate. first is the request's admitted job.
func (h *apiHandler) planColocation(r *request, sn *state.Snapshot, first *cluster.Job, c *api.ColocationRequest) (writeResult, error) {
	if len(c.OtherJobs) >= api.MaxColocatedJobs {
		return writeResult{}, cluster.Errorf(cluster.CodeTooLarge, "colocate jobs: the limit is %d jobs", api.MaxColocatedJobs)
	}
	jobs := []*cluster.Job{first}
	for _, text := range c.OtherJobs {
		job, err := h.decodePlannedJob(r, text, first.Namespace, "")
		if err == nil {
			_, err = h.admitPlannedJob(r, sn, job, text, job.ID)
		}
		if err != nil {
			return writeResult{}, err
		}
		jobs = append(jobs, job)
	}
	previewer, ok := h.Keeper.(volumePreviewer)
	if !ok {
		return writeResult{}, errNoServer
	}
	counts := balance.CountVolumes(sn.Volumes(cluster.AllNamespaces))
	for _, node := range c.PlannedVolumes {
		counts[node]++
	}
	dryRun := func(job *cluster.Job) (*api.JobPlanResponse, error) {
		p := newJobPlan(sn, job)
		eval := p.job.NewEval(cluster.IDFrom(randomSeed(), 0), cluster.TriggerJobRegister, time.Now())
		p.preview = previewer.PreviewWithVolumes(sn, p.job, &eval, counts)
		return &api.JobPlanResponse{Placements: p.placements(), FailedTGAllocs: p.preview.Plan.Eval.FailedTGAllocs}, r.Context().Err()
	}
	var node, secondary cluster.ID
	var err error
	if c.Replication == nil || c.Replication.Replicas < 2 {
		node, err = volumes.NodeForJobs(sn, jobs, c.Colocation, dryRun)
	} else if err = h.storage.volumes.CheckReplication(); err == nil {
		node, secondary, err = volumes.PairForJobs(sn, jobs, c.Colocation, dryRun)
	}
	response := api.JobPlanResponse{ColocatedOn: &node, ColocatedSecondary: secondary, Meta: api.Meta{Index: sn.Index(), KnownLeader: true}}
	return writeResult{response, sn.Index()}, err
}
