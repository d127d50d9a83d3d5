// This file implements `cluster volume restore -lost`, for volumes whose node or disk has failed.

package volumecmd

import (
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/cluster/cluster/agent/archive"
	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/cli/specfile"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/cmd/internal/transfer"
	"github.com/cluster/cluster/server/api"
)

// withLostFlag returns the current command line with -lost.
func withLostFlag(c *cli.Context, v *cluster.Volume) string {
	line := "cluster volume restore -lost"
	if c.Bool("stored") {
		line += " -stored"
	}
	if v.Namespace != cluster.DefaultNamespace {
		line += " -namespace=" + cli.ShellQuote(v.Namespace)
	}
	for _, arg := range c.Args().Slice() {
		line += " " + cli.ShellQuote(arg)
	}
	return line
}

func restoreAdvice(c *cli.Context, client *api.Client, v *api.VolumeView) cluster.RestoreAdvice {
	return v.RestoreAdvice(resolve.NodeName(c, client, v.Holder()), c.App.Now())
}

// showLostVolume explains why a volume is lost, and how to restore it.
func showLostVolume(c *cli.Context, client *api.Client, v *api.VolumeView) {
	advice := restoreAdvice(c, client, v)
	returns := "the node returns with its disk"
	if v.Share != nil {
		returns = "the share returns: tasks then continue or start"
	}
	c.Out.Line("\nThe volume is unavailable: %s. No data is lost if %s.", termfmt.Printable(advice.Cause), returns)
	for _, detail := range advice.Details {
		c.Out.Line("  - %s", termfmt.Printable(detail))
	}
	c.Out.Line("This command %s:", termfmt.Printable(advice.Text))
	c.Out.Line("  %s", termfmt.Printable(advice.Command))
}

// restoreTarget returns the volume that `volume restore` writes to, or nil if it must be created.
func restoreTarget(c *cli.Context, client *api.Client) (*api.VolumeView, error) {
	input, lost := c.Args().First(), c.Bool("lost")
	if lost && c.Bool("replace") {
		return nil, errors.New("restore volume: -lost cannot be combined with -replace: -lost never overwrites the data of a node that has returned")
	}
	var v *api.VolumeView
	id, err := resolve.VolumeID(c, client, input)
	if err == nil {
		v, _, err = client.Volume(c.Ctx(), id, api.Query{})
	}
	if err == nil && lost && v.Share != nil {
		v, err = checkShareLost(c, client, v)
	}
	switch {
	case cluster.CodeOf(err) == cluster.CodeNotFound && lost:
		return nil, fmt.Errorf("restore volume %q: there is no such volume to abandon: run the command with the volume's name and without -lost", cli.TruncateInput(input))
	case cluster.CodeOf(err) == cluster.CodeNotFound:
		return nil, nil
	case err != nil:
		return nil, err
	case c.String("class") != "" && lost:
		return nil, fmt.Errorf("restore volume %q: -lost cannot be combined with -class: move the restored volume with `cluster volume move -class`", v.Name)
	case c.String("class") != "" && c.String("class") != v.StorageClass():
		return nil, fmt.Errorf("restore volume %q: it exists in another class: move it with `cluster volume move -class`, or omit -class", v.Name)
	case c.IsSet("capacity") && !v.IsRestoreTarget():
		return nil, fmt.Errorf("restore volume %q: it exists: change its capacity with `cluster volume create`, or omit -capacity", v.Name)
	case v.Share != nil && v.NodeLost && !lost:
		return nil, fmt.Errorf("restore volume %q: %s: wait for the share, or replace the volume with a local one with `%s`",
			v.Name, restoreAdvice(c, client, v).Cause, withLostFlag(c, v.Volume))
	case v.Share != nil && !v.NodeLost && lost:
		return nil, fmt.Errorf("restore volume %q: its nodes have not yet reported that the share is lost: try again", v.Name)
	case v.NodeLost && !lost:
		return nil, fmt.Errorf("restore volume %q: %s: wait for the node, or abandon its data with `%s`",
			v.Name, restoreAdvice(c, client, v).Cause, withLostFlag(c, v.Volume))
	case !v.NodeLost && lost && !v.IsRestoreTarget(): // otherwise this may repeat an interrupted restore
		return nil, fmt.Errorf("restore volume %q: the volume is not lost, so nothing was changed: its node %s is up, or the leader is too old for -lost",
			v.Name, resolve.NodeName(c, client, v.Holder()))
	}
	return v, nil
}

// checkShareLost has nodes try the share, and returns the volume as that has left it.
func checkShareLost(c *cli.Context, client *api.Client, v *api.VolumeView) (*api.VolumeView, error) {
	results, err := client.CheckVolume(c.Ctx(), v.ID)
	if err != nil {
		return nil, err
	}
	for _, result := range results {
		if result.Error == "" {
			return nil, fmt.Errorf("restore volume %q: node %s reaches its data, so nothing was changed: "+
				"drain the nodes that do not, and reboot them if they keep a claim", v.Name, result.Node)
		}
	}
	v, _, err = client.Volume(c.Ctx(), v.ID, api.Query{})
	return v, err
}

// replaceLostVolume asks for confirmation, verifies the backup, and then has the servers replace the
// volume with one that waits for the backup. The node may only be partitioned, so a backup that
// cannot be read must not cost its data. It consumes from, and returns a new reader of the backup.
func replaceLostVolume(c *cli.Context, client *api.Client, v *cluster.Volume, from io.Reader, backup string, ids archive.Identities) (_ *cluster.Volume, reopened io.ReadCloser, err error) {
	node, err := confirmReplacement(c, client, v, backup)
	if err != nil {
		return nil, nil, err
	}
	if isStream(c.Args().Get(1)) {
		reopened, err = spoolBackup(c, from)
	} else {
		err = verifyBackupFile(c, client, backup, ids)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("restore volume %q: nothing was changed: %s: %w", v.Name, backup, err)
	}
	resp, err := client.ReplaceVolume(c.Ctx(), v.ID, node)
	if err != nil {
		if reopened != nil {
			reopened.Close()
		}
		return nil, nil, err
	}
	specfile.PrintWarnings(c, resp.Warnings)
	if reopened == nil {
		if reopened, _, err = openBackup(c, client, backup, v, ids); err != nil {
			return nil, nil, fmt.Errorf("%w; %s", err, retryRestoreHint(resp.Volume))
		}
	}
	return resp.Volume, reopened, nil
}

// verifyBackupFile opens the backup again, because a download may time out during the confirmation.
func verifyBackupFile(c *cli.Context, client *api.Client, backup string, ids archive.Identities) error {
	from, _, err := openBackup(c, client, backup, nil, ids)
	if err != nil {
		return err
	}
	defer from.Close()
	return verifyBackup(c, from)
}

// verifyBackup reads a backup to its end.
func verifyBackup(c *cli.Context, from io.Reader) (err error) {
	progress := transfer.NewProgressBar(c, "verified")
	defer progress.Clear()
	if _, err = volume.Verify(c.Ctx(), progress.Reader(from)); err == nil {
		_, err = io.Copy(io.Discard, from) // the compressed file's checksum comes last
	}
	return err
}

// oldAgentWarning returns a warning if the node's agent does not handle old copies, and ""
// otherwise. An agent that handles them reports its volumes. node is nil if it cannot be read.
func oldAgentWarning(node *cluster.Node, v *cluster.Volume) string {
	const consequence = "when it returns, it may start the old tasks on its copy of volume %q until it reaches a server, " +
		"and `cluster volume list` does not show that copy. Upgrade the node's binary before its agent starts again"
	switch {
	case node == nil:
		return fmt.Sprintf("cannot check the version of node %s. If it runs an older version, then "+consequence, v.Holder().Short(), v.Name)
	case !slices.ContainsFunc(node.VolumeCopies(), func(c cluster.VolumeCopy) bool { return c.ID == v.ID }):
		return fmt.Sprintf("node %s runs an older version: "+consequence, node.Name, v.Name)
	}
	return ""
}

// confirmReplacement returns the node that the user has chosen for the replacement, or zero.
func confirmReplacement(c *cli.Context, client *api.Client, v *cluster.Volume, backup string) (node cluster.ID, err error) {
	if input := c.String("node"); input != "" {
		if node, err = resolve.NodeID(c, client, input); err != nil {
			return node, err
		}
	}
	return node, confirmLostVolume(c, client, v, backup)
}

func confirmLostVolume(c *cli.Context, client *api.Client, v *cluster.Volume, backup string) error {
	holder, _, err := client.Node(c.Ctx(), v.Holder(), api.Query{})
	if err != nil { // the node was removed, or the token cannot read nodes
		holder = nil
	}
	onReturn := " If the node returns, it stops those tasks and keeps its data as an old copy."
	if warning := oldAgentWarning(holder, v); warning != "" && v.Share == nil {
		c.Out.Warn("%s", warning)
		onReturn = ""
	}
	if c.Bool("yes") {
		return nil
	}
	if v.Backup != nil && v.Backup.Place == backup {
		backup += ", made " + c.Out.Ago(v.Backup.At)
	}
	node := resolve.NodeName(c, client, v.Holder())
	risk := fmt.Sprintf("node %s may only be partitioned, and its tasks may still write to volume %q", node, v.Name)
	if v.Share != nil {
		risk = fmt.Sprintf("node %s cannot reach the share of volume %q, but its data may be intact", node, v.Name)
		onReturn = " The restored volume is local, and the files in the share stay there."
	} else if failure := v.Failure(holder); failure != nil && holder.Alive() {
		risk = fmt.Sprintf("on node %s, %s, but the data of volume %q may be intact", node, failure, v.Name)
		onReturn = " If the disk recovers, the node keeps that data as an old copy."
	}
	c.Out.Warn("%s. All writes since the backup (%s) are lost.%s", termfmt.Printable(risk), termfmt.Printable(backup), onReturn)
	if _, terminal := c.App.Terminal(); !terminal || c.Args().Get(1) == "-" {
		return fmt.Errorf("restore volume %q: cannot ask for confirmation without a terminal, so nothing was changed: add -yes to confirm", v.Name)
	}
	if !c.Confirm(fmt.Sprintf("Abandon volume %q %s and restore it from the backup?", v.Name, placeOf(c, client, v))) {
		return fmt.Errorf("restore volume %q: canceled, nothing was changed", v.Name)
	}
	return nil
}
