// This file implements `cluster project list`, `status`, `history` and `updates`.

package projectcmd

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/cmd/internal/project/projectcli"
	"github.com/cluster/cluster/cmd/internal/project/target"
	"github.com/cluster/cluster/server/api"
)

func outputFlags(more ...cli.Flag) []cli.Flag {
	return append(more, cli.JSONFlag(), cli.TemplateFlag())
}

func orDash(text string) string { return cmp.Or(text, "-") }

func since(o *cli.Output, t time.Time) string {
	if t.IsZero() {
		return "never"
	}
	return o.Since(t)
}

func syncLabel(p api.ProjectSummary) string {
	if p.Paused {
		return strings.TrimPrefix(string(p.Sync)+", paused", ", ")
	}
	return orDash(string(p.Sync))
}

func shortHash(c *api.GitCommit) string {
	if c == nil {
		return "-"
	}
	return api.ShortHash(c.Hash)
}

func listCommand(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "list", Short: "list projects, however they were deployed",
		Example: "cluster project list\ncluster project list -namespace '*'", Flags: outputFlags(),
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			all, _, err := client.Projects(c.Ctx(), api.Query{})
			switch {
			case err != nil:
				return explainOldServer(c.Ctx(), client, err)
			case c.WantsStructured():
				return c.PrintStructured(all)
			case len(all) == 0:
				c.Out.Line("No projects: deploy one with `cluster up`")
				return nil
			}
			rows := [][]string{{"Name", "Namespace", "Health", "Services", "Source", "Sync", "Commit", "Updates"}}
			for _, p := range all {
				rows = append(rows, []string{p.Name, p.Namespace, string(p.Health), fmt.Sprintf("%d/%d", p.HealthyServices, p.TotalServices),
					string(p.Source), syncLabel(p), shortHash(p.Commit), strconv.Itoa(p.UpdateCount)})
			}
			for i := 0; i < len(rows) && c.Namespace("") != cluster.AllNamespaces; i++ {
				rows[i] = slices.Delete(rows[i], 1, 2)
			}
			c.Out.Table(rows)
			return nil
		},
	})
}

func statusCommand(app *cli.App) *cli.Command {
	return newCommand(app, cli.Spec{
		Name: "status", Short: "show a project's services, URLs, volumes, source and problems",
		Example: "cluster project status shop\ncluster project status -run 0a1b2c3d4e5f shop",
		Flags:   outputFlags(&cli.StringFlag{Name: "run", Usage: "show the plan and the events of the run `ID`, and follow it"}),
	}, func(s *session) error {
		if id := s.String("run"); id != "" {
			run, err := s.follow(&api.ProjectRun{ID: id})
			if err != nil {
				return err
			}
			return s.outcome(run)
		}
		return s.printStatus()
	})
}

// Show is `cluster status` for a project, or for a part of one.
func Show(c *cli.Context, client *api.Client, t *target.Target) error {
	if t.IsProject() {
		return explainOldServer(c.Ctx(), client, newSelection(c, client, t).printStatus())
	}
	return printContainers(c, client, t)
}

func (s *session) printStatus() error {
	p, err := s.project()
	if err != nil {
		return err
	}
	if s.WantsStructured() {
		return s.PrintStructured(p)
	}
	s.Out.Pairs(s.summary(p))
	s.section("Services", serviceRows(p))
	s.section("Volumes", s.volumeRows(p))
	s.section("Image Updates", s.updateRows(p))
	s.section(uncheckedTitle, uncheckedRows(p))
	s.section("Recent Runs", s.runRows(p))
	s.printProblems(p)
	return nil
}

// section prints a table that has rows besides its head.
func (s *session) section(title string, rows [][]string) {
	if len(rows) > 1 {
		s.Out.Heading(title)
		s.Out.Table(rows)
	}
}

func (s *session) summary(p *api.Project) (pairs []cli.Pair) {
	add := func(key, value string) {
		if value != "" {
			pairs = append(pairs, cli.Pair{Key: key, Value: value})
		}
	}
	add("Name", p.Name)
	add("Namespace", p.Namespace)
	add("Health", string(p.Health))
	add("Source", strings.TrimSpace(string(p.Source)+" "+p.Location))
	add("Format", string(p.Format))
	if p.Commit != nil {
		add("Commit", describeCommit(p.Commit))
	}
	if !p.DeployedAt.IsZero() {
		add("Deployed", s.Out.Since(p.DeployedAt))
	}
	if p.Settings == nil {
		return pairs
	}
	if p.Sync != "" || p.Paused {
		add("Sync", strings.TrimSuffix(syncLabel(p.ProjectSummary)+": "+p.SyncDetail, ": "))
	}
	if p.Sync != "" {
		add("Last Success", since(s.Out, p.LastSuccess))
		add("Values", "variable "+api.ProjectVariablePath(p.Name))
		add("Prune", strconv.FormatBool(p.Settings.Prune))
	}
	if git := p.Settings.Git; git != nil {
		add("Ref", cmp.Or(git.Ref, "the default branch"))
		add("Path", git.Path)
		add("Last Poll", strings.TrimSpace(since(s.Out, p.LastFetch)+" "+api.ShortHash(p.Head)))
		add("Deploy Key", p.DeployKey)
		add("Host Key", api.HostKeyFingerprint(git.HostKey))
	}
	if p.HasWebhook {
		add("Webhook", api.ProjectWebhookPath(p.Namespace, p.Name))
	}
	add("Owner", p.Owner.Name)
	add("Opt-ins", strings.Trim(fmt.Sprint(p.Settings.Allow), "[]"))
	if images := p.Settings.Images; images.Mode != "" {
		add("Image Updates", strings.TrimSpace(string(images.Mode)+" "+images.Window))
	}
	return pairs
}

func serviceRows(p *api.Project) [][]string {
	rows := [][]string{{"Service", "Job", "Health", "Running", "Drift", "URLs"}}
	for _, v := range p.Services {
		running := fmt.Sprintf("%d/%d", v.Healthy, v.Desired)
		if v.Healthy+v.Desired == 0 { // such as a scheduled service
			running = "-"
		}
		rows = append(rows, []string{v.Name, v.JobID, string(v.Health), running, orDash(string(v.Drift)), orDash(strings.Join(v.URLs, " "))})
	}
	return rows
}

// printServices ends a deployment with the containers and URLs.
func (s *session) printServices() error {
	if p, err := s.project(); err != nil || len(p.Services) == 0 {
		return err
	}
	return printSummary(s.Context, s.client, s.namespace, s.name)
}

func (s *session) volumeRows(p *api.Project) [][]string {
	rows := [][]string{{"Name", "Services", "Last Backup"}}
	for _, v := range p.Volumes {
		rows = append(rows, []string{v.Name, strings.Join(v.Services, ","), since(s.Out, v.LastBackup)})
	}
	return rows
}

func (s *session) updateRows(p *api.Project) [][]string {
	rows := [][]string{{"Image", "Services", "New Digest", "Newer Tag", "Note"}}
	for _, u := range p.Updates {
		digest, note := "-", "-"
		if u.NewDigest != "" {
			digest, note = u.NewDigest[:min(len(u.NewDigest), len("sha256:")+12)], "first seen "+s.Out.Since(u.Since)
		}
		if u.Attempted {
			note = "it was deployed before, so it is not applied automatically"
		}
		if u.Error != "" {
			note = "the last check has failed: " + u.Error
		}
		rows = append(rows, []string{u.Image, strings.Join(u.Services, ","), digest, orDash(u.NewTag), note})
	}
	return rows
}

const uncheckedTitle = "Images Not Fully Checked"

func uncheckedRows(p *api.Project) [][]string {
	rows := [][]string{{"Image", "Services", "Reason"}}
	for _, u := range p.UncheckedImages {
		rows = append(rows, []string{u.Image, strings.Join(u.Services, ","), u.Reason})
	}
	return rows
}

func (s *session) runRows(p *api.Project) [][]string {
	const maxShown, messageWidth = 5, 70
	rows := [][]string{{"ID", "Started", "Kind", "Trigger", "Commit", "State", "Message"}}
	for _, r := range p.Runs[:min(len(p.Runs), maxShown)] {
		rows = append(rows, []string{r.ID, s.Out.Since(r.CreateTime), string(r.Kind), cmp.Or(r.By, string(r.Trigger)), shortHash(r.Commit), string(r.State),
			orDash(termfmt.Truncate(r.Message, messageWidth))})
	}
	return rows
}

// printProblems prints the problems, and what the last deployment has reported.
func (s *session) printProblems(p *api.Project) {
	if len(p.Problems) > 0 {
		s.Out.Heading("Problems")
	}
	for _, problem := range p.Problems {
		s.Out.Line("%s", termfmt.OneLine(strings.TrimSuffix(problem.Title+": "+problem.Detail, ": ")))
		if problem.Command != "" && problem.Command != s.command("status") {
			s.Out.Line("  %s: %s", termfmt.OneLine(problem.Remedy), termfmt.OneLine(problem.Command))
		}
	}
	i := slices.IndexFunc(p.Runs, func(r api.ProjectRun) bool { return r.Kind != api.RunDiff && !r.Unchanged })
	if i < 0 || !p.Runs[i].State.Done() || p.DeployedAt.After(p.Runs[i].EndTime) {
		return
	}
	run, _, err := s.client.ProjectRun(s.Ctx(), s.name, p.Runs[i].ID, s.query())
	if err != nil {
		run = &p.Runs[i]
	}
	lines := slices.Concat(run.OutOfSync, s.warningsOf(run))
	for _, c := range run.Confirmations {
		if run.State == api.RunWaiting {
			lines = append(lines, c.Question)
		}
	}
	if run.State != api.RunSucceeded && run.State != api.RunWaiting {
		lines = append(lines, failureText(run))
	}
	if len(lines) > 0 {
		s.Out.Heading("Run " + run.ID)
		s.Out.Line("%s", termfmt.Printable(strings.Join(lines, "\n")))
	}
}

// warningsOf returns the first warnings of a run. An automatic one has no other reader.
func (s *session) warningsOf(run *api.ProjectRun) (lines []string) {
	const maxShown = 10
	for _, p := range cmp.Or(run.Detail, new(api.ProjectRunDetail)).Problems {
		if !p.Fatal {
			lines = append(lines, "Warning: "+describeProblem(p))
		}
	}
	if len(lines) > maxShown {
		lines = append(lines[:maxShown], fmt.Sprintf("%d more warnings: see `%s`", len(lines)-maxShown, s.command("status -run "+run.ID)))
	}
	return lines
}

func historyCommand(app *cli.App) *cli.Command {
	return newCommand(app, cli.Spec{
		Name: "history", Short: "list the revisions that a project can be rolled back to",
		Long:    "Each successful deployment that changes a job adds a revision. `cluster project status` lists the failed ones.",
		Example: "cluster project history shop", Flags: outputFlags(),
	}, func(s *session) error {
		revisions, _, err := s.client.ProjectRevisions(s.Ctx(), s.name, s.query())
		switch {
		case err != nil:
			return err
		case s.WantsStructured():
			return s.PrintStructured(revisions)
		case len(revisions) == 0:
			s.Out.Line("Project %q has no revisions: its next successful deployment adds one", s.name)
			return nil
		}
		rows := [][]string{{"Revision", "Deployed", "By", "Changed", "Source"}}
		for _, r := range revisions {
			source := strings.TrimSpace(string(r.Source) + " " + r.Location)
			if r.Commit != nil {
				source = describeCommit(r.Commit)
			}
			if r.RollbackTo != 0 {
				source = fmt.Sprintf("rollback to %d: %s", r.RollbackTo, source)
			} else if r.ImageUpdate {
				source = "image update"
			}
			rows = append(rows, []string{strconv.Itoa(r.Number), s.Out.Since(r.Time), r.By, orDash(strings.Join(r.Changed, ",")), source})
		}
		s.Out.Table(rows)
		for _, r := range revisions {
			if r.Obstacle != "" {
				s.Out.Line("Revision %d cannot be restored: %s", r.Number, termfmt.OneLine(r.Obstacle))
			}
		}
		return nil
	})
}

func updatesCommand(app *cli.App) *cli.Command {
	return newCommand(app, cli.Spec{
		Name: "updates", Short: "list or apply a project's image updates",
		Long: "Turn image updates on with `cluster project update NAME -image-updates notify`. Only new digests of\n" +
			"the same tag are applied, after a verified backup of the services' volumes. To use a newer tag,\n" +
			"change the project's files.\n\n" + exitHelp,
		Example: "cluster project updates -check shop\ncluster project updates -apply shop",
		Flags: outputFlags(&cli.BoolFlag{Name: "check", Usage: "ask the registries now"},
			&cli.BoolFlag{Name: "apply", Usage: "deploy the new digests now, whatever the time window and their age"}, detachFlag(), projectcli.YesFlag()),
	}, func(s *session) error {
		p, err := s.project()
		if err != nil {
			return err
		}
		if p.Settings == nil || p.Settings.Images.Mode == "" {
			return fmt.Errorf("project %q does not look for image updates: turn that on with `%s -image-updates notify`", s.name, s.command("update"))
		}
		if s.Bool("check") || p.ImagesCheckedAt.IsZero() && len(p.Updates) == 0 {
			if p, err = s.check(); err != nil {
				return err
			}
		}
		if s.Bool("apply") && slices.ContainsFunc(p.Updates, func(u api.ImageUpdate) bool { return u.NewDigest != "" }) {
			run, err := s.queue(api.RunImages)
			if err != nil {
				return err
			}
			return s.deploy(run)
		}
		switch {
		case s.WantsStructured():
			err = s.PrintStructured(append([]api.ImageUpdate{}, p.Updates...))
		case len(p.Services)+len(p.Updates)+len(p.UncheckedImages) == 0:
			s.Out.Line("No images to check, because the project has no deployed services")
		case len(p.Updates)+len(p.UncheckedImages) == 0:
			s.Out.Line("No image updates; last checked %s", since(s.Out, p.ImagesCheckedAt))
		case len(p.Updates) == 0:
			s.Out.Line("Found no updates, but these images can have some; last checked %s", since(s.Out, p.ImagesCheckedAt))
			s.Out.Table(uncheckedRows(p))
		default:
			s.Out.Table(s.updateRows(p))
			s.section(uncheckedTitle, uncheckedRows(p))
		}
		if slices.ContainsFunc(p.Updates, func(u api.ImageUpdate) bool { return u.Error != "" }) ||
			slices.ContainsFunc(p.UncheckedImages, func(u api.UncheckedImage) bool { return u.Failed }) {
			err = cmp.Or(err, errors.New("not all images could be checked"))
		}
		return err
	})
}
