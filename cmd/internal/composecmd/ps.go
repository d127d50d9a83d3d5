// This file implements `cluster compose ps` and `ls`, and the summary of `up`.

package composecmd

import (
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/composeplan"
	"github.com/cluster/cluster/cmd/internal/termfmt"
	"github.com/cluster/cluster/jobspec/compose"
	"github.com/cluster/cluster/server/api"
)

// composeContainer is a row of `compose ps`. Its JSON has the field names of Docker Compose.
type composeContainer struct {
	composeplan.Container
	Project    string
	Image      string
	Job        string
	Publishers []composePublisher
	movable    bool // it can fail over to another node
}

// composePublisher is a published port.
type composePublisher struct {
	URL           string // the address of the node, or the one that the port is restricted to
	TargetPort    int
	PublishedPort int
	Protocol      string // "" for both
}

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
	shown := slices.DeleteFunc(slices.Clone(all), func(one composeContainer) bool { return one.State == composeplan.Exited && !c.Bool("all") })
	switch {
	case structured:
		return c.PrintStructured(append([]composeContainer{}, shown...))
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

// imagesByAlloc returns the service's image in each allocation. They differ during an update.
func (p *composeProject) imagesByAlloc(s deployedService, allocs []api.AllocListStub) (images map[cluster.ID]string, err error) {
	var versions []*cluster.Job
	if slices.ContainsFunc(allocs, func(a api.AllocListStub) bool { return a.JobVersion != s.job.Version }) {
		if versions, _, err = p.client.JobVersions(p.Ctx(), s.job.ID, p.query()); err != nil {
			return nil, err
		}
	}
	images = map[cluster.ID]string{}
	for _, a := range allocs {
		task := s.job.TaskGroups[0].Task(s.name)
		for _, v := range versions {
			if v.Version == a.JobVersion && v.TaskGroups[0].Task(s.name) != nil {
				task = v.TaskGroups[0].Task(s.name)
			}
		}
		images[a.ID], _ = task.Config["image"].(string)
	}
	return images, nil
}

// listContainers returns the containers of the named services, or of all.
func (p *composeProject) listContainers(names []string) (all []composeContainer, err error) {
	services, err := p.deployedServices(names, true)
	if err != nil {
		return nil, err
	}
	for _, s := range services {
		allocs, _, err := p.client.JobAllocations(p.Ctx(), s.job.ID, false, p.query())
		if err != nil {
			return nil, err
		}
		allocs = composeplan.Latest(s.job, allocs)
		g := &s.job.TaskGroups[0]
		images, err := p.imagesByAlloc(s, allocs)
		if err != nil {
			return nil, err
		}
		containers, _ := p.containers(allocs, s.name)
		for _, c := range containers {
			row := composeContainer{Container: c, Project: p.name, Image: images[c.AllocID], Job: s.job.ID, Publishers: []composePublisher{}, movable: g.PinnedReason() == "" && len(g.Volumes) == 0 && !s.job.IsSystem()}
			if s.job.Meta[compose.MetaOneOff] != "" {
				row.Name = s.job.ID
			}
			if s.name == g.Name && len(g.PortRequests()) > 0 && c.State != composeplan.Exited {
				if row.Publishers, err = p.publishers(c.AllocID); err != nil {
					return nil, err
				}
			}
			all = append(all, row)
		}
	}
	return all, nil
}

func (p *composeProject) publishers(id cluster.ID) (all []composePublisher, err error) {
	a, _, err := p.client.Allocation(p.Ctx(), id, p.query())
	if err != nil {
		return nil, err
	}
	requests := a.Group().PortRequests()
	for _, port := range a.Ports {
		address := port.HostIP
		if ip, err := netip.ParseAddr(address); err != nil || ip.IsUnspecified() {
			address = a.NodeName
			if node, _, err := p.client.Node(p.Ctx(), a.NodeID, api.Query{}); err == nil {
				address = node.Address()
			}
		}
		publisher := composePublisher{URL: address, TargetPort: int(port.To), PublishedPort: int(port.Value)}
		if i := slices.IndexFunc(requests, func(r cluster.PortRequest) bool { return r.Label == port.Label }); i >= 0 {
			publisher.Protocol = requests[i].Protocol
		}
		all = append(all, publisher)
	}
	return all, nil
}

// maxPortsShown limits the ports in a row of the table.
const maxPortsShown = 6

func (p *composeProject) printContainers(containers []composeContainer) {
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
		if len(ports) > 0 && c.movable {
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
func (d *composeDeployer) printSummary() error {
	if err := d.connect(false); err != nil {
		return err
	}
	containers, err := d.listContainers(nil)
	if err != nil {
		return err
	}
	if d.hasChanges() {
		d.Out.Line("")
	}
	d.printContainers(containers)
	for _, j := range d.jobs {
		if len(j.Hosts) > 0 {
			d.Out.Line("The ingress routes %s to %s", strings.Join(j.Hosts, ", "), strings.Join(j.Services, ", "))
		}
	}
	return nil
}

// composeProjectRow is a row of `compose ls`.
type composeProjectRow struct {
	Name, Namespace  string
	Running, Stopped int // jobs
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
			projects := countProjects(jobs)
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

func countProjects(jobs []api.JobListStub) []composeProjectRow {
	byKey := map[string]composeProjectRow{}
	for _, job := range jobs {
		name := job.Meta[compose.MetaProject]
		if name == "" {
			continue
		}
		row := byKey[job.Namespace+"/"+name]
		if row.Name, row.Namespace = name, job.Namespace; job.Stop || job.Status == cluster.JobStatusDead {
			row.Stopped++
		} else {
			row.Running++
		}
		byKey[job.Namespace+"/"+name] = row
	}
	rows := []composeProjectRow{}
	for _, key := range slices.Sorted(maps.Keys(byKey)) {
		rows = append(rows, byKey[key])
	}
	return rows
}
