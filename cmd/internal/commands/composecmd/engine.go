// This file connects the deployment engine to the command line: its input and errors.

package composecmd

import (
	"errors"
	"fmt"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/commands/composecmd/dockerproject"
	"github.com/cluster/cluster/cmd/internal/project/projectcli"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/composefile"
	"github.com/cluster/cluster/internal/project/deploy"
)

// newEngine returns the project's engine. client is nil for a command that needs no agent.
func (p *composeProject) newEngine(client deploy.Client) *deploy.Engine {
	terms := deploy.Terms{Name: "-p", NameKey: "the key name", Node: "--node NAME", Reseed: "--reseed",
		InPlace: "--paths in-place", CopyPaths: "--paths copy", FromDocker: "--from-docker",
		PurgeJob: func(key cluster.JobKey) string { return p.NameCommand("down", key) }}
	if cli.FindFlag(p.Command.Flags, "reseed") == nil {
		terms.Reseed += " to `cluster up`"
		terms.FromDocker += " to `cluster up`"
	}
	return deploy.New(deploy.Config{Name: p.name, Namespace: p.namespace, Client: client, Holder: projectcli.LockHolder(p.Context),
		LockTimeout: p.waitTimeout(), Terms: terms, OnEvent: p.PrintEvent})
}

func (p *composeProject) translator() *composefile.Translator {
	t := &composefile.Translator{Project: p.source, Files: p.files, Namespace: p.namespace, Offline: p.client == nil,
		PathsAsVolumes: p.Bool("paths-as-volumes"), LocalNode: p.localNode()}
	if p.IsSet("use-ingress") {
		t.UseIngress = new(p.Bool("use-ingress"))
	}
	return t
}

func (p *composeProject) input(source project.Source) deploy.Input {
	return deploy.Input{Source: source, Files: p.files, Uploader: p.uploader(), Builder: p.uploader().NewBuilder(p.source, p.WarnOnce),
		Docker:     dockerproject.Engine{Host: p.App.Getenv("DOCKER_HOST")},
		CheckTasks: projectcli.TaskChecker(p.Context)}
}

func (p *composeProject) uploader() projectcli.Uploader {
	return projectcli.Uploader{Context: p.Context, Client: p.client, Namespace: p.namespace}
}

// explain adds the remedy and the exit status to an error of the engine.
func (p *composeProject) explain(err error) error {
	if errors.Is(err, deploy.ErrNoServices) {
		return fmt.Errorf("project %q has no enabled service: add one, or activate a profile with --profile", p.name)
	}
	return projectcli.Explain(p.Context, p.client, cluster.JobKey{Namespace: p.namespace, ID: p.name}, err)
}
