// This file implements `cluster compose ps` and `ls`, and the summary of `up`.

package composecmd

import (
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/termfmt"
	"github.com/cluster/cluster/internal/deploy"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/server/api"
)

func composePS(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "ps", Short: "list a project's containers, with their nodes and ports", Args: "[SERVICE…]", MaxArgs: -1,
		Example: "cluster compose ps\ncluster compose -p shop ps -a --format json",
		Flags: composeFlags(
			&cli.BoolFlag{Name: "all", Aliases: []string{"a"}, Usage: "also list containers that have exited"},
			&cli.BoolFlag{Name: "quiet", Aliases: []string{"q"}, Usage: "print only allocation IDs"},
			&cli.BoolFlag{Name: "services", Usage: "print only the names of the services"},
			&cli.StringFlag{Name: "format", Usage: "print as `FORMAT` table or json"}, cli.JSONFlag(), cli.TemplateFlag()),
		Run: listContainers,
	})
}

// wantsComposeJSON reports whether the flags select structured output.
func wantsComposeJSON(c *cli.Context) (bool, error) {
	if format := c.String("format"); format != "" && format != "table" && format != "json" {
		return false, fmt.Errorf("read flag --format %q: expected table or json; for a template, use -t", cli.TruncateInput(format))
	}
	return c.WantsStructured() || c.String("format") == "json", nil
}

func listContainers(c *cli.Context) error {
	structured, err := wantsComposeJSON(c)
	if err != nil {
		return err
	}
	p, err := findProject(c, false)
	if err != nil {
		return err
	}
	all, err := p.listContainers(c.Args().Slice())
	if err != nil {
		return err
	}
	shown := slices.DeleteFunc(slices.Clone(all), func(one deploy.ContainerStatus) bool { return one.State == deploy.Exited && !c.Bool("all") })
	switch {
	case structured:
		return c.PrintStructured(append([]deploy.ContainerStatus{}, shown...))
	case c.Bool("quiet") || c.Bool("services"):
		var lines []string
		for _, one := range shown {
			lines = appendUnique(lines, map[bool]string{true: one.Service, false: one.AllocID.String()}[c.Bool("services")])
		}
		for _, line := range lines {
			c.Out.Line("%s", line)
		}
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

func (p *composeProject) printContainers(containers []deploy.ContainerStatus) {
	rows := [][]string{{"Name", "Service", "Image", "Node", "Status", "Ports"}}
	var moving []string
	for _, c := range containers {
		var ports []string
		for _, port := range c.Publishers[:min(len(c.Publishers), maxPortsShown)] {
			ports = append(ports, strings.TrimSuffix(fmt.Sprintf("%s->%d/%s", net.JoinHostPort(port.URL, strconv.Itoa(port.PublishedPort)), port.TargetPort, port.Protocol), "/"))
		}
		if more := len(c.Publishers) - maxPortsShown; more > 0 {
			ports = append(ports, fmt.Sprintf("and %d more", more))
		}
		if len(ports) > 0 && c.Movable {
			moving = appendUnique(moving, c.Service)
		}
		image, _, _ := strings.Cut(c.Image, "@")
		rows = append(rows, []string{c.Name, c.Service, image, c.Node, c.Status(), strings.Join(ports, ", ")})
	}
	p.Out.Table(rows)
	if len(moving) > 0 {
		p.Out.Line("The ports of %s open on the service's node, so their address moves on failover. For a stable one, use the ingress.", strings.Join(moving, ", "))
	}
}

// printSummary prints the containers and the ingress routes of the project after `up`.
func (p *composeProject) printSummary(plan *project.Plan) error {
	if err := p.engine.LoadJobs(p.Ctx()); err != nil {
		return err
	}
	containers, err := p.listContainers(nil)
	if err != nil {
		return err
	}
	if plan.HasChanges() {
		p.Out.Line("")
	}
	p.printContainers(containers)
	for _, j := range plan.Jobs {
		if len(j.Hosts) > 0 {
			p.Out.Line("The ingress routes %s to %s", strings.Join(j.Hosts, ", "), strings.Join(j.Services, ", "))
		}
	}
	return nil
}

func composeList(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "ls", Aliases: []string{"list"}, Short: "list the deployed projects", Example: "cluster compose ls",
		Flags: []cli.Flag{&cli.StringFlag{Name: "format", Usage: "print as `FORMAT` table or json"}, cli.JSONFlag(), cli.TemplateFlag()},
		Run: func(c *cli.Context) error {
			structured, err := wantsComposeJSON(c)
			if err != nil {
				return err
			}
			client, err := c.Client()
			if err != nil {
				return err
			}
			jobs, _, err := client.Jobs(c.Ctx(), api.Query{Params: map[string][]string{"meta": {"true"}}})
			if err != nil {
				return err
			}
			projects := deploy.Summarize(jobs)
			if structured {
				return c.PrintStructured(projects)
			}
			if len(projects) == 0 {
				c.Out.Line("No projects found")
				return nil
			}
			rows := [][]string{{"Name", "Namespace", "Running", "Stopped"}}
			for _, p := range projects {
				rows = append(rows, []string{p.Name, p.Namespace, strconv.Itoa(p.Running), strconv.Itoa(p.Stopped)})
			}
			c.Out.Table(rows)
			return nil
		},
	})
}
