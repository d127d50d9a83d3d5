// This file implements `cluster backup run`.

package backupcmd

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"time"

	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/storedbackup"
	"github.com/cluster/cluster/server/api"
)

func backupRun(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "run", Short: "back up a volume or a project now", Args: "VOLUME|PROJECT", MinArgs: 1, MaxArgs: 1,
		Long: "Each volume's node writes the backup to the destination of the volume's policy. A backup that has\n" +
			"started continues if the command is interrupted. Of a project, the volumes without a destination\n" +
			"are skipped with a warning.",
		Example: "cluster backup run shop_data\ncluster backup run shop",
		Flags:   []cli.Flag{storedbackup.MaxPauseFlag(), cli.JSONFlag(), cli.TemplateFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			selected, err := selectVolumes(c, client)
			if err != nil {
				return err
			}
			if selected.project != "" {
				return backUpProject(c, client, selected)
			}
			v := selected.sources[0].Volume
			if v == nil {
				return fmt.Errorf("back up %q: namespace %q has no such volume or project: `cluster backup list` shows them",
					cli.TruncateInput(c.Args().First()), selected.sources[0].Namespace)
			}
			op, err := storedbackup.BackUp(c, client, v)
			if err != nil || !c.WantsStructured() {
				return err
			}
			return c.PrintStructured(op)
		},
	})
}

// backUpProject continues after a failure, so that one volume does not cost the others their backups.
func backUpProject(c *cli.Context, client *api.Client, selected selection) error {
	var done []*api.VolumeOperation
	var failures []error
	var started time.Time // of the first backup
	for _, source := range selected.sources {
		if source.Volume == nil {
			continue
		}
		op, err := backUpMember(c, client, source, started)
		switch {
		case c.Ctx().Err() != nil:
			return cmp.Or(err, c.Ctx().Err())
		case err != nil:
			failures = append(failures, fmt.Errorf("volume %q: %w", source.Name, err))
		case op != nil:
			op.VolumeID = source.Volume.ID
			done, started = append(done, op), cmp.Or(started, op.Started)
		}
	}
	switch {
	case len(failures) > 0:
		return fmt.Errorf("back up project %q: %w", selected.project, errors.Join(failures...))
	case len(done) == 0:
		return fmt.Errorf("back up project %q: none of its volumes exists and has a backup destination: "+
			"set one with `cluster backup policy set`", selected.project)
	case c.WantsStructured():
		return c.PrintStructured(done)
	}
	return nil
}

// backUpMember returns nil for a volume without a destination. A node backs up the volumes of a task group
// together, so the volume may have a backup from after started.
func backUpMember(c *cli.Context, client *api.Client, source storedbackup.Source, started time.Time) (*api.VolumeOperation, error) {
	source, err := storedbackup.ReadSource(c, client, source.Volume.ID)
	if err != nil {
		return nil, err
	}
	if b := source.Volume.Backup; b != nil && !started.IsZero() && b.At >= started.UnixNano() &&
		!storedbackup.IsFromTheFuture(time.Unix(0, b.At), started) {
		at := time.Unix(0, b.At)
		op := &api.VolumeOperation{Backup: path.Base(b.Place), Started: at, Finished: at, Bytes: b.Bytes}
		if newest := source.Volume.History().Newest; newest != nil && newest.At == b.At {
			op.Pause = newest.Pause
		}
		storedbackup.PrintSaved(c, client, source.Volume, op)
		return op, nil
	}
	if stored, err := readNodeStatus(c, client, source.Volume.ID); err == nil && stored.Destination == "" && stored.ListError == "" {
		c.Out.Warn("volume %q is not backed up, because it has no backup destination", source.Name)
		return nil, nil
	}
	return storedbackup.BackUp(c, client, source.Volume)
}
