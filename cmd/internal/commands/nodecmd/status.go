// This file implements `cluster node status`.

package nodecmd

import (
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/agent"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/output/display"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/internal/impacttext"
	"github.com/cluster/cluster/server/api"
)

func nodeStatus(app *cli.App, name string) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: name, Aliases: cli.ListAliases(name), Short: "list nodes, or show a node and its allocations", Args: "[ID|NAME]", MaxArgs: 1,
		Example: "cluster node status\ncluster node status -self\ncluster node status 4d2ba53b",
		Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag(), cli.VerboseFlag(),
			selfFlag(),
			&cli.BoolFlag{Name: "quiet", Usage: "print only node IDs"}},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			switch {
			case c.Bool("self"):
				id, err := resolve.SelfNodeID(c, client)
				if err != nil {
					return err
				}
				return Show(c, client, id)
			case c.NArg() == 0:
				return listNodes(c, client)
			}
			id, err := resolve.NodeID(c, client, c.Args().First())
			if err != nil {
				return err
			}
			return Show(c, client, id)
		},
	})
}

func listNodes(c *cli.Context, client *api.Client) error {
	if c.WantsStructured() {
		return c.PrintAPIObject(client, api.NodesList.Path, api.Query{})
	}
	list, _, err := client.Nodes(c.Ctx(), api.Query{})
	if err != nil {
		return err
	}
	if c.Bool("quiet") {
		for _, n := range list {
			c.Out.Line("%s", n.ID)
		}
		return nil
	}
	if len(list) == 0 {
		c.Out.Line("No nodes registered")
		return nil
	}
	verbose := c.Bool("verbose")
	rows := [][]string{{"ID", "Node Pool", "DC", "Name", "Class", "Drain", "Eligibility", "Status"}}
	if verbose {
		rows[0] = append(rows[0], "Address", "Version")
	}
	for _, n := range list {
		row := []string{termfmt.ID(n.ID, verbose), n.NodePool, n.Datacenter, n.Name, n.NodeClass, strconv.FormatBool(n.Drain),
			n.SchedulingEligibility, n.Status}
		if verbose {
			row = append(row, n.Address, n.Version)
		}
		rows = append(rows, row)
	}
	c.Out.Table(rows)
	footnotes := agent.FormatDuplicateNames(list)
	for _, n := range list {
		if n.Impediment != "" {
			footnotes = append(footnotes, fmt.Sprintf("Node %s (%s) accepts no new allocations: %s", n.Name, termfmt.ID(n.ID, verbose), n.Impediment))
		}
	}
	if names := requiringReboot(list); len(names) > 0 {
		footnotes = append(footnotes, "A reboot is required on "+impacttext.Names(names, maxImpactRows)+": run `cluster node reboot -all -if-required`")
	}
	for _, m := range display.ReadMaintenance(c.Ctx(), client).Nodes {
		footnotes = append(footnotes, "Node "+m.Node+" is in maintenance: "+display.FormatMaintenance(c.Out, &m))
	}
	c.Out.Footnotes(footnotes)
	return nil
}

func requiringReboot(list []api.NodeListStub) (names []string) {
	for _, n := range list {
		if n.RebootRequired && n.Status == cluster.NodeStatusReady {
			names = append(names, n.Name)
		}
	}
	slices.Sort(names)
	return names
}

// maxStoppedShown limits the stopped allocations in the status of a node.
const maxStoppedShown = 50

// Show prints the status of a node.
func Show(c *cli.Context, client *api.Client, id cluster.ID) error {
	if c.WantsStructured() {
		return c.PrintAPIObject(client, api.NodeRead.URL(id.String()), api.Query{})
	}
	n, _, err := client.Node(c.Ctx(), id, api.Query{})
	if err != nil {
		return err
	}
	var q api.Query
	if !c.Bool("verbose") {
		q.Params = url.Values{"max_stopped": {strconv.Itoa(maxStoppedShown)}}
	}
	allocs, _, err := client.NodeAllocations(c.Ctx(), id, q)
	if err != nil {
		return err
	}
	printNode(c.Out, n, display.ReadMaintenance(c.Ctx(), client).Of(id), allocs, c.Bool("verbose"))
	if stopped := slices.DeleteFunc(allocs, (*cluster.Allocation).Occupies); len(stopped) == maxStoppedShown && q.Params != nil {
		c.Out.Line("Only the newest %d stopped allocations are listed: use -verbose to see all", maxStoppedShown)
	}
	list, _, err := client.Nodes(c.Ctx(), api.Query{})
	if err != nil {
		return err
	}
	list = slices.DeleteFunc(list, func(other api.NodeListStub) bool { return !strings.EqualFold(other.Name, n.Name) })
	c.Out.Footnotes(agent.FormatDuplicateNames(list))
	return nil
}

// allocatedCapacity returns the resources that the allocations reserve on their node. Capacity that
// a replacement shares with its predecessor counts once.
func allocatedCapacity(allocs []*cluster.Allocation) (used cluster.Capacity) {
	known := make(map[cluster.ID]*cluster.Allocation, len(allocs))
	for _, a := range allocs {
		known[a.ID] = a
	}
	for _, a := range allocs {
		if group := a.Group(); a.Occupies() && group != nil {
			used = used.Plus(group.Resources()).Minus(a.Shared(known[a.Details().PreviousAllocation]))
		}
	}
	return used
}

// heldUnits returns the cores and devices that the allocations reserve.
func heldUnits(allocs []*cluster.Allocation) (units cluster.Units) {
	for _, a := range allocs {
		if a.Occupies() {
			units = units.Plus(a.Units())
		}
	}
	return units
}

// printNode prints a node. m is nil unless it is in maintenance.
func printNode(o *cli.Output, n *cluster.Node, m *api.Maintenance, allocs []*cluster.Allocation, verbose bool) {
	header := []cli.Pair{
		{Key: "ID", Value: termfmt.ID(n.ID, verbose)}, {Key: "Name", Value: n.Name}, {Key: "Node Pool", Value: n.NodePool}, {Key: "Class", Value: n.NodeClass}, {Key: "DC", Value: n.Datacenter},
		{Key: "Address", Value: n.Address()}, {Key: "Drain", Value: strconv.FormatBool(n.DrainStrategy != nil)}, {Key: "Eligibility", Value: n.SchedulingEligibility}, {Key: "Status", Value: n.Status},
		{Key: "Drivers", Value: strings.Join(usableDrivers(n), ",")},
	}
	if m != nil {
		header = append(header, cli.Pair{Key: "Maintenance", Value: display.FormatMaintenance(o, m)})
	}
	if n.Attributes[cluster.AttributeRebootRequired] != "" {
		header = append(header, cli.Pair{Key: "Reboot Required", Value: "true"})
	}
	if n.Impediment != "" {
		header = append(header, cli.Pair{Key: "Unschedulable", Value: n.Impediment})
	}
	for _, v := range n.VolumeFailures {
		header = append(header, cli.Pair{Key: "Warning", Value: fmt.Sprintf("volume %q is unavailable: %s", v.Name, v)})
	}
	for _, controller := range n.MissingCgroups() {
		header = append(header, cli.Pair{Key: "Warning", Value: cluster.MissingCgroupWarning(controller)})
	}
	if warning := n.Attributes[cluster.AttributeFirewallWarning]; warning != "" {
		header = append(header, cli.Pair{Key: "Warning", Value: warning})
	}
	if last := n.LastDrain; last != nil {
		text := last.Status + ", " + o.Ago(last.UpdatedAt.UnixNano())
		if n.DrainStrategy != nil {
			text = last.Status + display.FormatDrainDeadline(n.DrainStrategy, o.Now().Location())
		}
		for _, key := range slices.Sorted(maps.Keys(last.Meta)) {
			text += fmt.Sprintf(", %s: %s", key, last.Meta[key])
		}
		header = append(header, cli.Pair{Key: "Last Drain", Value: text})
	}
	o.Pairs(header)
	used, has := allocatedCapacity(allocs), n.Schedulable()
	used.CPU += heldUnits(allocs).Cores() * n.CoreMHz()
	o.Heading("Allocated Resources")
	o.Table([][]string{{"CPU", "Memory", "Disk"}, {
		strconv.Itoa(used.CPU) + "/" + strconv.Itoa(has.CPU) + " MHz",
		termfmt.Megabytes(used.MemoryMB) + "/" + termfmt.Megabytes(has.MemoryMB),
		termfmt.Megabytes(used.DiskMB) + "/" + termfmt.Megabytes(has.DiskMB),
	}})
	printDevices(o, n, allocs)
	if len(n.Events) > 0 {
		o.Heading("Node Events")
		rows := [][]string{{"Time", "Subsystem", "Message"}}
		for _, e := range slices.Backward(n.Events) {
			when := e.Timestamp
			if t, err := time.Parse(time.RFC3339, e.Timestamp); err == nil {
				when = o.Timestamp(t.UnixNano())
			}
			rows = append(rows, []string{when, e.Subsystem, e.Message})
		}
		o.Table(rows)
	}
	if verbose {
		printDrivers(o, n)
		printVolumes(o, n)
		o.Heading("Attributes")
		var list []cli.Pair
		for _, key := range slices.Sorted(maps.Keys(n.Attributes)) {
			list = append(list, cli.Pair{Key: key, Value: n.Attributes[key]})
		}
		o.Pairs(list)
	}
	o.Heading("Allocations")
	if len(allocs) == 0 {
		o.Line("No allocations placed")
		return
	}
	stubs := make([]api.AllocListStub, len(allocs))
	for i, a := range allocs {
		stubs[i] = api.StubOf(a)
	}
	display.PrintAllocations(o, stubs, nil, verbose)
}

// printDrivers prints the status of every driver, including undetected ones.
func printDrivers(o *cli.Output, n *cluster.Node) {
	o.Heading("Drivers")
	rows := [][]string{{"Driver", "Detected", "Healthy", "Message"}}
	for _, name := range slices.Sorted(maps.Keys(n.Drivers)) {
		d := n.Drivers[name]
		rows = append(rows, []string{name, strconv.FormatBool(d.Detected), strconv.FormatBool(d.Healthy), d.HealthDescription})
	}
	o.Table(rows)
}

// printDevices prints the node's devices, if any, and the allocations that hold them.
func printDevices(o *cli.Output, n *cluster.Node, allocs []*cluster.Allocation) {
	rows := [][]string{{"Device", "ID", "Files", "Allocation"}}
	for _, d := range n.Devices() {
		for _, instance := range d.Instances {
			unit := (&cluster.AllocatedDevice{Vendor: d.Vendor, Type: d.Type, Name: d.Name}).Unit(instance.ID)
			holder := "-"
			for _, a := range allocs {
				if a.Occupies() && a.Units().Has(unit) {
					holder = a.ID.Short()
				}
			}
			rows = append(rows, []string{d.FullName(), instance.ID, strings.Join(instance.Paths, " "), holder})
		}
	}
	if len(rows) > 1 {
		o.Heading("Devices")
		o.Table(rows)
	}
}

// printVolumes prints the node's host volumes, if any.
func printVolumes(o *cli.Output, n *cluster.Node) {
	all := n.HostVolumes()
	if len(all) == 0 {
		return
	}
	o.Heading("Host Volumes")
	rows := [][]string{{"Name", "Read Only", "Path"}}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		rows = append(rows, []string{name, strconv.FormatBool(all[name].ReadOnly), all[name].Path})
	}
	o.Table(rows)
}

// usableDrivers lists the node's detected drivers, with the reason for those that are unhealthy or
// limited.
func usableDrivers(n *cluster.Node) []string {
	var names []string
	for _, name := range slices.Sorted(maps.Keys(n.Drivers)) {
		switch d := n.Drivers[name]; {
		case d.Healthy && d.HealthDescription != "" && d.HealthDescription != "Healthy":
			names = append(names, name+" ("+d.HealthDescription+")")
		case d.Healthy:
			names = append(names, name)
		case d.Detected:
			names = append(names, name+" (unhealthy: "+d.HealthDescription+")")
		}
	}
	return names
}
