// This file implements `cluster ps`.

package projectcmd

import (
	"cmp"
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/cmd/internal/project/projectcli"
	"github.com/cluster/cluster/cmd/internal/project/target"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/deploy"
	"github.com/cluster/cluster/server/api"
)

func everydayPS(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "ps", Short: "show what runs where, and its URLs", Args: "[NAME]", MaxArgs: 1,
		Long:    target.NameHelp + "\n\nOutside a project's directory, it lists all projects and jobs of the namespace.",
		Example: "cluster ps\ncluster ps shop/web\ncluster ps -all -json",
		Flags:   outputFlags(&cli.BoolFlag{Name: "all", Aliases: []string{"a"}, Usage: "list all projects and jobs"}, target.ProjectFlag()),
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			if c.Bool("all") && (c.NArg() > 0 || c.IsSet("project")) {
				return errors.New("list containers: -all lists all projects: omit the name. Containers that have exited are always listed")
			}
			if !c.Bool("all") {
				if t, err := target.ResolveArgument(c, client); err == nil {
					return printContainers(c, client, t)
				} else if !errors.Is(err, target.ErrNoProjectHere) {
					return err
				}
			}
			all, err := target.All(c, client)
			if err != nil {
				return err
			}
			return printContainers(c, client, all...)
		},
	})
}

// containerRow is a line of `cluster ps`, and an element of its JSON. A service without containers has
// one, with its own name.
type containerRow struct {
	ContainerName    string
	Project, Service string // Service is PROJECT/SERVICE, or a job's ID
	Namespace, JobID string
	AllocID          cluster.ID `json:",omitzero"`
	Image, Node      string
	// State is that of a deploy.Container; without one it is pending, stopped, scheduled, parameterized or completed.
	State, Health      string
	ExitCode, Restarts int
	Stopping           bool              `json:",omitempty"`
	NextRun            time.Time         `json:",omitzero"`  // of a scheduled service
	ServiceHealth      api.ProjectHealth `json:",omitempty"` // unknown outside a project
	URLs               []string          // of the service

	status string
}

// printContainers prints the containers of the targets, as a table or as the flags ask.
func printContainers(c *cli.Context, client *api.Client, targets ...*target.Target) error {
	all, err := readContainers(c, client, targets...)
	switch {
	case err != nil:
		return err
	case c.WantsStructured():
		return c.PrintStructured(all)
	case len(targets) == 0:
		c.Out.Line("Nothing is deployed: run `cluster up` beside a project's files")
	case len(all) == 0:
		c.Out.Line("Project %q has no services: see `%s`", targets[0].Project, targets[0].Command(c, "why", targets[0].Project))
	default:
		printContainerTable(c, all)
	}
	return nil
}

// printSummary prints the containers of a project that has been deployed.
func printSummary(c *cli.Context, client *api.Client, namespace, name string) error {
	t, err := target.InProject(c, client, namespace, name, "")
	if err != nil {
		return err
	}
	all, err := readContainers(c, client, t)
	if all = slices.DeleteFunc(all, func(r containerRow) bool { return r.Stopping }); len(all) > 0 {
		c.Out.Line("")
		printContainerTable(c, all)
	}
	return err
}

func readContainers(c *cli.Context, client *api.Client, targets ...*target.Target) ([]containerRow, error) {
	found := make([][]containerRow, len(targets))
	var readers errgroup.Group
	readers.SetLimit(cli.MaxConcurrentNodeRequests)
	for i, t := range targets {
		readers.Go(func() (err error) {
			found[i], err = newSelection(c, client, t).containers()
			return err
		})
	}
	if err := readers.Wait(); err != nil {
		return nil, err
	}
	return append([]containerRow{}, slices.Concat(found...)...), nil
}

// printContainerTable prints the containers, which services need attention, and the URLs.
func printContainerTable(c *cli.Context, all []containerRow) {
	rows := [][]string{{"Name", "Image", "Node", "Status", "Restarts"}}
	for _, r := range all {
		image, _, _ := strings.Cut(r.Image, "@")
		rows = append(rows, []string{r.ContainerName, orDash(image), orDash(r.Node), r.status, strconv.Itoa(r.Restarts)})
	}
	c.Out.Table(rows)
	var urls []cli.Pair
	for _, r := range slices.CompactFunc(all, func(a, b containerRow) bool { return a.Service == b.Service }) {
		if r.ServiceHealth == api.ProjectUnhealthy {
			c.Out.Line("%s is unhealthy: see `%s`", termfmt.OneLine(r.Service), c.NameCommand("why", cluster.JobKey{Namespace: r.Namespace, ID: r.Service}))
		}
		urls = append(urls, projectcli.URLPairs(r.Service, r.URLs)...)
	}
	c.Out.Columns("URLs", urls, 0)
}

// containers returns the rows of the selection.
func (s *selection) containers() (rows []containerRow, _ error) {
	var described []api.ProjectService
	if s.Project != "" {
		if p, err := s.project(); err == nil { // a token for single jobs may not read it
			described = p.Services
		}
	}
	engine := deploy.New(deploy.Config{Name: s.Project, Namespace: s.namespace, Client: s.client})
	for _, service := range s.Services {
		base := containerRow{Project: s.Project, Service: service.Name, Namespace: s.namespace, JobID: service.Job.ID, URLs: []string{}}
		if i := slices.IndexFunc(described, func(d api.ProjectService) bool { return d.JobID == service.Job.ID }); i >= 0 && service.Name == service.Job.DisplayName() {
			base.ServiceHealth, base.URLs = described[i].Health, append(base.URLs, described[i].URLs...)
		}
		containers, err := s.readService(engine, service)
		if err != nil {
			return nil, err
		}
		before := len(rows)
		for _, c := range containers {
			row := base
			row.ContainerName, row.AllocID, row.Image, row.Node, row.status = c.ContainerName, c.AllocID, c.Image, c.Node, c.Status()
			row.State, row.Health, row.ExitCode, row.Restarts, row.NextRun = c.State, c.Health, c.ExitCode, c.Restarts, c.NextRun
			if row.Stopping = c.Stopping; s.Project == "" && len(project.Tasks(service.Job)) > len(service.Job.TaskGroups) && !c.AllocID.IsZero() {
				row.ContainerName += "/" + c.Service
			}
			if s.SelectsContainer(row.ContainerName) {
				rows = append(rows, row)
			}
		}
		if len(rows) == before && s.Container != "" {
			return nil, s.ErrNoContainer(s.Context)
		} else if len(rows) == before {
			base.ContainerName, base.State = service.Name, stateWithoutContainers(service.Job)
			base.Image, base.status = project.TaskImage(project.Tasks(service.Job)[0]).Reference, base.State
			rows = append(rows, base)
		}
	}
	return rows, nil
}

// readService returns a service's containers. A scheduled one has those of its unfinished runs, and
// a row for the schedule.
func (s *selection) readService(engine *deploy.Engine, service target.Service) ([]deploy.ContainerStatus, error) {
	tasks := engineServices(service)
	if !service.Job.IsPeriodic() {
		return engine.Status(s.Ctx(), tasks)
	}
	if err := engine.LoadJobs(s.Ctx()); err != nil {
		return nil, err
	}
	runs, err := engine.Runs(s.Ctx(), service.Job.ID)
	if err != nil {
		return nil, err
	}
	containers, err := engine.Status(s.Ctx(), runs)
	schedule := engine.Schedules(tasks[:1], containers, s.App.Now())
	return append(slices.DeleteFunc(containers, func(c deploy.ContainerStatus) bool { return c.State == deploy.Exited }), schedule...), err
}

// engineServices returns a service's tasks, which are the services of the engine.
func engineServices(s target.Service) (all []deploy.Service) {
	for _, task := range project.Tasks(s.Job) {
		if one := (deploy.Service{Name: task.Name, Job: s.Job}); cmp.Or(s.Task, task.Name) == task.Name && !slices.Contains(all, one) {
			all = append(all, one)
		}
	}
	return all
}

func stateWithoutContainers(job *cluster.Job) string {
	switch {
	case job.Stop:
		return "stopped"
	case job.IsParameterized():
		return "parameterized"
	case job.Status == cluster.JobStatusDead && job.IsBatch():
		return "completed"
	case !job.IsSystem() && !slices.ContainsFunc(job.TaskGroups, func(g cluster.TaskGroup) bool { return g.Count > 0 }):
		return "stopped"
	}
	return "pending"
}
