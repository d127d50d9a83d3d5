// This file implements `cluster node drain` and `eligibility`.

package nodecmd

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/output/display"
	"github.com/cluster/cluster/cmd/internal/output/jobwatch"
	"github.com/cluster/cluster/internal/impacttext"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/rollout"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

func selfFlag() cli.Flag {
	return &cli.BoolFlag{Name: "self", Usage: "use the node of the agent that the command connects to"}
}

// targetNode returns the node that the argument or -self selects.
func targetNode(c *cli.Context, client *api.Client) (cluster.ID, error) {
	switch {
	case c.Bool("self") == (c.NArg() == 1):
		return cluster.ID{}, errors.New("find node: specify a node ID or name, or -self")
	case c.Bool("self"):
		return resolve.SelfNodeID(c, client)
	}
	return resolve.NodeID(c, client, c.Args().First())
}

func nodeEligibility(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "eligibility", Short: "mark a node as eligible or ineligible for scheduling", Args: "[ID|NAME]", MaxArgs: 1,
		Long:    "Running allocations are not affected. To migrate them too, use `cluster node drain`.",
		Example: "cluster node eligibility -disable 4d2ba53b\ncluster node eligibility -enable -self",
		Flags: []cli.Flag{selfFlag(),
			&cli.BoolFlag{Name: "enable", Usage: "mark the node as eligible for new allocations"},
			&cli.BoolFlag{Name: "disable", Usage: "mark the node as ineligible for new allocations (cordon)"}},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			if c.Bool("enable") == c.Bool("disable") {
				return errors.New("set eligibility: specify either -enable or -disable")
			}
			id, err := targetNode(c, client)
			if err != nil {
				return err
			}
			if _, err := client.SetNodeEligibility(c.Ctx(), id, c.Bool("enable")); err != nil {
				return err
			}
			word := cluster.NodeIneligible
			if c.Bool("enable") {
				word = cluster.NodeEligible
			}
			c.Out.Line("Node %q is %s for scheduling", id.Short(), word)
			return nil
		},
	})
}

func nodeDrain(app *cli.App, name string) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: name, Short: "migrate all allocations off a node and mark it ineligible", Args: "[ID|NAME]", MaxArgs: 1,
		Long: "Service allocations migrate according to their migrate blocks, each once a replacement can be\n" +
			"placed. Batch jobs may finish in place, and system jobs stop last. Allocations that remain at\n" +
			"the deadline are stopped; the command lists those services as soon as the drain starts. For a\n" +
			"reboot, use `cluster node maintain`, which leaves them running.\n\n" +
			"The command monitors the drain; interrupting it does not cancel the drain. The node stays\n" +
			"ineligible until you use -disable or `cluster node eligibility -enable`.",
		Example: "cluster node drain -enable 4d2ba53b\ncluster node drain -enable -deadline 10m -m \"new disk\" -self\ncluster node drain -disable 4d2ba53b",
		Flags: []cli.Flag{selfFlag(),
			&cli.BoolFlag{Name: "detach", Usage: "return immediately while the drain continues"},
			&cli.BoolFlag{Name: "enable", Usage: "start or update the drain"},
			&cli.BoolFlag{Name: "disable", Usage: "cancel the drain and mark the node as eligible"},
			&cli.BoolFlag{Name: "monitor", Usage: "only monitor the drain in progress"},
			&cli.DurationFlag{Name: "deadline", Value: time.Hour, Usage: "stop the remaining allocations after `DURATION` (default: 1h)"},
			&cli.BoolFlag{Name: "force", Usage: "stop all allocations immediately"},
			&cli.BoolFlag{Name: "no-deadline", Usage: "drain without a deadline"},
			&cli.BoolFlag{Name: "ignore-system", Usage: "do not stop system jobs"},
			&cli.BoolFlag{Name: "keep-ineligible", Usage: "with -disable: keep the node ineligible"},
			&cli.StringFlag{Name: "m", Usage: "record the message `TEXT` with the drain"},
			&cli.StringSliceFlag{Name: "meta", KeepSpace: true, Usage: "record `KEY=VALUE` with the drain (repeatable)"},
			&cli.BoolFlag{Name: "yes", Usage: "accepted for compatibility; the command never prompts"}},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			req, err := drainRequest(c)
			if err != nil {
				return err
			}
			id, err := targetNode(c, client)
			if err != nil {
				return err
			}
			switch {
			case c.Bool("disable"):
				return cancelDrain(c, client, id, req)
			case c.Bool("enable"):
				err = startDrain(c, client, id, req)
			}
			if err != nil || c.Bool("detach") {
				return err
			}
			return monitorDrain(c, client, id)
		},
	})
}

func cancelDrain(c *cli.Context, client *api.Client, id cluster.ID, req api.NodeDrainRequest) error {
	if _, err := client.DrainNode(c.Ctx(), id, req); err != nil {
		return err
	}
	state := "remains ineligible"
	if req.MarkEligible {
		state = "is eligible"
	}
	c.Out.Line("Node %q drain disabled; the node %s for scheduling", id.Short(), state)
	return nil
}

// drainRequest validates the flags and converts them to a request.
func drainRequest(c *cli.Context) (api.NodeDrainRequest, error) {
	req := api.NodeDrainRequest{MarkEligible: c.Bool("disable") && !c.Bool("keep-ineligible")}
	given := func(names ...string) (set []string) {
		for _, name := range names {
			if c.IsSet(name) {
				set = append(set, "-"+name)
			}
		}
		return set
	}
	if len(given("enable", "disable", "monitor")) != 1 {
		return req, errors.New("drain node: specify one of -enable, -disable and -monitor")
	}
	when := given("deadline", "force", "no-deadline")
	for _, rule := range []struct {
		flags []string
		with  string
	}{
		{append(when, given("ignore-system")...), "enable"},
		{given("keep-ineligible"), "disable"},
	} {
		if len(rule.flags) > 0 && !c.Bool(rule.with) {
			return req, fmt.Errorf("drain node: %s requires -%s", rule.flags[0], rule.with)
		}
	}
	switch {
	case len(when) > 1:
		return req, fmt.Errorf("drain node: %s cannot be combined", strings.Join(when, " and "))
	case c.Duration("deadline") <= 0:
		return req, fmt.Errorf("read flag -deadline %s: expected a positive duration; otherwise use -force or -no-deadline", c.Duration("deadline"))
	}
	if c.Bool("enable") {
		req.DrainSpec = &cluster.DrainSpec{Deadline: c.Duration("deadline"), IgnoreSystemJobs: c.Bool("ignore-system")}
		switch {
		case c.Bool("force"):
			req.DrainSpec.Deadline = -1
		case c.Bool("no-deadline"):
			req.DrainSpec.Deadline = 0
		}
	}
	if text := c.String("m"); text != "" {
		req.Meta = map[string]string{"message": text}
	}
	for _, text := range c.StringSlice("meta") {
		key, value, found := strings.Cut(text, "=")
		if !found || key == "" {
			return req, fmt.Errorf("read flag -meta %q: expected KEY=VALUE", cli.TruncateInput(text))
		}
		if req.Meta == nil {
			req.Meta = map[string]string{}
		}
		req.Meta[key] = value
	}
	return req, nil
}

// listBlockedEvals returns the blocked evaluations of all namespaces.
func listBlockedEvals(ctx context.Context, client *api.Client, q api.Query) ([]*cluster.Evaluation, api.Meta, error) {
	q.Namespace, q.Filter = cluster.AllNamespaces, `Status == "blocked"`
	return client.Evaluations(ctx, q)
}

// monitorDrain shows the progress of a drain until it finishes.
func monitorDrain(c *cli.Context, client *api.Client, id cluster.ID) error {
	wake, stop := rollout.Watch(c.Ctx(),
		func(ctx context.Context, q api.Query) (api.Meta, error) {
			_, meta, err := client.Node(ctx, id, q)
			return meta, err
		},
		func(ctx context.Context, q api.Query) (api.Meta, error) {
			_, meta, err := client.NodeAllocations(ctx, id, q)
			return meta, err
		},
		func(ctx context.Context, q api.Query) (api.Meta, error) { // a placement failure changes nothing on the node
			if !timeutil.Sleep(ctx, jobwatch.DebounceInterval) { // throttle: any evaluation ends this query, and a large cluster has many
				return api.Meta{}, ctx.Err()
			}
			_, meta, err := listBlockedEvals(ctx, client, q)
			return meta, err
		},
	)
	view := &drainMonitor{id: id, zone: c.Out.Now().Location(), allocMessages: map[cluster.ID]string{}, blockedMessages: map[cluster.JobKey]string{}}
	err := monitorDrainLoop(c, c.Ctx(), client, view, wake)
	stop()
	if c.Ctx().Err() != nil {
		c.Out.Line("Monitoring stopped; the drain continues: see `cluster node status %s`", id.Short())
		return &cli.ExitStatus{Status: exitcode.Interrupted}
	}
	return err
}

// monitorDrainLoop refreshes the state on every wakeup and returns when the drain has finished.
func monitorDrainLoop(c *cli.Context, ctx context.Context, client *api.Client, v *drainMonitor, wake <-chan struct{}) error {
	show := &jobwatch.ProgressView{Out: c.Out}
	var unreachableSince time.Time
	for {
		err := v.refresh(ctx, client)
		switch {
		case err != nil && ctx.Err() != nil:
			return ctx.Err()
		case err != nil && !cli.IsTransient(err):
			return err
		case err != nil && unreachableSince.IsZero():
			unreachableSince = time.Now()
			show.Note(fmt.Sprintf("%v; retrying", c.ExplainError(err)))
		case err != nil && time.Since(unreachableSince) > cli.ReconnectTimeout:
			return fmt.Errorf("monitor drain of node %s: %w; the drain continues", v.id.Short(), err)
		case err == nil:
			unreachableSince = time.Time{}
			for _, text := range v.newMessages() {
				show.Note(text)
			}
			if v.node.DrainStrategy == nil {
				lines, err := v.result()
				for _, text := range lines {
					show.Note(text)
				}
				return err
			}
		}
		if err := show.Wait(ctx, wake, cli.MaxBackoff, err != nil); err != nil {
			return err
		}
	}
}

// drainMonitor holds the last observed state of a draining node and the messages already printed.
type drainMonitor struct {
	id              cluster.ID
	zone            *time.Location
	node            *cluster.Node
	allocs          []*cluster.Allocation
	blocked         []*cluster.Evaluation // of all jobs
	jobsHidden      bool                  // the caller may drain nodes, but not read jobs
	started         bool                  // the first message was printed
	allocMessages   map[cluster.ID]string // the last message for each allocation seen
	blockedMessages map[cluster.JobKey]string
}

// refresh reads the node before its allocations, so that a completed drain is never seen with stale
// allocations.
func (m *drainMonitor) refresh(ctx context.Context, client *api.Client) error {
	var err error
	if m.node, _, err = client.Node(ctx, m.id, api.Query{}); err != nil {
		return err
	}
	m.blocked, _, err = listBlockedEvals(ctx, client, api.Query{})
	if m.jobsHidden = cluster.CodeOf(err) == cluster.CodeForbidden; err != nil && !m.jobsHidden {
		return err
	}
	if m.allocs, _, err = client.NodeAllocations(ctx, m.id, api.Query{}); err != nil {
		return err
	}
	lists.SortStable(m.allocs, func(a, b *cluster.Allocation) int { return int(a.CreateIndex) - int(b.CreateIndex) })
	return nil
}

// newMessages returns a line for each change since the last call.
func (m *drainMonitor) newMessages() []string {
	var lines []string
	remaining, jobs := 0, map[cluster.JobKey]bool{}
	for _, a := range m.allocs {
		last, seen := m.allocMessages[a.ID]
		text := ""
		switch {
		case !a.Occupies():
			if !seen {
				continue // it stopped before monitoring started
			}
			text = fmt.Sprintf("Alloc %q (%s) has stopped", a.ID.Short(), a.ContainerName(""))
		case a.ServerTerminal():
			text = fmt.Sprintf("Alloc %q (%s) is draining", a.ID.Short(), a.ContainerName(""))
			if next := a.Details().NextAllocation; !next.IsZero() {
				text += fmt.Sprintf(", replaced by %q", next.Short())
			}
		default:
			remaining, jobs[a.Job.Key()] = remaining+1, true
		}
		if text != "" && text != last {
			lines = append(lines, text)
		}
		m.allocMessages[a.ID] = text
	}
	if !m.started && m.node.DrainStrategy != nil {
		first := fmt.Sprintf("Node %q is draining%s", m.id.Short(), display.FormatDrainDeadline(m.node.DrainStrategy, m.zone))
		if !m.jobsHidden {
			first += fmt.Sprintf("; allocations remaining: %d", remaining)
		}
		lines = append([]string{first}, lines...)
	}
	m.started = true
	for _, e := range m.blocked {
		key := cluster.JobKey{Namespace: e.Namespace, ID: e.JobID}
		text := blockedMessage(e, m.node.Name)
		if e.Status == cluster.EvalBlocked && jobs[key] && m.blockedMessages[key] != text {
			m.blockedMessages[key] = text
			lines = append(lines, text)
		}
	}
	return lines
}

// blockedMessage says why the job of a blocked evaluation cannot leave the named node.
func blockedMessage(e *cluster.Evaluation, node string) string {
	state, details := "is waiting for capacity", ""
	for _, group := range slices.Sorted(maps.Keys(e.FailedTGAllocs)) {
		reason, capacity := impacttext.DrainBlocker(e.FailedTGAllocs[group], e.Namespace, node)
		if !capacity {
			state = "cannot move"
		}
		details += fmt.Sprintf("; group %q: %s", group, reason)
	}
	return fmt.Sprintf("Job %q %s%s", e.JobID, state, details)
}

// result returns the final messages of a drain, or an error unless it completed.
func (m *drainMonitor) result() ([]string, error) {
	if last := m.node.LastDrain; last == nil || last.Status != cluster.DrainStatusComplete {
		return nil, fmt.Errorf("monitor drain of node %s: the node is not draining: the drain was canceled or never started", m.id.Short())
	}
	stay := lists.Count(m.allocs, (*cluster.Allocation).Occupies)
	complete := fmt.Sprintf("Node %q drain complete", m.id.Short())
	if m.jobsHidden {
		return []string{complete}, nil
	}
	end := fmt.Sprintf("All allocations on node %q have stopped", m.id.Short())
	if stay > 0 {
		end = fmt.Sprintf("All allocations on node %q have stopped, except those of system jobs (%d)", m.id.Short(), stay)
	}
	return []string{complete, end}, nil
}
