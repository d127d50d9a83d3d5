// This file finds the services that restart with another.

package deploy

import (
	"context"
	"slices"

	"github.com/cluster/cluster/internal/project"
)

// Dependency returns how a service depended on another when it was deployed. It is zero if it did not.
func (e *Engine) Dependency(service, other string) project.Dependency {
	for _, d := range e.record.Dependencies[project.JobID(e.config.Name, service)] {
		if d.Service == other {
			return d
		}
	}
	return project.Dependency{}
}

// WithRestartedDependents adds the services that depend on one of them with restart: true, unless they
// are stopped.
func (e *Engine) WithRestartedDependents(ctx context.Context, services []Service, dependency func(service, other string) project.Dependency) ([]Service, error) {
	all, err := e.Services(ctx, nil, false)
	for i := 0; i < len(services); i++ {
		for _, other := range all {
			listed := slices.ContainsFunc(services, func(s Service) bool { return s.Name == other.Name })
			if !listed && !other.Job.Stop && dependency(other.Name, services[i].Name).Restart {
				services = append(services, other)
			}
		}
	}
	return services, err
}
