// This file implements `cluster job rebalance`.

package jobcmd

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/output/display"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/rollout"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

func jobRebalance(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "rebalance", Short: "spread allocations evenly after nodes join or return", Args: "[ID]…", MaxArgs: -1,
		Long: "Without an ID, all service jobs of the namespace are rebalanced, one job at a time. As few\n" +
			"allocations as possible are moved, at the rate that each group's migrate block allows. Where\n" +
			"both can run at once, the replacement starts before the old allocation stops. Allocations with\n" +
			"data on their node are not moved. The cluster never rebalances automatically.\n\n" +
			"Exit status: 2 if a replacement is unhealthy; that allocation stays on its original node.",
		Example: "cluster job rebalance -plan\ncluster job rebalance web api\ncluster job rebalance",
		Flags: []cli.Flag{&cli.BoolFlag{Name: "plan", Usage: "only show which allocations would move, and why"},
			&cli.BoolFlag{Name: "detach", Usage: "return immediately, rebalancing all jobs at once"},
			cli.JSONFlag(), cli.TemplateFlag(), cli.VerboseFlag()},
		RunWithClient: rebalance,
	})
}

func rebalance(c *cli.Context, client *api.Client) error {
	q, names := api.Query{}, []string{}
	for _, input := range c.Args().Slice() {
		key, err := resolve.Job(c, client, input)
		if err != nil {
			return err
		}
		if q.Namespace != "" && q.Namespace != key.Namespace {
			return fmt.Errorf("rebalance jobs: %q is in namespace %q, but the preceding jobs are in %q: rebalance one namespace at a time", key.ID, key.Namespace, q.Namespace)
		}
		q.Namespace, names = key.Namespace, append(names, key.ID)
	}
	found, err := client.Moves(c.Ctx(), names, q)
	if cluster.CodeOf(err) == cluster.CodeNotFound {
		return fmt.Errorf("list moves: %w: the servers may run an older version", err)
	}
	if err != nil {
		return err
	}
	if c.WantsStructured() {
		if !c.Bool("plan") {
			return fmt.Errorf("rebalance jobs: -json and -t require -plan")
		}
		return c.PrintStructured(found)
	}
	printMoves(c.Out, found, len(names) > 0 || c.Bool("verbose"))
	if c.Bool("plan") || len(found.Moves) == 0 {
		return nil
	}
	c.Out.Line("")
	unhealthy := false
	var started []cluster.JobKey
	for _, m := range found.Moves {
		key := cluster.JobKey{Namespace: m.Namespace, ID: m.JobID}
		if slices.Contains(started, key) {
			continue
		}
		started = append(started, key)
		healthy, err := rebalanceJob(c, client, key)
		if c.Ctx().Err() != nil {
			c.Out.Line("Monitoring stopped; job %q continues to rebalance, and the remaining jobs are unchanged", key.ID)
			return &cli.ExitStatus{Status: exitcode.Interrupted}
		}
		if err != nil {
			return err
		}
		unhealthy = unhealthy || !healthy
	}
	if unhealthy {
		return &cli.ExitStatus{Status: exitcode.Failed}
	}
	return nil
}

// rebalanceJob moves a job's allocations and reports whether all replacements became healthy.
func rebalanceJob(c *cli.Context, client *api.Client, key cluster.JobKey) (healthy bool, err error) {
	q := api.Query{Namespace: key.Namespace}
	resp, err := client.RebalanceJob(c.Ctx(), key.ID, q)
	if err != nil {
		return false, err
	}
	if c.Bool("detach") {
		c.Out.Line("Job %q: rebalancing started with evaluation %q", key.ID, termfmt.ID(resp.EvalID, c.Bool("verbose")))
		return true, nil
	}
	reported := map[cluster.ID]string{}
	var unreachableSince time.Time
	for read := q; ; {
		evals, meta, err := client.JobEvaluations(c.Ctx(), key.ID, read)
		var allocs []api.AllocListStub
		if err == nil {
			allocs, _, err = client.JobAllocations(c.Ctx(), key.ID, false, q)
		}
		switch now := time.Now(); {
		case err != nil && c.Ctx().Err() == nil && cli.IsTransient(err) && (unreachableSince.IsZero() || now.Sub(unreachableSince) < cli.ReconnectTimeout):
			if unreachableSince.IsZero() {
				unreachableSince = now
				c.Out.Line("%s: %v; retrying", c.Out.Clock(), c.ExplainError(err))
			}
			timeutil.Sleep(c.Ctx(), cli.MaxBackoff)
			read = q
			continue
		case err != nil:
			return false, fmt.Errorf("monitor job %q: %w; rebalancing continues", key.ID, err)
		}
		unreachableSince = time.Time{}
		healthy = reportMoves(c, allocs, resp.EvalCreateIndex, reported)
		if !slices.ContainsFunc(evals, func(e *cluster.Evaluation) bool { return e.TriggeredBy == cluster.TriggerRebalance && !e.Done() }) {
			if !healthy {
				c.Out.Line("For details, run `%s`", c.JobCommand("why", key))
			}
			return healthy, nil
		}
		read.Index, read.Wait = meta.Index, rollout.QueryWait
	}
}

// reportMoves prints the progress of replacements created after the index since, and reports
// whether none is unhealthy so far. reported has the last message for each allocation.
func reportMoves(c *cli.Context, allocs []api.AllocListStub, since uint64, reported map[cluster.ID]string) bool {
	lists.SortStable(allocs, func(a, b api.AllocListStub) int { return cmp.Compare(a.CreateIndex, b.CreateIndex) })
	nodes := map[cluster.ID]string{}
	for _, a := range allocs {
		nodes[a.ID] = a.NodeName
	}
	healthy := true
	for _, a := range allocs {
		if a.CreateIndex <= since || a.PreviousAllocation.IsZero() {
			continue
		}
		text := fmt.Sprintf("is starting on %s", a.NodeName)
		switch health := display.HealthLabel(a); {
		case health == "healthy":
			text = fmt.Sprintf("is healthy on %s", a.NodeName)
		case health == "unhealthy" || a.ClientStatus == cluster.ClientFailed:
			text, healthy = fmt.Sprintf("is unhealthy on %s", a.NodeName), false
		}
		if reported[a.ID] != text {
			reported[a.ID] = text
			c.Out.Line("%s: %s %s (moved from %s)", c.Out.Clock(), termfmt.Printable(a.Name), text, termfmt.OrNone(nodes[a.PreviousAllocation]))
		}
	}
	return healthy
}

// printMoves prints the planned moves and, with all, the groups that are not moved.
func printMoves(o *cli.Output, found *api.Rebalancing, all bool) {
	if len(found.Moves) == 0 {
		o.Line("Nothing to move: allocations are spread as evenly as possible")
	} else {
		rows := [][]string{{"Allocation", "From", "To", "Reason"}}
		for _, m := range found.Moves {
			rows = append(rows, []string{m.Name, m.From, m.To, m.Why})
		}
		o.Table(rows)
	}
	if len(found.Stays) == 0 {
		return
	}
	if !all {
		keep := "groups are"
		if len(found.Stays) == 1 {
			keep = "group is"
		}
		o.Line("\n%d %s not moved: use -verbose for the reasons", len(found.Stays), keep)
		return
	}
	o.Heading("Not Moved")
	rows := [][]string{{"Job ID", "Task Group", "Reason"}}
	for _, s := range found.Stays {
		rows = append(rows, []string{s.JobID, s.TaskGroup, s.Why})
	}
	o.Table(rows)
}
