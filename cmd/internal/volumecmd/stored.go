// This file implements `cluster volume backups`, and the -stored flag of `backup` and `restore`.

package volumecmd

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/resolve"
	"github.com/cluster/cluster/cmd/internal/termfmt"
	"github.com/cluster/cluster/cmd/internal/transfer"
	"github.com/cluster/cluster/server/api"
)

func volumeBackups(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "backups", Short: "list a volume's backups in its node's destination", Args: "VOLUME", MinArgs: 1, MaxArgs: 1,
		Long: "The destination is that of the backup block in the configuration of the volume's node.\n" +
			"`cluster volume backup -stored` adds a backup, and `cluster volume restore -stored` restores one.",
		Example: "cluster volume backups postgres",
		Flags:   []cli.Flag{cli.JSONFlag(), cli.TemplateFlag()},
		Run: func(c *cli.Context) error {
			client, v, err := findVolume(c, c.Args().First())
			if err != nil {
				return err
			}
			stored, err := storedBackups(c, client, v)
			if err != nil {
				return err
			}
			if c.WantsStructured() {
				return c.PrintStructured(stored)
			}
			list := []cli.Pair{{Key: "Destination", Value: stored.Destination}, {Key: "Schedule", Value: stored.Schedule}}
			if !stored.Due.IsZero() {
				list = append(list, cli.Pair{Key: "Next Backup", Value: c.Out.Timestamp(stored.Due.UnixNano())})
			}
			c.Out.Pairs(append(list, cli.Pair{Key: "Encrypted To", Value: strings.Join(stored.Recipients, ", ")}))
			c.Out.Heading("Backups")
			if len(stored.Backups) == 0 {
				c.Out.Line("No backups")
				return nil
			}
			rows := [][]string{{"Name", "Created", "Encrypted"}}
			for _, b := range stored.Backups {
				rows = append(rows, []string{b.Name, c.Out.Ago(b.At.UnixNano()), fmt.Sprint(b.Encrypted)})
			}
			c.Out.Table(rows)
			return nil
		},
	})
}

// storedBackups lists the volume's backups, and fails if its node has no readable destination.
func storedBackups(c *cli.Context, client *api.Client, v *cluster.Volume) (*api.StoredBackups, error) {
	stored, err := client.StoredBackups(c.Ctx(), v.ID)
	switch {
	case err != nil:
		return nil, err
	case stored.Destination == "":
		return nil, fmt.Errorf("list backups of volume %q: node %s has no backup destination: add client { backup { to = … } } to its configuration", v.Name, resolve.NodeName(c, client, v.Holder()))
	case stored.ListError != "":
		return nil, fmt.Errorf("node %s: %s", resolve.NodeName(c, client, v.Holder()), stored.ListError)
	}
	return stored, nil
}

// backUpOnNode implements `volume backup -stored`.
func backUpOnNode(c *cli.Context) error {
	if c.NArg() > 1 || c.IsSet("recipient") || c.IsSet("recipients-file") {
		return errors.New("back up volume: with -stored, the node's configuration sets the destination and the recipients: specify only the volume")
	}
	client, v, err := findVolume(c, c.Args().First())
	if err != nil {
		return err
	}
	op, err := client.CreateStoredBackup(c.Ctx(), v.ID)
	if err == nil {
		op, err = awaitVolumeOperation(c, client, v, op, "copied")
	}
	if err != nil {
		return err
	}
	if c.WantsStructured() {
		return c.PrintStructured(op)
	}
	c.Out.Line("Node %s saved and verified %s: %s", resolve.NodeName(c, client, v.Holder()), op.Backup, termfmt.Bytes(op.Bytes))
	return nil
}

// restoreOnNode implements `volume restore -stored`.
func restoreOnNode(c *cli.Context) error {
	if c.Bool("lost") || c.IsSet("node") {
		return errors.New("restore volume: -stored restores an existing volume on its own node: omit -lost and -node, or specify the backup's path without -stored")
	}
	ids, err := identities(c, "")
	if err != nil {
		return err
	}
	client, v, err := findVolume(c, c.Args().First())
	if err != nil {
		return err
	}
	name := c.Args().Get(1)
	if name == "" {
		stored, err := storedBackups(c, client, v)
		if err != nil {
			return err
		}
		if len(stored.Backups) == 0 {
			return cluster.Errorf(cluster.CodeNotFound, "restore volume %q: %s has no backup of it", v.Name, stored.Destination)
		}
		name = stored.Backups[0].Name
	}
	op, err := client.RestoreStoredBackup(c.Ctx(), v.ID, name, api.StoredBackupRestoreRequest{Identity: ids.Export(), Replace: c.Bool("replace")})
	if err == nil {
		op, err = awaitVolumeOperation(c, client, v, op, "restored")
	}
	if err != nil {
		return withIdentityHint(err)
	}
	if op.Warning != "" {
		c.Out.Warn("%s", termfmt.Printable(op.Warning))
	}
	if c.WantsStructured() {
		return c.PrintStructured(op)
	}
	c.Out.Line("Restored volume %q on node %s from %s: %s", v.Name, resolve.NodeName(c, client, v.Holder()), op.Backup, termfmt.Bytes(op.Bytes))
	return nil
}

// awaitVolumeOperation polls an operation until it has finished, and returns its error, if any.
func awaitVolumeOperation(c *cli.Context, client *api.Client, v *cluster.Volume, op *api.VolumeOperation, label string) (*api.VolumeOperation, error) {
	progress := transfer.NewProgressBar(c, label)
	defer progress.Clear()
	for op.Running() {
		progress.Update(op.Bytes, "")
		select {
		case <-time.After(movePollInterval):
		case <-c.Ctx().Done():
		}
		now, err := client.VolumeOperation(c.Ctx(), v.ID)
		switch {
		case c.Ctx().Err() != nil:
			progress.Clear()
			c.Out.Warn("the node continues in the background")
			return nil, c.Ctx().Err()
		case err != nil:
			return nil, fmt.Errorf("wait for the node, which may still finish: %w", err)
		case now == nil || !now.Started.Equal(op.Started):
			return nil, errors.New("the result is unknown, because the node's agent has restarted or has begun another operation: run the command again")
		}
		op = now
	}
	if err := op.Err(); err != nil {
		return nil, err
	}
	return op, nil
}
