// This file implements the page that says where a project's source is, if the cluster does not store it.

package ui

import (
	"context"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// sourcePage takes the place of the editor for a project from Git or from the CLI.
type sourcePage struct {
	projectKey
	Git      *api.GitSource // nil for a project from the CLI
	Files    []string
	Commit   *api.GitCommit
	Paused   bool
	Location string
	Deployed *api.ProjectRevision // the last deployment with the CLI; nil if it is not recorded
	Command  string
}

// everydayCommand returns a top-level command for a project, or for PROJECT/SERVICE.
func everydayCommand(verb, namespace, name string) string {
	command := "cluster " + verb
	if namespace != cluster.DefaultNamespace {
		command += " -namespace=" + cluster.ShellWord(namespace)
	}
	if verb == "up" { // its argument is a path
		command += " -p"
	}
	return command + " " + cluster.ShellWord(name)
}

// lastCLIDeployment returns the newest revision that a user has deployed from files, or nil. A rollback
// or an image update keeps the location, but its user may never have had the files.
func lastCLIDeployment(revisions []api.ProjectRevision) *api.ProjectRevision {
	at := slices.IndexFunc(revisions, func(r api.ProjectRevision) bool { return r.RollbackTo == 0 && !r.ImageUpdate })
	if at < 0 || revisions[at].Source != api.SourceCLI {
		return nil
	}
	return &revisions[at]
}

func (pr *pageRequest) readLastCLIDeployment(ctx context.Context, key projectKey) *api.ProjectRevision {
	revisions, _, _ := pr.ProjectRevisions(ctx, key.Name, key.query()) // optional
	return lastCLIDeployment(revisions)
}

func (pr *pageRequest) renderSourceLocation(ctx context.Context, key projectKey, project *api.Project) error {
	p := sourcePage{projectKey: key, Commit: project.Commit, Paused: project.Paused, Location: project.Location, Command: everydayCommand("up", key.Namespace, key.Name)}
	if s := project.Settings; s != nil && s.Git != nil {
		p.Git, p.Files = s.Git, s.Files
	} else if p.Deployed = pr.readLastCLIDeployment(ctx, key); p.Deployed != nil {
		p.Location = p.Deployed.Location
	}
	return pr.render("source", pageInfo{title: "Edit " + key.Name, section: "applications"}, p)
}
