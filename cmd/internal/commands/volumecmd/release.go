// This file implements `cluster volume release`.

package volumecmd

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/internal/storage/volumestatus"
	"github.com/cluster/cluster/server/api"
)

func volumeRelease(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "release", Short: "release the claim of a node that is off, so that a shared volume fails over", Args: "VOLUME", MinArgs: 1, MaxArgs: 1,
		Long: "A node that is down keeps its claim, because it may only be partitioned and have cached writes.\n" +
			"Make sure that it is off. Its allocations that write to the volume are then marked as lost, and\n" +
			"start on other nodes. `cluster volume status` shows the claims.",
		Example: "cluster volume release -node db1 postgres",
		Flags: []cli.Flag{&cli.StringFlag{Name: "node", Usage: "`NODE` with the claim, a name or ID prefix; optional if there is one claim"},
			&cli.BoolFlag{Name: "force", Usage: "release the claim even if the node is up, which can corrupt data"},
			&cli.BoolFlag{Name: "yes", Usage: "do not ask for confirmation"}, cli.JSONFlag(), cli.TemplateFlag()},
		Run: releaseVolume,
	})
}

func releaseVolume(c *cli.Context) error {
	client, v, err := findVolume(c, c.Args().First())
	if err != nil {
		return err
	}
	claim, err := chooseClaim(v, c.String("node"))
	if err == nil {
		err = confirmRelease(c, client, claim)
	}
	if err != nil {
		return fmt.Errorf("release volume %q: %w", v.Name, err)
	}
	resp, err := client.ReleaseVolume(c.Ctx(), v.ID, claim.NodeID, c.Bool("force"))
	if err != nil {
		return err
	}
	return printOutcome(c, resp.Volume, "Released the claim of node %s on volume %q", claim.NodeName, v.Name)
}

// chooseClaim returns the claim of the node with that name or ID prefix, or for "" the only one. It
// does not look the node up, which may have been removed.
func chooseClaim(v *cluster.Volume, node string) (none cluster.ShareClaim, _ error) {
	if v.Sharing == nil {
		return none, errors.New("it is not a shared volume: for the claim of a job on a local volume, see `cluster volume claim`")
	}
	all := v.Sharing.Claims
	found := slices.DeleteFunc(slices.Clone(all), func(c cluster.ShareClaim) bool { return node != "" && c.NodeName != node })
	if len(found) == 0 && len(node) >= resolve.MinIDPrefix {
		found = slices.DeleteFunc(slices.Clone(all), func(c cluster.ShareClaim) bool { return !strings.HasPrefix(c.NodeID.String(), strings.ToLower(node)) })
	}
	var holders []string
	for _, claim := range all {
		holders = append(holders, claim.NodeName+" ("+claim.NodeID.Short()+")")
	}
	switch {
	case len(all) == 0:
		return none, errors.New("no node has a claim on it")
	case len(found) == 0:
		return none, fmt.Errorf("node %q has no claim on it: the claims are those of %s", cli.TruncateInput(node), strings.Join(holders, ", "))
	case len(found) > 1:
		return none, fmt.Errorf("several nodes have a claim on it: select one of %s with -node", strings.Join(holders, ", "))
	}
	return found[0], nil
}

func confirmRelease(c *cli.Context, client *api.Client, claim cluster.ShareClaim) error {
	risk, question := volumestatus.ReleaseRisk(claim), "Is node "+claim.NodeName+" powered off?"
	if c.Bool("force") {
		question = "Release the claim of node " + claim.NodeName + "?"
	}
	if node, _, err := client.Node(c.Ctx(), claim.NodeID, api.Query{}); err == nil && node.Alive() { // the servers check that too
		if risk = "node " + claim.NodeName + " is up, and its cached writes can overwrite newer data"; !c.Bool("force") {
			return fmt.Errorf("%s: stop its tasks, drain it or reboot it, or add -force", risk)
		}
	}
	c.Out.Warn("%s", risk)
	return confirm(c, question)
}

// confirm returns nil if -yes is set, or the user agrees.
func confirm(c *cli.Context, question string) error {
	switch _, terminal := c.App.Terminal(); {
	case c.Bool("yes"):
	case !terminal:
		return errors.New("cannot ask for confirmation without a terminal, so nothing was changed: add -yes to confirm")
	case !c.Confirm(question):
		return errors.New("canceled, nothing was changed")
	}
	return nil
}
