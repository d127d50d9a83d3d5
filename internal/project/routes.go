// This file finds the ingress routes that a Compose project declares.

package project

import (
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// ServiceRoutes has the tags that define the routers of one of a job's services.
type ServiceRoutes struct {
	Service string
	Tags    []string
}

// RoutesOf returns the routes of a Compose service's job, or nil for another job. It leaves out
// the definitions of middlewares, which can have secrets.
func RoutesOf(job *cluster.Job) (all []ServiceRoutes) {
	if !job.IsComposeService() || job.IsTemplate() || job.ParentID != "" || job.Meta[MetaOneOff] != "" {
		return nil
	}
	for _, s := range job.TaskGroups[0].Services {
		if tags := slices.DeleteFunc(slices.Clone(s.Tags), definesMiddleware); cluster.HasIngressTags(tags) {
			all = append(all, ServiceRoutes{s.Name, tags})
		}
	}
	return all
}

func definesMiddleware(tag string) bool {
	return slices.ContainsFunc([]string{"http.middlewares.", "tcp.middlewares.", "frontend.auth.", "frontend.headers."}, func(prefix string) bool {
		return strings.HasPrefix(strings.ToLower(tag), "traefik."+prefix)
	})
}

// NoteRoutes records the routes of a job that is about to be registered.
func (r *Record) NoteRoutes(job *cluster.Job) {
	if r.Routes[job.ID] = RoutesOf(job); r.Routes[job.ID] == nil {
		delete(r.Routes, job.ID)
	}
}

// HasWithdrawn reports whether a rollback has stopped the job because the earlier revision lacks
// it. Its routes are then no longer declared.
func (r Record) HasWithdrawn(job *cluster.Job) bool {
	return r.HasStopped(job) && r.Routes[job.ID] == nil
}
