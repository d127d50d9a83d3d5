// This file implements `cluster job rebalance`.

package cmd

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/cluster/cluster/agent"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/exitcode"
	"github.com/cluster/cluster/cmd/internal/termfmt"
	"github.com/cluster/cluster/server/api"
	"github.com/urfave/cli/v2"
)

func (app *application) jobRebalance() *cli.Command {
	return app.newCommand(commandSpec{
		name: "rebalance", short: "spread allocations evenly after nodes join or return", args: "[ID]…", maxArgs: -1,
		long: "Without an ID, all service jobs of the namespace are rebalanced, one job at a time. As few\n" +
			"allocations as possible are moved, at the rate that each group's migrate block allows. Where\n" +
			"both can run at once, the replacement starts before the old allocation stops. Allocations with\n" +
			"data on their node are not moved. The cluster never rebalances automatically.\n\n" +
			"Exit status: 2 if a replacement is unhealthy; that allocation stays on its original node.",
		example: "cluster job rebalance -plan\ncluster job rebalance web api\ncluster job rebalance",
		flags: []cli.Flag{&cli.BoolFlag{Name: "plan", Usage: "only show which allocations would move, and why"},
			&cli.BoolFlag{Name: "detach", Usage: "return immediately, rebalancing all jobs at once"},
			jsonFlag(), templateFlag(), verboseFlag()},
		run: (*cmdContext).rebalance,
	})
}

func (c *cmdContext) rebalance() error {
	client, err := c.client()
	if err != nil {
		return err
	}
	q, names := api.Query{}, []string{}
	for _, input := range c.Args().Slice() {
		key, err := c.resolveJob(client, input)
		if err != nil {
			return err
		}
		if q.Namespace != "" && q.Namespace != key.Namespace {
			return fmt.Errorf("rebalance jobs: %q is in namespace %q, but the preceding jobs are in %q: rebalance one namespace at a time", key.ID, key.Namespace, q.Namespace)
		}
		q.Namespace, names = key.Namespace, append(names, key.ID)
	}
	found, err := client.Moves(c.ctx(), names, q)
	if cluster.CodeOf(err) == cluster.CodeNotFound {
		return fmt.Errorf("list moves: %w: the servers may run an older version", err)
	}
	if err != nil {
		return err
	}
	if c.wantsStructured() {
		if !c.Bool("plan") {
			return fmt.Errorf("rebalance jobs: -json and -t require -plan")
		}
		return c.printStructured(found)
	}
	c.out.moves(found, len(names) > 0 || c.Bool("verbose"))
	if c.Bool("plan") || len(found.Moves) == 0 {
		return nil
	}
	c.out.Line("")
	unhealthy := false
	var started []cluster.JobKey
	for _, m := range found.Moves {
		key := cluster.JobKey{Namespace: m.Namespace, ID: m.JobID}
		if slices.Contains(started, key) {
			continue
		}
		started = append(started, key)
		healthy, err := c.rebalanceJob(client, key)
		if c.Context.Err() != nil {
			c.out.Line("Monitoring stopped; job %q continues to rebalance, and the remaining jobs are unchanged", key.ID)
			return &agent.ExitStatus{Status: exitcode.Interrupted}
		}
		if err != nil {
			return err
		}
		unhealthy = unhealthy || !healthy
	}
	if unhealthy {
		return &agent.ExitStatus{Status: exitcode.Failed}
	}
	return nil
}

// rebalanceJob moves a job's allocations and reports whether all replacements became healthy.
func (c *cmdContext) rebalanceJob(client *api.Client, key cluster.JobKey) (healthy bool, err error) {
	q := api.Query{Namespace: key.Namespace}
	resp, err := client.RebalanceJob(c.ctx(), key.ID, q)
	if err != nil {
		return false, err
	}
	if c.Bool("detach") {
		c.out.Line("Job %q: rebalancing started with evaluation %q", key.ID, termfmt.ID(resp.EvalID, c.Bool("verbose")))
		return true, nil
	}
	reported := map[cluster.ID]string{}
	var unreachableSince time.Time
	for read := q; ; {
		evals, meta, err := client.JobEvaluations(c.ctx(), key.ID, read)
		var allocs []api.AllocListStub
		if err == nil {
			allocs, _, err = client.JobAllocations(c.ctx(), key.ID, false, q)
		}
		switch now := time.Now(); {
		case err != nil && c.ctx().Err() == nil && isTransient(err) && (unreachableSince.IsZero() || now.Sub(unreachableSince) < reconnectTimeout):
			if unreachableSince.IsZero() {
				unreachableSince = now
				c.out.Line("%s: %v; retrying", c.out.Clock(), c.explainError(err))
			}
			sleep(c.ctx(), maxBackoff)
			read = q
			continue
		case err != nil:
			return false, fmt.Errorf("monitor job %q: %w; rebalancing continues", key.ID, err)
		}
		unreachableSince = time.Time{}
		healthy = c.reportMoves(allocs, resp.EvalCreateIndex, reported)
		if !slices.ContainsFunc(evals, func(e *cluster.Evaluation) bool { return e.TriggeredBy == cluster.TriggerRebalance && !e.Done() }) {
			if !healthy {
				c.out.Line("For details, run `%s`", c.jobCommand("why", key))
			}
			return healthy, nil
		}
		read.Index, read.Wait = meta.Index, blockingQueryWait
	}
}

// reportMoves prints the progress of replacements created after the index since, and reports
// whether none is unhealthy so far. reported has the last message for each allocation.
func (c *cmdContext) reportMoves(allocs []api.AllocListStub, since uint64, reported map[cluster.ID]string) bool {
	slices.SortStableFunc(allocs, func(a, b api.AllocListStub) int { return cmp.Compare(a.CreateIndex, b.CreateIndex) })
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
		switch health := healthLabel(a); {
		case health == "healthy":
			text = fmt.Sprintf("is healthy on %s", a.NodeName)
		case health == "unhealthy" || a.ClientStatus == cluster.ClientFailed:
			text, healthy = fmt.Sprintf("is unhealthy on %s", a.NodeName), false
		}
		if reported[a.ID] != text {
			reported[a.ID] = text
			c.out.Line("%s: %s %s (moved from %s)", c.out.Clock(), termfmt.Printable(a.Name), text, termfmt.OrNone(nodes[a.PreviousAllocation]))
		}
	}
	return healthy
}

// moves prints the planned moves and, with all, the groups that are not moved.
func (o *output) moves(found *api.Rebalancing, all bool) {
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
