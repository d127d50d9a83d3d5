// This file implements the `cluster volume` commands that create, list and delete volumes and
// claims.

package cmd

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
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/termfmt"
	"github.com/cluster/cluster/jobspec"
	"github.com/cluster/cluster/server/api"
	"github.com/urfave/cli/v2"
)

// volumeTypeFlag exists for scripts written for Nomad, which also has CSI volumes.
func volumeTypeFlag() cli.Flag {
	return &cli.StringFlag{Name: "type", Usage: "volume `TYPE`; only host is supported, not CSI", Hidden: true}
}

// checkVolumeType rejects all types except host volumes.
func (c *cmdContext) checkVolumeType(kind string) error {
	if kind == "" || kind == "host" {
		return nil
	}
	return fmt.Errorf("read volume: type %q is not supported: use type = \"host\" for a directory on a node", truncateInput(kind))
}

func (app *application) volumeCreate() *cli.Command {
	return app.newCommand(commandSpec{
		name: "create", short: "create a persistent volume on a node", args: "[FILE|-]", maxArgs: 1,
		long: "A volume is a directory on a node. Jobs refer to it by name:\n\n" +
			"  volume \"data\" { type = \"host\", source = \"data\" }\n\n" +
			"Without -node, it is created on the node with the most free space. An existing volume with that\n" +
			"name is updated, and an incomplete one is finished. The settings can also be given in a file, in\n" +
			"HCL or API JSON.",
		example: "cluster volume create -name data\ncluster volume create -name postgres -node db1 -capacity 10GB -mode 0750 -owner 999:999 -access single-node-writer\ncluster volume create volume.hcl",
		flags: []cli.Flag{
			&cli.StringFlag{Name: "name", Usage: "volume `NAME`; use \"NAME[0]\", \"NAME[1]\" and so on for per_alloc"},
			&cli.StringFlag{Name: "node", Usage: "create it on `NODE`, a name or ID prefix"},
			&cli.StringFlag{Name: "pool", Usage: "create it on any node in `POOL`"},
			&cli.StringFlag{Name: "capacity", Usage: "minimum free space, a `SIZE` such as 10GB"},
			&cli.StringFlag{Name: "mode", Usage: "permission `MODE` of the directory (default: 0700)"},
			&cli.StringFlag{Name: "owner", Usage: "numeric owner `UID` or UID:GID (default: the agent's user)"},
			&cli.StringSliceFlag{Name: "access", Usage: "allowed access `MODE`: single-node-writer, single-node-multi-writer or single-node-reader-only (repeatable; default: any)"},
			&cli.StringFlag{Name: "id", Usage: "recover volume `ID`, which exists on a node but not in the cluster state"},
			jsonFlag(), templateFlag(), volumeTypeFlag(), policyOverrideFlag(), &cli.BoolFlag{Name: "detach", Usage: "accepted for compatibility", Hidden: true}},
		run: func(c *cmdContext) error { return c.submitVolume((*api.Client).CreateVolume, "Created") },
	})
}

// exampleVolume is the file that `cluster volume init` writes.
//
//go:embed templates/volume.hcl
var exampleVolume string

func (app *application) volumeInit() *cli.Command {
	return app.newCommand(commandSpec{
		name: "init", short: "create an example volume file", args: "[FILE]", maxArgs: 1, noAgent: true,
		long:    "Writes a commented example to FILE (default: volume.hcl). An existing file is never overwritten.",
		example: "cluster volume init\ncluster volume init postgres.hcl", flags: []cli.Flag{volumeTypeFlag()},
		run: func(c *cmdContext) error {
			if err := c.checkVolumeType(c.String("type")); err != nil {
				return err
			}
			path := cmp.Or(c.Args().First(), "volume.hcl")
			err := writeNewFile(path, exampleVolume)
			if errors.Is(err, fs.ErrExist) {
				return fmt.Errorf("write volume file: %s already exists: specify another name, or move the file", path)
			}
			if err != nil {
				return fmt.Errorf("write volume file: %w", err)
			}
			c.out.Line("Example volume file written to %s: create the volume with `cluster volume create %[1]s`", path)
			return nil
		},
	})
}

func (app *application) volumeRegister() *cli.Command {
	return app.newCommand(commandSpec{
		name: "register", short: "register an existing directory on a node as a volume", args: "[FILE|-]", maxArgs: 1,
		long:    "The directory's content is not changed, even when the volume is deleted.",
		example: "cluster volume register -name media -node nas -path /srv/media\ncluster volume register volume.hcl",
		flags: []cli.Flag{
			&cli.StringFlag{Name: "name", Usage: "volume `NAME`"},
			&cli.StringFlag{Name: "node", Usage: "`NODE` that has the directory, a name or ID prefix"},
			&cli.StringFlag{Name: "path", Usage: "absolute `PATH` of the directory"},
			jsonFlag(), templateFlag(), volumeTypeFlag(), policyOverrideFlag()},
		run: func(c *cmdContext) error {
			if c.NArg() == 0 && (c.String("node") == "" || c.String("path") == "") {
				return errors.New("register volume: specify the node and the directory, as in -node NODE -path /srv/media")
			}
			return c.submitVolume((*api.Client).RegisterVolume, "Registered")
		},
	})
}

// submitVolume creates or registers the volume that the flags or a file describe.
func (c *cmdContext) submitVolume(submit func(*api.Client, context.Context, *cluster.Volume) (*api.VolumeResponse, error), done string) error {
	client, err := c.client()
	if err != nil {
		return err
	}
	v, err := c.volumeFromArgs(client)
	if err != nil {
		return err
	}
	c.warnPolicyOverride()
	resp, err := submit(client, c.ctx(), v)
	if err != nil {
		return err
	}
	c.printWarnings(resp.Warnings)
	if c.wantsStructured() {
		return c.printStructured(resp.Volume)
	}
	c.out.Line("%s volume %q with ID %s: %s on node %s", done, resp.Volume.Name, resp.Volume.ID, resp.Volume.HostPath, c.nodeName(client, resp.Volume.NodeID))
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
}

type volumeCapability struct {
	AttachmentMode string `hcl:"attachment_mode"`
	AccessMode     string `hcl:"access_mode"`
}

// volumeFromArgs builds the volume from the file argument or the flags.
func (c *cmdContext) volumeFromArgs(client *api.Client) (*cluster.Volume, error) {
	if err := c.checkVolumeType(c.String("type")); err != nil {
		return nil, err
	}
	var wanted struct {
		cluster.Volume
		Type, CapacityMin, CapacityMax string
		Allocations, NodeLost          any // in the output of `volume status -json`
	}
	node := c.String("node")
	if c.NArg() == 1 {
		if err := c.rejectFlags("set it in the file", "name", "node", "pool", "capacity", "mode", "owner", "access", "id", "path"); err != nil {
			return nil, err
		}
		if !isFile(c.Args().First()) {
			return nil, fmt.Errorf("create volume: file %s does not exist: for a volume with that name, use -name %[1]s", truncateInput(c.Args().First()))
		}
		spec, err := readVolumeFile(c, c.Args().First())
		if err != nil {
			return nil, err
		}
		if err := decodeStrictly(spec, &wanted); err != nil {
			return nil, fmt.Errorf("read volume from %s: %w", c.Args().First(), err)
		}
	} else if err := c.applyVolumeFlags(&wanted.Volume, &wanted.CapacityMin); err != nil {
		return nil, err
	}
	if err := c.checkVolumeType(wanted.Type); err != nil {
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
		id, err := c.resolveNodeID(client, node)
		if err != nil {
			return nil, err
		}
		v.NodeID = id
	}
	v.Namespace = c.setting("namespace", "NAMESPACE", cmp.Or(v.Namespace, c.loginNamespace()))
	return v, nil
}

// readVolumeFile reads a volume file and returns it as API JSON.
func readVolumeFile(c *cmdContext, name string) (json.RawMessage, error) {
	text, shown, err := readFile(c, name)
	if err != nil {
		return nil, fmt.Errorf("read volume: %w", err)
	}
	if !isJSONObject(text) {
		return jobspec.Object(jobspec.File{Name: shown, Text: text}, reflect.TypeFor[volumeFile](), "volume")
	}
	text, err = cluster.Text(text)
	var whole struct {
		Volume         json.RawMessage
		PolicyOverride any // Nomad's; there are no policies to override
	}
	if err == nil && json.Unmarshal(text, &whole) == nil && len(whole.Volume) > 0 { // wrapped as in an API request
		return whole.Volume, decodeStrictly(text, &whole)
	}
	return text, err
}

// applyVolumeFlags fills in v and capacity from the flags.
func (c *cmdContext) applyVolumeFlags(v *cluster.Volume, capacity *string) error {
	v.Name, v.NodePool, v.HostPath, *capacity = c.String("name"), c.String("pool"), c.String("path"), c.String("capacity")
	if v.Name == "" {
		return errors.New("create volume: specify -name or a volume file")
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
	digits := strings.TrimRight(text, " BKMGTPI")
	unit := strings.TrimSuffix(strings.TrimSpace(text[len(digits):]), "B")
	base := 1000.0
	if short, binary := strings.CutSuffix(unit, "I"); binary {
		unit, base = short, 1024
	}
	factor := 1.0
	for range strings.Index(" KMGTP", cmp.Or(unit, " ")) {
		factor *= base
	}
	n, err := strconv.ParseFloat(digits, 64)
	if err != nil || strings.Trim(digits, "0123456789.") != "" || len(unit) > 1 || base == 1024 && unit == "" || n*factor >= 1<<62 {
		return 0, fmt.Errorf("read size %q: expected a number and a unit, such as 10GB or 512MiB", truncateInput(text))
	}
	return int64(n * factor), nil
}

// nodeName returns a node's name, or its short ID if the name is unavailable.
func (c *cmdContext) nodeName(client *api.Client, id cluster.ID) string {
	if n, _, err := client.Node(c.ctx(), id, api.Query{}); err == nil && n.Name != "" {
		return n.Name
	}
	return id.Short()
}

func (app *application) volumeList() *cli.Command {
	return app.newCommand(commandSpec{
		name: "list", short: "list created and registered volumes", example: "cluster volume list\ncluster volume list -namespace '*'",
		long: "Host volumes from a node's agent configuration are not listed: see\n" +
			"`cluster node status -verbose NODE`.",
		flags: []cli.Flag{verboseFlag(), jsonFlag(), templateFlag(), volumeTypeFlag()}, run: (*cmdContext).listVolumes,
	})
}

func (c *cmdContext) listVolumes() error {
	if err := c.checkVolumeType(c.String("type")); err != nil {
		return err
	}
	client, err := c.client()
	if err != nil {
		return err
	}
	copies, err := c.oldCopies(client, "")
	if err != nil {
		return err
	}
	if c.wantsStructured() && len(copies) == 0 {
		return c.printAPIObject(client, api.VolumesList.Path, api.Query{Params: url.Values{"type": {"host"}}})
	}
	list, _, err := client.Volumes(c.ctx(), api.Query{})
	if err != nil {
		return err
	}
	for _, old := range copies {
		list = append(list, oldCopyStub(old))
	}
	if c.wantsStructured() {
		return c.printStructured(list)
	}
	if len(list) == 0 {
		c.out.Line("No volumes found")
		return nil
	}
	nodeName, err := c.nodeNames(client)
	if err != nil {
		return err
	}
	rows := [][]string{{"ID", "Name", "Namespace", "Node", "State", "Backup"}}
	for _, v := range list {
		id := v.ID.Short()
		if c.Bool("verbose") {
			id = v.ID.String()
		}
		rows = append(rows, []string{id, v.Name, v.Namespace, nodeName(v.NodeID), string(v.State), c.backupLabel(v.Backup)})
	}
	c.out.Table(rows)
	if len(copies) > 0 {
		c.out.Line("\n%s", oldCopyAdvice("ID"))
	}
	return nil
}

// nodeNames returns a lookup function for node names. It falls back to short IDs if the caller may
// not list nodes.
func (c *cmdContext) nodeNames(client *api.Client) (func(cluster.ID) string, error) {
	nodes, _, err := client.Nodes(c.ctx(), api.Query{})
	if err != nil && cluster.CodeOf(err) != cluster.CodeForbidden {
		return nil, err
	}
	names := map[cluster.ID]string{}
	for _, n := range nodes {
		names[n.ID] = n.Name
	}
	return func(id cluster.ID) string { return cmp.Or(names[id], id.Short()) }, nil
}

// resolveVolumeID resolves a volume name in the current namespace, or an ID prefix.
func (c *cmdContext) resolveVolumeID(client *api.Client, input string) (cluster.ID, error) {
	if id, err := cluster.ParseID(strings.ToLower(input)); err == nil && !id.IsZero() {
		return id, nil
	}
	list, _, err := client.Volumes(c.ctx(), api.Query{Namespace: c.lookupNamespace()})
	if err != nil {
		return cluster.ID{}, err
	}
	found, names, elsewhere := make([]prefixMatch, len(list)), make([]string, len(list)), ""
	namespace := c.namespace(cluster.DefaultNamespace)
	for i, v := range list {
		found[i] = prefixMatch{v.ID.String(), []string{v.ID.String(), v.Name, v.Namespace, v.NodeID.Short(), string(v.State)}}
		if v.Namespace == namespace || namespace == cluster.AllNamespaces {
			names[i] = v.Name
		} else if v.Name == input {
			elsewhere = v.Namespace
		}
	}
	text, err := c.out.matchNameOrPrefix("volume", input, []string{"ID", "Name", "Namespace", "Node ID", "State"}, found, names)
	if cluster.CodeOf(err) == cluster.CodeNotFound && elsewhere != "" {
		return cluster.ID{}, cluster.Errorf(cluster.CodeNotFound, "find volume %q: not found in namespace %q, but it exists in %q: use -namespace %[3]s", truncateInput(input), namespace, elsewhere)
	}
	if cluster.CodeOf(err) == cluster.CodeNotFound {
		err = cluster.Errorf(cluster.CodeNotFound, "%w. Volumes named only in a task's config block belong to their node and are not listed", err)
	}
	if err != nil {
		return cluster.ID{}, err
	}
	return cluster.ParseID(text)
}

func (app *application) volumeStatus() *cli.Command {
	return app.newCommand(commandSpec{
		name: "status", short: "list volumes, or show a volume and its allocations", args: "[VOLUME]", maxArgs: 1,
		example: "cluster volume status postgres\ncluster volume status 8d3c1f7a", flags: []cli.Flag{verboseFlag(), oldCopyNodeFlag(), jsonFlag(), templateFlag(), volumeTypeFlag()},
		run: func(c *cmdContext) error {
			if c.NArg() == 0 {
				return c.listVolumes()
			}
			if err := c.checkVolumeType(c.String("type")); err != nil {
				return err
			}
			client, err := c.client()
			if err != nil {
				return err
			}
			id, err := c.resolveVolumeID(client, c.Args().First())
			if err == nil {
				err = c.showVolumeByID(client, id)
			}
			return c.orOldCopy(client, c.Args().First(), err, func(old cluster.VolumeCopy) error { return c.showOldCopy(client, old) })
		},
	})
}

func (c *cmdContext) showVolumeByID(client *api.Client, id cluster.ID) error {
	if c.wantsStructured() {
		return c.printAPIObject(client, api.VolumeRead.URL(id.String()), api.Query{})
	}
	v, _, err := client.Volume(c.ctx(), id, api.Query{})
	if err == nil {
		c.showVolume(client, v)
	}
	return err
}

func (c *cmdContext) showVolume(client *api.Client, v *api.VolumeView) {
	var modes []string
	for _, capability := range v.RequestedCapabilities {
		modes = append(modes, capability.AccessMode)
	}
	list := []pair{{"ID", v.ID.String()}, {"Name", v.Name}, {"Namespace", v.Namespace}, {"State", string(v.State)}, {"Node", c.nodeName(client, v.NodeID)},
		{"Path", v.HostPath}, {"Created", c.out.Timestamp(v.CreateTime)}}
	if v.RequestedCapacityMinBytes > 0 {
		list = append(list, pair{"Capacity", "at least " + termfmt.Bytes(v.RequestedCapacityMinBytes)})
	}
	if len(modes) > 0 {
		list = append(list, pair{"Access", strings.Join(modes, ", ")})
	}
	list = append(list, c.backupPairs(client, v.Volume)...)
	if len(v.BackupRecipients) > 0 {
		list = append(list, pair{"Encrypted To", strings.Join(v.BackupRecipients, ", ")})
	}
	c.out.pairs(list)
	switch {
	case v.NodeLost:
		c.showLostVolume(client, v)
	case v.State == cluster.VolumePending && createdForRestore(v.Volume):
		c.out.Line("\nThe volume was being created for a restore: run `cluster volume restore` again.")
	case v.State == cluster.VolumePending:
		c.out.Line("\nThe node has not confirmed the volume yet: run `cluster volume create` with the same name to finish.")
	case v.State == cluster.VolumeUnavailable:
		c.out.Line("\nDeletion is incomplete: run `cluster volume delete %s` to finish.", v.ID.Short())
	}
	c.out.Heading("Allocations")
	if len(v.Allocations) == 0 {
		c.out.Line("No allocations use it")
		return
	}
	c.out.allocations(v.Allocations, nil, c.Bool("verbose"))
}

func (app *application) volumeDelete() *cli.Command {
	return app.newCommand(commandSpec{
		name: "delete", short: "delete a volume and its data", args: "VOLUME", minArgs: 1, maxArgs: 1,
		long: "A volume cannot be deleted while an allocation uses it. The directory of a registered volume is\n" +
			"kept. To delete an old copy, specify its ID, with or without -force.",
		example: "cluster volume delete old-data\ncluster volume delete -force 8d3c1f7a",
		flags: []cli.Flag{&cli.BoolFlag{Name: "force", Usage: "remove the volume from the cluster even if its node is unreachable; the data stays on the node"}, volumeTypeFlag(), oldCopyNodeFlag(),
			&cli.StringFlag{Name: "secret", Usage: "accepted for compatibility", Hidden: true}},
		run: func(c *cmdContext) error {
			if err := c.checkVolumeType(c.String("type")); err != nil {
				return err
			}
			client, err := c.client()
			if err != nil {
				return err
			}
			id, err := c.resolveVolumeID(client, c.Args().First())
			if c.IsSet("node") { // this must never delete a volume
				err = cluster.Errorf(cluster.CodeNotFound, "find old copy %q: node %s has none with that ID", truncateInput(c.Args().First()), truncateInput(c.String("node")))
			}
			if err == nil {
				err = client.DeleteVolume(c.ctx(), id, c.Bool("force"))
			}
			if err != nil {
				return c.orOldCopy(client, c.Args().First(), err, func(old cluster.VolumeCopy) error { return c.deleteOldCopy(client, old) })
			}
			c.out.Line("Deleted volume %s", c.Args().First())
			return nil
		},
	})
}

func (app *application) claimList() *cli.Command {
	return app.newCommand(commandSpec{
		name: "list", short: "list volume claims", example: "cluster volume claim list\ncluster volume claim list -job db",
		flags: []cli.Flag{
			&cli.StringFlag{Name: "job", Usage: "show only claims of `JOB`"},
			&cli.StringFlag{Name: "group", Usage: "show only claims of `GROUP`"},
			&cli.StringFlag{Name: "volume-name", Usage: "show only claims on volumes named `NAME`"},
			verboseFlag(), jsonFlag(), templateFlag()},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			q := api.Query{Params: url.Values{}}
			for parameter, flag := range map[string]string{"job_id": "job", "task_group": "group", "volume_name": "volume-name"} {
				if c.IsSet(flag) {
					q.Params.Set(parameter, c.String(flag))
				}
			}
			if c.wantsStructured() {
				return c.printAPIObject(client, api.VolumeClaimsList.Path, q)
			}
			list, _, err := client.VolumeClaims(c.ctx(), q)
			if err != nil {
				return err
			}
			if len(list) == 0 {
				c.out.Line("No claims found")
				return nil
			}
			short := cluster.ID.Short
			if c.Bool("verbose") {
				short = cluster.ID.String
			}
			nodeName, err := c.nodeNames(client)
			if err != nil {
				return err
			}
			volumes, _, err := client.Volumes(c.ctx(), api.Query{Namespace: c.lookupNamespace()})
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
			c.out.Table(rows)
			return nil
		},
	})
}

func (app *application) claimDelete() *cli.Command {
	return app.newCommand(commandSpec{
		name: "delete", short: "release a claim, so that a replacement allocation can use another volume", args: "CLAIM", minArgs: 1, maxArgs: 1,
		long: "An allocation with a sticky or single-writer volume waits indefinitely for the node that has its\n" +
			"data. Without the claim, it can start on any volume with the same name, which may be empty. The\n" +
			"existing data stays on the old volume.",
		example: "cluster volume claim delete 8d3c1f7a",
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			id, err := c.resolveID("claim", c.Args().First(), []string{"ID", "Job ID", "Task Group", "Volume"}, func(prefix string) ([]prefixMatch, error) {
				list, _, err := client.VolumeClaims(c.ctx(), api.Query{Prefix: prefix, Namespace: c.lookupNamespace()})
				found := make([]prefixMatch, len(list))
				for i, claim := range list {
					found[i] = prefixMatch{claim.ID.String(), []string{claim.ID.String(), claim.JobID, claim.TaskGroupName, claim.VolumeName}}
				}
				return found, err
			})
			if err != nil {
				return err
			}
			if err := client.DeleteVolumeClaim(c.ctx(), id); err != nil {
				return err
			}
			c.out.Line("Deleted claim %s: the next allocation can use any volume with that name", id.Short())
			return nil
		},
	})
}
