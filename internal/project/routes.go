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

// IsComposeService reports whether a job was translated from a Compose service, and not from a
// Kubernetes workload or a job file.
func IsComposeService(job *cluster.Job) bool {
	if job.Meta[MetaProject] == "" || job.Meta[cluster.MetaKubeObject] != "" || len(job.TaskGroups) != 1 || job.IsTemplate() {
		return false
	}
	g := &job.TaskGroups[0]
	return job.ID == JobID(job.Meta[MetaProject], g.Name) && g.Task(g.Name) != nil
}

// RoutesOf returns the routes of a Compose service's job, or nil for another job. It leaves out
// the definitions of middlewares, which can have secrets.
func RoutesOf(job *cluster.Job) (all []ServiceRoutes) {
	if !IsComposeService(job) {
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
