// This file implements the `cluster volume` commands that create, list and delete volumes and
// claims.

package volumecmd

import (
	"cmp"
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"reflect"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/display"
	"github.com/cluster/cluster/cmd/internal/resolve"
	"github.com/cluster/cluster/cmd/internal/specfile"
	"github.com/cluster/cluster/cmd/internal/termfmt"
	"github.com/cluster/cluster/internal/bytesize"
	"github.com/cluster/cluster/jobspec"
	"github.com/cluster/cluster/server/api"
)

// volumeTypeFlag exists for scripts written for Nomad, which also has CSI volumes.
func volumeTypeFlag() cli.Flag {
	return &cli.StringFlag{Name: "type", Usage: "volume `TYPE`; only host is supported, not CSI", Hidden: true}
}

// checkVolumeType rejects all types except host volumes.
func checkVolumeType(c *cli.Context, kind string) error {
	if kind == "" || kind == "host" {
		return nil
	}
	return fmt.Errorf("read volume: type %q is not supported: use type = \"host\" for a directory on a node", cli.TruncateInput(kind))
}

func volumeCreate(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "create", Short: "create a persistent volume on a node", Args: "[FILE|-]", MaxArgs: 1,
		Long: "A volume is a directory on a node. Jobs refer to it by name:\n\n" +
			"  volume \"data\" { type = \"host\", source = \"data\" }\n\n" +
			"Without -node, it is created on the node with the most free space. An existing volume with that\n" +
			"name is updated, and an incomplete one is finished. The settings can also be given in a file, in\n" +
			"HCL or API JSON.\n\n" +
			"With -replicas 2, it is a file system of a fixed size that is mirrored to a second node, and fails\n" +
			"over with its tasks. Run the command again to grow it, or to convert an existing volume; a\n" +
			"conversion stops the volume's tasks until the copy is verified.",
		Example: "cluster volume create -name data\ncluster volume create -name postgres -node db1 -capacity 10GB -mode 0750 -owner 999:999 -access single-node-writer\n" +
			"cluster volume create -name pgdata -replicas 2 -capacity 20GB\ncluster volume create volume.hcl",
		Flags: append([]cli.Flag{
			&cli.StringFlag{Name: "name", Usage: "volume `NAME`; use \"NAME[0]\", \"NAME[1]\" and so on for per_alloc"},
			&cli.StringFlag{Name: "node", Usage: "create it on `NODE`, a name or ID prefix"},
			&cli.StringFlag{Name: "pool", Usage: "create it on any node in `POOL`"},
			&cli.StringFlag{Name: "capacity", Usage: "minimum free space, or the `SIZE` of a replicated volume, such as 10GB"},
			&cli.StringFlag{Name: "mode", Usage: "permission `MODE` of the directory (default: 0700)"},
			&cli.StringFlag{Name: "owner", Usage: "numeric owner `UID` or UID:GID (default: the agent's user)"},
			&cli.StringSliceFlag{Name: "access", Usage: "allowed access `MODE`: single-node-writer, single-node-multi-writer or single-node-reader-only (repeatable; default: any)"},
			&cli.StringFlag{Name: "id", Usage: "recover volume `ID`, which exists on a node but not in the cluster state"},
			volumeTypeFlag(), cli.PolicyOverrideFlag()}, replicaCommandFlags(replicationFlags()...)...),
		Run: func(c *cli.Context) error { return submitVolume(c, (*api.Client).CreateVolume, "Created") },
	})
}

// exampleVolume is the file that `cluster volume init` writes.
//
//go:embed volume.hcl
var exampleVolume string

func volumeInit(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "init", Short: "create an example volume file", Args: "[FILE]", MaxArgs: 1, NoAgent: true,
		Long:    "Writes a commented example to FILE (default: volume.hcl). An existing file is never overwritten.",
		Example: "cluster volume init\ncluster volume init postgres.hcl", Flags: []cli.Flag{volumeTypeFlag()},
		Run: func(c *cli.Context) error {
			if err := checkVolumeType(c, c.String("type")); err != nil {
				return err
			}
			path := cmp.Or(c.Args().First(), "volume.hcl")
			err := specfile.WriteNewFile(path, exampleVolume)
			if errors.Is(err, fs.ErrExist) {
				return fmt.Errorf("write volume file: %s already exists: specify another name, or move the file", path)
			}
			if err != nil {
				return fmt.Errorf("write volume file: %w", err)
			}
			c.Out.Line("Example volume file written to %s: create the volume with `cluster volume create %[1]s`", path)
			return nil
		},
	})
}

func volumeRegister(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "register", Short: "register an existing directory on a node as a volume", Args: "[FILE|-]", MaxArgs: 1,
		Long:    "The directory's content is not changed, even when the volume is deleted.",
		Example: "cluster volume register -name media -node nas -path /srv/media\ncluster volume register volume.hcl",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "name", Usage: "volume `NAME`"},
			&cli.StringFlag{Name: "node", Usage: "`NODE` that has the directory, a name or ID prefix"},
			&cli.StringFlag{Name: "path", Usage: "absolute `PATH` of the directory"},
			cli.JSONFlag(), cli.TemplateFlag(), volumeTypeFlag(), cli.PolicyOverrideFlag()},
		Run: func(c *cli.Context) error {
			if c.NArg() == 0 && (c.String("node") == "" || c.String("path") == "") {
				return errors.New("register volume: specify the node and the directory, as in -node NODE -path /srv/media")
			}
			return submitVolume(c, (*api.Client).RegisterVolume, "Registered")
		},
	})
}

// submitVolume creates or registers the volume that the flags or a file describe.
func submitVolume(c *cli.Context, submit func(*api.Client, context.Context, *cluster.Volume) (*api.VolumeResponse, error), done string) error {
	client, err := c.Client()
	if err != nil {
		return err
	}
	v, err := volumeFromArgs(c, client)
	if err != nil {
		return err
	}
	c.WarnPolicyOverride()
	resp, err := submit(client, c.Ctx(), v)
	if err != nil {
		return err
	}
	specfile.PrintWarnings(c, resp.Warnings)
	if v.ReplicationSpec != nil || resp.Volume.Replication != nil {
		return finishReplicatedCreate(c, client, v.ReplicationSpec, resp.Volume)
	}
	if c.WantsStructured() {
		return c.PrintStructured(resp.Volume)
	}
	c.Out.Line("%s volume %q with ID %s: %s on node %s", done, resp.Volume.Name, resp.Volume.ID, resp.Volume.HostPath, resolve.NodeName(c, client, resp.Volume.NodeID))
	return nil
}

// volumeFile is the HCL schema of a volume file. Fields that correspond to those of cluster.Volume
// have the same names.
type volumeFile struct {
	Type                  string               `hcl:"type"`
	ID                    string               `hcl:"id"`
	Name                  string               `hcl:"name"`
	Namespace             string               `hcl:"namespace"`
	PluginID              string               `hcl:"plugin_id"`
	NodePool              string               `hcl:"node_pool"`
	NodeID                string               `hcl:"node_id"`
	HostPath              string               `hcl:"host_path"`
	CapacityMin           string               `hcl:"capacity_min"`
	CapacityMax           string               `hcl:"capacity_max"`
	Constraints           []cluster.Constraint `hcl:"constraint,block"`
	RequestedCapabilities []volumeCapability   `hcl:"capability,block"`
	Parameters            map[string]string    `hcl:"parameters"`
	ReplicationSpec       *replicationBlock    `hcl:"replication,block"`
}

type volumeCapability struct {
	AttachmentMode string `hcl:"attachment_mode"`
	AccessMode     string `hcl:"access_mode"`
}

// volumeFromArgs builds the volume from the file argument or the flags.
func volumeFromArgs(c *cli.Context, client *api.Client) (*cluster.Volume, error) {
	if err := checkVolumeType(c, c.String("type")); err != nil {
		return nil, err
	}
	var wanted struct {
		cluster.Volume
		Type, CapacityMin, CapacityMax string
		Allocations, NodeLost          any // in the output of `volume status -json`
	}
	node := c.String("node")
	if c.NArg() == 1 {
		settings := append([]string{"name", "node", "pool", "capacity", "mode", "owner", "access", "id", "path"}, replicationFlagNames...)
		if err := c.RejectFlags("set it in the file", settings...); err != nil {
			return nil, err
		}
		if !specfile.IsFile(c.Args().First()) {
			return nil, fmt.Errorf("create volume: file %s does not exist: for a volume with that name, use -name %[1]s", cli.TruncateInput(c.Args().First()))
		}
		spec, err := readVolumeFile(c, c.Args().First())
		if err != nil {
			return nil, err
		}
		if err := specfile.DecodeStrictly(spec, &wanted); err != nil {
			return nil, fmt.Errorf("read volume from %s: %w", c.Args().First(), err)
		}
	} else if err := applyVolumeFlags(c, &wanted.Volume, &wanted.CapacityMin); err != nil {
		return nil, err
	}
	if err := checkVolumeType(c, wanted.Type); err != nil {
		return nil, err
	}
	v := &wanted.Volume
	if c.Command.Name == "create" && v.CreateIndex > 0 && v.PluginID == cluster.VolumeFolder {
		v.HostPath = "" // -json output has the path that the node chose, which a request cannot set
	}
	for text, bytes := range map[*string]*int64{&wanted.CapacityMin: &v.RequestedCapacityMinBytes, &wanted.CapacityMax: &v.RequestedCapacityMaxBytes} {
		if *text == "" {
			continue
		}
		var err error
		if *bytes, err = parseSize(*text); err != nil {
			return nil, fmt.Errorf("create volume %q: %w", v.Name, err)
		}
	}
	if node != "" {
		id, err := resolve.NodeID(c, client, node)
		if err != nil {
			return nil, err
		}
		v.NodeID = id
	}
	v.Namespace = c.Setting("namespace", "NAMESPACE", cmp.Or(v.Namespace, c.LoginNamespace()))
	return v, nil
}

// readVolumeFile reads a volume file and returns it as API JSON.
func readVolumeFile(c *cli.Context, name string) (json.RawMessage, error) {
	text, shown, err := cli.ReadFile(c, name)
	if err != nil {
		return nil, fmt.Errorf("read volume: %w", err)
	}
	if !specfile.IsJSONObject(text) {
		return jobspec.Object(jobspec.File{Name: shown, Text: text}, reflect.TypeFor[volumeFile](), "volume")
	}
	text, err = cluster.Text(text)
	var whole struct {
		Volume         json.RawMessage
		PolicyOverride any // Nomad's; there are no policies to override
	}
	if err == nil && json.Unmarshal(text, &whole) == nil && len(whole.Volume) > 0 { // wrapped as in an API request
		return whole.Volume, specfile.DecodeStrictly(text, &whole)
	}
	return text, err
}

// applyVolumeFlags fills in v and capacity from the flags.
func applyVolumeFlags(c *cli.Context, v *cluster.Volume, capacity *string) (err error) {
	v.Name, v.NodePool, v.HostPath, *capacity = c.String("name"), c.String("pool"), c.String("path"), c.String("capacity")
	if v.Name == "" {
		return errors.New("create volume: specify -name or a volume file")
	}
	if v.ReplicationSpec, err = replicationFromFlags(c); err != nil {
		return fmt.Errorf("create volume %q: %w", v.Name, err)
	}
	if text := c.String("id"); text != "" {
		id, err := cluster.ParseID(strings.ToLower(text))
		if err != nil {
			return err
		}
		v.ID = id
	}
	for _, mode := range c.StringSlice("access") {
		v.RequestedCapabilities = append(v.RequestedCapabilities, cluster.VolumeCapability{AttachmentMode: "file-system", AccessMode: mode})
	}
	v.Parameters = map[string]string{}
	if mode := c.String("mode"); mode != "" {
		v.Parameters["mode"] = mode
	}
	if owner := c.String("owner"); owner != "" {
		uid, gid, both := strings.Cut(owner, ":")
		v.Parameters["uid"] = uid
		if both {
			v.Parameters["gid"] = gid
		}
	}
	return nil
}

// parseSize parses a size in bytes. 10GB is 10 × 1000³, and 10GiB is 10 × 1024³.
func parseSize(text string) (int64, error) {
	text = strings.ToUpper(strings.TrimSpace(text))
	n, ok := bytesize.Parse(text)
	if !ok {
		return 0, fmt.Errorf("read size %q: expected a number and a unit, such as 10GB or 512MiB", cli.TruncateInput(text))
	}
	return n, nil
}

func volumeList(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "list", Short: "list created and registered volumes", Example: "cluster volume list\ncluster volume list -namespace '*'",
		Long: "Host volumes from a node's agent configuration are not listed: see\n" +
			"`cluster node status -verbose NODE`.",
		Flags: []cli.Flag{cli.VerboseFlag(), cli.JSONFlag(), cli.TemplateFlag(), volumeTypeFlag()}, Run: listVolumes,
	})
}

func listVolumes(c *cli.Context) error {
	if err := checkVolumeType(c, c.String("type")); err != nil {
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
	rows := [][]string{{"ID", "Name", "Namespace", "Node", "State", "Backup"}}
	for _, v := range list {
		id := v.ID.Short()
		if c.Bool("verbose") {
			id = v.ID.String()
		}
		rows = append(rows, []string{id, v.Name, v.Namespace, nodeName(v.NodeID), stateLabel(v), backupLabel(c, v.Backup)})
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
			if err := checkVolumeType(c, c.String("type")); err != nil {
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
	list := []cli.Pair{{Key: "ID", Value: v.ID.String()}, {Key: "Name", Value: v.Name}, {Key: "Namespace", Value: v.Namespace}, {Key: "State", Value: string(v.State)}, {Key: "Node", Value: resolve.NodeName(c, client, v.NodeID)},
		{Key: "Path", Value: v.HostPath}, {Key: "Created", Value: c.Out.Timestamp(v.CreateTime)}}
	if v.Replication != nil {
		list = append(list, replicationPairs(c, v)...)
	} else if v.RequestedCapacityMinBytes > 0 {
		list = append(list, cli.Pair{Key: "Capacity", Value: "at least " + termfmt.Bytes(v.RequestedCapacityMinBytes)})
	}
	if v.ConversionFailure != "" {
		list = append(list, cli.Pair{Key: "Last Conversion", Value: "canceled: " + v.ConversionFailure})
	}
	if len(modes) > 0 {
		list = append(list, cli.Pair{Key: "Access", Value: strings.Join(modes, ", ")})
	}
	list = append(list, backupPairs(c, client, v.Volume)...)
	if v.BackupSchedule != "" {
		list = append(list, cli.Pair{Key: "Backup Policy", Value: v.BackupSchedule})
	}
	if len(v.BackupRecipients) > 0 {
		list = append(list, cli.Pair{Key: "Encrypted To", Value: strings.Join(v.BackupRecipients, ", ")})
	}
	c.Out.Pairs(list)
	if v.Replication != nil {
		showReplicas(c, client, v.Replication)
		showFormerReplicas(c, client, v.Volume)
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
		Long: "A volume cannot be deleted while an allocation uses it. The directory of a registered volume is\n" +
			"kept. To delete an old copy, specify its ID, with or without -force.",
		Example: "cluster volume delete old-data\ncluster volume delete -force 8d3c1f7a",
		Flags: []cli.Flag{&cli.BoolFlag{Name: "force", Usage: "remove the volume from the cluster even if its node is unreachable; the data stays on the node"}, volumeTypeFlag(), oldCopyNodeFlag(),
			&cli.StringFlag{Name: "secret", Usage: "accepted for compatibility", Hidden: true}},
		Run: func(c *cli.Context) error {
			if err := checkVolumeType(c, c.String("type")); err != nil {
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
			if err == nil {
				err = client.DeleteVolume(c.Ctx(), id, c.Bool("force"))
			}
			if err != nil {
				return orOldCopy(c, client, c.Args().First(), err, func(old cluster.VolumeCopy) error { return deleteOldCopy(c, client, old) })
			}
			c.Out.Line("Deleted volume %s", c.Args().First())
			return nil
		},
	})
}

func claimList(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "list", Short: "list volume claims", Example: "cluster volume claim list\ncluster volume claim list -job db",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "job", Usage: "show only claims of `JOB`"},
			&cli.StringFlag{Name: "group", Usage: "show only claims of `GROUP`"},
			&cli.StringFlag{Name: "volume-name", Usage: "show only claims on volumes named `NAME`"},
			cli.VerboseFlag(), cli.JSONFlag(), cli.TemplateFlag()},
		Run: func(c *cli.Context) error {
			client, err := c.Client()
			if err != nil {
				return err
			}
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
		Run: func(c *cli.Context) error {
			client, err := c.Client()
			if err != nil {
				return err
			}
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
