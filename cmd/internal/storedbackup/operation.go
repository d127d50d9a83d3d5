// This file starts a backup or restore in the cluster, and waits for it.

package storedbackup

import (
	"errors"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/agekeys"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/cmd/internal/transfer"
	"github.com/cluster/cluster/internal/storage/resticspec"
	"github.com/cluster/cluster/internal/storage/volumestatus"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

// WarnUnpausedWriters warns if other nodes write to a shared volume while its node backs it up.
func WarnUnpausedWriters(c *cli.Context, v *cluster.Volume) {
	if v.Sharing == nil {
		return
	}
	var others []string
	for _, claim := range v.Sharing.Claims {
		if claim.Mode == cluster.ClaimMultiNode && claim.NodeID != v.NodeID {
			others = append(others, claim.NodeName)
		}
	}
	if len(others) > 0 {
		c.Out.Warn("a backup pauses the writers on only one node, and those on %s keep running: for a consistent backup, stop their jobs", strings.Join(others, ", "))
	}
}

// MaxPauseFlag returns -max-pause.
func MaxPauseFlag() cli.Flag {
	return &cli.DurationFlag{Name: "max-pause", Usage: "fail instead of pausing tasks for longer than `DURATION`",
		DefaultText: "30s if the node has no space for a copy"}
}

// BackUp has the volume's node back it up, and reports that unless the output is structured.
func BackUp(c *cli.Context, client *api.Client, v *cluster.Volume) (*api.VolumeOperation, error) {
	WarnUnpausedWriters(c, v)
	op, err := operation{
		request: func() (*api.VolumeOperation, error) {
			return client.StartStoredBackup(c.Ctx(), v.ID, c.Duration("max-pause"))
		},
		latest: func() (*api.VolumeOperation, error) { return client.VolumeOperation(c.Ctx(), v.ID) },
	}.run(c, "copied")
	if err == nil {
		PrintSaved(c, client, v, op)
	}
	return op, err
}

// PrintSaved reports a finished backup, unless the output is structured.
func PrintSaved(c *cli.Context, client *api.Client, v *cluster.Volume, op *api.VolumeOperation) {
	if op.Warning != "" {
		c.Out.Warn("%s", termfmt.Printable(op.Warning))
	}
	if op.Pause > volumestatus.LongPause {
		c.Out.Warn("the backup has paused tasks for %s. %s", op.Pause, volumestatus.PauseAdvice)
	}
	done := "saved and verified"
	if strings.HasSuffix(op.Backup, resticspec.BackupSuffix) { // restic does not read it back
		done = "saved"
	}
	if !c.WantsStructured() {
		c.Out.Line("Node %s %s %s: %s%s", resolve.NodeName(c, client, v.Holder()), done, op.Backup, termfmt.Bytes(op.Bytes),
			volumestatus.DescribePause(op.Pause))
	}
}

// Restore restores a listed backup into v, and prints the warnings. The leader relays the data, unless v's
// node can read it by itself.
func Restore(c *cli.Context, client *api.Client, v *cluster.Volume, b api.StoredBackup, req api.VolumeRecoverRequest) (*api.VolumeOperation, error) {
	o := operation{
		restores: b.Name,
		request:  func() (*api.VolumeOperation, error) { return client.RecoverVolume(c.Ctx(), v.ID, req) },
		latest:   func() (*api.VolumeOperation, error) { return client.VolumeRecovery(c.Ctx(), v.Namespace, v.ID) },
	}
	if b.Location == "" && req.From == nil && req.Path == "" {
		o.request = func() (*api.VolumeOperation, error) {
			return client.RestoreStoredBackup(c.Ctx(), v.ID, b.Name, req.StoredBackupRestoreRequest)
		}
		o.latest = func() (*api.VolumeOperation, error) { return client.VolumeOperation(c.Ctx(), v.ID) }
	}
	op, err := o.run(c, "read")
	if err != nil {
		return nil, agekeys.WithIdentityHint(err)
	}
	for _, warning := range []string{op.JobWarning, op.Warning} {
		if warning != "" {
			c.Out.Warn("%s", termfmt.Printable(warning))
		}
	}
	return op, nil
}

// operation is a stored backup or restore.
type operation struct {
	restores string // the name of the backup to restore; "" to make one
	request  func() (*api.VolumeOperation, error)
	latest   func() (*api.VolumeOperation, error) // from the agent that runs it: the volume's node, or the leader
}

// start sends the request once. If the response is lost, it looks for the operation.
func (o operation) start(c *cli.Context) (*api.VolumeOperation, error) {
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

// run starts the operation after any current backup, waits until it has finished, and returns its error, if any.
func (o operation) run(c *cli.Context, label string) (*api.VolumeOperation, error) {
	started, err := o.start(c)
	for first := true; cluster.ReasonOf(err) == cluster.ErrorBackupInProgress; first = false {
		if first {
			c.Out.Warn("waiting for the volume's current backup to finish")
		}
		if !timeutil.Sleep(c.Ctx(), time.Second) {
			return nil, err
		}
		started, err = o.start(c)
	}
	if err != nil {
		return nil, err
	}
	return transfer.Follow(c, label, started, o.latest, func(op *api.VolumeOperation) (status transfer.OperationStatus, _ error) {
		if op == nil || !op.Started.Equal(started.Started) {
			return status, errors.New("the result is unknown, because an agent has restarted, the leader has changed, " +
				"or another operation has begun: run the command again")
		}
		status.Done, status.Continues = !op.Running(), "the operation continues in the background, unless it has failed"
		status.Copied = cluster.VolumeProgress{Bytes: op.Bytes, Doing: map[bool]string{true: "verifying"}[op.Verifying]}
		return status, op.Err()
	})
}
