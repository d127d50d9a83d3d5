// This file implements `cluster backup restore` into volumes.

package backupcmd

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/agekeys"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/cmd/internal/storedbackup"
	"github.com/cluster/cluster/cmd/internal/transfer"
	"github.com/cluster/cluster/internal/files/filetree"
	"github.com/cluster/cluster/server/api"
)

func backupRestore(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "restore", Short: "restore a volume, a project or one file", Args: "VOLUME|PROJECT [BACKUP]", MinArgs: 1, MaxArgs: 2,
		Long: "Restores the newest backup, or the one that BACKUP or -at selects. A volume that does not exist is\n" +
			"created. An existing one must not be in use, and must be empty unless you specify -replace.\n\n" +
			"A dump is loaded into the running task instead, with its action backup-load.\n\n" +
			"With -path, only that file or directory is copied into the volume. Tasks may keep running, and\n" +
			"other files stay. With -output, the files go to this host instead.\n\n" +
			"Reading a backup, or restoring it into another volume, needs read-fs in its namespace. For a volume\n" +
			"whose node or disk has failed, use `cluster volume restore -lost -stored`.",
		Example: "cluster backup restore -replace shop_data\n" +
			"cluster backup restore -at '2 days ago' -path uploads/logo.png -output . shop_data\n" +
			"cluster backup restore -to staging shop",
		Flags: []cli.Flag{atFlag(), pathFlag("restore only the file or directory `PATH` of the volume"),
			&cli.StringFlag{Name: "output", Usage: "write into the local directory `DIR`, or with - one file to standard output"},
			&cli.StringFlag{Name: "to", Usage: "restore into the volume or project `NAME`"},
			&cli.StringFlag{Name: "to-namespace", Usage: "restore into `NAMESPACE`"},
			&cli.BoolFlag{Name: "replace", Usage: "overwrite existing data"}, agekeys.IdentityFlag(), cli.JSONFlag(), cli.TemplateFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			for _, name := range []string{"output", "to", "to-namespace"} {
				if c.IsSet(name) && c.String(name) == "" { // an unset variable must not select the volume itself
					return fmt.Errorf("read flag -%s: it is empty", name)
				}
			}
			if c.IsSet("output") {
				return restoreLocally(c, client)
			}
			return restoreVolumes(c, client)
		},
	})
}

// restoreStep restores one volume.
type restoreStep struct {
	source          storedbackup.Source
	backup          api.StoredBackup
	path            filetree.Name // "" for the whole volume
	namespace, name string        // of the target
	target          *api.VolumeView
	original        api.BackupVolume // zero if the servers do not know it
	lacksLoader     bool             // the backup is a dump, and no task runs that could load it
}

// restoreVolumes plans all volumes before it changes the first.
func restoreVolumes(c *cli.Context, client *api.Client) error {
	selected, err := selectVolumes(c, client)
	if err != nil {
		return err
	}
	steps, err := planRestores(c, client, selected)
	if err != nil {
		return err
	}
	identity, err := readIdentity(c, slices.ContainsFunc(steps, func(s restoreStep) bool { return s.backup.Encrypted }))
	if err != nil {
		return err
	}
	var done []*api.VolumeOperation
	var later []string
	nodes := map[cluster.ID]cluster.ID{} // see prepareTarget
	for _, step := range steps {
		if step.lacksLoader { // files need stopped tasks and dumps running ones, so a project can take two rounds
			later = append(later, step.command())
			continue
		}
		op, err := step.run(c, client, identity, nodes)
		if err != nil && len(done) > 0 {
			return fmt.Errorf("%w: only %d of the project's %d volumes were restored: run the command again with -replace", err, len(done), len(steps))
		} else if err != nil {
			return err
		}
		done = append(done, op)
	}
	switch {
	case len(later) > 0:
		return fmt.Errorf("restore %q: %d of %d volumes were restored, because only a running task can load a dump: "+
			"start the job or project, and then run:\n  %s", cli.TruncateInput(c.Args().First()), len(done), len(steps), strings.Join(later, "\n  "))
	case !c.WantsStructured():
		return nil
	case selected.project == "":
		return c.PrintStructured(done[0])
	}
	return c.PrintStructured(done)
}

func planRestores(c *cli.Context, client *api.Client, selected selection) (steps []restoreStep, _ error) {
	choice, err := readChoice(c)
	if err != nil {
		return nil, err
	}
	path, err := readPath(c)
	if err == nil && (path != "." || choice.Name != "") {
		_, err = selected.single("restore one path or a named backup")
	}
	if err != nil {
		return nil, err
	}
	choice.Overwrites = c.Bool("replace")
	var earlier earlierVolumes
	defer earlier.warn(c)
	for _, source := range selected.sources {
		stored, err := storedbackup.List(c, client, source)
		if selected.project != "" && (cluster.CodeOf(err) == cluster.CodeNotFound || err == nil && len(stored.Backups) == 0) {
			c.Out.Warn("volume %q is not restored, because it has no backups", source.Name)
			continue
		} else if err != nil {
			return nil, err
		}
		step := restoreStep{source: source, namespace: cmp.Or(c.String("to-namespace"), source.Namespace)}
		if path != "." {
			step.path = path
		}
		if step.backup, err = chooseFrom(c, source, stored.Backups, choice, &earlier); err != nil {
			return nil, err
		}
		if step.name, err = targetName(source.Name, selected.project, c.String("to")); err != nil {
			return nil, err
		}
		if i := slices.IndexFunc(selected.known, func(v api.BackupVolume) bool { return v.Name == source.Name }); i >= 0 {
			step.original = selected.known[i]
		}
		if step.target, err = step.findTarget(c, client); err == nil && step.target != nil {
			err = step.checkTarget(c, client, selected.project != "")
		} else if err == nil && step.loadsDump() {
			err = errNoLoader
		}
		if step.lacksLoader = err == errNoLoader; err != nil && !step.lacksLoader {
			return nil, fmt.Errorf("restore volume %q: nothing was changed: %w", cli.TruncateInput(step.name), err)
		}
		steps = append(steps, step)
	}
	if len(steps) == 0 {
		return nil, fmt.Errorf("restore project %q: none of its volumes has a backup", selected.project)
	}
	return steps, nil
}

// targetName returns the name that a volume gets with -to. Compose names a volume PROJECT_KEY.
func targetName(volume, project, to string) (string, error) {
	switch {
	case to == "", to == project:
		return volume, nil
	case project == "":
		return to, nil
	}
	key, named := strings.CutPrefix(volume, project+"_")
	if !named {
		return "", fmt.Errorf("restore project %q: the name of its volume %q does not start with the project's, so nothing was changed: "+
			"restore each volume with its own -to, or use only -to-namespace", project, volume)
	}
	return to + "_" + key, nil
}

// findTarget returns nil if the volume must be created. It takes no ID prefix, which a new name could match.
func (s restoreStep) findTarget(c *cli.Context, client *api.Client) (*api.VolumeView, error) {
	list, _, err := client.Volumes(c.Ctx(), api.Query{Namespace: s.namespace})
	list = slices.DeleteFunc(list, func(v api.VolumeStub) bool {
		inPlace := s.source.Volume != nil && s.namespace == s.source.Namespace && s.name == s.source.Name
		return v.ID.String() != s.name && (v.Name != s.name || inPlace && v.ID != s.source.Volume.ID)
	})
	if err != nil || len(list) == 0 {
		return nil, err
	}
	if len(list) > 1 {
		return nil, errors.New("several nodes have a volume with that name: specify the full ID of one with -to")
	}
	view, _, err := client.Volume(c.Ctx(), list[0].ID, api.Query{})
	return view, err
}

func (s restoreStep) loadsDump() bool { return s.backup.Dump && s.path == "" }

var errNoLoader = errors.New("no running task can load the dump")

// command returns the command for the step alone. It names the backup, because the started task will add
// a dump of its empty database.
func (s restoreStep) command() string {
	words := []string{"cluster", "backup", "restore", "-replace"}
	if s.source.Namespace != cluster.DefaultNamespace {
		words = append(words, "-namespace", cluster.ShellWord(s.source.Namespace))
	}
	if s.namespace != s.source.Namespace {
		words = append(words, "-to-namespace", cluster.ShellWord(s.namespace))
	}
	if s.name != s.source.Name {
		words = append(words, "-to", cluster.ShellWord(s.name))
	}
	return strings.Join(append(words, cluster.ShellWord(s.source.Name), cluster.ShellWord(s.backup.Name)), " ")
}

// checkTarget refuses what the node would refuse only after other volumes have been restored, and keeps a
// path from being overwritten by accident.
func (s restoreStep) checkTarget(c *cli.Context, client *api.Client, inProject bool) error {
	v, replace := s.target, c.Bool("replace")
	user := slices.IndexFunc(v.Allocations, func(a api.AllocListStub) bool {
		return !a.ClientStatus.Terminal() && (a.ClientStatus != cluster.ClientPending || !v.IsRestoreTarget())
	})
	switch {
	case v.NodeLost:
		return fmt.Errorf("it is unavailable: restore it under another name with -to, or see `cluster volume status %s`", v.ID.Short())
	case s.path != "" && !replace:
		existing, err := transfer.ListVolume(c.Ctx(), client, v.Volume, []filetree.Name{s.path})
		if len(existing) > 0 {
			return fmt.Errorf("%q exists in it: add -replace to overwrite it, or -output DIR to get a local copy", s.path)
		}
		return err
	case s.loadsDump() && user < 0:
		return errNoLoader
	case s.loadsDump() && !replace:
		return errors.New("its backup is a dump, which is loaded into the running task: add -replace")
	case s.path == "" && user >= 0 && !s.loadsDump():
		return fmt.Errorf("job %q uses it: stop the job first, or restore one -path", v.Allocations[user].JobID)
	case inProject && !replace:
		return errors.New("it exists: add -replace to overwrite the project's volumes, or -to for another project")
	}
	return nil
}

func (s restoreStep) run(c *cli.Context, client *api.Client, identity string, nodes map[cluster.ID]cluster.ID) (*api.VolumeOperation, error) {
	v, err := s.prepareTarget(c, client, nodes)
	if err != nil {
		return nil, err
	}
	req := api.VolumeRecoverRequest{Backup: s.backup.Name, Path: s.path}
	req.Identity, req.Replace = identity, c.Bool("replace")
	if s.backup.Origin != "" || v.ID != s.source.Volume.ID {
		req.From = &api.BackupSource{Namespace: s.source.Namespace, Name: s.source.Name}
	}
	op, err := storedbackup.Restore(c, client, v, s.backup, req)
	if err != nil {
		if s.target == nil && (c.Ctx().Err() != nil || client.DeleteVolume(c.Ctx(), v.ID, false) != nil) {
			c.Out.Warn("volume %q was created, but may not have its data: run the command again", v.Name)
		}
		return nil, err
	}
	op.VolumeID = v.ID
	switch {
	case c.WantsStructured():
	case s.path != "":
		c.Out.Line("Restored %q in volume %q from %s, backed up %s", s.path, v.Name, op.Backup, c.Out.Since(s.backup.At))
	default:
		c.Out.Line("Restored volume %q from %s: %s, backed up %s", v.Name, op.Backup, termfmt.Bytes(op.Bytes), c.Out.Since(s.backup.At))
	}
	return op, nil
}

// prepareTarget creates the volume like the original, unless it exists. nodes maps the original nodes to
// those of this restore, because a task's volumes must stay together.
func (s restoreStep) prepareTarget(c *cli.Context, client *api.Client, nodes map[cluster.ID]cluster.ID) (*cluster.Volume, error) {
	wanted := &cluster.Volume{Namespace: s.namespace, Name: s.name, Class: s.original.Class, RequestedCapabilities: s.original.Capabilities}
	switch {
	case s.target != nil && (s.target.State != cluster.VolumePending || !s.target.IsRestoreTarget()):
		if s.target.Share == nil {
			nodes[s.original.NodeID] = s.target.Holder()
		}
		return s.target.Volume, nil
	case s.target != nil: // an interrupted restore has left it pending
		wanted = &cluster.Volume{ID: s.target.ID, Namespace: s.namespace, Name: s.target.Name}
	case s.path == "":
		wanted.MarkRestoreTarget()
	}
	if wanted.Class == cluster.ClassReplicated {
		wanted.Class = cluster.ClassLocal
		c.Out.Warn("volume %q is restored without replicas: deploy its project, or add them with `cluster volume create -replicas`", s.name)
	}
	if wanted.Class == cluster.ClassLocal {
		wanted.NodeID = cmp.Or(nodes[s.original.NodeID], s.original.NodeID)
	}
	resp, err := client.CreateVolume(c.Ctx(), wanted)
	if err != nil {
		return nil, fmt.Errorf("%w: to restore elsewhere, create the volume first with `cluster volume create`", err)
	}
	if resp.Volume.Share == nil {
		nodes[s.original.NodeID] = resp.Volume.NodeID
	}
	return resp.Volume, nil
}
