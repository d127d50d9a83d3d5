// This file implements the `cluster volume` commands that list and delete volumes and claims.

package volumecmd

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/output/display"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/internal/storage/volumestatus"
	"github.com/cluster/cluster/server/api"
)

// volumeTypeFlag exists for scripts written for Nomad, which keeps host and CSI volumes apart.
func volumeTypeFlag() cli.Flag {
	return &cli.StringFlag{Name: "type", Usage: "volume `TYPE`, host or csi; both select all volumes", Hidden: true}
}

// checkVolumeType accepts the types of Nomad's volumes. Each volume here serves as both.
func checkVolumeType(kind string) error {
	if kind == "" || kind == "host" || kind == cluster.VolumeTypeCSI {
		return nil
	}
	return fmt.Errorf("read volume: the type must be host or csi, got %q", cli.TruncateInput(kind))
}

func volumeList(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "list", Short: "list created and registered volumes", Example: "cluster volume list\ncluster volume list -namespace '*'",
		Long: "The Node column of a shared volume has the nodes with a claim on it.\n\n" +
			"Host volumes from a node's agent configuration are not listed: see\n" +
			"`cluster node status -verbose NODE`.",
		Flags: []cli.Flag{cli.VerboseFlag(), cli.JSONFlag(), cli.TemplateFlag(), volumeTypeFlag()}, Run: listVolumes,
	})
}

func listVolumes(c *cli.Context) error {
	if err := checkVolumeType(c.String("type")); err != nil {
		return err
	}
	client, err := c.Client()
	if err != nil {
		return err
	}
	copies, err := oldCopies(c, client, "")
	if err != nil {
		return err
	}
	if c.WantsStructured() && len(copies) == 0 {
		return c.PrintAPIObject(client, api.VolumesList.Path, api.Query{Params: url.Values{"type": {"host"}}})
	}
	list, _, err := client.Volumes(c.Ctx(), api.Query{})
	if err != nil {
		return err
	}
	for _, old := range copies {
		list = append(list, oldCopyStub(old))
	}
	if c.WantsStructured() {
		return c.PrintStructured(list)
	}
	if len(list) == 0 {
		c.Out.Line("No volumes found")
		return nil
	}
	nodeName, err := resolve.NodeNames(c, client)
	if err != nil {
		return err
	}
	var failing []*cluster.Node
	if slices.ContainsFunc(list, func(v api.VolumeStub) bool { return v.Share != nil }) {
		failing = volumestatus.FailingNodes(c.Ctx(), client)
	}
	rows := [][]string{{"ID", "Name", "Namespace", "Node", "State", "Backup", "Class"}}
	for _, v := range list {
		id := v.ID.Short()
		if c.Bool("verbose") {
			id = v.ID.String()
		}
		rows = append(rows, []string{id, v.Name, v.Namespace, listedNodes(v, nodeName), listedState(v, failing), backupLabel(c, v.Backup), listedClass(v)})
	}
	c.Out.Table(rows)
	if len(copies) > 0 {
		c.Out.Line("\n%s", oldCopyAdvice("ID"))
	}
	return nil
}

func volumeStatus(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "status", Short: "list volumes, or show a volume and its allocations", Args: "[VOLUME]", MaxArgs: 1,
		Example: "cluster volume status postgres\ncluster volume status 8d3c1f7a", Flags: []cli.Flag{cli.VerboseFlag(), oldCopyNodeFlag(), cli.JSONFlag(), cli.TemplateFlag(), volumeTypeFlag()},
		Run: func(c *cli.Context) error {
			if c.NArg() == 0 {
				return listVolumes(c)
			}
			if err := checkVolumeType(c.String("type")); err != nil {
				return err
			}
			client, err := c.Client()
			if err != nil {
				return err
			}
			id, err := resolve.VolumeID(c, client, c.Args().First())
			if err == nil {
				err = Show(c, client, id)
			}
			return orOldCopy(c, client, c.Args().First(), err, func(old cluster.VolumeCopy) error { return showOldCopy(c, client, old) })
		},
	})
}

// Show prints the status of a volume.
func Show(c *cli.Context, client *api.Client, id cluster.ID) error {
	if c.WantsStructured() {
		return c.PrintAPIObject(client, api.VolumeRead.URL(id.String()), api.Query{})
	}
	v, _, err := client.Volume(c.Ctx(), id, api.Query{})
	if err == nil {
		showVolume(c, client, v)
	}
	return err
}

func showVolume(c *cli.Context, client *api.Client, v *api.VolumeView) {
	var modes []string
	for _, capability := range v.RequestedCapabilities {
		modes = append(modes, capability.AccessMode)
	}
	list := []cli.Pair{{Key: "ID", Value: v.ID.String()}, {Key: "Name", Value: v.Name}, {Key: "Namespace", Value: v.Namespace}, {Key: "State", Value: string(v.State)}}
	list = append(append(list, storagePairs(c, client, v.Volume)...), cli.Pair{Key: "Created", Value: c.Out.Timestamp(v.CreateTime)})
	if v.Replication != nil {
		list = append(list, replicationPairs(c, v)...)
	} else if v.RequestedCapacityMinBytes > 0 && v.Share != nil {
		list = append(list, cli.Pair{Key: "Capacity", Value: termfmt.Bytes(v.RequestedCapacityMinBytes) + ", not enforced"})
	} else if v.RequestedCapacityMinBytes > 0 {
		list = append(list, cli.Pair{Key: "Capacity", Value: "at least " + termfmt.Bytes(v.RequestedCapacityMinBytes)})
	}
	if v.ClassMove != nil {
		list = append(list, classMovePair(c, client, v.Volume))
	}
	if v.ConversionFailure != "" {
		list = append(list, cli.Pair{Key: "Last Conversion", Value: "canceled: " + v.ConversionFailure})
	}
	if len(modes) > 0 {
		list = append(list, cli.Pair{Key: "Access", Value: strings.Join(modes, ", ")})
	}
	list = append(list, backupPairs(c, client, v.Volume)...)
	list = append(list, testRestorePairs(c, v.Volume)...)
	if v.BackupSchedule != "" {
		list = append(list, cli.Pair{Key: "Backup Policy", Value: v.BackupSchedule})
	}
	if len(v.BackupRecipients) > 0 {
		list = append(list, cli.Pair{Key: "Encrypted To", Value: strings.Join(v.BackupRecipients, ", ")})
	}
	c.Out.Pairs(append(list, backupAdvicePairs(c, v.Volume)...))
	if v.Replication != nil {
		showReplicas(c, client, v.Replication)
		showFormerReplicas(c, client, v.Volume)
	}
	if v.Share != nil {
		showSharing(c, client, v.Volume)
	}
	switch {
	case v.NodeLost:
		showLostVolume(c, client, v)
	case v.State == cluster.VolumePending && v.IsRestoreTarget():
		c.Out.Line("\nThe volume was being created for a restore: run `cluster volume restore` again.")
	case v.State == cluster.VolumePending && v.Replication == nil:
		c.Out.Line("\nThe node has not confirmed the volume yet: run `cluster volume create` with the same name to finish.")
	case v.State == cluster.VolumeUnavailable:
		c.Out.Line("\nDeletion is incomplete: run `cluster volume delete %s` to finish.", v.ID.Short())
	}
	c.Out.Heading("Allocations")
	if len(v.Allocations) == 0 {
		c.Out.Line("No allocations use it")
		return
	}
	display.PrintAllocations(c.Out, v.Allocations, nil, c.Bool("verbose"))
}

func volumeDelete(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "delete", Short: "delete a volume and its data", Args: "VOLUME", MinArgs: 1, MaxArgs: 1,
		Long: "A volume cannot be deleted while an allocation uses it. A registered directory or share keeps its\n" +
			"files. In a storage class, only the volume's own directory is deleted.\n\n" +
			"To delete an old copy, specify its ID, with or without -force.",
		Example: "cluster volume delete old-data\ncluster volume delete -force 8d3c1f7a",
		Flags: []cli.Flag{&cli.BoolFlag{Name: "force", Usage: "remove the volume from the cluster even if its node or share is unreachable; the data stays there"}, volumeTypeFlag(), oldCopyNodeFlag(),
			&cli.StringFlag{Name: "secret", Usage: "accepted for compatibility", Hidden: true}},
		Run: func(c *cli.Context) error {
			if err := checkVolumeType(c.String("type")); err != nil {
				return err
			}
			client, err := c.Client()
			if err != nil {
				return err
			}
			id, err := resolve.VolumeID(c, client, c.Args().First())
			if c.IsSet("node") { // this must never delete a volume
				err = cluster.Errorf(cluster.CodeNotFound, "find old copy %q: node %s has none with that ID", cli.TruncateInput(c.Args().First()), cli.TruncateInput(c.String("node")))
			}
			var v *api.VolumeView
			if err == nil {
				v, _, _ = client.Volume(c.Ctx(), id, api.Query{}) // only for the message: a token may delete without reading
				err = client.DeleteVolume(c.Ctx(), id, c.Bool("force"))
			}
			if err != nil {
				return orOldCopy(c, client, c.Args().First(), err, func(old cluster.VolumeCopy) error { return deleteOldCopy(c, client, old) })
			}
			c.Out.Line("Deleted volume %s%s", c.Args().First(), sharedDataFate(v, c.Bool("force")))
			return nil
		},
	})
}

// sharedDataFate returns what follows "Deleted volume NAME" for a shared volume, or "". v may be nil.
func sharedDataFate(v *api.VolumeView, forced bool) string {
	switch {
	case v == nil || v.Volume == nil || v.Share == nil:
		return ""
	case v.Sharing.Directory == "":
		return fmt.Sprintf(". The files in %s were not deleted", v.Share)
	case forced:
		return ". Its directory " + volumestatus.Location(v.Volume) + " was not deleted: remove it on the file server"
	}
	return " and its directory " + volumestatus.Location(v.Volume)
}

func claimList(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "list", Short: "list volume claims", Example: "cluster volume claim list\ncluster volume claim list -job db",
		Long: "These claims bind allocations to local volumes. `cluster volume status` shows the claims that nodes\nhave on a shared volume.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "job", Usage: "show only claims of `JOB`"},
			&cli.StringFlag{Name: "group", Usage: "show only claims of `GROUP`"},
			&cli.StringFlag{Name: "volume-name", Usage: "show only claims on volumes named `NAME`"},
			cli.VerboseFlag(), cli.JSONFlag(), cli.TemplateFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			q := api.Query{Params: url.Values{}}
			for parameter, flag := range map[string]string{"job_id": "job", "task_group": "group", "volume_name": "volume-name"} {
				if c.IsSet(flag) {
					q.Params.Set(parameter, c.String(flag))
				}
			}
			if c.WantsStructured() {
				return c.PrintAPIObject(client, api.VolumeClaimsList.Path, q)
			}
			list, _, err := client.VolumeClaims(c.Ctx(), q)
			if err != nil {
				return err
			}
			if len(list) == 0 {
				c.Out.Line("No claims found")
				return nil
			}
			short := cluster.ID.Short
			if c.Bool("verbose") {
				short = cluster.ID.String
			}
			nodeName, err := resolve.NodeNames(c, client)
			if err != nil {
				return err
			}
			volumes, _, err := client.Volumes(c.Ctx(), api.Query{Namespace: resolve.LookupNamespace(c)})
			if err != nil {
				return err
			}
			volumeNodes := map[cluster.ID]cluster.ID{}
			for _, v := range volumes {
				volumeNodes[v.ID] = v.NodeID
			}
			rows := [][]string{{"ID", "Alloc Name", "Volume", "Volume ID", "Node", "Alloc ID"}}
			for _, claim := range list {
				rows = append(rows, []string{short(claim.ID), cluster.AllocationName(claim.JobID, claim.TaskGroupName, int(claim.Index)), claim.VolumeName,
					short(claim.VolumeID), nodeName(cmp.Or(claim.NodeID, volumeNodes[claim.VolumeID])), short(claim.AllocID)})
			}
			c.Out.Table(rows)
			return nil
		},
	})
}

func claimDelete(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "delete", Short: "release a claim, so that a replacement allocation can use another volume", Args: "CLAIM", MinArgs: 1, MaxArgs: 1,
		Long: "An allocation with a sticky or single-writer volume waits indefinitely for the node that has its\n" +
			"data. Without the claim, it can start on any volume with the same name, which may be empty. The\n" +
			"existing data stays on the old volume.",
		Example: "cluster volume claim delete 8d3c1f7a",
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			id, err := resolve.ID(c, "claim", c.Args().First(), []string{"ID", "Job ID", "Task Group", "Volume"}, func(prefix string) ([]resolve.PrefixMatch, error) {
				list, _, err := client.VolumeClaims(c.Ctx(), api.Query{Prefix: prefix, Namespace: resolve.LookupNamespace(c)})
				found := make([]resolve.PrefixMatch, len(list))
				for i, claim := range list {
					found[i] = resolve.PrefixMatch{ID: claim.ID.String(), Row: []string{claim.ID.String(), claim.JobID, claim.TaskGroupName, claim.VolumeName}}
				}
				return found, err
			})
			if err != nil {
				return err
			}
			if err := client.DeleteVolumeClaim(c.Ctx(), id); err != nil {
				return err
			}
			c.Out.Line("Deleted claim %s: the next allocation can use any volume with that name", id.Short())
			return nil
		},
	})
}
