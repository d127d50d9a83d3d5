// This file implements `cluster volume backups`, and `backup -stored`.

package volumecmd

import (
	"errors"
	"fmt"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/server/api"
)

func volumeBackups(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "backups", Short: "list a volume's stored backups", Args: "VOLUME", MinArgs: 1, MaxArgs: 1,
		Long: "The list includes the backups from before moves and restores, and does not need the volume's node.\n" +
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

// storedBackups lists the volume's backups, and fails if it has no readable destination.
func storedBackups(c *cli.Context, client *api.Client, v *cluster.Volume) (*api.StoredBackups, error) {
	stored, err := client.VolumeBackups(c.Ctx(), v.ID)
	switch {
	case err != nil:
		return nil, err
	case stored.ListError != "":
		return nil, fmt.Errorf("list backups of volume %q: %s", v.Name, stored.ListError)
	case stored.Destination == "":
		return nil, fmt.Errorf("list backups of volume %q: it has no backup destination: "+
			"give it a policy with `cluster backup policy set`", v.Name)
	}
	for _, warning := range stored.Warnings {
		c.Out.Warn("some backups may be missing from the list: %s", termfmt.Printable(warning))
	}
	return stored, nil
}

// backUpOnNode implements `volume backup -stored`.
func backUpOnNode(c *cli.Context) error {
	if c.NArg() > 1 || c.IsSet("recipient") || c.IsSet("recipients-file") {
		return errors.New("back up volume: with -stored, the volume's backup policy sets the destination and the recipients: specify only the volume")
	}
	client, v, err := findVolume(c, c.Args().First())
	if err != nil {
		return err
	}
	warnUnpausedWriters(c, v)
	op, err := client.StartStoredBackup(c.Ctx(), v.ID, c.Duration("max-pause"))
	if err == nil {
		op, err = followStored(c, client, v, op, "copied")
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

// followStored waits until a stored backup or restore has finished, and returns its error, if any.
func followStored(c *cli.Context, client *api.Client, v *cluster.Volume, started *api.VolumeOperation,
	label string) (*api.VolumeOperation, error) {
	read := func() (*api.VolumeOperation, error) {
		if started.VolumeID.IsZero() { // the volume's node runs it, not the leader
			return client.VolumeOperation(c.Ctx(), v.ID)
		}
		return client.VolumeRecovery(c.Ctx(), v.Namespace, v.ID)
	}
	return follow(c, label, started, read, func(op *api.VolumeOperation) (status operationStatus, _ error) {
		if op == nil || !op.Started.Equal(started.Started) {
			return status, errors.New("the result is unknown, because an agent has restarted, the leader has changed, " +
				"or another operation has begun: run the command again")
		}
		status.done, status.continues = !op.Running(), "the operation continues in the background, unless it has failed"
		status.copied = cluster.VolumeProgress{Bytes: op.Bytes, Doing: map[bool]string{true: "verifying"}[op.Verifying]}
		return status, op.Err()
	})
}
