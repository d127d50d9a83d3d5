// This file compares the settings of jobs with what the cluster's servers and nodes support.

package deploy

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/server/api"
)

// isUnavailableRoute reports whether the servers lack a route, or the token may not use it.
func isUnavailableRoute(err error) bool {
	return err != nil && slices.Contains([]cluster.Code{cluster.CodeNotFound, cluster.CodeRejected, cluster.CodeForbidden}, cluster.CodeOf(err))
}

// jobFeatures takes servers without the route for those of version 0.3.0. Registration checks older ones.
func (p *planner) jobFeatures(ctx context.Context) (api.JobFeatures, error) {
	if p.features != nil {
		return *p.features, nil
	}
	found, _, err := p.client.JobFeatures(ctx, p.query())
	switch {
	case isNotFound(err):
		found.ServerLevel = 1
	case isUnavailableRoute(err):
		found.ServerLevel = cluster.NewestFeatureLevel()
	case err != nil:
		return found, fmt.Errorf("read the cluster's job features: %w", err)
	}
	p.features = &found
	return found, nil
}

// checkFeatures refuses a job that the servers would refuse only after the deployment has begun.
func (p *planner) checkFeatures(ctx context.Context) error {
	var problems []project.Problem
	for _, j := range p.selected {
		if level, setting := j.spec.FeatureLevel(); level > 1 {
			features, err := p.jobFeatures(ctx)
			if err != nil {
				return err
			}
			if features.ServerLevel < level {
				problems = append(problems, j.Fatal("it uses %s, which a server of this cluster does not support: upgrade all servers first", setting))
			}
		}
	}
	return p.report(problems...)
}

// planFeatureLevels gives a job its optional settings if the cluster supports them, and if the job gets
// new containers anyway. Replacing a container only to keep its data would lose that data.
func (p *planner) planFeatureLevels(ctx context.Context) error {
	levels := p.plan.Record.FeatureLevels
	for i, j := range p.selected {
		if j.OptionalLevel <= levels[j.ID] {
			continue
		}
		features, err := p.jobFeatures(ctx)
		if err != nil {
			return err
		}
		step, paths := p.plan.Jobs[i], strings.Join(j.ImageVolumes, " and ")
		supported, hasData := features.Level >= j.OptionalLevel, paths != "" && !j.spec.IsBatch()
		if supported && startsContainers(step) {
			levels[j.ID] = j.OptionalLevel
		}
		switch {
		case !hasData:
		case !supported:
			p.warn(warning("service %q stores data in %s, which is lost when its container restarts or is replaced: "+
				"add the path to volumes, or upgrade all agents", j.Services[0], paths))
		case !startsContainers(step):
			p.warn(warning("service %q stores data in %s, which is lost when its container restarts: save it with `cluster compose cp`. "+
				"The service's next update, or `cluster up --force-recreate`, starts a container that keeps its data", j.Services[0], paths))
		case step.Action != project.ActionCreate && step.Action != project.ActionStart:
			p.warn(warning("service %q loses what its old containers have stored in %s; the new ones keep such data", j.Services[0], paths))
		}
	}
	return nil
}
