// This file resolves the jobs and services that permissions name.

package accesscmd

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/project/target"
	"github.com/cluster/cluster/internal/text/wildcard"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
)

// withJobIDs returns the permissions with each service's name replaced by its job's ID. jobs has those by name.
func withJobIDs(permissions string, jobs map[string]string) string {
	entries := strings.Split(permissions, ",")
	for i, entry := range entries {
		if name := acl.JobOf(entry); jobs[name] != "" {
			entries[i] = strings.TrimSuffix(strings.TrimRight(entry, " "), name) + jobs[name]
		}
	}
	return strings.Join(entries, ",")
}

// resolveNames replaces the services that the grant names by their jobs. A job's ID takes
// precedence. It warns about unknown names, which may be misspelled, or not deployed yet.
func (g *grant) resolveNames(c *cli.Context, client *api.Client) (err error) {
	var existing []*cluster.Job
	jobs, seen := map[string]string{}, map[string]bool{"": true}
	for entry := range strings.SplitSeq(g.permissions, ",") {
		entry = strings.TrimSpace(entry)
		name := acl.JobOf(entry)
		project, _, qualified := strings.Cut(name, "/")
		if seen[name] || !qualified && strings.Contains(name+g.namespace, "*") {
			continue
		}
		if seen[name] = true; strings.Contains(g.namespace, "*") {
			c.Out.Warn("%q is taken as a job ID: for a service, specify its namespace with -namespace", name)
			continue
		}
		if existing == nil {
			if existing, err = listJobs(c, client, g.namespace); err != nil {
				return err
			}
		}
		switch {
		case slices.ContainsFunc(existing, func(job *cluster.Job) bool { return wildcard.Match(name, job.ID) }):
		case qualified && firstService(existing, project) != nil:
			jobs[name], err = jobOfService(c, client, g.namespace, project, name)
		case !strings.Contains(name, "*"):
			err = warnUnknownJob(c, *g, entry, existing)
		}
		if err != nil {
			return err
		}
	}
	if len(jobs) > 0 && g.rules != "" {
		g.permissions = withJobIDs(g.permissions, jobs)
		g.rules, _, err = acl.Rules(g.permissions, g.namespace)
	}
	return err
}

// listJobs returns a namespace's jobs with only their IDs and meta. The result is not nil.
func listJobs(c *cli.Context, client *api.Client, namespace string) ([]*cluster.Job, error) {
	stubs, _, err := client.Jobs(c.Ctx(), api.Query{Namespace: namespace, Params: map[string][]string{"meta": {"true"}}})
	jobs := []*cluster.Job{}
	for _, stub := range stubs {
		jobs = append(jobs, &cluster.Job{ID: stub.ID, ParentID: stub.ParentID, Meta: stub.Meta})
	}
	return jobs, err
}

// firstService returns one of a project's jobs, or nil.
func firstService(jobs []*cluster.Job, project string) *cluster.Job {
	if i := slices.IndexFunc(jobs, func(job *cluster.Job) bool { return project != "" && job.ProjectName() == project }); i >= 0 {
		return jobs[i]
	}
	return nil
}

// jobOfService returns the ID of the job that PROJECT/SERVICE names. It refuses a part of a job, because
// the permission would cover more than the name.
func jobOfService(c *cli.Context, client *api.Client, namespace, project, name string) (string, error) {
	t, err := target.InProject(c, client, namespace, project, name)
	if err != nil {
		return "", fmt.Errorf("read flag -may: %w", err)
	}
	if t.IsProject() {
		return "", cluster.Errorf(cluster.CodeInvalid, "read flag -may: %q lacks a service: use PROJECT/SERVICE", name)
	}
	service := t.Services[0]
	if whole := service.Job.DisplayName(); name != whole {
		return "", cluster.Errorf(cluster.CodeInvalid, "read flag -may: %s runs as a part of %s, and has no permissions of its own: use %[2]s", name, whole)
	}
	if service.Task != "" {
		var others []string
		for _, task := range service.Job.TaskGroups[0].Tasks {
			if task.Name != service.Task {
				others = append(others, project+"/"+task.Name)
			}
		}
		c.Out.Warn("the permissions for %s also apply to %s, in the same job", name, strings.Join(others, ", "))
	}
	return service.Job.ID, nil
}

// warnUnknownJob warns about the job of one permission. It rejects words that are clearly not meant as a job.
func warnUnknownJob(c *cli.Context, g grant, entry string, existing []*cluster.Job) error {
	name := acl.JobOf(entry)
	if slices.Contains([]string{"read secrets", "read variables", "read vars"}, entry) {
		return cluster.Errorf(cluster.CodeInvalid, "invalid permission %q: it would apply to a job named %q, and -may cannot grant variables alone: "+
			"use \"manage projects\", or write a policy with a variables block, and apply it with `cluster acl policy apply`", entry, name)
	}
	var phrases, names []string
	for _, phrase := range acl.Phrases() {
		if words := strings.TrimSuffix(phrase[0], " [JOB]"); strings.Contains(words, " ") {
			phrases = append(phrases, words)
		}
	}
	closest := ""
	for _, job := range existing {
		if names = append(names, job.DisplayName()); job.ServiceName() == name {
			closest = job.DisplayName()
		}
	}
	suggestion := cluster.Nearest(entry, phrases)
	if closest = cmp.Or(closest, cli.ClosestMatch(name, names)); suggestion == "" && closest != "" {
		suggestion = strings.TrimSuffix(entry, name) + closest
	}
	hint, update := "", fmt.Sprintf("`cluster access update %s -may …`", cli.ShellQuote(g.name))
	switch service := firstService(existing, name); {
	case service != nil:
		hint = fmt.Sprintf(": for the project, name each of its services, such as %s, in %s", service.DisplayName(), update)
	case suggestion != "":
		hint = fmt.Sprintf(": did you mean %q? If so, correct it with %s", suggestion, update)
	case strings.Contains(name, "/"):
		hint = ": for a service, deploy its project first, and then run " + update
	}
	c.Out.Warn("job %q does not exist in namespace %q yet%s", name, g.namespace, hint)
	return nil
}
