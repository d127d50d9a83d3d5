// This file implements `cluster job plan`.

package jobcmd

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/cmd/internal/output/display"
	"github.com/cluster/cluster/cmd/internal/output/jobwatch"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/server/api"
)

func jobPlan(app *cli.App, name string, compose Compose) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: name, Short: "preview the changes that running a job would make", Args: "FILE|URL|-", MinArgs: 1, MaxArgs: 1,
		Long: "Shows the diff against the registered job (+ added, - removed, +/- changed), the effect on each\n" +
			"group's allocations, where they would be placed or why they cannot be, which allocations they\n" +
			"would preempt, and which ports would open. Nothing is submitted.\n\n" +
			"Exit status: 0 no allocations would be created or stopped, 1 some would (whether or not they can\n" +
			"be placed), 255 error.",
		Example: "cluster job plan web.hcl\ncluster job plan -var count=3 -verbose web.hcl\ncluster job plan -json-output - < web.hcl",
		Flags: append(jobFileFlags(),
			&cli.BoolFlag{Name: "diff", Value: true, Usage: "show the diff (default: true)"},
			&cli.BoolFlag{Name: "verbose", Usage: "show all fields of added and removed blocks, and each allocation"},
			&cli.BoolFlag{Name: "json-output", Usage: "print the plan as JSON"},
			cli.TemplateFlag(), cli.PolicyOverrideFlag()),
		Run: func(c *cli.Context) error { return planJob(c, compose) },
	})
}

func planJob(c *cli.Context, compose Compose) error {
	file, err := readJobFile(c, c.Args().First())
	if project, ok := errors.AsType[composeFileError](err); ok {
		return compose.Plan(c, project.options)
	}
	if err != nil {
		return err
	}
	client, err := c.Client()
	if err != nil {
		return err
	}
	resp, err := client.PlanJob(c.Ctx(), file.job, true)
	if err != nil {
		return err
	}
	if resp.Diff == nil {
		return errors.New("plan job: the response contains no diff: check whether the agent runs a different version")
	}
	c.WarnPolicyOverride()
	if c.Bool("json-output") || c.String("t") != "" {
		if err := c.PrintStructured(resp); err != nil {
			return err
		}
		return planStatus(resp)
	}
	if c.Bool("diff") {
		display.DiffPrinter{Output: c.Out, Verbose: c.Bool("verbose")}.Job(resp.Diff)
		c.Out.Line("")
	}
	printDryRun(c.Out, file.job, resp)
	printPlanPlacements(c.Out, resp, c.Bool("verbose"))
	display.PrintPlanPreemptions(c.Out, resp.Annotations, c.Bool("verbose"))
	printPlanPorts(c.Out, resp.Ports)
	printUpstreams(c.Out, file.job)
	printPlanVariables(c.Out, resp.Variables)
	c.Out.WarnJob(append(file.refused, file.mergeWarnings(resp.Warnings)...))
	c.Out.Line("\n%s %d", c.Out.Bold("Job Modify Index:"), resp.JobModifyIndex)
	if len(file.refused)+resp.Refused > 0 {
		printRunRefusal(c.Out, file, resp.Refused)
	} else {
		c.Out.Line("To submit the job only if it has not been modified since this plan:\n\n%s", submitCommand(c, resp.JobModifyIndex))
	}
	return planStatus(resp)
}

// planStatus returns the exit status of `job plan` as an error, or nil for status 0.
func planStatus(resp *api.JobPlanResponse) error {
	if resp.Diff.Type == cluster.DiffNone {
		return nil
	}
	for _, u := range resp.Annotations.DesiredTGUpdates {
		if u.Disturbs() {
			return &cli.ExitStatus{Status: exitcode.PlanChanges}
		}
	}
	return nil
}

// submitCommand returns the command line that submits the planned job.
func submitCommand(c *cli.Context, index uint64) string {
	words := []string{"cluster", "job", "run", "-check-index", strconv.FormatUint(index, 10)}
	for _, name := range []string{"address", "namespace", "region"} {
		if c.String(name) != "" {
			words = append(words, "-"+name+"="+c.String(name))
		}
	}
	for _, name := range []string{"var", "var-file"} {
		for _, value := range c.StringSlice(name) {
			words = append(words, "-"+name+"="+value)
		}
	}
	if c.Bool("json") {
		words = append(words, "-json")
	}
	if !c.Bool("hcl2-strict") {
		words = append(words, "-hcl2-strict=false")
	}
	words = append(words, c.Args().First())
	for i := range words {
		words[i] = cli.ShellQuote(words[i])
	}
	return strings.Join(words, " ")
}

// printDryRun prints whether all allocations could be placed.
func printDryRun(o *cli.Output, job *cluster.Job, resp *api.JobPlanResponse) {
	o.Line("%s", o.Bold("Scheduler dry-run:"))
	unplaceable := display.GroupsWithoutNodes(job, resp.Annotations.DesiredTGUpdates)
	switch {
	case len(resp.FailedTGAllocs) > 0:
		o.Line("%s", o.Paint("33", "- WARNING: Failed to place all allocations."))
		for _, line := range jobwatch.PlacementFailures(&cluster.Evaluation{Namespace: job.Namespace, FailedTGAllocs: resp.FailedTGAllocs}) {
			o.Line("  %s", line)
		}
		o.Line("- The job would still be accepted: unplaced allocations wait until a node can run them.")
	case len(unplaceable) == 0:
		o.Line("%s", o.Paint("32", "- All tasks successfully allocated."))
	}
	for _, group := range unplaceable {
		o.Line("%s", o.Paint("33", fmt.Sprintf("- WARNING: No node meets the requirements of task group %q: it will not run until one does.", group)))
	}
	for i := range job.TaskGroups {
		g := &job.TaskGroups[i]
		updates := resp.Annotations.DesiredTGUpdates[g.Name]
		updates.DestructiveUpdate += updates.AfterPromotion
		if updates.DestructiveUpdate > 0 && g.Update != nil && g.Update.MaxParallel > 0 {
			o.Line("- Task group %q: %s", g.Name, describeUpdate(g, updates, resp.Placements))
		}
	}
	if job.IsTemplate() {
		o.Line("- This plan describes one launch. Submitting the job does not run anything by itself.")
	}
	if next := resp.NextPeriodicLaunch; !next.IsZero() {
		o.Line("- If submitted now, next periodic launch would be at %s (%s from now).",
			next.In(o.Now().Location()).Format(time.RFC3339), termfmt.Duration(next.Sub(o.Now())))
	}
}

// describeUpdate describes how a group's allocations are replaced: how many at a time, and whether
// the old one stops first.
func describeUpdate(g *cluster.TaskGroup, updates cluster.DesiredUpdates, placements []api.PlanPlacement) string {
	are := func(n uint64, one, more string) string {
		if n == 1 {
			return "1 " + one + " is"
		}
		return fmt.Sprintf("%d %s are", n, more)
	}
	text := are(updates.DestructiveUpdate, "allocation", "allocations") + " replaced"
	canaries := are(updates.Canary, "canary", "canaries")
	if g.Recreates() {
		return text + ". All old allocations stop first, because the update strategy is recreate."
	}
	if g.HasStableIndexes() && updates.DestructiveUpdate > 1 {
		text += ", 1 at a time from the highest index"
	} else if updates.DestructiveUpdate > uint64(g.Update.MaxParallel) {
		text += fmt.Sprintf(", %d at a time", g.Update.MaxParallel)
	}
	why := g.NoOverlapReason()
	overlaps := slices.ContainsFunc(placements, func(p api.PlanPlacement) bool { return p.TaskGroup == g.Name && p.Beside })
	switch {
	case updates.Canary > 0 && g.Update.AutoPromote:
		return fmt.Sprintf("%s, once %s healthy alongside the old allocations.", text, canaries)
	case updates.Canary > 0:
		return fmt.Sprintf("%s, once %s healthy alongside the old allocations and you promote the deployment.", text, canaries)
	case overlaps:
		return text + ". Each old allocation stops after its replacement is healthy."
	case why == "":
		return text + ". Each old allocation stops first, because there is no capacity for both."
	}
	return fmt.Sprintf("%s. Each old allocation stops first, because %s.", text, why)
}

// printPlanVariables prints the variables that the job's tasks read.
func printPlanVariables(o *cli.Output, uses []api.VariableUse) {
	if len(uses) == 0 {
		return
	}
	o.Line("")
	o.Line("%s", o.Bold("Variables read by the job's tasks:"))
	rows := [][]string{}
	for _, use := range uses {
		state := "there"
		switch {
		case use.Optional && use.Refused:
			state = "optional; the task has no access"
		case use.Optional:
			state = "optional"
		case use.Refused && use.Missing:
			state = o.Paint("33", "missing, and the task has no access")
		case use.Refused:
			state = o.Paint("33", "the task has no access")
		case use.Missing:
			state = o.Paint("33", "missing")
		}
		rows = append(rows, []string{"- " + use.Path, use.Group + "/" + use.Task, state})
	}
	o.Table(rows)
}

// printPlanPlacements prints the nodes on which allocations would be placed.
func printPlanPlacements(o *cli.Output, resp *api.JobPlanResponse, verbose bool) {
	if len(resp.Placements) == 0 {
		return
	}
	o.Heading("Placements")
	rows := [][]string{{"Task Group", "Node", "Allocations"}}
	if verbose {
		rows[0] = []string{"Name", "Node ID", "Node", "Replaces", "Version", "Score"}
	}
	at := map[[2]string]int{} // group and node → row
	for _, p := range resp.Placements {
		if verbose {
			replaces := ""
			if !p.Previous.IsZero() {
				replaces = p.Previous.String()
			}
			rows = append(rows, []string{p.Name, p.NodeID.String(), p.NodeName, replaces, strconv.FormatUint(p.JobVersion, 10), fmt.Sprintf("%.2f", p.Score)})
			continue
		}
		key := [2]string{p.TaskGroup, p.NodeName}
		if at[key] == 0 {
			at[key] = len(rows)
			rows = append(rows, []string{p.TaskGroup, p.NodeName, ""})
		}
		row := rows[at[key]]
		row[2] = strings.TrimSpace(row[2] + " " + p.Name[strings.LastIndex(p.Name, "["):])
	}
	o.Table(rows)
	if len(resp.Placements) == api.MaxPlacements {
		o.Line("Only the first %d placements are shown", api.MaxPlacements)
	}
}

// maxShownAddresses limits the addresses listed per port.
const maxShownAddresses = 3

// printPlanPorts prints which host ports would open, close or stay open.
func printPlanPorts(o *cli.Output, ports []api.PlanPort) {
	if len(ports) == 0 {
		return
	}
	o.Heading("Host Ports")
	rows := [][]string{{"Change", "Task Group", "Port", "Number", "Services", "Addresses", "Reachable From"}}
	for _, p := range ports {
		change := map[string]string{cluster.DiffAdded: "opens", cluster.DiffDeleted: "closes", cluster.DiffEdited: "changes", cluster.DiffNone: "stays"}[p.Type]
		rows = append(rows, append([]string{change}, portRow(p)...))
	}
	o.Table(rows)
	printReachFootnote(o, ports)
}

// printOpenPorts prints a job's host ports and from where they are reachable.
func printOpenPorts(o *cli.Output, ports []api.PlanPort) {
	if len(ports) == 0 {
		return
	}
	o.Heading("Ports")
	rows := [][]string{{"Task Group", "Port", "Number", "Services", "Addresses", "Reachable From"}}
	for _, p := range ports {
		rows = append(rows, portRow(p))
	}
	o.Table(rows)
	printReachFootnote(o, ports)
}

// printReachFootnote explains the "at most" that portRow can print.
func printReachFootnote(o *cli.Output, ports []api.PlanPort) {
	if slices.ContainsFunc(ports, func(p api.PlanPort) bool { return p.AtMost }) {
		o.Line("At most: the task chooses its listen address. On 127.0.0.1 it is reachable only from its own host")
	}
}

func portRow(p api.PlanPort) []string {
	number, addresses, reach := "dynamic", slices.Clone(p.Addresses), p.Reach
	if p.Value > 0 {
		number = strconv.Itoa(p.Value)
	}
	if p.Reach == cluster.ExposureCluster {
		number, addresses = strconv.Itoa(p.To), []string{"allocation address"}
	}
	for i, address := range p.Addresses {
		if p.Value > 0 {
			addresses[i] = net.JoinHostPort(address, number)
		}
		if p.Reach == "" { // response from an older server
			reach = reach.Wider(cluster.ExposureOf(address))
			if cluster.ExposureOf(address) == cluster.ExposureHost {
				addresses[i] += " (local only)"
			}
		}
	}
	if more := len(addresses) - maxShownAddresses; more > 0 {
		addresses = append(addresses[:maxShownAddresses], fmt.Sprintf("and %d more", more))
	}
	who := display.Reach(reach)
	if p.AtMost {
		who = "at most " + who
	}
	if len(p.Networks) > 0 {
		who = "nodes and members of " + strings.Join(p.Networks, ", ")
	}
	if p.Protocol != "" {
		number += "/" + p.Protocol
	}
	return []string{p.TaskGroup, p.Label, number, strings.Join(p.Services, ", "), strings.Join(addresses, ", "), who}
}
