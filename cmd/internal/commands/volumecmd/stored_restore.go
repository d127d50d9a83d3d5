// This file implements `cluster volume restore -stored`, for which the cluster reads the backup.

package volumecmd

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/server/api"
)

func restoreStored(c *cli.Context) error {
	ids, err := identities(c, "")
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
			"specify the backup's location, without -stored", cli.TruncateInput(c.Args().First()))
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
		_, err = promptIdentity(c, &ids)
	}
	if err != nil {
		return err
	}
	req.Identity, req.Replace = ids.Export(), c.Bool("replace")
	op, err := storedOperation{
		restores: b.Name,
		request: func() (*api.VolumeOperation, error) {
			if b.Location != "" {
				return client.RecoverVolume(c.Ctx(), target.ID, req)
			}
			return client.RestoreStoredBackup(c.Ctx(), target.ID, b.Name, req.StoredBackupRestoreRequest)
		},
		latest: func() (*api.VolumeOperation, error) {
			if b.Location != "" {
				return client.VolumeRecovery(c.Ctx(), target.Namespace, target.ID)
			}
			return client.VolumeOperation(c.Ctx(), target.ID)
		},
	}.run(c, "read")
	if err != nil {
		return withIdentityHint(err)
	}
	return printRestored(c, client, target.Volume, b, op)
}

// chooseStoredBackup returns the named backup, or else the newest. It does not silently fall back to
// an older one than the servers have recorded.
func chooseStoredBackup(c *cli.Context, client *api.Client, v *api.VolumeView) (b api.StoredBackup, err error) {
	if v.NodeLost && v.Restore == nil {
		return b, errors.New("restore volume: the servers are too old for -lost with -stored: specify the backup's location instead")
	}
	stored, err := storedBackups(c, client, v.Volume)
	if err != nil {
		return b, err
	}
	if name := c.Args().Get(1); name != "" {
		if i := slices.IndexFunc(stored.Backups, func(b api.StoredBackup) bool { return b.Name == name }); i >= 0 {
			return stored.Backups[i], nil
		}
		return b, cluster.Errorf(cluster.CodeNotFound, "volume %q has no stored backup %.200q: `cluster volume backups` lists them", v.Name, name)
	}
	if len(stored.Backups) == 0 {
		return b, cluster.Errorf(cluster.CodeNotFound, "restore volume %q: %s has no backup of it", v.Name, stored.Destination)
	}
	b = stored.Backups[0]
	newest := v.History().Newest
	if isFromTheFuture(c, b.At) && len(stored.Backups) > 1 { // the dates do not tell the order
		i := slices.IndexFunc(stored.Backups, func(b api.StoredBackup) bool { return newest != nil && path.Base(newest.Place) == b.Name })
		if i < 0 {
			return b, fmt.Errorf("restore volume %q: %w", v.Name, errFutureBackup(b.Name))
		}
		return stored.Backups[i], nil
	}
	if newest != nil && time.Unix(0, newest.At).Unix() > b.At.Unix() {
		return b, fmt.Errorf("restore volume %q: no node finds its newest backup, %s, so nothing was changed: "+
			"to restore the one made %s, add its name, %s", v.Name, newest.Place, c.Out.Since(b.At), b.Name)
	}
	return b, nil
}

func printRestored(c *cli.Context, client *api.Client, v *cluster.Volume, b api.StoredBackup, op *api.VolumeOperation) error {
	for _, warning := range []string{op.JobWarning, op.Warning} {
		if warning != "" {
			c.Out.Warn("%s", termfmt.Printable(warning))
		}
	}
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
