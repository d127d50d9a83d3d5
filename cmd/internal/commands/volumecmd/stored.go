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
	op, err := storedOperation{
		request: func() (*api.VolumeOperation, error) {
			return client.StartStoredBackup(c.Ctx(), v.ID, c.Duration("max-pause"))
		},
		latest: func() (*api.VolumeOperation, error) { return client.VolumeOperation(c.Ctx(), v.ID) },
	}.run(c, "copied")
	if err != nil {
		return err
	}
	if c.WantsStructured() {
		return c.PrintStructured(op)
	}
	c.Out.Line("Node %s saved and verified %s: %s", resolve.NodeName(c, client, v.Holder()), op.Backup, termfmt.Bytes(op.Bytes))
	return nil
}

// storedOperation is a stored backup or restore.
type storedOperation struct {
	restores string // the name of the backup to restore; "" to make one
	request  func() (*api.VolumeOperation, error)
	latest   func() (*api.VolumeOperation, error) // from the agent that runs it: the volume's node, or the leader
}

// start sends the request once. If the response is lost, it looks for the operation.
func (o storedOperation) start(c *cli.Context) (*api.VolumeOperation, error) {
	before, readErr := o.latest()
	op, err := o.request()
	if !cli.IsTransient(err) {
		return op, err
	}
	if readErr == nil {
		op, readErr = cli.RetryUnavailable(c.Ctx(), o.latest)
	}
	switch {
	case readErr != nil:
		c.Out.Warn("if the operation has started, it continues in the background")
	case op == nil || before != nil && op.Started.Equal(before.Started):
	case op.Restore && op.Backup == o.restores, !op.Restore && o.restores == "":
		return op, nil
	}
	return nil, err
}

// run starts the operation, waits until it has finished, and returns its error, if any.
func (o storedOperation) run(c *cli.Context, label string) (*api.VolumeOperation, error) {
	started, err := o.start(c)
	if err != nil {
		return nil, err
	}
	return follow(c, label, started, o.latest, func(op *api.VolumeOperation) (status operationStatus, _ error) {
		if op == nil || !op.Started.Equal(started.Started) {
			return status, errors.New("the result is unknown, because an agent has restarted, the leader has changed, " +
				"or another operation has begun: run the command again")
		}
		status.done, status.continues = !op.Running(), "the operation continues in the background, unless it has failed"
		status.copied = cluster.VolumeProgress{Bytes: op.Bytes, Doing: map[bool]string{true: "verifying"}[op.Verifying]}
		return status, op.Err()
	})
}
