// This file handles old copies, the volume data on a node that returns after its volume was
// replaced.

package cmd

import (
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// oldCopies lists the old copies in the namespace. Older servers refuse the route, and have none.
func (c *cmdContext) oldCopies(client *api.Client, namespace string) ([]cluster.VolumeCopy, error) {
	copies, _, err := client.OldVolumeCopies(c.ctx(), api.Query{Namespace: namespace})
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
func (c *cmdContext) oldCopyByID(client *api.Client, input string) (*cluster.VolumeCopy, error) {
	copies, err := c.oldCopies(client, c.lookupNamespace())
	if err != nil || len(input) < minIDPrefix {
		return nil, err
	}
	if c.String("node") != "" {
		node, err := c.resolveNodeID(client, c.String("node"))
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
			return nil, fmt.Errorf("find old copy %q: several copies match: use a longer ID prefix, or choose a node with -node", truncateInput(input))
		}
		found = &copies[i]
	}
	return found, nil
}

// orOldCopy runs do for the old copy that input names, if err reports that no volume matches.
func (c *cmdContext) orOldCopy(client *api.Client, input string, err error, do func(cluster.VolumeCopy) error) error {
	if cluster.CodeOf(err) != cluster.CodeNotFound {
		return err
	}
	old, failed := c.oldCopyByID(client, input)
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

func (c *cmdContext) showOldCopy(client *api.Client, old cluster.VolumeCopy) error {
	if c.wantsStructured() {
		return c.printStructured(cluster.Volume{ID: old.ID, Namespace: old.Namespace, Name: old.Name, NodeID: old.NodeID, HostPath: old.HostPath, State: cluster.VolumeOldCopy})
	}
	c.out.pairs([]pair{{"ID", old.ID.String()}, {"Name", old.Name}, {"Namespace", old.Namespace}, {"State", string(cluster.VolumeOldCopy)},
		{"Node", c.nodeName(client, old.NodeID)}, {"Path", old.HostPath}})
	c.out.Line("\n%s", oldCopyAdvice(old.ID.Short()))
	return nil
}

func (c *cmdContext) deleteOldCopy(client *api.Client, old cluster.VolumeCopy) error {
	if err := client.DeleteVolumeCopy(c.ctx(), old); err != nil {
		return err
	}
	c.out.Line("Deleted the old copy of volume %q on node %s", old.Name, c.nodeName(client, old.NodeID))
	return nil
}

func (app *application) volumeAdopt() *cli.Command {
	return app.newCommand(commandSpec{
		name: "adopt", short: "turn an old copy back into a volume", args: "ID", minArgs: 1, maxArgs: 1,
		long: "A node that returns after its volume was restored elsewhere or force-deleted keeps the data as an old copy.\n" +
			"`cluster volume list` shows its ID. While another volume has its name, adopt it under a new one with -name.",
		example: "cluster volume adopt 8d3c1f7a\ncluster volume adopt -name postgres-old 8d3c1f7a",
		flags:   []cli.Flag{&cli.StringFlag{Name: "name", Usage: "a new `NAME` for the volume"}, oldCopyNodeFlag(), jsonFlag(), templateFlag()},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			old, err := c.oldCopyByID(client, c.Args().First())
			if err != nil {
				return err
			}
			if old == nil {
				return cluster.Errorf(cluster.CodeNotFound, "find old copy %q: no live node has one with that ID: `cluster volume list` shows them", truncateInput(c.Args().First()))
			}
			resp, err := client.AdoptVolumeCopy(c.ctx(), *old, c.String("name"))
			if err != nil {
				return err
			}
			if c.wantsStructured() {
				return c.printStructured(resp.Volume)
			}
			c.out.Line("Adopted the old copy on node %s as volume %q", c.nodeName(client, old.NodeID), resp.Volume.Name)
			return nil
		},
	})
}
