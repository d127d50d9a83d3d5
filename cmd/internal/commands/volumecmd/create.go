// This file implements `cluster volume create`, `register` and `init`.

package volumecmd

import (
	"cmp"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"reflect"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/cli/shareflags"
	"github.com/cluster/cluster/cmd/internal/cli/specfile"
	"github.com/cluster/cluster/internal/text/bytesize"
	"github.com/cluster/cluster/jobspec"
	"github.com/cluster/cluster/server/api"
)

func volumeCreate(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "create", Short: "create a persistent volume", Args: "[FILE|-]", MaxArgs: 1,
		Long: "Jobs refer to a volume by name:\n\n" +
			"  volume \"data\" { type = \"host\", source = \"data\" }\n\n" +
			"An existing volume with that name is updated, and an incomplete one is finished. The settings can\n" +
			"also be given in a file: HCL, API JSON, or Nomad's CSI volume specification.\n\n" +
			"In the class local, it is a directory on -node. Without -node, the spread algorithm chooses the node\n" +
			"with the fewest volumes, and binpack the one with the most free space: give volumes that one task\n" +
			"group mounts the same -node. In a class that is a share, it is a directory there, which every node\n" +
			"can use. Without -class it gets the default class, except that -node makes it local instead of shared.\n\n" +
			"With -replicas 2, it is a file system of a fixed size that is mirrored to a second node, and fails\n" +
			"over with its tasks. Run the command again to grow it, or to convert an existing volume; a\n" +
			"conversion stops the volume's tasks until the copy is verified.",
		Example: "cluster volume create -name data\ncluster volume create -name postgres -node db1 -capacity 10GB -mode 0750 -owner 999:999 -access single-node-writer\n" +
			"cluster volume create -name pgdata -replicas 2 -capacity 20GB\ncluster volume create -name uploads -class nas -access multi-node-multi-writer\n" +
			"cluster volume create volume.hcl",
		Flags: append([]cli.Flag{
			&cli.StringFlag{Name: "name", Usage: "volume `NAME`; use \"NAME[0]\", \"NAME[1]\" and so on for per_alloc"},
			&cli.StringFlag{Name: "class", Usage: "storage `CLASS`: local, replicated or a share (default: the default class)"},
			shareflags.FailoverFlag("that of the class"),
			&cli.StringFlag{Name: "node", Usage: "create it on `NODE`, a name or ID prefix"},
			&cli.StringFlag{Name: "pool", Usage: "create it on any node in `POOL`"},
			&cli.StringFlag{Name: "capacity", Usage: "minimum free space, or the `SIZE` of a replicated volume, such as 10GB"},
			&cli.StringFlag{Name: "mode", Usage: "permission `MODE` of the directory (default: 0700)"},
			&cli.StringFlag{Name: "owner", Usage: "numeric owner `UID` or UID:GID (default: the agent's user)"},
			accessFlag(),
			&cli.StringFlag{Name: "id", Usage: "recover volume `ID`, which exists on a node but not in the cluster state"},
			volumeTypeFlag(), cli.PolicyOverrideFlag()}, replicaCommandFlags(replicationFlags()...)...),
		Run: func(c *cli.Context) error { return submitVolume(c, createVolume, "Created") },
	})
}

func accessFlag() cli.Flag {
	return &cli.StringSliceFlag{Name: "access", Usage: "allowed access `MODE`: single-node-writer, single-node-multi-writer or single-node-reader-only; " +
		"if shared, also multi-node-multi-writer, multi-node-single-writer or multi-node-reader-only (repeatable; default: any)"}
}

func createVolume(c *cli.Context, client *api.Client, request api.ShareRequest) (*api.VolumeResponse, error) {
	v := request.Volume
	if v.Class != "" && v.Share != nil { // it is the output of -json
		v.Share, v.NodeID = nil, cluster.ID{}
	}
	if err := keepOnNode(c, client, v); err != nil {
		return nil, fmt.Errorf("create volume %q: %w", v.Name, err)
	}
	return client.CreateVolume(c.Ctx(), v)
}

// keepOnNode keeps a request with a node out of a share, in which the node would have no effect.
func keepOnNode(c *cli.Context, client *api.Client, v *cluster.Volume) error {
	switch {
	case v.NodeID.IsZero() || isBuiltInClass(v.Class):
		return nil
	case v.Class != "":
		return errors.New("a shared volume is not on a node: omit the node or the class")
	case v.ReplicationSpec != nil || !v.ID.IsZero():
		return nil
	}
	if shared, err := resolve.DefaultClassIsShare(c, client, v.Namespace); err != nil || !shared {
		return err
	}
	existing, _, err := client.Volumes(c.Ctx(), api.Query{Namespace: v.Namespace})
	if !slices.ContainsFunc(existing, func(other api.VolumeStub) bool { return other.Name == v.Name && other.Replication != nil }) {
		v.Class = cluster.ClassLocal
	}
	return err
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
			if err := checkVolumeType(c.String("type")); err != nil {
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
		Name: "register", Short: "register a share, or an existing directory on a node, as a volume", Args: "[FILE|-]", MaxArgs: 1,
		Long: "The files are not changed, even when the volume is deleted. Registering a share again updates its\n" +
			"settings, and keeps its credentials unless you pass new ones.\n\n" + shareflags.Help + "\n\n" +
			"FILE is a volume file, or Nomad's CSI volume specification for an NFS or SMB plugin.",
		Example: "cluster volume register -name media -share nfs://nas/export/media -read-only\n" +
			"cluster volume register -name scans -share smb://files/scans -username scanner\n" +
			"cluster volume register -name media -node nas -path /srv/media\ncluster volume register volume.hcl",
		Flags: slices.Concat([]cli.Flag{
			&cli.StringFlag{Name: "name", Usage: "volume `NAME`"},
			&cli.StringFlag{Name: "node", Usage: "`NODE` that has the directory, a name or ID prefix"},
			&cli.StringFlag{Name: "path", Usage: "absolute `PATH` of the directory on that node"},
			&cli.StringFlag{Name: "share", Usage: "`LOCATION` of a share, which every node can use"},
			&cli.BoolFlag{Name: "read-only", Usage: "mount the share read-only"},
			accessFlag(), shareflags.FailoverFlag(string(cluster.FailoverFenced))},
			shareflags.Flags(), []cli.Flag{cli.JSONFlag(), cli.TemplateFlag(), volumeTypeFlag(), cli.PolicyOverrideFlag()}),
		Run: func(c *cli.Context) error {
			switch {
			case c.NArg() > 0:
			case c.IsSet("share") && (c.IsSet("node") || c.IsSet("path")):
				return errors.New("register volume: a share is not on a node: omit -node and -path, or -share")
			case c.IsSet("share"):
			case c.String("node") == "" || c.String("path") == "":
				return errors.New("register volume: specify a share, as in -share nfs://nas/media, or a node and a directory, as in -node NODE -path /srv/media")
			case slices.ContainsFunc([]string{"option", "read-only", "failover", "username", "credentials-file"}, c.IsSet):
				return errors.New("register volume: mount options, credentials, -read-only and -failover need -share")
			}
			return submitVolume(c, registerVolume, "Registered")
		},
	})
}

func registerVolume(c *cli.Context, client *api.Client, request api.ShareRequest) (*api.VolumeResponse, error) {
	if request.Volume.Share != nil {
		return client.RegisterShare(c.Ctx(), request.Volume, request.Credentials)
	}
	return client.RegisterVolume(c.Ctx(), request.Volume)
}

// submitVolume creates or registers the volume that the flags or a file describe.
func submitVolume(c *cli.Context, submit func(*cli.Context, *api.Client, api.ShareRequest) (*api.VolumeResponse, error), done string) error {
	client, err := c.Client()
	if err != nil {
		return err
	}
	request, err := requestFromArgs(c, client)
	if err != nil {
		return err
	}
	c.WarnPolicyOverride()
	resp, err := submit(c, client, request)
	if err != nil {
		return err
	}
	specfile.PrintWarnings(c, resp.Warnings)
	switch v, spec := resp.Volume, request.Volume.ReplicationSpec; {
	case spec != nil || v.Replication != nil:
		return finishReplicatedCreate(c, client, spec, v)
	case c.WantsStructured():
		return c.PrintStructured(v)
	case v.Share != nil:
		c.Out.Line("%s volume %q with ID %s %s", done, v.Name, v.ID, placeOf(c, client, v))
		noteSeveralWriters(c, v)
	default:
		c.Out.Line("%s volume %q with ID %s: %s %s", done, v.Name, v.ID, v.HostPath, placeOf(c, client, v))
	}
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
	Class                 string               `hcl:"class"`
	Failover              string               `hcl:"failover"`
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

// requestFromArgs builds the request from the file argument or the flags.
func requestFromArgs(c *cli.Context, client *api.Client) (request api.ShareRequest, err error) {
	if err := checkVolumeType(c.String("type")); err != nil {
		return request, err
	}
	if c.NArg() == 1 {
		request, err = requestFromFile(c, client, c.Args().First())
	} else {
		request, err = requestFromFlags(c, client)
	}
	if err == nil {
		request.Volume.Namespace = c.Setting("namespace", "NAMESPACE", cmp.Or(request.Volume.Namespace, c.LoginNamespace()))
	}
	return request, err
}

func requestFromFile(c *cli.Context, client *api.Client, name string) (request api.ShareRequest, _ error) {
	settings := []string{"name", "node", "pool", "capacity", "mode", "owner", "access", "id", "path", "share", "option", "read-only"}
	if err := c.RejectFlags("set it in the file", append(settings, replicationFlagNames...)...); err != nil {
		return request, err
	}
	if !specfile.IsFile(name) {
		return request, fmt.Errorf("create volume: file %s does not exist: for a volume with that name, use -name %[1]s", cli.TruncateInput(name))
	}
	text, shown, err := cli.ReadFile(c, name)
	if err != nil {
		return request, fmt.Errorf("read volume: %w", err)
	}
	file := jobspec.File{Name: shown, Text: text}
	if decoded, err := cluster.DecodeText(text); err == nil && csiMarker.Match(decoded) {
		return csiRequest(c, client, jobspec.File{Name: shown, Text: decoded})
	}
	if err := c.RejectFlags("set it in the file", "class", "failover"); err != nil {
		return request, err
	}
	if err := c.RejectFlags("use -name and -share", "username", "credentials-file"); err != nil {
		return request, err
	}
	spec, err := volumeJSON(file)
	if err != nil {
		return request, err
	}
	var wanted struct {
		cluster.Volume
		Type, CapacityMin, CapacityMax string
		Allocations, NodeLost          any // in the output of `volume status -json`
	}
	if err := specfile.DecodeStrictly(spec, &wanted); err != nil {
		return request, fmt.Errorf("read volume from %s: %w", name, err)
	}
	v := &wanted.Volume
	if c.Command.Name == "create" && v.CreateIndex > 0 && v.PluginID == cluster.VolumeFolder {
		v.HostPath = "" // -json output has the path that the node chose, which a request cannot set
	}
	if err := setCapacity(v, wanted.CapacityMin, wanted.CapacityMax); err != nil {
		return request, fmt.Errorf("create volume %q: %w", v.Name, err)
	}
	return api.ShareRequest{Volume: v}, checkVolumeType(wanted.Type)
}

// setCapacity sets the requested sizes that are not "".
func setCapacity(v *cluster.Volume, minimum, maximum string) (err error) {
	if minimum != "" {
		v.RequestedCapacityMinBytes, err = parseSize(minimum)
	}
	if maximum != "" && err == nil {
		v.RequestedCapacityMaxBytes, err = parseSize(maximum)
	}
	return err
}

// volumeJSON returns a volume file as API JSON.
func volumeJSON(file jobspec.File) (json.RawMessage, error) {
	if !specfile.IsJSONObject(file.Text) {
		return jobspec.Object(file, reflect.TypeFor[volumeFile](), "volume")
	}
	text, err := cluster.Text(file.Text)
	var whole struct {
		Volume         json.RawMessage
		PolicyOverride any // Nomad's; there are no policies to override
	}
	if err == nil && json.Unmarshal(text, &whole) == nil && len(whole.Volume) > 0 { // wrapped as in an API request
		return whole.Volume, specfile.DecodeStrictly(text, &whole)
	}
	return text, err
}

func requestFromFlags(c *cli.Context, client *api.Client) (request api.ShareRequest, err error) {
	v := new(cluster.Volume)
	if err := applyVolumeFlags(c, v); err != nil {
		return request, err
	}
	if request.Volume = v; c.String("node") != "" {
		v.NodeID, err = resolve.NodeID(c, client, c.String("node"))
	}
	if err != nil || !c.IsSet("share") {
		return request, err
	}
	if v.Share, request.Credentials, err = shareflags.Read(c, c.String("share")); err != nil {
		return request, fmt.Errorf("register volume %q: %w", v.Name, err)
	}
	if c.Bool("read-only") {
		v.Share.Options = append(slices.DeleteFunc(v.Share.Options, func(o string) bool { return o == "ro" || o == "rw" }), "ro")
	}
	return request, nil
}

// applyVolumeFlags fills in v from the flags, except its node and its share.
func applyVolumeFlags(c *cli.Context, v *cluster.Volume) (err error) {
	v.Name, v.NodePool, v.HostPath = c.String("name"), c.String("pool"), c.String("path")
	v.Class, v.Failover = c.String("class"), cluster.VolumeFailover(c.String("failover"))
	if v.Name == "" {
		return fmt.Errorf("%s volume: specify -name or a volume file", c.Command.Name)
	}
	v.ReplicationSpec, err = replicationFromFlags(c)
	if err := cmp.Or(err, setCapacity(v, c.String("capacity"), "")); err != nil {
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
