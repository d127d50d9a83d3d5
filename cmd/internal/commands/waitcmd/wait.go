// Package waitcmd implements `cluster wait`.
package waitcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/cmd/internal/output/jobwatch"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/rollout"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

// waitTarget is an object that `cluster wait` waits for. -json prints its exported fields.
type waitTarget struct {
	Kind   string // service, job, node or var
	Name   string
	Ready  bool
	Status string // human-readable
	// failed means that it will not become ready without intervention.
	failed bool
	// recheckAfter is the delay after which to check again even without a change, or 0.
	recheckAfter time.Duration
	settler      jobwatch.Settler
	queries      []rollout.Query // together they detect every relevant change
	check        func(ctx context.Context, a *waitTarget) error
}

func (t *waitTarget) label() string { return t.Kind + "/" + t.Name }

// setStatus records the result of a check. It always returns nil.
func (t *waitTarget) setStatus(ready bool, format string, args ...any) error {
	t.Ready, t.failed, t.Status = ready, false, fmt.Sprintf(format, args...)
	return nil
}

// Command returns `cluster wait`.
func Command(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "wait", Short: "wait until services, jobs, nodes or variables are ready", Args: "KIND/NAME…", MinArgs: 1, MaxArgs: -1,
		Long: "  service/NAME  an allocation is running and passes its health checks\n" +
			"  job/NAME      all allocations are running and healthy, or a batch job is complete\n" +
			"  node/NAME     the node is ready\n" +
			"  var/PATH      the variable exists\n\n" +
			"The command also waits for objects that do not exist yet. In a job file, the \"wait\" driver does\n" +
			"the same before the main tasks start.\n\n" +
			"Exit status: 0 all are ready at the same time, 1 error, 2 timed out or a job failed.",
		Example: "cluster wait service/db\ncluster wait -timeout 5m job/migrate var/shop/key && ./deploy.sh",
		Flags: []cli.Flag{
			&cli.DurationFlag{Name: "timeout", Usage: "give up after `DURATION`, such as 5m (default: wait indefinitely)"},
			&cli.BoolFlag{Name: "json", Usage: "print only the final result, as JSON"},
		},
		RunWithClient: func(c *cli.Context, client *api.Client) (err error) {
			var all []*waitTarget
			var queries []rollout.Query
			for _, word := range c.Args().Slice() {
				a, err := parseWaitTarget(c, client, word)
				if err != nil {
					return err
				}
				all, queries = append(all, a), append(queries, a.queries...)
			}
			ctx := c.Ctx()
			if limit := c.Duration("timeout"); limit > 0 {
				var cancel context.CancelFunc
				ctx, cancel = context.WithTimeout(ctx, limit)
				defer cancel()
			}
			wake, stop := rollout.Watch(ctx, queries...)
			defer stop()
			err = waitForAll(c, ctx, all, wake)
			if c.Bool("json") && c.Ctx().Err() == nil {
				return cmp.Or(c.Out.JSON(all), err)
			}
			return err
		},
	})
}

// waitForAll returns when all targets are ready or one has failed.
func waitForAll(c *cli.Context, ctx context.Context, all []*waitTarget, wake <-chan struct{}) error {
	report := func(format string, args ...any) {
		if !c.Bool("json") {
			c.Out.Line("%s: %s", c.Out.Clock(), termfmt.Printable(fmt.Sprintf(format, args...)))
		}
	}
	wasUnreachable := false
	for {
		ready, lost, again := 0, error(nil), time.Duration(0)
		for _, a := range all {
			before := a.Status
			err := a.check(ctx, a)
			switch {
			case ctx.Err() != nil:
				return reportWaitTimeout(c, all, report)
			case err != nil && !cli.IsTransient(err):
				return fmt.Errorf("wait for %s: %w", a.label(), err)
			case err != nil:
				a.Ready, lost = false, err
				again = cmp.Or(again, cli.MaxBackoff) // a query that reconnects reports no change
				continue
			case a.Status != before:
				report("%s: %s", a.label(), a.Status)
			}
			if a.failed {
				return &cli.ExitStatus{Status: exitcode.Failed}
			}
			if a.Ready {
				ready++
			}
			if a.recheckAfter > 0 && (again == 0 || a.recheckAfter < again) {
				again = a.recheckAfter
			}
		}
		if ready == len(all) {
			return nil
		}
		if lost != nil && !wasUnreachable {
			report("%v; retrying", c.ExplainError(lost))
		}
		wasUnreachable = lost != nil
		var settling <-chan time.Time
		if again > 0 {
			settling = time.After(again)
		}
		select {
		case <-ctx.Done():
			return reportWaitTimeout(c, all, report)
		case <-settling:
		case <-wake:
			timeutil.Sleep(ctx, jobwatch.DebounceInterval) // debounce bursts of changes
		}
	}
}

// reportWaitTimeout prints the targets that are not ready and returns the exit status.
func reportWaitTimeout(c *cli.Context, all []*waitTarget, report func(string, ...any)) error {
	if c.Ctx().Err() != nil { // interrupted, not timed out
		return c.Ctx().Err()
	}
	var missing []string
	for _, a := range all {
		if !a.Ready {
			missing = append(missing, a.label())
		}
	}
	report("Timed out after %v; not ready: %s", c.Duration("timeout"), strings.Join(missing, ", "))
	return &cli.ExitStatus{Status: exitcode.Failed}
}

// parseWaitTarget parses a KIND/NAME argument.
func parseWaitTarget(c *cli.Context, client *api.Client, word string) (*waitTarget, error) {
	kind, name, _ := strings.Cut(word, "/")
	a := &waitTarget{Kind: kind, Name: name}
	if name == "" {
		return nil, fmt.Errorf("wait for %q: specify the kind: service/%[2]s, job/%[2]s, node/%[2]s or var/%[2]s", cli.TruncateInput(word), cmp.Or(cli.TruncateInput(kind), "NAME"))
	}
	q := api.Query{Namespace: c.Namespace("")}
	in := func(with api.Query) api.Query { with.Namespace = q.Namespace; return with }
	switch kind {
	case "service":
		a.check = func(ctx context.Context, a *waitTarget) error { return checkServiceReady(ctx, client, a, q) }
		a.queries = []rollout.Query{func(ctx context.Context, with api.Query) (api.Meta, error) {
			_, meta, err := client.Service(ctx, name, in(with))
			return meta, err
		}}
	case "job":
		key := cluster.JobKey{Namespace: q.Namespace, ID: name}
		a.check = func(ctx context.Context, a *waitTarget) error { return checkJobReady(ctx, client, a, q) }
		a.queries = append(rollout.JobQueries(client, key), func(ctx context.Context, with api.Query) (api.Meta, error) {
			_, meta, err := client.Job(ctx, name, in(with))
			return meta, err
		})
	case "node":
		a.check = func(ctx context.Context, a *waitTarget) error { return checkNodeReady(ctx, client, a) }
		a.queries = []rollout.Query{func(ctx context.Context, with api.Query) (api.Meta, error) {
			_, meta, err := client.Nodes(ctx, with)
			return meta, err
		}}
	case "var":
		a.check = func(ctx context.Context, a *waitTarget) error {
			_, _, err := client.Variable(ctx, name, q)
			if cluster.CodeOf(err) == cluster.CodeNotFound {
				return a.setStatus(false, "does not exist yet")
			}
			return errors.Join(err, a.setStatus(err == nil, "exists"))
		}
		a.queries = []rollout.Query{func(ctx context.Context, with api.Query) (api.Meta, error) {
			_, meta, err := client.Variable(ctx, name, in(with))
			if cluster.CodeOf(err) == cluster.CodeNotFound {
				err = nil
			}
			return meta, err
		}}
	default:
		return nil, fmt.Errorf("wait for %q: expected service/NAME, job/NAME, node/NAME or var/PATH", cli.TruncateInput(word))
	}
	return a, nil
}

func checkServiceReady(ctx context.Context, client *api.Client, a *waitTarget, q api.Query) error {
	list, _, err := client.Service(ctx, a.Name, q)
	if err != nil {
		return err
	}
	passing := lists.Count(list, func(s cluster.ServiceRegistration) bool { return s.Passing })
	if len(list) == 0 {
		if suggestion := suggestService(ctx, client, a.Name, q); suggestion != "" {
			return a.setStatus(false, "no running allocations; did you mean service %q?", suggestion)
		}
		return a.setStatus(false, "no running allocations")
	}
	return a.setStatus(passing > 0, "%d of %d allocations pass their health checks", passing, len(list))
}

// suggestService returns the service name most similar to name, or "" if none is close.
func suggestService(ctx context.Context, client *api.Client, name string, q api.Query) string {
	lists, _, err := client.Services(ctx, q)
	if err != nil {
		return "" // the suggestion is optional
	}
	var names []string
	for _, list := range lists {
		for _, s := range list.Services {
			names = append(names, s.ServiceName)
		}
	}
	return cli.ClosestMatch(name, names)
}

func checkJobReady(ctx context.Context, client *api.Client, a *waitTarget, q api.Query) error {
	job, _, err := client.Job(ctx, a.Name, q)
	switch {
	case cluster.CodeOf(err) == cluster.CodeNotFound:
		a.settler, a.recheckAfter = jobwatch.Settler{}, 0
		return a.setStatus(false, "does not exist yet")
	case err != nil:
		return err
	case job.Stop:
		a.settler, a.recheckAfter = jobwatch.Settler{}, 0
		return a.setStatus(false, "stopped")
	case job.IsTemplate():
		return cluster.Errorf(cluster.CodeInvalid, "the job only launches other jobs: wait for one of those instead: "+
			"`cluster job status %s` lists them", cli.ShellQuote(job.ID))
	}
	s, err := jobwatch.Fetch(ctx, client, jobwatch.Target{Job: job})
	if err != nil {
		return err
	}
	v := s.Result()
	if s.Deployment != nil && v.Done && v.Status == exitcode.OK { // the job may have become unhealthy since its deployment succeeded
		v = s.AllocResult()
	}
	if v.Done && v.Status == exitcode.OK {
		reason, err := rollout.ConfirmReady(ctx, client, job, &s.State, time.Now())
		if err != nil {
			return err
		}
		if reason != "" { // the diagnosis also depends on nodes and on the time
			a.settler, a.recheckAfter = jobwatch.Settler{}, jobwatch.CheckPollInterval
			return a.setStatus(false, "%s", reason)
		}
	}
	a.recheckAfter = a.settler.Remaining(v, time.Now())
	switch {
	case a.recheckAfter > 0:
		a.Ready = false
		return nil
	case v.Done && v.Status != exitcode.OK:
		a.Ready, a.failed, a.Status = false, true, v.Text
		return nil
	case v.Done && !job.IsBatch() && slices.ContainsFunc(job.TaskGroups, func(g cluster.TaskGroup) bool { return g.MayComplete() }):
		return a.setStatus(true, "all allocations are running or complete")
	case v.Done:
		return a.setStatus(true, "%s", map[bool]string{true: "complete", false: "all allocations are running"}[job.IsBatch()])
	case s.Deployment != nil && s.Deployment.Active():
		healthy, desired := 0, 0
		for _, g := range s.Deployment.TaskGroups {
			healthy, desired = healthy+g.HealthyAllocs, desired+g.DesiredTotal
		}
		return a.setStatus(false, "%d of %d allocations are healthy", healthy, desired)
	case job.IsBatch():
		return a.setStatus(false, "not complete yet")
	}
	return a.setStatus(false, "not all allocations are running")
}

func checkNodeReady(ctx context.Context, client *api.Client, a *waitTarget) error {
	list, _, err := client.Nodes(ctx, api.Query{})
	if err != nil {
		return err
	}
	for _, n := range list {
		if n.Name == a.Name || n.ID.String() == a.Name || n.ID.Short() == a.Name {
			return a.setStatus(n.Status == cluster.NodeStatusReady, "status is %s", n.Status)
		}
	}
	return a.setStatus(false, "does not exist yet")
}
