// This file implements `cluster compose version`, `port`, `images`, `volumes` and `top`.

package composecmd

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project/deploy"
	"github.com/cluster/cluster/internal/rollout"
	"github.com/cluster/cluster/server/api"
)

func composeVersion(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "version", Short: "print the version of this program", NoAgent: true, Example: "cluster compose version --short",
		Flags: append(ignoredProjectFlags("f"),
			&cli.BoolFlag{Name: "short", Usage: "print only the version number"},
			&cli.StringFlag{Name: "format", Aliases: []string{"f"}, Usage: "print as `FORMAT` pretty or json"}),
		Run: func(c *cli.Context) error {
			switch format := c.String("format"); {
			case c.Bool("short"):
				c.Out.Line("%s", app.Version)
			case format == "json":
				c.Out.Line(`{"version":%q}`, "v"+app.Version)
			case format == "" || format == "pretty":
				c.Out.Line("Cluster Compose version v%s", app.Version)
			default:
				return fmt.Errorf("read flag --format %q: expected pretty or json", cli.TruncateInput(format))
			}
			return nil
		},
	})
}

func composePort(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "port", Short: "print the address at which a container's port is published", Args: "SERVICE PORT", MinArgs: 2, MaxArgs: 2,
		Long:    "The address is that of the container's node, unless the port is restricted to another.",
		Example: "cluster compose port web 80\ncluster compose port --protocol udp --index 2 dns 53",
		Flags: composeFlags(indexFlag("the first that runs"),
			&cli.StringFlag{Name: "protocol", Value: "tcp", Usage: "the port's `PROTOCOL`: tcp or udp (default: tcp)"}),
		Run: printPort,
	})
}

func printPort(c *cli.Context) error {
	port, err := strconv.ParseUint(c.Args().Get(1), 10, 16)
	if err != nil {
		return fmt.Errorf("read port %q: expected a number; select the protocol with --protocol", cli.TruncateInput(c.Args().Get(1)))
	}
	p, err := findProject(c, false)
	if err != nil {
		return err
	}
	running, err := p.runningReplicas(c.Args().First(), true)
	if err != nil {
		return err
	}
	publishers, err := p.engine.Publishers(c.Ctx(), running[0].AllocID)
	if err != nil {
		return err
	}
	protocol := strings.ToLower(c.String("protocol"))
	for _, one := range publishers {
		if one.TargetPort == int(port) && cmp.Or(one.Protocol, protocol) == protocol {
			c.Out.Line("%s", net.JoinHostPort(one.URL, strconv.Itoa(one.PublishedPort)))
			return nil
		}
	}
	return cluster.Errorf(cluster.CodeNotFound, "container %s does not publish port %d/%s: see `cluster ps`", running[0].ContainerName, port, cli.TruncateInput(protocol))
}

// imageRow is the image of a container. Its JSON is printed by `compose images`.
type imageRow struct {
	ID            string // the ID of a pushed image, or the digest in its registry; "" if neither is known
	ContainerName string
	Repository    string
	Tag           string
	Size          int64 // in bytes; 0 unless the image was pushed

	displayName string // see deploy.Container.ContainerName
}

func newImageRow(c deploy.ContainerStatus, pushed []api.ImageListStub) imageRow {
	row := imageRow{ContainerName: c.Name, displayName: c.ContainerName}
	row.Repository, row.ID, _ = strings.Cut(c.Image, "@")
	if i := strings.LastIndexByte(row.Repository, ':'); i > strings.LastIndexByte(row.Repository, '/') {
		row.Repository, row.Tag = row.Repository[:i], row.Repository[i+1:]
	} else if !strings.Contains(c.Image, "@") {
		row.Tag = "latest"
	}
	for _, image := range pushed {
		if image.Name == cluster.QualifyImageName(c.Image) {
			row.ID = image.ID
			for _, part := range image.Parts {
				row.Size += part.Size
			}
		}
	}
	return row
}

func (r imageRow) hexID() string { return strings.TrimPrefix(r.ID, "sha256:") }

func composeImages(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "images", Short: "list the images of a project's containers", Args: "[SERVICE…]", MaxArgs: -1,
		Long:    "An image from a registry is identified by its digest there. Only pushed and built images have a size.",
		Example: "cluster compose images\ncluster compose images -q web",
		Flags:   composeFlags(formatFlag(), &cli.BoolFlag{Name: "quiet", Aliases: []string{"q"}, Usage: "print only image IDs"}),
		Run:     listImages,
	})
}

func listImages(c *cli.Context) error {
	p, format, err := findProjectToList(c, false)
	if err != nil {
		return err
	}
	containers, err := p.listContainers(c.Args().Slice())
	if err != nil {
		return err
	}
	pushed, _, err := p.client.ImageList(c.Ctx(), p.query())
	if err != nil {
		return err
	}
	rows := []imageRow{}
	for _, one := range containers {
		rows = append(rows, newImageRow(one, pushed))
	}
	switch {
	case c.Bool("quiet"):
		printDistinct(c, rows, imageRow.hexID)
		return nil
	case format.json:
		return c.Out.JSON(rows)
	}
	return printRows(c, format, rows, []string{"Container", "Repository", "Tag", "Image ID", "Size"}, func(r imageRow) []string {
		size := ""
		if r.Size > 0 {
			size = termfmt.Bytes(r.Size)
		}
		return []string{r.displayName, r.Repository, termfmt.OrNone(r.Tag), termfmt.OrNone(fmt.Sprintf("%.12s", r.hexID())), size}
	})
}

// findProjectToList is findProject for a command with --format.
func findProjectToList(c *cli.Context, withRecord bool) (*composeProject, listFormat, error) {
	format, err := parseListFormat(c.String("format"))
	if err != nil {
		return nil, format, err
	}
	p, err := findProject(c, withRecord)
	return p, format, err
}

// volumeRow is a volume of a project. Its JSON is printed by `compose volumes`.
type volumeRow struct {
	Driver string // the storage class
	Name   string
	ID     cluster.ID
}

func composeVolumes(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "volumes", Short: "list the volumes that a project has created", Args: "[SERVICE…]", MaxArgs: -1,
		Long:    "The driver is the volume's storage class. `cluster volume status NAME` has the details.",
		Example: "cluster compose volumes\ncluster compose volumes -q db",
		Flags:   composeFlags(formatFlag(), &cli.BoolFlag{Name: "quiet", Aliases: []string{"q"}, Usage: "print only the names"}),
		Run:     listVolumes,
	})
}

func listVolumes(c *cli.Context) error {
	p, format, err := findProjectToList(c, true)
	if err != nil {
		return err
	}
	services, err := p.deployedServices(c.Args().Slice(), false)
	if err != nil {
		return err
	}
	volumes, _, err := p.client.Volumes(c.Ctx(), p.query())
	if err != nil {
		return err
	}
	var rows []volumeRow
	for _, v := range volumes {
		mounted := slices.ContainsFunc(services, func(s deploy.Service) bool { return s.Mounts(v.Name) })
		if slices.Contains(p.engine.Record().Volumes, v.Name) && (c.NArg() == 0 || mounted) {
			rows = append(rows, volumeRow{cmp.Or(v.StorageClass(), "share"), v.Name, v.ID})
		}
	}
	lists.Sort(rows, func(a, b volumeRow) int { return cmp.Compare(a.Name, b.Name) })
	if c.Bool("quiet") {
		printDistinct(c, rows, func(r volumeRow) string { return r.Name })
		return nil
	}
	return printRows(c, format, rows, []string{"Driver", "Volume Name"}, func(r volumeRow) []string { return []string{r.Driver, r.Name} })
}

func composeTop(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "top", Short: "list the processes in a project's containers", Args: "[SERVICE…]", MaxArgs: -1,
		Long:    "The process IDs are those on the container's node. The image needs no ps.",
		Example: "cluster compose top\ncluster compose top web", Flags: composeFlags(),
		Run: listProcesses,
	})
}

func listProcesses(c *cli.Context) error {
	p, err := findProject(c, false)
	if err != nil {
		return err
	}
	replicas, err := p.replicas(c.Args().Slice())
	if err != nil {
		return err
	}
	titles := []string{"UID", "PID", "PPID", "C", "STIME", "TTY", "TIME", "CMD"}
	rows := [][]string{append([]string{"Service", "#"}, titles...)}
	for _, r := range slices.DeleteFunc(replicas, func(r replica) bool { return !r.isRunning() }) {
		table, err := p.client.ContainerProcesses(c.Ctx(), r.AllocID, r.Service, p.query())
		if err != nil {
			return fmt.Errorf("container %s: %w", r.ContainerName, err)
		}
		for _, process := range table.Processes {
			row := []string{r.Service, strconv.Itoa(rollout.Number(r.alloc))}
			for _, title := range titles {
				row = append(row, processValue(table.Titles, process, title))
			}
			rows = append(rows, row)
		}
	}
	if len(rows) > 1 {
		c.Out.Table(rows)
	}
	return nil
}

// processValue returns a column of `ps -ef`, which Podman and BusyBox name differently or lack.
func processValue(titles, process []string, title string) string {
	other := map[string]string{"UID": "USER", "CMD": "COMMAND", "C": "%CPU"}[title]
	if i := slices.IndexFunc(titles, func(t string) bool { return t == title || t == other }); i >= 0 && i < len(process) {
		return process[i]
	}
	return "-"
}
