// This file implements `cluster volume backups`, and the -stored flag of `backup` and `restore`.

package cmd

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/termfmt"
	"github.com/cluster/cluster/server/api"
)

func (app *application) volumeBackups() *cli.Command {
	return app.newCommand(commandSpec{
		name: "backups", short: "list a volume's backups in its node's destination", args: "VOLUME", minArgs: 1, maxArgs: 1,
		long: "The destination is that of the backup block in the configuration of the volume's node.\n" +
			"`cluster volume backup -stored` adds a backup, and `cluster volume restore -stored` restores one.",
		example: "cluster volume backups postgres",
		flags:   []cli.Flag{jsonFlag(), templateFlag()},
		run: func(c *cmdContext) error {
			client, v, err := c.findVolume(c.Args().First())
			if err != nil {
				return err
			}
			stored, err := c.storedBackups(client, v)
			if err != nil {
				return err
			}
			if c.wantsStructured() {
				return c.printStructured(stored)
			}
			list := []pair{{"Destination", stored.Destination}, {"Schedule", stored.Schedule}}
			if !stored.Due.IsZero() {
				list = append(list, pair{"Next Backup", c.out.Timestamp(stored.Due.UnixNano())})
			}
			c.out.pairs(append(list, pair{"Encrypted To", strings.Join(stored.Recipients, ", ")}))
			c.out.Heading("Backups")
			if len(stored.Backups) == 0 {
				c.out.Line("No backups")
				return nil
			}
			rows := [][]string{{"Name", "Created", "Encrypted"}}
			for _, b := range stored.Backups {
				rows = append(rows, []string{b.Name, c.out.Ago(b.At.UnixNano()), fmt.Sprint(b.Encrypted)})
			}
			c.out.Table(rows)
			return nil
		},
	})
}

// storedBackups lists the volume's backups, and fails if its node has no readable destination.
func (c *cmdContext) storedBackups(client *api.Client, v *cluster.Volume) (*api.StoredBackups, error) {
	stored, err := client.StoredBackups(c.ctx(), v.ID)
	switch {
	case err != nil:
		return nil, err
	case stored.Destination == "":
		return nil, fmt.Errorf("list backups of volume %q: node %s has no backup destination: add client { backup { to = … } } to its configuration", v.Name, c.nodeName(client, v.Holder()))
	case stored.ListError != "":
		return nil, fmt.Errorf("node %s: %s", c.nodeName(client, v.Holder()), stored.ListError)
	}
	return stored, nil
}

// backUpOnNode implements `volume backup -stored`.
func (c *cmdContext) backUpOnNode() error {
	if c.NArg() > 1 || c.IsSet("recipient") || c.IsSet("recipients-file") {
		return errors.New("back up volume: with -stored, the node's configuration sets the destination and the recipients: specify only the volume")
	}
	client, v, err := c.findVolume(c.Args().First())
	if err != nil {
		return err
	}
	op, err := client.CreateStoredBackup(c.ctx(), v.ID)
	if err == nil {
		op, err = c.awaitVolumeOperation(client, v, op, "copied")
	}
	if err != nil {
		return err
	}
	if c.wantsStructured() {
		return c.printStructured(op)
	}
	c.out.Line("Node %s saved and verified %s: %s", c.nodeName(client, v.Holder()), op.Backup, termfmt.Bytes(op.Bytes))
	return nil
}

// restoreOnNode implements `volume restore -stored`.
func (c *cmdContext) restoreOnNode() error {
	if c.Bool("lost") || c.IsSet("node") {
		return errors.New("restore volume: -stored restores an existing volume on its own node: omit -lost and -node, or specify the backup's path without -stored")
	}
	ids, err := c.identities("")
	if err != nil {
		return err
	}
	client, v, err := c.findVolume(c.Args().First())
	if err != nil {
		return err
	}
	name := c.Args().Get(1)
	if name == "" {
		stored, err := c.storedBackups(client, v)
		if err != nil {
			return err
		}
		if len(stored.Backups) == 0 {
			return cluster.Errorf(cluster.CodeNotFound, "restore volume %q: %s has no backup of it", v.Name, stored.Destination)
		}
		name = stored.Backups[0].Name
	}
	op, err := client.RestoreStoredBackup(c.ctx(), v.ID, name, api.StoredBackupRestoreRequest{Identity: ids.Export(), Replace: c.Bool("replace")})
	if err == nil {
		op, err = c.awaitVolumeOperation(client, v, op, "restored")
	}
	if err != nil {
		return withIdentityHint(err)
	}
	if op.Warning != "" {
		c.out.Warn("%s", termfmt.Printable(op.Warning))
	}
	if c.wantsStructured() {
		return c.printStructured(op)
	}
	c.out.Line("Restored volume %q on node %s from %s: %s", v.Name, c.nodeName(client, v.Holder()), op.Backup, termfmt.Bytes(op.Bytes))
	return nil
}

// awaitVolumeOperation polls an operation until it has finished, and returns its error, if any.
func (c *cmdContext) awaitVolumeOperation(client *api.Client, v *cluster.Volume, op *api.VolumeOperation, label string) (*api.VolumeOperation, error) {
	progress := c.newProgressBar(label)
	defer progress.clear()
	for op.Running() {
		progress.update(op.Bytes, "")
		select {
		case <-time.After(movePollInterval):
		case <-c.ctx().Done():
		}
		now, err := client.VolumeOperation(c.ctx(), v.ID)
		switch {
		case c.ctx().Err() != nil:
			progress.clear()
			c.out.Warn("the node continues in the background")
			return nil, c.ctx().Err()
		case err != nil:
			return nil, fmt.Errorf("wait for the node, which may still finish: %w", err)
		case now == nil || !now.Started.Equal(op.Started):
			return nil, errors.New("the result is unknown, because the node's agent has restarted or has begun another operation: run the command again")
		}
		op = now
	}
	if op.Error != "" {
		return nil, errors.New(op.Error)
	}
	return op, nil
}
