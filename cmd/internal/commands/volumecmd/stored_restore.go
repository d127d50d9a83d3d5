// This file implements `cluster volume restore -stored`, for which the cluster reads the backup.

package volumecmd

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/agekeys"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/cmd/internal/storedbackup"
	"github.com/cluster/cluster/server/api"
)

func restoreStored(c *cli.Context) error {
	ids, err := agekeys.Identities(c, "")
	if err != nil {
		return err
	}
	client, err := c.Client()
	if err != nil {
		return err
	}
	target, err := restoreTarget(c, client)
	if err != nil {
		return err
	}
	if target == nil {
		return cluster.Errorf(cluster.CodeNotFound, "restore volume %q: it does not exist: "+
			"restore a deleted volume with `cluster backup restore`", cli.TruncateInput(c.Args().First()))
	}
	if !target.NodeLost {
		if c.Bool("lost") {
			c.Out.Warn("an earlier restore has replaced volume %q: if it is in use or not empty, that restore is complete", target.Name)
		}
		if target.Volume, err = resumeVolume(c, client, target.Volume); err != nil {
			return err
		}
	}
	b, err := chooseStoredBackup(c, client, target)
	if err != nil {
		return err
	}
	req := api.VolumeRecoverRequest{Backup: b.Name, Lost: target.NodeLost}
	if req.Lost {
		req.NodeID, err = confirmReplacement(c, client, target.Volume, b.Name+", made "+c.Out.Since(b.At))
	}
	if err == nil && b.Encrypted {
		_, err = agekeys.PromptIdentity(c, &ids)
	}
	if err != nil {
		return err
	}
	req.Identity, req.Replace = ids.Export(), c.Bool("replace")
	if b.Origin != "" {
		req.From = &api.BackupSource{Namespace: target.Namespace, Name: target.Name}
	}
	op, err := storedbackup.Restore(c, client, target.Volume, b, req)
	if err != nil {
		return err
	}
	return printRestored(c, client, target.Volume, b, op)
}

// chooseStoredBackup returns the named backup, or else the volume's own newest.
func chooseStoredBackup(c *cli.Context, client *api.Client, v *api.VolumeView) (b api.StoredBackup, err error) {
	if v.NodeLost && v.Restore == nil {
		return b, errors.New("restore volume: the servers are too old for -lost with -stored: specify the backup's location instead")
	}
	choice, source := storedbackup.Choice{Name: c.Args().Get(1)}, storedbackup.SourceOf(v.Volume)
	var stored *api.StoredBackups
	if choice.Name == "" || v.NodeLost {
		stored, err = storedbackup.ListOwn(c, client, v.Volume)
	} else {
		stored, err = storedbackup.List(c, client, source)
	}
	if err != nil {
		return b, err
	}
	if b, err = choice.Choose(source, stored.Backups, c.App.Now()); err != nil {
		return b, fmt.Errorf("restore volume %q: %w", v.Name, err)
	}
	return b, nil
}

func printRestored(c *cli.Context, client *api.Client, v *cluster.Volume, b api.StoredBackup, op *api.VolumeOperation) error {
	if c.WantsStructured() {
		return c.PrintStructured(op)
	}
	where := "on another node"
	if now, _, err := client.Volume(c.Ctx(), cmp.Or(op.VolumeID, v.ID), api.Query{}); err == nil {
		where = placeOf(c, client, now.Volume)
	}
	c.Out.Line("Restored volume %q %s from %s: %s, backed up %s", v.Name, where, op.Backup, termfmt.Bytes(op.Bytes), c.Out.Since(b.At))
	return nil
}
