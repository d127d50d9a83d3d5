// Package upgradecmd implements `cluster upgrade`.
package upgradecmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/cluster/cluster/agent"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/binaries"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

// Command returns `cluster upgrade`.
func Command(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "upgrade", Short: "perform a rolling upgrade of all nodes", Args: "[FILE|DIR]", MaxArgs: 1,
		Long: "Each agent is replaced in place while its tasks keep running. The next node is upgraded once the\n" +
			"previous one is healthy. A node that fails to start rolls back to its previous version, and the\n" +
			"upgrade stops. Nodes that already run the new version are skipped, so you can rerun an\n" +
			"interrupted upgrade.\n\n" +
			"With -version, this computer downloads that release for each node's architecture, and verifies\n" +
			"its signature. Otherwise pass a binary, or a directory with one binary per architecture, as\n" +
			"built by `make release`. Run this command on a server, or with a login that has full access.",
		Example: "cluster upgrade -version 1.3.0\ncluster upgrade dist\ncluster upgrade ./cluster-1.3.0\ncluster upgrade -node edge-7 dist",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "version", Usage: "download and install the release `VERSION`, instead of FILE or DIR"},
			&cli.StringSliceFlag{Name: "node", Usage: "upgrade only the node with this `NAME` or ID (repeatable)"},
			&cli.DurationFlag{Name: "patience", Value: time.Minute,
				Usage: "roll back a node that is not healthy after `DURATION` (default: 1m)"},
			&cli.BoolFlag{Name: "force", Usage: "upgrade even while a server is down"},
			cli.JSONFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			return upgradeAll(c, client)
		},
	})
}

// upgradeResult is the result for one node, as -json prints it.
type upgradeResult struct {
	ID   cluster.ID
	Name string
	From string
	To   string
	Took time.Duration
}

// newBinaries returns the binaries of the argument or of -version. The release is nil for the former.
func newBinaries(c *cli.Context) ([]binaries.File, *binaries.Release, error) {
	if c.IsSet("version") == c.Args().Present() {
		return nil, nil, errors.New("upgrade: specify either -version VERSION, or a binary or a directory of binaries")
	}
	if c.Args().Present() {
		builds, err := binaries.Find(c.Args().First())
		return builds, nil, err
	}
	release, err := binaries.OpenRelease(c, c.String("version"))
	if err != nil {
		return nil, nil, err
	}
	return release.Files, release, nil
}

func upgradeAll(c *cli.Context, client *api.Client) error {
	builds, release, err := newBinaries(c)
	if err != nil {
		return err
	}
	defer release.Close()
	nodes, err := upgradeTargets(c, client)
	if err != nil {
		return err
	}
	todo, err := assignBinaries(nodes, builds)
	for _, n := range todo {
		if err == nil && release != nil {
			err = release.Download(c, n.build)
		}
	}
	if err != nil {
		return fmt.Errorf("upgrade: nothing was changed: %w", err)
	}
	done := []upgradeResult{}
	for i := range todo {
		one, err := upgradeNode(c, client, &todo[i])
		if err != nil {
			var rest []string
			for _, n := range todo[i+1:] {
				rest = append(rest, n.Name)
			}
			if len(rest) > 0 {
				err = fmt.Errorf("%w; not upgraded: %s", err, strings.Join(rest, ", "))
			}
			return err
		}
		done = append(done, one)
	}
	switch {
	case c.WantsStructured():
		return c.PrintStructured(done)
	case len(todo) == 0:
		c.Out.Line("All %d nodes already run this version", len(nodes))
	default:
		c.Out.Line("%d of %d nodes upgraded", len(done), len(nodes))
	}
	return nil
}

// upgradeTargets returns the selected nodes with their current binaries.
func upgradeTargets(c *cli.Context, client *api.Client) ([]upgradeTarget, error) {
	view, err := client.ClusterView(c.Ctx())
	if err != nil {
		return nil, err
	}
	list, _, err := client.Nodes(c.Ctx(), api.Query{})
	if err != nil {
		return nil, err
	}
	nodes, lost := orderTargets(view, list)
	if wanted := c.StringSlice("node"); len(wanted) > 0 {
		if nodes, err = filterTargets(nodes, wanted); err != nil {
			return nil, err
		}
	} else if len(lost) > 0 {
		c.Out.Warn("skipping unreachable nodes: %s; run this command again when they are back", strings.Join(lost, ", "))
	}
	for _, s := range view.Servers {
		if s.Status != "alive" && s.Status != "left" && !c.Bool("force") {
			return nil, fmt.Errorf("upgrade: server %s is down, and the upgrade briefly restarts each server: bring it back, remove it with "+
				"`cluster operator member remove %s`, or use -force", s.Name, s.ID.Short())
		}
	}
	for i := range nodes {
		if nodes[i].app, err = client.Binary(c.Ctx(), nodes[i].ID); err != nil {
			return nil, fmt.Errorf("upgrade: query the version of node %s: %w (versions without this command must be upgraded manually once)", nodes[i].Name, err)
		}
	}
	return nodes, nil
}

// filterTargets returns the nodes that match a wanted name or ID prefix, in upgrade order.
func filterTargets(nodes []upgradeTarget, wanted []string) (picked []upgradeTarget, err error) {
	used := map[string]bool{}
	for _, n := range nodes {
		for _, w := range wanted {
			if n.Name == w || len(w) >= 4 && strings.HasPrefix(n.ID.String(), strings.ToLower(w)) {
				used[w] = true
				if len(picked) == 0 || picked[len(picked)-1].ID != n.ID {
					picked = append(picked, n)
				}
			}
		}
	}
	for _, w := range wanted {
		if !used[w] {
			return nil, cluster.Errorf(cluster.CodeNotFound, "upgrade: no live node matches the name or ID prefix %q: see `cluster node status`", cli.TruncateInput(w))
		}
	}
	return picked, nil
}

// upgradeNode upgrades one node and waits until it is healthy.
func upgradeNode(c *cli.Context, client *api.Client, n *upgradeTarget) (upgradeResult, error) {
	report := func(format string, args ...any) {
		if !c.WantsStructured() {
			c.Out.Line("%s (%s): "+format, append([]any{n.Name, n.role()}, args...)...)
		}
	}
	program, err := os.ReadFile(n.build.Path)
	if err != nil {
		return upgradeResult{}, fmt.Errorf("read binary: %w", err)
	}
	start := c.App.Now()
	report("sending %d MB", len(program)>>20)
	timeout := c.Duration("patience")
	if err := n.uploadAndInstall(c.Ctx(), client, program, timeout); err != nil {
		return upgradeResult{}, fmt.Errorf("upgrade node %s: %w", n.Name, err)
	}
	now, err := awaitUpgrade(c, client, n, timeout)
	if err != nil {
		return upgradeResult{}, err
	}
	took := c.App.Now().Sub(start)
	report("upgraded to %s from %s, healthy after %s", now.To, now.From, took.Round(100*time.Millisecond))
	return upgradeResult{ID: n.ID, Name: n.Name, From: now.From, To: now.To, Took: took}, nil
}

// uploadAndInstall uploads the binary and has the node install it. It resumes if the node is
// briefly unreachable, which the upload itself can cause on a slow link.
func (n *upgradeTarget) uploadAndInstall(ctx context.Context, client *api.Client, program []byte, timeout time.Duration) (err error) {
	for sent := 0; sent < len(program); {
		if sent, err = cli.RetryUnavailable(ctx, func() (int, error) { return client.UploadBinary(ctx, n.ID, program, sent) }); err != nil {
			return err
		}
	}
	return n.install(ctx, client, timeout)
}

// install sends the install request until it is known to have arrived. After a lost response, it
// queries the node before retrying, and again if the retry is rejected, because the first request
// may have arrived in between.
func (n *upgradeTarget) install(ctx context.Context, client *api.Client, timeout time.Duration) error {
	req := api.ProgramInstallRequest{SHA256: n.build.SHA256, Patience: timeout}
	err := client.InstallBinary(ctx, n.ID, req)
	if cluster.CodeOf(err) != cluster.CodeUnavailable {
		return err
	}
	_, err = cli.RetryUnavailable(ctx, func() (bool, error) {
		if tries, err := n.hasSwitched(ctx, client); tries || err != nil {
			return tries, err
		}
		rejection := client.InstallBinary(ctx, n.ID, req)
		if rejection == nil {
			return true, nil
		}
		if tries, err := n.hasSwitched(ctx, client); tries || err != nil {
			return tries, err
		}
		return false, rejection
	})
	if cluster.CodeOf(err) == cluster.CodeUnavailable {
		return fmt.Errorf("%w; the node may already run the new version: check `cluster status` and run this command again", err)
	}
	return err
}

// hasSwitched reports whether the node has switched to the new binary since this upgrade started.
func (n *upgradeTarget) hasSwitched(ctx context.Context, client *api.Client) (bool, error) {
	now, err := client.Binary(ctx, n.ID)
	if err != nil || now.Last == nil {
		return false, err
	}
	before := n.app.Last
	return now.Last.SHA256 == n.build.SHA256 && (before == nil || !before.At.Equal(now.Last.At)), nil
}

// awaitUpgrade waits until the node reports success. For a server it also waits until it has caught
// up, or upgrading the next server could cause a loss of quorum.
func awaitUpgrade(c *cli.Context, client *api.Client, n *upgradeTarget, timeout time.Duration) (*api.BinaryUpgrade, error) {
	until := c.App.Now().Add(timeout + 30*time.Second)
	last := errors.New("it has not reported its status yet")
	goal := uint64(0)
	for c.App.Now().Before(until) {
		if !timeutil.Sleep(c.Ctx(), 250*time.Millisecond) {
			return nil, c.Ctx().Err()
		}
		program, err := client.Binary(c.Ctx(), n.ID)
		if err != nil { // the agent that this command uses also restarts
			last = err
			continue
		}
		now := program.Last
		if now == nil || now.SHA256 != n.build.SHA256 || now.State == api.UpgradePending {
			continue
		}
		if now.State == api.UpgradeRolledBack {
			return nil, fmt.Errorf("upgrade node %s: version %s failed to start, and the node rolled back to %s: %s", n.Name, now.To, now.From, now.Why)
		}
		if !n.Server {
			return now, nil
		}
		view, err := client.ClusterView(c.Ctx())
		if err != nil {
			last = err
			continue
		}
		if goal == 0 {
			goal = newestIndex(view)
		}
		if hasCaughtUp(view, n.ID, goal) {
			return now, nil
		}
		last = errors.New("it has not caught up with the other servers")
	}
	return nil, fmt.Errorf("upgrade node %s: %w: check its log and `cluster status`, then run this command again", n.Name, last)
}

// Watch returns the hidden watchdog command that checks whether a node starts with its new
// binary. The agent starts it.
func Watch(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "upgrade-watch", Short: "roll back an upgrade that fails to start (started by the agent)", Args: "FILE", MinArgs: 1, MaxArgs: 1, NoAgent: true, Hidden: true,
		Example: "cluster upgrade-watch /var/lib/cluster/upgrade.json",
		Run: func(c *cli.Context) error {
			return agent.WatchUpgrade(c.Ctx(), c.Args().First(), func(format string, args ...any) { c.Out.Line(format, args...) })
		},
	})
}
