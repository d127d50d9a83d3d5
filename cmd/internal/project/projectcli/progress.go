// This file connects the deployment engine to the command line: its events, questions and errors.

package projectcli

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/cmd/internal/output/display"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/deploy"
	"github.com/cluster/cluster/server/api"
)

// Progress prints what an engine does, and asks the questions of its plans.
type Progress struct {
	c         *cli.Context
	OnPlanned func(*project.Plan) // prints the plan that the engine applies
	Confirmed []project.Confirmation
	warned    map[string]bool
	changed   bool // a service has
}

// NewProgress returns the Progress of a command.
func NewProgress(c *cli.Context) *Progress { return &Progress{c: c, warned: map[string]bool{}} }

// WarnOnce prints a warning, unless it has been printed.
func (p *Progress) WarnOnce(text string) {
	if !p.warned[text] {
		p.warned[text] = true
		p.c.Out.Warn("%s", text)
	}
}

// AskAll asks the questions that the user has not agreed to yet.
func (p *Progress) AskAll(needed []project.Confirmation) error {
	for _, c := range needed {
		if slices.Contains(p.Confirmed, c) {
			continue
		}
		if err := Ask(p.c, c.Question); err != nil {
			return err
		}
		p.Confirmed = append(p.Confirmed, c)
	}
	return nil
}

// IsSilent reports whether no change of a service has been printed.
func (p *Progress) IsSilent() bool { return !p.changed }

// PrintEvent is a deploy.Config.OnEvent.
func (p *Progress) PrintEvent(event deploy.Event) {
	out := p.c.Out
	switch e := event.(type) {
	case deploy.Warning:
		p.WarnOnce(e.String())
	case deploy.LockHeld:
		out.Line("%s is locked by %s: waiting for it to finish", termfmt.Capitalize(e.Subject), termfmt.OneLine(cmp.Or(e.Holder, "another command")))
	case deploy.Planned:
		p.OnPlanned(e.Plan)
	case deploy.ServiceChanged:
		p.changed = true
		out.Line("%s: %s %s", out.Clock(), e.Service, e.Status)
	case deploy.StepDone:
		switch e.Step {
		case deploy.VolumeProvisioned:
			out.Line("%s: volume %s ready", out.Clock(), e.Name)
		case deploy.VolumeDeleted:
			out.Line("Deleted volume %s", e.Name)
		case deploy.VolumeUnregistered:
			out.Line("Unregistered volume %s; its files stay on the file server", e.Name)
		case deploy.DirectoryUnregistered:
			out.Line("Unregistered volume %s; its directory stays", e.Name)
		case deploy.DockerContainerStopped:
			out.Line("%s: Docker's container %s stopped", out.Clock(), e.Name)
		case deploy.VolumeImported:
			out.Line("%s: volume %s copied from Docker Engine", out.Clock(), e.Name)
		case deploy.ContainerRestarted:
			out.Line("%s: %s restarted", out.Clock(), e.Name)
		}
	}
}

// Explain adds the remedy and the exit status to an error of the engine, and prints the diagnosis of
// each job that has failed. key has the project's name, or the ID of a job outside a project.
func Explain(c *cli.Context, client *api.Client, key cluster.JobKey, err error) error {
	if errors.Is(err, deploy.ErrStoppedWaiting) {
		c.Out.Line("Stopped waiting. Services that have started keep running: see `%s`", c.NameCommand("ps", key))
		return &cli.ExitStatus{Status: exitcode.Interrupted}
	}
	failed, ok := errors.AsType[*deploy.StartError](err)
	if !ok {
		return display.ExplainIndexMismatch(err, "cluster up --dry-run")
	}
	for i, f := range failed.Failures {
		if f.TimedOut {
			failed.Failures[i].Reason = "it is not healthy after --wait-timeout"
		}
	}
	if PrintDiagnoses(c, client, key.Namespace, failed) { // they have their own next steps
		return &cli.ExitStatus{Status: exitcode.Failed, Cause: failed}
	}
	return &cli.ExitStatus{Status: exitcode.Failed, Cause: fmt.Errorf("%w\nSee `%s` and `%s`", failed, c.NameCommand("why", key), c.NameCommand("logs", key))}
}

// Remove plans and carries out a removal. It calls newRequest for each plan that it makes.
func (p *Progress) Remove(engine *deploy.Engine, newRequest func() (deploy.DownRequest, error)) error {
	return deploy.RetryStale(func() error {
		request, err := newRequest()
		if err != nil {
			return err
		}
		plan, err := engine.PlanDown(p.c.Ctx(), request)
		if err != nil {
			return err
		}
		if err := p.AskAll(plan.Confirmations); err != nil {
			return err
		}
		if len(plan.Jobs)+len(plan.Collected)+len(plan.Volumes)+len(plan.Confirmations) == 0 {
			p.c.Out.Line("Project %q has nothing to remove", plan.Project)
		}
		return engine.Down(p.c.Ctx(), plan, p.Confirmed)
	})
}

// URLPairs returns the lines of a service in the list of URLs.
func URLPairs(service string, urls []string) (pairs []cli.Pair) {
	for _, url := range urls {
		pairs = append(pairs, cli.Pair{Key: termfmt.OneLine(service), Value: termfmt.OneLine(url)})
	}
	return pairs
}
