// This file connects the deployment engine to the command line: its input, events and errors.

package composecmd

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/cmd/internal/commands/composecmd/dockerproject"
	"github.com/cluster/cluster/cmd/internal/output/display"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/cmd/internal/project/projectcli"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/composefile"
	"github.com/cluster/cluster/internal/project/deploy"
)

// newEngine returns the project's engine. client is nil for a command that needs no agent.
func (p *composeProject) newEngine(client deploy.Client) *deploy.Engine {
	terms := deploy.Terms{Name: "-p", NameKey: "the key name", Node: "--node NAME", Reseed: "--reseed",
		InPlace: "--paths in-place", CopyPaths: "--paths copy", FromDocker: "--from-docker",
		PurgeJob: func(key cluster.JobKey) string { return p.JobCommand("stop -purge", key) }}
	if cli.FindFlag(p.Command.Flags, "reseed") == nil {
		terms.Reseed += " to `cluster compose up`"
		terms.FromDocker += " to `cluster compose up`"
	}
	return deploy.New(deploy.Config{Name: p.name, Namespace: p.namespace, Client: client, Holder: projectcli.LockHolder(p.Context),
		LockTimeout: p.waitTimeout(), Terms: terms, OnEvent: p.printEvent})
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
	return deploy.Input{Source: source, Files: p.files, Uploader: p.uploader(), Builder: p.uploader().NewBuilder(p.source, p.warnOnce),
		Docker:     dockerproject.Engine{Host: p.App.Getenv("DOCKER_HOST")},
		CheckTasks: projectcli.TaskChecker(p.Context)}
}

func (p *composeProject) uploader() projectcli.Uploader {
	return projectcli.Uploader{Context: p.Context, Client: p.client, Namespace: p.namespace}
}

func (p *composeProject) printEvent(event deploy.Event) {
	switch e := event.(type) {
	case deploy.Warning:
		p.warnOnce(e.String())
	case deploy.LockHeld:
		p.Out.Line("Project %q is locked by %s: waiting for it to finish", p.name, termfmt.OneLine(cmp.Or(e.Holder, "another command")))
	case deploy.Planned:
		p.onPlanned(e.Plan)
	case deploy.ServiceChanged:
		p.Out.Line("%s: %s %s", p.Out.Clock(), e.Service, e.Status)
	case deploy.StepDone:
		switch e.Step {
		case deploy.VolumeProvisioned:
			p.Out.Line("%s: volume %s ready", p.Out.Clock(), e.Name)
		case deploy.VolumeDeleted:
			p.Out.Line("Deleted volume %s", e.Name)
		case deploy.VolumeUnregistered:
			p.Out.Line("Unregistered volume %s; its files stay on the file server", e.Name)
		case deploy.DirectoryUnregistered:
			p.Out.Line("Unregistered volume %s; its directory stays", e.Name)
		case deploy.DockerContainerStopped:
			p.Out.Line("%s: Docker's container %s stopped", p.Out.Clock(), e.Name)
		case deploy.VolumeImported:
			p.Out.Line("%s: volume %s copied from Docker Engine", p.Out.Clock(), e.Name)
		case deploy.ContainerRestarted:
			p.Out.Line("%s: %s restarted", p.Out.Clock(), e.Name)
		}
	}
}

// explain adds the remedy and the exit status to an error of the engine.
func (p *composeProject) explain(err error) error {
	switch failed, ok := errors.AsType[*deploy.StartError](err); {
	case ok:
		return p.explainFailures(failed)
	case errors.Is(err, deploy.ErrNoServices):
		return fmt.Errorf("project %q has no enabled service: add one, or activate a profile with --profile", p.name)
	case errors.Is(err, deploy.ErrStoppedWaiting):
		p.Out.Line("Stopped waiting. Services that have started keep running: see `cluster compose ps`")
		return &cli.ExitStatus{Status: exitcode.Interrupted}
	}
	return display.ExplainIndexMismatch(err, "cluster compose up --dry-run")
}

// explainFailures prints the diagnosis of each job that has failed.
func (p *composeProject) explainFailures(failed *deploy.StartError) error {
	for i, f := range failed.Failures {
		if f.TimedOut {
			failed.Failures[i].Reason = "it is not healthy after --wait-timeout"
		}
	}
	projectcli.PrintDiagnoses(p.Context, p.client, p.namespace, failed)
	return &cli.ExitStatus{Status: exitcode.Failed, Cause: fmt.Errorf("%w\nSee `cluster compose ps -a` and `cluster compose logs`", failed)}
}
