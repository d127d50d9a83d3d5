// This file selects the containers that a command acts on.

package composecmd

import (
	"cmp"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/deploy"
	"github.com/cluster/cluster/internal/rollout"
	"github.com/cluster/cluster/server/api"
)

// replica is a container of a service, or of `compose run`.
type replica struct {
	deploy.Container
	job   *cluster.Job
	alloc api.AllocListStub
}

func isOneOff(job *cluster.Job) bool { return job.Meta[project.MetaOneOff] != "" }

func indexFlag(fallback string) cli.Flag {
	return &cli.IntFlag{Name: "index", Usage: "use replica `N`, from 1 (default: " + fallback + ")"}
}

// replicas returns the containers of the named services, or of all. Those of `compose run` come last.
func (p *composeProject) replicas(names []string) ([]replica, error) {
	services, err := p.deployedServices(names, true)
	if err != nil {
		return nil, err
	}
	return p.replicasOf(services)
}

func (p *composeProject) replicasOf(services []deploy.Service) ([]replica, error) {
	var regular, oneOffs []replica
	for _, s := range services {
		allocs, err := p.engine.Replicas(p.Ctx(), s)
		if err != nil {
			return nil, err
		}
		for _, a := range allocs {
			if r := (replica{deploy.NewContainer(p.name, a, s.Name, nil), s.Job, a}); isOneOff(s.Job) {
				r.Name = s.Job.ID
				oneOffs = append(oneOffs, r)
			} else {
				regular = append(regular, r)
			}
		}
	}
	return append(regular, oneOffs...), nil
}

// namedReplicas is replicas for the arguments. A service of the files that is not deployed has none.
func (p *composeProject) namedReplicas() ([]replica, error) {
	names := p.Args().Slice()
	if p.source == nil || slices.ContainsFunc(names, p.isOrphan) || len(names) == 0 {
		return p.replicas(names)
	}
	services, err := p.deployedServices(nil, true)
	if err != nil {
		return nil, err
	}
	return p.replicasOf(slices.DeleteFunc(services, func(s deploy.Service) bool { return !slices.Contains(names, s.Name) }))
}

func (r replica) isRunning() bool { return r.State == deploy.Running }

// runningReplicas returns the running containers of a service that --index selects, at least one.
// Those that are being stopped come last.
func (p *composeProject) runningReplicas(service string, oneOffs bool) ([]replica, error) {
	all, err := p.replicas([]string{service})
	if err != nil {
		return nil, err
	}
	index := p.Int("index")
	all = slices.DeleteFunc(all, func(r replica) bool {
		return !r.isRunning() || isOneOff(r.job) && (!oneOffs || index != 0) || index != 0 && rollout.Number(r.alloc) != index
	})
	if len(all) == 0 {
		return nil, cluster.Errorf(cluster.CodeNotFound, "service %q has no such running container: see `cluster compose ps -a`", service)
	}
	lists.SortStable(all, func(a, b replica) int { return cmp.Compare(a.alloc.DesiredStatus, b.alloc.DesiredStatus) })
	return all, nil
}

// isOrphan reports whether the project's files are at hand, and lack the service.
func (p *composeProject) isOrphan(service string) bool {
	if p.source == nil {
		return false
	}
	_, declared := p.source.AllServices()[service]
	return !declared
}

// removeJobs stops and removes the jobs, or the whole project if ids is nil. It keeps the volumes.
func (p *composeProject) removeJobs(ids []string) error {
	return deploy.RetryStale(func() error {
		plan, err := p.engine.PlanDown(p.Ctx(), deploy.DownRequest{Origin: p.origin(), Jobs: ids})
		if err == nil {
			err = p.AskAll(plan.Confirmations)
		}
		if err != nil {
			return err
		}
		return p.engine.Down(p.Ctx(), plan, p.Confirmed)
	})
}
