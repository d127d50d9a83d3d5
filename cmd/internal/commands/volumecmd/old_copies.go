// This file handles old copies, the volume data on a node that returns after its volume was
// replaced.

package volumecmd

import (
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/server/api"
)

// oldCopies lists the old copies in the namespace. Older servers refuse the route, and have none.
func oldCopies(c *cli.Context, client *api.Client, namespace string) ([]cluster.VolumeCopy, error) {
	copies, _, err := client.OldVolumeCopies(c.Ctx(), api.Query{Namespace: namespace})
	if code := cluster.CodeOf(err); code == cluster.CodeRejected || code == cluster.CodeNotFound || code == cluster.CodeForbidden {
		return nil, nil
	}
	return copies, err
}

// oldCopyNodeFlag chooses between copies with one ID, which an interrupted move can leave.
func oldCopyNodeFlag() cli.Flag {
	return &cli.StringFlag{Name: "node", Usage: "the `NODE` of an old copy, if several nodes have one with that ID"}
}

// oldCopyStub converts an old copy to a row of `volume list`.
func oldCopyStub(old cluster.VolumeCopy) api.VolumeStub {
	return api.VolumeStub{ID: old.ID, Namespace: old.Namespace, Name: old.Name, NodeID: old.NodeID, State: cluster.VolumeOldCopy}
}

// oldCopyByID returns the old copy whose ID starts with input, or nil. It never matches by name, so
// that repeating `volume delete NAME` cannot delete one.
func oldCopyByID(c *cli.Context, client *api.Client, input string) (*cluster.VolumeCopy, error) {
	copies, err := oldCopies(c, client, resolve.LookupNamespace(c))
	if err != nil || len(input) < resolve.MinIDPrefix {
		return nil, err
	}
	if c.String("node") != "" {
		node, err := resolve.NodeID(c, client, c.String("node"))
		if err != nil {
			return nil, err
		}
		copies = slices.DeleteFunc(copies, func(old cluster.VolumeCopy) bool { return old.NodeID != node })
	}
	var found *cluster.VolumeCopy
	for i := range copies {
		if copies[i].Name == input || !strings.HasPrefix(copies[i].ID.String(), strings.ToLower(input)) {
			continue
		}
		if found != nil {
			return nil, fmt.Errorf("find old copy %q: several copies match: use a longer ID prefix, or choose a node with -node", cli.TruncateInput(input))
		}
		found = &copies[i]
	}
	return found, nil
}

// orOldCopy runs do for the old copy that input names, if err reports that no volume matches.
func orOldCopy(c *cli.Context, client *api.Client, input string, err error, do func(cluster.VolumeCopy) error) error {
	if cluster.CodeOf(err) != cluster.CodeNotFound {
		return err
	}
	old, failed := oldCopyByID(c, client, input)
	if failed != nil {
		return failed
	}
	if old == nil {
		return err
	}
	return do(*old)
}

// oldCopyAdvice explains how to delete or adopt an old copy.
func oldCopyAdvice(id string) string {
	return fmt.Sprintf("No job can use an old copy. `cluster volume delete %s` deletes it, and `cluster volume adopt %[1]s` makes it a volume again.", id)
}

// formerReplicaAdvice explains the old copy of a volume that still exists, which cannot be adopted.
func formerReplicaAdvice(c *cli.Context, client *api.Client, old cluster.VolumeCopy) string {
	return fmt.Sprintf("Node %s keeps a former replica of volume %q as an old copy, which can have writes that the volume lacks.\n"+
		"The node cannot take a new replica until you delete it with `cluster volume delete %s`.",
		resolve.NodeName(c, client, old.NodeID), old.Name, old.ID.Short())
}

// showFormerReplicas prints the advice for each old copy of the volume.
func showFormerReplicas(c *cli.Context, client *api.Client, v *cluster.Volume) {
	copies, err := oldCopies(c, client, v.Namespace)
	if err != nil {
		c.Out.Warn("cannot list the volume's old copies: %v", err)
	}
	for _, old := range copies {
		if old.FormerReplicaOf == v.ID {
			c.Out.Line("%s", formerReplicaAdvice(c, client, old))
		}
	}
}

func showOldCopy(c *cli.Context, client *api.Client, old cluster.VolumeCopy) error {
	if c.WantsStructured() {
		return c.PrintStructured(cluster.Volume{ID: old.ID, Namespace: old.Namespace, Name: old.Name, NodeID: old.NodeID, HostPath: old.HostPath, State: cluster.VolumeOldCopy})
	}
	c.Out.Pairs([]cli.Pair{{Key: "ID", Value: old.ID.String()}, {Key: "Name", Value: old.Name}, {Key: "Namespace", Value: old.Namespace}, {Key: "State", Value: string(cluster.VolumeOldCopy)},
		{Key: "Node", Value: resolve.NodeName(c, client, old.NodeID)}, {Key: "Path", Value: old.HostPath}})
	if old.FormerReplicaOf.IsZero() {
		c.Out.Line("\n%s", oldCopyAdvice(old.ID.Short()))
	} else {
		c.Out.Line("\n%s", formerReplicaAdvice(c, client, old))
	}
	return nil
}

func deleteOldCopy(c *cli.Context, client *api.Client, old cluster.VolumeCopy) error {
	if err := client.DeleteVolumeCopy(c.Ctx(), old); err != nil {
		return err
	}
	c.Out.Line("Deleted the old copy of volume %q on node %s", old.Name, resolve.NodeName(c, client, old.NodeID))
	return nil
}

func volumeAdopt(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "adopt", Short: "turn an old copy back into a volume", Args: "ID", MinArgs: 1, MaxArgs: 1,
		Long: "A node that returns after its volume was restored elsewhere or force-deleted keeps the data as an old copy.\n" +
			"`cluster volume list` shows its ID. While another volume has its name, adopt it under a new one with -name.",
		Example: "cluster volume adopt 8d3c1f7a\ncluster volume adopt -name postgres-old 8d3c1f7a",
		Flags:   []cli.Flag{&cli.StringFlag{Name: "name", Usage: "a new `NAME` for the volume"}, oldCopyNodeFlag(), cli.JSONFlag(), cli.TemplateFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			old, err := oldCopyByID(c, client, c.Args().First())
			if err != nil {
				return err
			}
			if old == nil {
				return cluster.Errorf(cluster.CodeNotFound, "find old copy %q: no live node has one with that ID: `cluster volume list` shows them", cli.TruncateInput(c.Args().First()))
			}
			resp, err := client.AdoptVolumeCopy(c.Ctx(), *old, c.String("name"))
			if err != nil {
				return err
			}
			if c.WantsStructured() {
				return c.PrintStructured(resp.Volume)
			}
			c.Out.Line("Adopted the old copy on node %s as volume %q", resolve.NodeName(c, client, old.NodeID), resp.Volume.Name)
			return nil
		},
	})
}
