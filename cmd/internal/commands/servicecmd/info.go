// This file implements `cluster service info`.

package servicecmd

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/display"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/server/api"
)

func serviceInfo(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "info", Short: "show a service's endpoints, and why allocations are excluded", Args: "NAME", MinArgs: 1, MaxArgs: 1,
		Long: "-json prints the endpoints in the format that service discovery clients read. With -instances,\n" +
			"it prints all allocations of the service and why some receive no traffic.",
		Example:       "cluster service info web\ncluster service info -instances -json web",
		Flags:         []cli.Flag{&cli.BoolFlag{Name: "instances", Usage: "with -json or -t: print all allocations and why some receive no traffic"}, cli.JSONFlag(), cli.TemplateFlag(), cli.VerboseFlag()},
		RunWithClient: showService,
	})
}

func showService(c *cli.Context, client *api.Client) error {
	name := c.Args().First()
	if c.WantsStructured() && !c.Bool("instances") {
		return c.PrintAPIObject(client, api.ServiceRead.URL(name), api.Query{})
	}
	instances, _, err := client.ServiceInstances(c.Ctx(), name, api.Query{})
	if c.WantsStructured() {
		if err != nil {
			return err
		}
		addCheckDetails(c, client, instances)
		return c.PrintStructured(instances)
	}
	known := err == nil // older servers lack the route
	list, _, err := client.Service(c.Ctx(), name, api.Query{})
	if err != nil {
		return err
	}
	if len(list) > 0 {
		c.Out.Table(endpointRows(c, list, instances))
	}
	absent := slices.DeleteFunc(slices.Clone(instances), func(i cluster.ServiceInstanceStatus) bool { return i.Behind })
	if known {
		showVirtualIP(c, client, instances, len(instances)-len(absent))
	}
	if len(list)+len(instances) > 0 {
		showDenied(c, client, name)
	}
	if len(absent) > 0 {
		addCheckDetails(c, client, absent)
		c.Out.Heading("Not Receiving Traffic")
		rows := [][]string{{"Alloc ID", "Job ID", "Node Name", "Reason"}}
		for _, i := range absent {
			rows = append(rows, []string{termfmt.ID(i.AllocID, c.Bool("verbose")), i.JobID, i.NodeName, i.Why})
		}
		c.Out.Table(rows)
	}
	switch {
	case len(list) > 0:
		return nil
	case len(absent) > 0:
		return cluster.Errorf(cluster.CodeNotFound, "find service %q: no endpoints, for the reasons above", cli.TruncateInput(name))
	}
	hint := "`cluster service list` lists the services"
	if suggestion := nearestService(c, client, name); suggestion != "" {
		hint = fmt.Sprintf("did you mean %q?", suggestion)
	}
	return cluster.Errorf(cluster.CodeNotFound, "find service %q: no endpoints: %s", cli.TruncateInput(name), hint)
}

// nearestService returns the service name most similar to name, or "" if none is close.
func nearestService(c *cli.Context, client *api.Client, name string) string {
	namespaces, _, err := client.Services(c.Ctx(), api.Query{})
	if err != nil {
		return ""
	}
	var names []string
	for _, namespace := range namespaces {
		for _, s := range namespace.Services {
			names = append(names, s.ServiceName)
		}
	}
	return cluster.Nearest(name, names)
}

// showDenied prints the network policy rules for the service, if any of them denies connections.
func showDenied(c *cli.Context, client *api.Client, name string) {
	rules, _, err := client.ServiceRules(c.Ctx(), api.Query{})
	if err != nil { // the servers are too old, or the caller may not read the rules
		return
	}
	about := slices.DeleteFunc(rules, func(r cluster.ServiceRule) bool { return r.Destination != name && r.Destination != cluster.AnyService })
	if !slices.ContainsFunc(about, func(r cluster.ServiceRule) bool { return r.Action == cluster.CallsDenied }) {
		return
	}
	c.Out.Heading("Network Policy")
	c.Out.Table(ruleRows(c, about))
}

// endpointRows returns a table of the service's endpoints. instances supplies details about their
// checks.
func endpointRows(c *cli.Context, list []cluster.ServiceRegistration, instances []cluster.ServiceInstanceStatus) [][]string {
	unchecked, unhealthy := map[cluster.ID]bool{}, map[cluster.ID]bool{}
	for _, i := range instances {
		unchecked[i.AllocID], unhealthy[i.AllocID] = i.Unchecked, i.Ailing
	}
	rows := [][]string{{"Job ID", "Address", "Tags", "Node ID", "Alloc ID", "Checks"}}
	for _, s := range list {
		checks := "not passing"
		switch {
		case s.Passing && unhealthy[s.AllocID]:
			checks = "HEALTHCHECK failing"
		case s.Passing && unchecked[s.AllocID]:
			checks = "no check"
		case s.Passing:
			checks = "passing"
		}
		rows = append(rows, []string{s.JobID, net.JoinHostPort(s.Address, strconv.Itoa(s.Port)), formatTags(s.Tags),
			termfmt.ID(s.NodeID, c.Bool("verbose")), termfmt.ID(s.AllocID, c.Bool("verbose")), checks})
	}
	return rows
}

// showVirtualIP prints the service's virtual IP for bridge network allocations, if there is one.
// Nodes nearly always agree on the address, so the first response is used.
func showVirtualIP(c *cli.Context, client *api.Client, instances []cluster.ServiceInstanceStatus, behind int) {
	network, err := client.Network(c.Ctx())
	if err != nil || len(instances) == 0 {
		return
	}
	asked := 0
	for _, n := range network.Nodes {
		if n.NodeName == "" {
			continue
		}
		found, err := client.ServiceWithin(c.Ctx(), n.NodeID, instances[0].Namespace, instances[0].ServiceName)
		if err == nil {
			ports := make([]string, len(found.Ports))
			for i, p := range found.Ports {
				ports[i] = strconv.Itoa(int(p))
			}
			c.Out.Line("")
			c.Out.Pairs([]cli.Pair{{Key: "Virtual IP", Value: fmt.Sprintf("%s, port %s (for bridge network allocations, as reported by node %s)", found.Address, strings.Join(ports, " and "), n.NodeName)},
				{Key: "Backends", Value: fmt.Sprintf("%d of %d allocations", behind, len(instances))}})
			return
		}
		if asked++; asked == 3 { // the other nodes probably have none either
			return
		}
	}
}

// addCheckDetails adds the output of failing checks, from the nodes, to the service instances.
func addCheckDetails(c *cli.Context, client *api.Client, instances []cluster.ServiceInstanceStatus) {
	var group errgroup.Group
	group.SetLimit(cli.MaxConcurrentNodeRequests)
	for i := range instances {
		one := &instances[i]
		if one.Reason != cluster.AbsentCheck {
			continue
		}
		group.Go(func() error {
			checks, err := client.AllocationChecks(c.Ctx(), one.AllocID, api.Query{Namespace: one.Namespace})
			if err == nil {
				one.Why = cmp.Or(describeUnpassedChecks(checks, one.ServiceName), one.Why)
			}
			return nil // the details are optional
		})
	}
	_ = group.Wait()
}

// describeUnpassedChecks describes the service's checks that do not pass, with their output.
func describeUnpassedChecks(checks map[string]cluster.CheckStatus, service string) string {
	var all []string
	for _, check := range checks {
		switch {
		case check.Service != service || check.Status == cluster.CheckSuccess:
		case check.Timestamp == 0:
			all = append(all, fmt.Sprintf("check %q has no result yet", check.Check))
		default:
			all = append(all, fmt.Sprintf("check %q is failing: %s", check.Check, display.CheckOutput(check)))
		}
	}
	slices.Sort(all)
	return strings.Join(all, "; ")
}
