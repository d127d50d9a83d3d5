// This file waits for a volume's first backup, which a node starts shortly after a policy is set.

package backupcmd

import (
	"fmt"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/cmd/internal/storedbackup"
	"github.com/cluster/cluster/cmd/internal/transfer"
	"github.com/cluster/cluster/server/api"
)

// dueMargin allows for a difference between the clocks of a node and this machine.
const dueMargin = time.Minute

// backupState is a volume, and what its node knows of its schedule.
type backupState struct {
	volume *cluster.Volume
	node   api.StoredBackups
}

// hasBackup also covers a backup that the servers have not recorded: the node then has the next one due
// in the future.
func (s backupState) hasBackup(now time.Time) bool {
	return s.volume.History().Newest != nil || s.node.Due.After(now.Add(dueMargin))
}

// progress is done when the volume has a backup, or none is to be expected.
func (s backupState) progress(now time.Time) (status transfer.OperationStatus, _ error) {
	switch v := s.volume; {
	case s.hasBackup(now), s.node.Schedule == "", v.State != cluster.VolumeReady:
		status.Done = true
	case v.Backup != nil && v.Backup.Fault != "":
		return status, fmt.Errorf("test volume %q: its first backup has failed: %s: fix that, and run `cluster backup run %s`",
			v.Name, termfmt.OneLine(v.Backup.Fault), cli.ShellQuote(v.Name))
	case s.node.Due.IsZero() && !s.node.Operation.Running():
		status.Phase = "Waiting for the first backup of volume " + v.Name + " to start"
	default:
		status.Phase = "Writing the first backup of volume " + v.Name
	}
	if op := s.node.Operation; op.Running() { // a node reports no size for a backup that its schedule has started
		status.Copied.Bytes = op.Bytes
	}
	return status, nil
}

// awaitFirstBackup waits if the source's volume is scheduled for backups and has none yet. It updates the
// source, and reports whether the volume then has a backup.
func awaitFirstBackup(c *cli.Context, client *api.Client, source *storedbackup.Source) (bool, error) {
	if source.Volume.History().Newest != nil {
		return true, nil
	}
	id := source.Volume.ID
	read := func() (s backupState, err error) {
		if s.node, err = readNodeStatus(c, client, id); err != nil {
			return s, err
		}
		current, err := storedbackup.ReadSource(c, client, id)
		s.volume = current.Volume
		return s, err
	}
	state, err := read()
	if err != nil { // a node that does not respond writes no backup
		return false, c.Ctx().Err()
	}
	state, err = transfer.Follow(c, "copied", state, read, func(s backupState) (transfer.OperationStatus, error) {
		return s.progress(c.App.Now())
	})
	if err != nil {
		return false, err
	}
	source.Volume = state.volume
	return state.hasBackup(c.App.Now()), nil
}

// readNodeStatus returns what a volume's node knows of its backups without reading the destination.
func readNodeStatus(c *cli.Context, client *api.Client, volume cluster.ID) (stored api.StoredBackups, err error) {
	q := api.Query{Params: map[string][]string{"list": {"false"}}}
	_, err = client.Get(c.Ctx(), api.StoredBackupsList.URL(volume.String()), q, &stored)
	return stored, err
}
