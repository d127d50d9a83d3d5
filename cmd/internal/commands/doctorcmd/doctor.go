// Package doctorcmd implements `cluster doctor`.
package doctorcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/commands/doctorcmd/doctorchecks"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/server/api"
)

// Command returns `cluster doctor`.
func Command(app *cli.App) *cli.Command {
	command := app.NewCommand(cli.Spec{
		Name: "doctor", Short: "check all nodes for problems, and suggest fixes",
		Long: "Each node measures its host and probes the ports of a few other nodes. Nothing is changed. A node\n" +
			"that is down or too old is reported as not checked. The checks are:\n\n" +
			"  " + strings.Join(doctorchecks.Names()[:8], ", ") + ",\n  " + strings.Join(doctorchecks.Names()[8:], ", ") + "\n\n" +
			"Exit status: 0 if there are no findings, 2 if there are any, and 1 if the command failed.",
		Example: "cluster doctor\ncluster doctor -node web1 -json\ncluster doctor -skip backups,resolver",
		Flags: []cli.Flag{
			&cli.StringSliceFlag{Name: "node", Usage: "check only the node with this `NAME` or ID (repeatable)"},
			&cli.StringSliceFlag{Name: "skip", Usage: "leave out these comma-separated `CHECKS` (repeatable)"},
			&cli.DurationFlag{Name: "timeout", Value: 30 * time.Second, Usage: "wait `DURATION` for each node (default: 30s)"},
			&cli.BoolFlag{Name: "verbose", Usage: "list all nodes of a finding, not only the first five, and the nodes that cannot replicate volumes"},
			cli.JSONFlag(), cli.TemplateFlag()},
		Run: runDoctor,
	})
	command.Subcommands = []*cli.Command{doctorNetwork(app)}
	return command
}

// doctorReport is the output of `cluster doctor -json`.
type doctorReport struct {
	Healthy  bool // there are no findings
	Findings []doctorchecks.Finding
	Skipped  []string `json:",omitempty"` // the checks of -skip
	Nodes    []doctorNode
}

type doctorNode struct {
	ID      cluster.ID
	Name    string
	Checked bool
	Facts   *api.NodeFacts `json:",omitempty"`
}

func runDoctor(c *cli.Context) error {
	skip, err := skippedChecks(c)
	if err != nil {
		return err
	}
	if c.Duration("timeout") <= 0 {
		return errors.New("read flag -timeout: expected a duration such as 30s")
	}
	client, err := c.Client()
	if err != nil {
		return err
	}
	in := doctorchecks.Input{Skip: skip, OtherNames: map[cluster.ID]string{}, Unavailable: map[string]error{}}
	if err := listDoctorNodes(c, client, &in); err != nil {
		return err
	}
	gatherNodeFacts(c, client, in)
	if !c.IsSet("node") {
		gatherClusterFacts(c, client, &in)
	}
	if err := c.Ctx().Err(); err != nil {
		return err
	}
	in.Now = c.App.Now()
	report := doctorReport{Findings: doctorchecks.Judge(in), Skipped: skip}
	report.Healthy = len(report.Findings) == 0
	for _, n := range in.Nodes {
		report.Nodes = append(report.Nodes, doctorNode{ID: n.ID, Name: n.Name, Checked: n.Facts != nil, Facts: n.Facts})
	}
	if c.WantsStructured() {
		err = c.PrintStructured(report)
	} else {
		showDoctorReport(c, report)
	}
	if err == nil && !report.Healthy {
		return &cli.ExitStatus{Status: exitcode.Failed}
	}
	return err
}

func skippedChecks(c *cli.Context) (skip []string, err error) {
	for name := range strings.SplitSeq(strings.Join(c.StringSlice("skip"), ","), ",") {
		if name = strings.TrimSpace(name); name != "" && !slices.Contains(doctorchecks.Names(), name) {
			return nil, fmt.Errorf("read flag -skip: there is no check %q: the checks are %s", cli.TruncateInput(name), strings.Join(doctorchecks.Names(), ", "))
		}
		if name != "" && !slices.Contains(skip, name) {
			skip = append(skip, name)
		}
	}
	return skip, nil
}

// listDoctorNodes sets the nodes to check. Stale reads let that work without a leader.
func listDoctorNodes(c *cli.Context, client *api.Client, in *doctorchecks.Input) error {
	view, err := client.ClusterView(c.Ctx())
	if err != nil {
		return err
	}
	q := api.Query{Stale: view.Leader.IsZero()}
	members, _, err := client.TrustedNodes(c.Ctx(), q)
	if err != nil {
		return err
	}
	registered, _, err := client.Nodes(c.Ctx(), q)
	if err != nil {
		return err
	}
	all := resolve.ClusterNodes(view, members, registered)
	wanted := c.StringSlice("node")
	matches := func(n resolve.ClusterNode, input string) bool {
		return n.Name == input || len(input) >= 4 && strings.HasPrefix(n.ID.String(), strings.ToLower(input))
	}
	for _, input := range wanted {
		if !slices.ContainsFunc(all, func(n resolve.ClusterNode) bool { return matches(n, input) }) {
			return cluster.Errorf(cluster.CodeNotFound, "find node %q: no node has that name or ID prefix: see `cluster operator member list`", cli.TruncateInput(input))
		}
	}
	for _, n := range all {
		if len(wanted) == 0 || slices.ContainsFunc(wanted, func(input string) bool { return matches(n, input) }) {
			in.Nodes = append(in.Nodes, doctorchecks.Node{ID: n.ID, Name: n.Name, Version: n.Version, Down: n.Down})
		} else {
			in.OtherNames[n.ID] = n.Name
		}
	}
	return nil
}

// gatherNodeFacts fills in the facts of the nodes that are not down.
func gatherNodeFacts(c *cli.Context, client *api.Client, in doctorchecks.Input) {
	var probes []string
	for probe, checks := range map[string][]string{
		api.ProbeFsync: {doctorchecks.CheckFsync}, api.ProbeResolver: {doctorchecks.CheckResolver}, api.ProbePeers: {doctorchecks.CheckPorts, doctorchecks.CheckMTU},
	} {
		if !slices.ContainsFunc(checks, func(check string) bool { return !slices.Contains(in.Skip, check) }) {
			probes = append(probes, probe)
		}
	}
	if _, isTerminal := c.App.Terminal(); isTerminal && !c.WantsStructured() {
		fmt.Fprintf(c.App.Stderr, "Checking %s…\n", termfmt.Plural(len(in.Nodes), "node"))
	}
	timeout := c.Duration("timeout")
	var group errgroup.Group
	group.SetLimit(cli.MaxConcurrentNodeRequests)
	for i := range in.Nodes {
		n := &in.Nodes[i]
		if n.Down {
			continue
		}
		group.Go(func() error {
			ctx, cancel := context.WithTimeout(c.Ctx(), timeout)
			defer cancel()
			n.Sent = c.App.Now()
			facts, err := client.NodeFacts(ctx, n.ID, probes...)
			switch n.Received = c.App.Now(); {
			case err == nil:
				n.Facts = facts
			case ctx.Err() != nil:
				n.Err = fmt.Errorf("no response in %s", timeout)
			default:
				n.Err = err
			}
			return nil
		})
	}
	_ = group.Wait() // the nodes have the errors
}

// gatherClusterFacts reads the backups, certificates, jobs and their placement from the cluster state.
func gatherClusterFacts(c *cli.Context, client *api.Client, in *doctorchecks.Input) {
	ctx, cancel := context.WithTimeout(c.Ctx(), c.Duration("timeout"))
	defer cancel()
	backup, backupErr := client.KeptBackup(ctx)
	if backupErr == nil {
		in.Backup = backup
	}
	var volumesErr error
	in.Volumes, _, volumesErr = client.Volumes(ctx, api.Query{Namespace: cluster.AllNamespaces, Stale: true})
	in.Unavailable[doctorchecks.CheckBackups] = cmp.Or(backupErr, volumesErr)
	gatherBackupSchedules(ctx, client, in, c.App.Now())
	in.Certificates, _, in.Unavailable[doctorchecks.CheckCertificates] = client.Certificates(ctx, api.Query{Stale: true})
	var placementErr, jobsErr error
	if !slices.Contains(in.Skip, doctorchecks.CheckBalance) {
		in.Placement, placementErr = readPlacement(ctx, client)
	}
	if !slices.Contains(in.Skip, doctorchecks.CheckHostAccess) || len(in.Placement.Nodes) > 0 {
		in.Jobs, jobsErr = readActiveJobs(ctx, client)
	}
	in.Unavailable[doctorchecks.CheckHostAccess], in.Unavailable[doctorchecks.CheckBalance] = jobsErr, placementErr
	if err := cmp.Or(jobsErr, volumesErr); err != nil && len(in.Placement.Nodes) > 0 {
		in.Placement, in.Unavailable[doctorchecks.CheckBalance] = doctorchecks.Placement{}, err
	}
}

// readPlacement returns the zero value with an error, and for fewer than two eligible nodes.
func readPlacement(ctx context.Context, client *api.Client) (none doctorchecks.Placement, _ error) {
	stale, all := api.Query{Stale: true}, api.Query{Namespace: cluster.AllNamespaces, Stale: true}
	nodes, _, err := client.Nodes(ctx, api.Query{Stale: true, Params: map[string][]string{"resources": {"true"}}})
	nodes = slices.DeleteFunc(nodes, func(n api.NodeListStub) bool {
		return n.Status != cluster.NodeStatusReady || n.SchedulingEligibility != cluster.NodeEligible
	})
	if err != nil || len(nodes) < 2 {
		return none, err
	}
	loads, _, loadsErr := client.NodeLoads(ctx, 0, all)
	pools, _, poolsErr := client.NodePools(ctx, stale)
	var scheduler api.SchedulerResponse
	_, schedulerErr := client.Get(ctx, api.SchedulerRead.Path, stale, &scheduler)
	rebalancing, movesErr := client.Moves(ctx, nil, all)
	if err := cmp.Or(loadsErr, poolsErr, schedulerErr, movesErr); err != nil {
		return none, err
	}
	return doctorchecks.Placement{Nodes: nodes, Loads: loads, Pools: pools, Config: scheduler.SchedulerConfig.SchedulerConfig, Moves: rebalancing.Moves}, nil
}

// gatherBackupSchedules finds out which backups the servers judge by a schedule. Where that cannot be
// read, the check judges a backup by its age.
func gatherBackupSchedules(ctx context.Context, client *api.Client, in *doctorchecks.Input, now time.Time) {
	stale := api.Query{Stale: true}
	problems, err := client.Problems(ctx, stale)
	if err != nil {
		return
	}
	settings, _ := client.BackupSettings(ctx, stale)
	in.Problems = problems.Problems
	in.Scheduled = map[cluster.ID]bool{{}: settings.Snapshots != nil && problems.Hidden == 0}
	for _, v := range in.Volumes {
		if v.Backup != nil && now.Sub(time.Unix(0, v.Backup.At)) > doctorchecks.MaxBackupAge {
			view, _, err := client.Volume(ctx, v.ID, api.Query{Namespace: v.Namespace, Stale: true})
			in.Scheduled[v.ID] = err == nil && view.BackupSchedule != "" && !view.NodeLost &&
				(view.BackupPolicy == nil || !view.BackupPolicy.Off)
		}
	}
}

// readActiveJobs returns the jobs of all namespaces, except stopped jobs and finished child jobs. With
// an error, it returns those that it could read.
func readActiveJobs(ctx context.Context, client *api.Client) ([]*cluster.Job, error) {
	stubs, _, err := client.Jobs(ctx, api.Query{Namespace: cluster.AllNamespaces, Stale: true})
	if err != nil {
		return nil, err
	}
	jobs := make([]*cluster.Job, len(stubs))
	var group errgroup.Group
	group.SetLimit(cli.MaxConcurrentNodeRequests)
	for i, stub := range stubs {
		if stub.Stop || stub.ParentID != "" && stub.Status == cluster.JobStatusDead {
			continue
		}
		group.Go(func() error {
			job, _, err := client.Job(ctx, stub.ID, api.Query{Namespace: stub.Namespace, Stale: true})
			if err == nil {
				jobs[i] = job
			} else if cluster.CodeOf(err) != cluster.CodeNotFound { // it can be purged meanwhile
				return err
			}
			return nil
		})
	}
	err = group.Wait()
	return slices.DeleteFunc(jobs, func(job *cluster.Job) bool { return job == nil }), err
}

// maxFindingSubjects limits the lines under one finding, except with -verbose.
const maxFindingSubjects = 5

func showDoctorReport(c *cli.Context, report doctorReport) {
	count := map[doctorchecks.Severity]int{}
	for _, f := range report.Findings {
		count[f.Severity]++
		color := map[doctorchecks.Severity]string{doctorchecks.Critical: "31", doctorchecks.Warning: "33", doctorchecks.NotChecked: "36"}[f.Severity]
		c.Out.Line("%s %s: %s", c.Out.Paint(color, "["+string(f.Severity)+"]"), c.Out.Bold(f.Check), termfmt.OneLine(f.Message))
		for i, subject := range f.Subjects {
			if i == maxFindingSubjects && !c.Bool("verbose") {
				c.Out.Line("  and %d more", len(f.Subjects)-i)
				break
			}
			c.Out.Line("  %s", termfmt.OneLine(strings.TrimSuffix(subject.Name+": "+subject.Detail, ": ")))
		}
		c.Out.Line("  Fix: %s\n", termfmt.OneLine(f.Remedy))
	}
	checked := 0
	for _, n := range report.Nodes {
		if !n.Checked {
			continue
		}
		if checked++; c.Bool("verbose") && n.Facts.Replicas == 0 && n.Facts.ReplicationObstacle != "" &&
			!slices.Contains(report.Skipped, doctorchecks.CheckReplication) {
			c.Out.Line("Note: %s", termfmt.OneLine("node "+n.Name+" cannot hold replicated volumes: "+n.Facts.ReplicationObstacle))
		}
	}
	summary := "no problems found"
	if !report.Healthy {
		summary = fmt.Sprintf("%d critical, %s", count[doctorchecks.Critical], termfmt.Plural(count[doctorchecks.Warning], "warning"))
	}
	if count[doctorchecks.NotChecked] > 0 {
		summary += ", but the results are incomplete"
	}
	if len(report.Skipped) > 0 {
		summary += " (skipped: " + strings.Join(report.Skipped, ", ") + ")"
	}
	c.Out.Line("Checked %d of %s: %s", checked, termfmt.Plural(len(report.Nodes), "node"), summary)
}
