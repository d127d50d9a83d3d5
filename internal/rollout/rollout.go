// Package rollout follows a job from its submission until it is ready. The job monitor,
// `cluster wait` and the deployment engine share its view of a job's state, its selection of the
// job's current allocations, and its rule for readiness. Each words the result in its own terms,
// and has its own limits for crashes.
package rollout

import (
	"cmp"
	"context"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
)

// Client is the part of [api.Client] that reads a job's state.
type Client interface {
	JobEvaluations(ctx context.Context, id string, q api.Query) ([]*cluster.Evaluation, api.Meta, error)
	JobDeployment(ctx context.Context, id string, q api.Query) (*cluster.Deployment, api.Meta, error)
	JobDeployments(ctx context.Context, id string, q api.Query) ([]*cluster.Deployment, api.Meta, error)
	JobAllocations(ctx context.Context, id string, all bool, q api.Query) ([]api.AllocListStub, api.Meta, error)
}

// State is what the servers know about a version of a job.
type State struct {
	Evals []*cluster.Evaluation
	// Deployment is the version's newest, or nil. Scaling can have carried it over to a later version.
	Deployment *cluster.Deployment
	Allocs     []api.AllocListStub // of all versions, oldest first
	Index      [Allocs + 1]uint64  // at which each List was read
}

// Read returns the state of the job's version. It reads the evaluations first, so the rest includes
// their effects. A job that was purged has an empty state.
func Read(ctx context.Context, client Client, job *cluster.Job) (*State, error) {
	s, q := new(State), api.Query{Namespace: job.Namespace}
	for list, read := range [...]func() (api.Meta, error){
		Evals: func() (meta api.Meta, err error) {
			s.Evals, meta, err = client.JobEvaluations(ctx, job.ID, q)
			return meta, err
		},
		Deployments: func() (meta api.Meta, err error) {
			s.Deployment, meta, err = readDeployment(ctx, client, job)
			return meta, err
		},
		Allocs: func() (meta api.Meta, err error) {
			s.Allocs, meta, err = client.JobAllocations(ctx, job.ID, false, q)
			return meta, err
		},
	} {
		meta, err := read()
		if err != nil && cluster.CodeOf(err) != cluster.CodeNotFound {
			return nil, err
		}
		s.Index[list] = meta.Index
	}
	lists.SortStable(s.Allocs, func(a, b api.AllocListStub) int {
		return cmp.Compare(a.CreateIndex, b.CreateIndex)
	})
	return s, nil
}

func readDeployment(ctx context.Context, client Client, job *cluster.Job) (*cluster.Deployment, api.Meta, error) {
	q := api.Query{Namespace: job.Namespace}
	d, meta, err := client.JobDeployment(ctx, job.ID, q)
	if d == nil || d.JobCreateIndex != job.CreateIndex || d.JobVersion < job.Version {
		return nil, meta, err
	}
	if rollsOut(d, job) {
		return d, meta, nil
	}
	all, _, err := client.JobDeployments(ctx, job.ID, q) // the job has a newer version, possibly a rollback
	if i := slices.IndexFunc(all, func(d *cluster.Deployment) bool { return rollsOut(d, job) }); i >= 0 {
		return all[i], meta, nil
	}
	return nil, meta, err
}

// rollsOut reports whether the deployment is for this version of the job, or was until scaling
// carried it over to a later version.
func rollsOut(d *cluster.Deployment, job *cluster.Job) bool {
	carried := d.JobVersion > job.Version && d.JobSpecModifyIndex != 0 && d.JobSpecModifyIndex <= job.JobModifyIndex
	return d.JobCreateIndex == job.CreateIndex && (d.JobVersion == job.Version || carried)
}

// HasEval reports whether an evaluation that is not delayed has the status.
func (s *State) HasEval(status string) bool {
	return slices.ContainsFunc(s.Evals, func(e *cluster.Evaluation) bool {
		return e.Status == status && e.WaitUntil == 0
	})
}
