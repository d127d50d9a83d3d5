// This file implements `cluster project diff`, `sync` and `cancel`, and follows runs.

package projectcmd

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/cmd/internal/output/display"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/cmd/internal/project/projectcli"
	"github.com/cluster/cluster/server/api"
)

const exitHelp = "Exit status: 0 success, 1 error, 2 a service failed, 130 interrupted (the deployment continues)."

func detachFlag() cli.Flag {
	return &cli.BoolFlag{Name: "detach", Aliases: []string{"d"}, Usage: "do not follow the deployment"}
}

func runFlags(more ...cli.Flag) []cli.Flag {
	return append(more,
		&cli.BoolFlag{Name: "reseed", Usage: "copy changed files into their volumes again, and replace the Secrets of rendered charts"},
		&cli.BoolFlag{Name: "build", Usage: "build images even if their inputs are unchanged"},
		&cli.BoolFlag{Name: "pull", Usage: "use the newest image of each tag; with -build, also of each base image"},
		cli.JSONFlag(), cli.TemplateFlag())
}

func (s *session) queue(kind api.ProjectRunKind) (*api.ProjectRun, error) {
	options := api.ProjectRunOptions{Reseed: s.Bool("reseed"), Rebuild: s.Bool("build"), Pull: s.Bool("pull")}
	return s.client.CreateProjectRun(s.Ctx(), s.name, api.ProjectRunRequest{Kind: kind, ProjectRunOptions: options}, s.query())
}

// The exit statuses of `project diff`.
const diffHasChanges, diffFailed = 1, 2

func diffCommand(app *cli.App) *cli.Command {
	return newCommand(app, cli.Spec{
		Name: "diff", Short: "show what a sync would change",
		Long:    "Reads the newest commit, or the stored source. Secret values are never shown.\n\nExit status: 0 no changes, 1 changes, 2 error.",
		Example: "cluster project diff shop", Flags: runFlags(),
	}, func(s *session) error {
		run, err := s.queue(api.RunDiff)
		if err == nil {
			run, err = s.follow(run)
		}
		if err == nil {
			err = s.outcome(run)
		}
		if exit, ok := errors.AsType[*cli.ExitStatus](err); ok && exit.Status == exitcode.Interrupted {
			return err
		}
		switch {
		case err != nil:
			return &cli.ExitStatus{Status: diffFailed, Cause: s.ExplainError(explainOldServer(s.Ctx(), s.client, err))}
		case run.Changes:
			return &cli.ExitStatus{Status: diffHasChanges}
		}
		return nil
	})
}

func syncCommand(app *cli.App) *cli.Command {
	return newCommand(app, cli.Spec{
		Name: "sync", Short: "deploy a project's newest commit or stored source now",
		Long: "Also deploys a project that is paused, and a commit that has failed or was rolled back. It asks the\n" +
			"questions that an automatic sync waits for. Services that an operator has stopped stay stopped.\n\n" + exitHelp,
		Example: "cluster project sync shop\ncluster project sync -reseed shop", Flags: runFlags(detachFlag(), projectcli.YesFlag()),
	}, func(s *session) error {
		run, err := s.queue(api.RunSync)
		if err != nil {
			return err
		}
		return s.deploy(run)
	})
}

func cancelCommand(app *cli.App) *cli.Command {
	return newCommand(app, cli.Spec{
		Name: "cancel", Short: "end a project's deployment",
		Long:    "Services that were already changed stay so, and the commit is not deployed automatically again.",
		Example: "cluster project cancel shop && cluster project rollback shop",
	}, func(s *session) error {
		p, err := s.project()
		if err != nil {
			return err
		}
		active := slices.DeleteFunc(p.Runs, func(r api.ProjectRun) bool { return r.State.Done() })
		for _, run := range active {
			if err := s.client.CancelProjectRun(s.Ctx(), s.name, run.ID, s.query()); err != nil {
				return err
			}
		}
		for _, run := range active {
			ended, err := s.await(run.ID, func(*api.ProjectRun) {})
			if err != nil {
				return err
			}
			s.Out.Line("Run %s has ended: %s", run.ID, ended.State)
		}
		if len(active) == 0 {
			s.Out.Line("Project %q has no run in progress", s.name)
		}
		return nil
	})
}

// awaitAutomaticRun returns the sync that the leader starts for new settings, or nil if it starts none.
func (s *session) awaitAutomaticRun(before *api.Project) (*api.ProjectRun, error) {
	const timeout = 3 * time.Second
	q, deadline := s.query(), time.Now().Add(timeout)
	for {
		p, meta, err := s.client.Project(s.Ctx(), s.name, q)
		if err != nil {
			return nil, err
		}
		for _, run := range p.Runs {
			if run.Kind == api.RunSync && !slices.ContainsFunc(before.Runs, func(old api.ProjectRun) bool { return old.ID == run.ID }) {
				return &run, nil
			}
		}
		if q.Index, q.Wait = meta.Index, time.Until(deadline); q.Wait <= 0 {
			s.Out.Line("No sync has started (%s: %s): see `%s`", p.Sync, termfmt.OneLine(p.SyncDetail), s.command("status"))
			return nil, nil
		}
	}
}

// deploy follows a run, and repeats it once its questions are answered.
func (s *session) deploy(run *api.ProjectRun) (err error) {
	switch {
	case s.Bool("detach") && s.WantsStructured():
		return s.PrintStructured(run)
	case s.Bool("detach"):
		s.Out.Line("Queued run %s: see `%s`", run.ID, s.command("status"))
		return nil
	}
	for {
		if run, err = s.follow(run); err != nil {
			return err
		}
		if run.State != api.RunWaiting {
			return s.outcome(run)
		}
		again := api.ProjectRunRequest{Kind: run.Kind, ProjectRunOptions: run.Options}
		if again.Confirmed = run.Confirmations; run.Commit != nil {
			again.ConfirmedCommit = run.Commit.Hash
		}
		for _, c := range run.Confirmations {
			if err := projectcli.Ask(s.Context, termfmt.Printable(c.Question)); err != nil {
				verb := "sync"
				if run.Options.Reseed {
					verb += " -reseed"
				}
				return fmt.Errorf("%w\nThe sync waits until you run `%s`", err, s.command(verb))
			}
		}
		if run, err = s.client.CreateProjectRun(s.Ctx(), s.name, again, s.query()); err != nil {
			return err
		}
	}
}

// await calls update with each state of a run, and returns the last. It outlasts a change of leader.
func (s *session) await(id string, update func(*api.ProjectRun)) (*api.ProjectRun, error) {
	for q := s.query(); ; {
		run, err := cli.RetryUnavailable(s.Ctx(), func() (*api.ProjectRun, error) {
			run, meta, err := s.client.ProjectRun(s.Ctx(), s.name, id, q)
			q.Index = max(q.Index, meta.Index)
			return run, err
		})
		if s.Ctx().Err() != nil {
			s.Out.Line("Stopped waiting. The run continues: see `%s`, or end it with `%s`", s.command("status"), s.command("cancel"))
			return nil, &cli.ExitStatus{Status: exitcode.Interrupted}
		}
		if err != nil {
			return nil, err
		}
		run.Detail = cmp.Or(run.Detail, new(api.ProjectRunDetail))
		if update(run); run.State.Done() {
			return run, nil
		}
	}
}

// follow prints a run's progress until it has ended.
func (s *session) follow(run *api.ProjectRun) (*api.ProjectRun, error) {
	once := func(key string) bool {
		first := !s.printed[key]
		s.printed[key] = true
		return first
	}
	return s.await(run.ID, func(r *api.ProjectRun) {
		if s.WantsStructured() {
			return
		}
		if r.Commit != nil && once("commit "+r.Commit.Hash) {
			s.Out.Line("Commit %s", describeCommit(r.Commit))
		}
		for _, p := range r.Detail.Problems {
			if text := describeProblem(p); !p.Fatal && once("warning "+text) {
				s.Out.Warn("%s", text)
			}
		}
		if len(r.Detail.Plan) > 0 && once(fmt.Sprint("plan ", r.Commit)) {
			s.printPlan(r.Detail.Plan, r.Kind == api.RunDiff)
		}
		for _, e := range r.Detail.Events {
			if once(e.Time.String() + e.Text) {
				s.Out.Line("%s: %s", e.Time.In(s.Out.Now().Location()).Format(time.RFC3339), termfmt.OneLine(e.Text))
			}
		}
	})
}

func describeCommit(c *api.GitCommit) string {
	return termfmt.OneLine(fmt.Sprintf("%s %s (%s)", api.ShortHash(c.Hash), c.Subject, c.Author))
}

func describeProblem(p api.SourceProblem) string {
	if p.Line > 0 {
		p.File += ":" + strconv.Itoa(p.Line)
	}
	return strings.Join(nonEmpty([]string{p.File, p.Key, p.Text}), ": ")
}

func (s *session) printPlan(plan []api.PlanStep, diffs bool) {
	rows := [][]string{{"Kind", "Name", "Action", "Note"}}
	for _, step := range plan {
		rows = append(rows, []string{step.Kind, step.Name, step.Action, cmp.Or(step.Note, "-")})
	}
	s.Out.Table(rows)
	for _, step := range plan {
		if diffs && step.Diff != nil {
			s.Out.Line("")
			display.DiffPrinter{Output: s.Out}.Job(step.Diff)
		}
	}
}

// failureText explains a run that has not succeeded.
func failureText(run *api.ProjectRun) string {
	lines := []string{cmp.Or(run.Message, string(run.State))}
	if d := run.Detail; d != nil {
		if run.State == api.RunRejected && d.Error != "" { // it has the problem that the message quotes
			lines = nil
			if n := len(slices.DeleteFunc(slices.Clone(d.Problems), func(p api.SourceProblem) bool { return !p.Fatal })); n > 1 {
				lines = []string{fmt.Sprintf("%d problems:", n)}
			}
		}
		for _, p := range d.Problems {
			if p.Fatal && !strings.Contains(d.Error, p.Text) {
				lines = append(lines, "  "+describeProblem(p))
			}
		}
		if d.Error != "" && !slices.Contains(lines, d.Error) {
			lines = append(lines, d.Error)
		}
	}
	return termfmt.Printable(strings.Join(lines, "\n"))
}

// outcome prints the result of a run that has ended, and returns its error.
func (s *session) outcome(run *api.ProjectRun) error {
	if s.WantsStructured() {
		if err := s.PrintStructured(run); err != nil {
			return err
		}
	}
	switch run.State {
	case api.RunSucceeded, api.RunWaiting:
	case api.RunFailed, api.RunRolledBack:
		return &cli.ExitStatus{Status: exitcode.Failed, Cause: errors.New(failureText(run))}
	case api.RunInterrupted:
		return fmt.Errorf("the run could not finish: %s", failureText(run))
	default:
		return fmt.Errorf("the run was %s: %s", run.State, failureText(run))
	}
	if s.WantsStructured() {
		return nil
	}
	for _, text := range run.OutOfSync {
		s.Out.Warn("%s", text)
	}
	if run.Kind != api.RunDiff {
		return s.printServices()
	}
	for _, c := range run.Confirmations {
		s.Out.Line("A sync would ask: %s", termfmt.OneLine(c.Question))
	}
	if !run.Changes {
		s.Out.Line("No service or volume would change")
	}
	return nil
}
