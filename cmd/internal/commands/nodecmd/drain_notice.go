// This file implements the warning about the services that `cluster node drain` will stop.

package nodecmd

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/internal/impacttext"
	"github.com/cluster/cluster/server/api"
)

// drainPredictionTimeout is how long the prediction may delay a drain.
const drainPredictionTimeout = 2 * time.Second

// startDrain starts or updates a drain, and warns of the services that it will stop. It asks first,
// because a forced drain stops them at once.
func startDrain(c *cli.Context, client *api.Client, id cluster.ID, req api.NodeDrainRequest) error {
	ctx, cancel := context.WithTimeout(c.Ctx(), drainPredictionTimeout)
	impact, predictErr := client.DrainImpact(ctx, id, api.Query{})
	cancel()
	if _, err := client.DrainNode(c.Ctx(), id, req); err != nil {
		return err
	}
	c.Out.Line("Node %q drain strategy set", id.Short())
	if predictErr == nil {
		system := takeSystemServices(impact, systemJobs(c, client, impact))
		warnOfDrain(c.Out, impact, req.DrainSpec)
		if len(system) > 0 && !req.DrainSpec.IgnoreSystemJobs {
			c.Out.Warn("this drain stops system jobs last, which takes down %s: add -ignore-system to leave them running",
				termfmt.OneLine(impacttext.Names(system, maxImpactRows)))
		}
		return nil
	}
	if node, _, err := client.Node(c.Ctx(), id, api.Query{}); err != nil || node.Status == cluster.NodeStatusReady { // otherwise nothing runs there
		c.Out.Warn("it is unknown which services this drain will stop: %s", termfmt.OneLine(impacttext.Unavailable(predictErr)))
	}
	return nil
}

// systemJobs returns the system jobs on the node, if the drain causes an outage and they can be read.
func systemJobs(c *cli.Context, client *api.Client, n *api.NodeImpact) map[cluster.JobKey]bool {
	if !n.Outage {
		return nil
	}
	allocs, _, _ := client.NodeAllocations(c.Ctx(), n.NodeID, api.Query{}) // without them, they are listed like other services
	jobs := map[cluster.JobKey]bool{}
	for _, a := range allocs {
		if a.Job.IsSystem() {
			jobs[a.Job.Key()] = true
		}
	}
	return jobs
}

// takeSystemServices removes the services that stay down with one of the system jobs, and returns their
// names. The deadline does not apply to them, and they never keep a drain from finishing.
func takeSystemServices(n *api.NodeImpact, system map[cluster.JobKey]bool) (names []string) {
	n.Services = slices.DeleteFunc(n.Services, func(s api.ServiceImpact) bool {
		taken := s.Outcome == api.OutcomeStaysDown && (system[cluster.JobKey{Namespace: s.Namespace, ID: s.JobID}] || system[s.DependsOnJob])
		if taken {
			names = append(names, impacttext.Qualified(s.Namespace, s.Name))
		}
		return taken
	})
	return names
}

// warnOfDrain prints the services that cannot leave the node to standard error, if there are any.
func warnOfDrain(out *cli.Output, n *api.NodeImpact, spec *cluster.DrainSpec) {
	stuck := impacttext.Services(n, api.OutcomeStaysDown, api.OutcomeDegraded)
	if len(stuck)+n.Hidden == 0 {
		return
	}
	var effects []string
	if stopped := impacttext.Stopped(n); stopped > 0 {
		effects = append(effects, "stop "+termfmt.Plural(stopped, "service"))
	}
	if degraded := impacttext.Services(n, api.OutcomeDegraded); len(degraded) > 0 {
		effects = append(effects, "degrade "+termfmt.Plural(len(degraded), "service"))
	}
	switch effect := strings.Join(effects, " and "); {
	case spec.Deadline < 0:
		out.Warn("this drain will %s now:", effect)
	case spec.Deadline == 0:
		out.Warn("this drain has no deadline, and cannot finish until these services can move:")
	default:
		out.Warn("this drain will %s in %s, at %s:", effect, termfmt.Duration(spec.Deadline), out.Now().Add(spec.Deadline).Format(time.DateTime))
	}
	stderr := *out
	stderr.Out = out.ErrOut
	p := impactPrinter{out: &stderr}
	p.table("", []string{"Service", "Reason"}, serviceRows(stuck))
	if n.Hidden > 0 {
		stderr.Line("%s", impacttext.Hidden(n))
	}
	p.printRemedies(impacttext.ServiceRemedies(stuck))
	stderr.Line("For a reboot, cancel the drain with `cluster node drain -disable %s`, and run `cluster node maintain %[1]s`.\n"+
		"It moves what can move, and leaves the rest running.", termfmt.OneLine(cli.ShellQuote(n.Node)))
}
