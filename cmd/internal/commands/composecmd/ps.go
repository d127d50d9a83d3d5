// This file implements `cluster compose ps` and `ls`, and the summary of `up`.

package composecmd

import (
	"cmp"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/cmd/internal/project/projectcli"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/deploy"
	"github.com/cluster/cluster/server/api"
)

func composePS(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "ps", Short: "list a project's containers, with their nodes and ports", Args: "[SERVICE…]", MaxArgs: -1,
		Example: "cluster compose ps\ncluster compose -p shop ps -a --format json",
		Flags: composeFlags(
			&cli.BoolFlag{Name: "all", Aliases: []string{"a"}, Usage: "also list containers that have exited, or were only created"},
			&cli.BoolFlag{Name: "quiet", Aliases: []string{"q"}, Usage: "print only the IDs of the containers"},
			&cli.BoolFlag{Name: "services", Usage: "print only the names of the services"},
			&cli.StringSliceFlag{Name: "status", Usage: "list only containers in `STATE` created, running, paused, restarting, exited, lost, scheduled or stopped (repeatable)"},
			&cli.StringSliceFlag{Name: "filter", Usage: "with `status=STATE`, the same as --status"},
			&cli.BoolFlag{Name: "orphans", Value: true, Usage: "include services that are no longer in the files (default: true)"},
			&cli.BoolFlag{Name: "no-trunc", Usage: "print all ports, and the digests of the images"},
			formatFlag(), cli.JSONFlag(), cli.TemplateFlag()),
		Run: listContainers,
	})
}

// selectedStates returns the states that --status and --filter select; none means all.
func selectedStates(c *cli.Context) ([]string, error) {
	states := c.StringSlice("status")
	for _, text := range c.StringSlice("filter") {
		state, found := strings.CutPrefix(text, "status=")
		if !found {
			return nil, fmt.Errorf("read flag --filter %q: expected status=STATE", cli.TruncateInput(text))
		}
		states = append(states, state)
	}
	for _, state := range states { // no container is in Docker's last two states
		if err := checkChoice("status", state, deploy.Created, deploy.Running, deploy.Restarting, deploy.Exited, deploy.Lost, deploy.Scheduled, deploy.Stopped, paused, "removing", "dead"); err != nil {
			return nil, err
		}
	}
	return states, nil
}

// containerRow adds the fields of Docker's templates to a container.
type containerRow struct {
	deploy.ContainerStatus
	ID           cluster.ID
	Names, Ports string
}

func listContainers(c *cli.Context) error {
	states, err := selectedStates(c)
	if err != nil {
		return err
	}
	p, format, err := findProjectToList(c, false)
	if err == nil && !c.Bool("orphans") && p.source == nil { // only the files tell which are orphans
		p, err = openProject(c, composeOptions(c))
	}
	if err != nil {
		return err
	}
	services, err := p.deployedServices(c.Args().Slice(), true)
	if err != nil {
		return err
	}
	all, err := p.engine.Status(c.Ctx(), services)
	if err != nil {
		return err
	}
	if (c.Bool("all") || len(states) > 0) && !c.Bool("quiet") {
		all = append(all, p.engine.Unstarted(services, all)...)
	}
	p.markPaused(all)
	if !c.Bool("quiet") {
		all = append(all, p.engine.Schedules(services, all, c.App.Now())...)
	}
	all = slices.DeleteFunc(all, func(one deploy.ContainerStatus) bool {
		return len(states) > 0 && !slices.Contains(states, one.State) || !c.Bool("orphans") && p.isOrphan(one.Service)
	})
	shown := slices.DeleteFunc(slices.Clone(all), func(one deploy.ContainerStatus) bool {
		return one.State == deploy.Exited && !c.Bool("all") && len(states) == 0
	})
	switch {
	case format.json || c.WantsStructured():
		return c.PrintStructured(append([]deploy.ContainerStatus{}, shown...))
	case c.Bool("services"):
		printDistinct(c, shown, func(one deploy.ContainerStatus) string { return one.Service })
	case c.Bool("quiet"):
		printDistinct(c, shown, func(one deploy.ContainerStatus) string { return one.AllocID.String() })
	case format.row != nil:
		var rows []containerRow
		for _, one := range shown {
			rows = append(rows, containerRow{one, one.AllocID, one.Name, formatPorts(one.Publishers, len(one.Publishers))})
		}
		return printRows(c, format, rows, nil, nil)
	case len(all) == 0 && len(states) > 0:
		c.Out.Line("Project %q has no containers in that state", p.name)
	case len(all) == 0:
		c.Out.Line("Project %q has no containers", p.name)
	default:
		p.printContainers(shown)
		if hidden := len(all) - len(shown); hidden > 0 {
			c.Out.Line("Not shown without -a: %s that exited", termfmt.Plural(hidden, "container"))
		}
	}
	return nil
}

// listContainers returns the containers of the named services, or of all.
func (p *composeProject) listContainers(names []string) (all []deploy.ContainerStatus, err error) {
	services, err := p.deployedServices(names, true)
	if err != nil {
		return nil, err
	}
	return p.engine.Status(p.Ctx(), services)
}

// maxPortsShown limits the ports in a row of the table.
const maxPortsShown = 6

func formatPorts(publishers []deploy.Publisher, limit int) string {
	var ports []string
	for _, port := range publishers[:min(len(publishers), limit)] {
		ports = append(ports, strings.TrimSuffix(fmt.Sprintf("%s->%d/%s", net.JoinHostPort(port.URL, strconv.Itoa(port.PublishedPort)), port.TargetPort, port.Protocol), "/"))
	}
	if more := len(publishers) - limit; more > 0 {
		ports = append(ports, fmt.Sprintf("and %d more", more))
	}
	return strings.Join(ports, ", ")
}

func (p *composeProject) printContainers(containers []deploy.ContainerStatus) {
	rows := [][]string{{"Name", "Service", "Image", "Node", "Status", "Ports"}}
	var moving []string
	for _, c := range containers {
		if len(c.Publishers) > 0 && c.Movable {
			moving = lists.AppendUnique(moving, c.Service)
		}
		image, _, _ := strings.Cut(c.Image, "@")
		ports := formatPorts(c.Publishers, maxPortsShown)
		if p.Bool("no-trunc") {
			image, ports = c.Image, formatPorts(c.Publishers, len(c.Publishers))
		}
		rows = append(rows, []string{c.ContainerName, c.Service, image, c.Node, c.Status(), ports})
	}
	p.Out.Table(rows)
	if len(moving) > 0 {
		p.Out.Line("The ports of %s open on the service's node, so their address moves on failover. For a stable one, use the ingress.", strings.Join(moving, ", "))
	}
}

// printSummary prints the containers and the URLs of the project after `up`.
func (p *composeProject) printSummary(plan *project.Plan) error {
	if err := p.engine.LoadJobs(p.Ctx()); err != nil {
		return err
	}
	services, err := p.deployedServices(nil, true)
	if err != nil {
		return err
	}
	containers, err := p.engine.Status(p.Ctx(), services)
	if err != nil {
		return err
	}
	if plan.HasChanges() {
		p.Out.Line("")
	}
	containers = slices.DeleteFunc(containers, func(c deploy.ContainerStatus) bool { return c.Stopping })
	p.printContainers(append(containers, p.engine.Schedules(services, containers, p.App.Now())...))
	var urls []cli.Pair
	described, _, err := p.client.Project(p.Ctx(), p.name, p.query())
	if err == nil {
		for _, s := range described.Services {
			urls = append(urls, projectcli.URLPairs(p.name+"/"+s.Name, s.URLs)...)
		}
	} else { // the servers are older, or the token is for single jobs
		for _, j := range plan.Jobs {
			urls = append(urls, projectcli.URLPairs(p.name+"/"+j.Services[0], j.Hosts)...)
		}
	}
	p.Out.Columns("URLs", urls, 0)
	return nil
}

func composeList(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "ls", Aliases: []string{"list"}, Short: "list the deployed projects", Example: "cluster compose ls\ncluster compose ls -q --filter name=^shop",
		Flags: append(ignoredProjectFlags(),
			&cli.BoolFlag{Name: "quiet", Aliases: []string{"q"}, Usage: "print only the names"},
			&cli.StringFlag{Name: "filter", Usage: "with `name=PATTERN`, list only projects whose name matches the regular expression"},
			&cli.BoolFlag{Name: "all", Aliases: []string{"a"}, Usage: "no effect: stopped projects are always listed", Hidden: true},
			formatFlag(), cli.JSONFlag(), cli.TemplateFlag()),
		RunWithClient: listProjects,
	})
}

func listProjects(c *cli.Context, client *api.Client) error {
	format, err := parseListFormat(c.String("format"))
	if err != nil {
		return err
	}
	text, isName := strings.CutPrefix(cmp.Or(c.String("filter"), "name="), "name=")
	pattern, err := regexp.Compile(text)
	if err != nil || !isName {
		return fmt.Errorf("read flag --filter %q: expected name=PATTERN, with a regular expression", cli.TruncateInput(c.String("filter")))
	}
	jobs, _, err := client.Jobs(c.Ctx(), api.Query{Params: map[string][]string{"meta": {"true"}}})
	if err != nil {
		return err
	}
	projects := slices.DeleteFunc(deploy.Summarize(jobs), func(p deploy.Summary) bool { return !pattern.MatchString(p.Name) })
	switch {
	case format.json || c.WantsStructured():
		return c.PrintStructured(projects)
	case c.Bool("quiet"):
		printDistinct(c, projects, func(p deploy.Summary) string { return p.Name })
	case len(projects) == 0 && format.row == nil:
		c.Out.Line("No projects found")
	default:
		return printRows(c, format, projects, []string{"Name", "Namespace", "Running", "Stopped"}, func(p deploy.Summary) []string {
			return []string{p.Name, p.Namespace, strconv.Itoa(p.Running), strconv.Itoa(p.Stopped)}
		})
	}
	return nil
}
