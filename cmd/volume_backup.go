// This file implements `cluster volume backup`, `restore` and `move`.

package cmd

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/cluster/cluster/agent/archive"
	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/termfmt"
	"github.com/cluster/cluster/server/api"
	"github.com/urfave/cli/v2"
)

// bucketHelp explains how to configure S3 access.
const bucketHelp = "\n" +
	"S3 and S3-compatible stores are configured with AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY,\n" +
	"AWS_REGION and AWS_ENDPOINT_URL."

func (app *application) volumeBackup() *cli.Command {
	return app.newCommand(commandSpec{
		name: "backup", short: "back up a volume to a file or an S3 bucket", args: "VOLUME [FILE|DIR|s3://BUCKET/PREFIX|-]", minArgs: 1, maxArgs: 2,
		long: "Tasks keep running, and are paused only while the last changes are copied. If a task defines the\n" +
			"actions \"before-backup\" and \"after-backup\", they run before and after the copy, for example to\n" +
			"flush a database.\n\n" +
			"The backup is a tar archive, compressed if its name ends in .zst. It appears only after it has\n" +
			"been verified. - writes it to standard output.\n\n" +
			"With -recipient, it is encrypted with age, its name ends in .age, and a .sha256 file beside it\n" +
			"has its checksum. `age -d` and `tar` open it.\n" + bucketHelp,
		example: "cluster volume backup postgres\ncluster volume backup postgres /mnt/backup\ncluster volume backup postgres s3://backups/cluster/\ncluster volume backup -recipients-file keys.txt postgres /mnt/backup\ncluster volume backup -stored postgres\ncluster volume backup postgres - | ssh nas 'cat > postgres.tar'",
		flags:   append(recipientFlags(), &cli.BoolFlag{Name: "stored", Usage: "have the volume's node write the backup to its configured destination"}, jsonFlag(), templateFlag()),
		run: func(c *cmdContext) error {
			if c.Bool("stored") {
				return c.backUpOnNode()
			}
			recipients, err := c.recipients()
			if err != nil {
				return err
			}
			client, v, err := c.findVolume(c.Args().First())
			if err != nil {
				return err
			}
			if c.Args().Get(1) == "-" {
				return c.streamVolume(client, v, recipients)
			}
			location, name := c.splitBackupPath(c.Args().Get(1))
			if err := checkBackupName(location, name, len(recipients) > 0); err != nil {
				return fmt.Errorf("back up volume %q: %w", v.Name, err)
			}
			if name == "" {
				name = recipients.NameFor(v, c.app.now())
			}
			to, err := archive.Open(location, c.app.getenv)
			if err != nil {
				return err
			}
			defer to.Close()
			start := c.app.now()
			sum, err := to.SaveEncrypted(c.ctx(), name, recipients, func(w io.Writer) error { return c.readVolume(client, v, w) })
			if err != nil {
				return err
			}
			done := cluster.VolumeBackup{At: start.UnixNano(), Place: to.Location(name), Bytes: sum.Bytes}
			noted := done
			if path, err := filepath.Abs(done.Place); err == nil && !strings.HasPrefix(done.Place, "s3://") {
				noted.Place = path // `job why` prints it in a command that runs from any directory
			}
			hostname, _ := os.Hostname()                                                                                                                     // without it `job why` shows only the path
			if err := client.NoteVolumeBackupOn(c.ctx(), v.ID, noted, hostname, recipients...); err != nil && cluster.CodeOf(err) != cluster.CodeForbidden { // a read-only token cannot record it
				c.out.Warn("the backup was saved but could not be recorded, so `cluster volume status` does not show it: %v", err)
			}
			if c.wantsStructured() {
				return c.printStructured(done)
			}
			c.out.Line("Saved and verified %s: %s in %s", done.Place, termfmt.Bytes(sum.Bytes), termfmt.Plural(sum.Files-1, "file"))
			return nil
		},
	})
}

// findVolume returns an API client and the volume with the given name or ID prefix.
func (c *cmdContext) findVolume(input string) (*api.Client, *cluster.Volume, error) {
	client, err := c.client()
	if err != nil {
		return nil, nil, err
	}
	id, err := c.resolveVolumeID(client, input)
	if err != nil {
		return client, nil, err
	}
	v, _, err := client.Volume(c.ctx(), id, api.Query{})
	if err != nil {
		return client, nil, err
	}
	return client, v.Volume, nil
}

// readVolume writes the volume's content as an archive, with a progress bar on a terminal.
func (c *cmdContext) readVolume(client *api.Client, v *cluster.Volume, to io.Writer) error {
	from, err := client.VolumeData(c.ctx(), v.ID)
	if err != nil {
		return err
	}
	defer from.Close()
	shown := c.newProgressBar("copied")
	defer shown.clear()
	if _, err := io.Copy(to, shown.reader(volume.WatchFailure(from))); err != nil {
		if errors.Is(err, io.ErrUnexpectedEOF) {
			return fmt.Errorf("node %s aborted the transfer or went down: check its agent's log", c.nodeName(client, v.Holder()))
		}
		return err
	}
	return nil
}

// splitBackupPath splits a backup argument into a directory or bucket and a file name. The name is
// "" if only a location was given.
func (c *cmdContext) splitBackupPath(input string) (location, name string) {
	if input == "" {
		return ".", ""
	}
	if strings.HasPrefix(input, "s3://") && !hasBackupSuffix(input) {
		return input, ""
	}
	if about, err := os.Stat(input); err == nil && about.IsDir() {
		return input, ""
	}
	return archive.Split(input)
}

func hasBackupSuffix(name string) bool {
	return strings.HasSuffix(name, ".tar") || strings.HasSuffix(name, ".zst") || strings.HasSuffix(name, archive.EncryptedSuffix)
}

// checkBackupName rejects a name without a backup extension. It usually is a missing directory,
// such as an unmounted disk.
func checkBackupName(location, name string, encrypted bool) error {
	switch sealed := strings.HasSuffix(name, archive.EncryptedSuffix); {
	case name == "", hasBackupSuffix(name) && sealed == encrypted:
		return nil
	case sealed:
		return cluster.Errorf(cluster.CodeInvalid, "%s is the name of an encrypted backup: add -recipient KEY", name)
	case hasBackupSuffix(name):
		return cluster.Errorf(cluster.CodeInvalid, "the name of an encrypted backup must end in .age: use %s.age", name)
	}
	at := filepath.Join(location, name)
	if _, err := os.Stat(at); err == nil {
		return cluster.Errorf(cluster.CodeInvalid, "%s is not a backup name: it must end in .tar or .tar.zst", at)
	}
	return cluster.Errorf(cluster.CodeInvalid, "directory %s does not exist: create or mount it, or use a file name that ends in .tar or .tar.zst", at)
}

// backupPairs describes a volume's latest backup and any move in progress.
func (c *cmdContext) backupPairs(client *api.Client, v *cluster.Volume) (list []pair) {
	if m := v.Move; m != nil {
		how := "copying while tasks keep running"
		if v.NodeID == m.To {
			how = "tasks start there after the final copy"
		}
		if p, err := client.VolumeProgress(c.ctx(), v.ID); err != nil {
			how = fmt.Sprintf("node %s is unreachable; retrying", c.nodeName(client, m.To))
		} else if how += ", " + termfmt.Bytes(p.Bytes) + " so far"; p.Fault != "" {
			how += "; retrying after error: " + p.Fault + oldNodeHint(p.Fault)
		}
		list = append(list, pair{"Moving", fmt.Sprintf("from %s to %s: %s", c.nodeName(client, m.From), c.nodeName(client, m.To), how)})
	}
	b := v.Backup
	if b == nil {
		return append(list, pair{"Backup", ""})
	}
	if b.At > 0 {
		list = append(list, pair{"Backup", c.out.Timestamp(b.At) + ", " + termfmt.Bytes(b.Bytes) + " in " + b.Place})
	}
	if b.Fault != "" {
		list = append(list, pair{"Backup Failed", c.out.Timestamp(b.Failed) + ": " + b.Fault})
	}
	return list
}

// backupLabel returns the short backup status for the volume list.
func (c *cmdContext) backupLabel(b *cluster.VolumeBackup) string {
	switch {
	case b == nil:
		return ""
	case b.Fault != "":
		return "failed"
	}
	return c.out.Ago(b.At)
}

func (app *application) volumeRestore() *cli.Command {
	return app.newCommand(commandSpec{
		name: "restore", short: "restore a volume from a backup", args: "VOLUME [FILE|DIR|s3://BUCKET/PREFIX|-]", minArgs: 1, maxArgs: 2,
		long: "Given a directory, the latest backup of the volume is used. A missing volume is created on\n" +
			"-node, or on the node with the most free space, and no task can use it until the restore is\n" +
			"complete. An existing volume must not be in use, and must be empty unless you specify -replace.\n" +
			"Its content is unchanged until the whole backup has arrived. An interrupted restore can be run\n" +
			"again while a job waits for the volume.\n\n" +
			"With -lost, a volume whose node is down is abandoned and restored on another node, after\n" +
			"confirmation. Writes since the backup are lost.\n\n" +
			"A backup that is encrypted with age needs -identity, as `age -d -i` does.\n\n" +
			"With -stored, the volume's node restores the newest backup in its configured destination, or the\n" +
			"named one from `cluster volume backups`. The identity is sent to the node for that.\n" + bucketHelp,
		example: "cluster volume restore postgres /mnt/backup\ncluster volume restore -node db2 postgres s3://backups/cluster/\ncluster volume restore -replace postgres postgres.tar.zst\ncluster volume restore -identity key.txt postgres postgres.tar.zst.age\ncluster volume restore -stored -replace postgres\ncluster volume restore -lost postgres /mnt/backup",
		flags: []cli.Flag{&cli.StringFlag{Name: "node", Usage: "create the volume on `NODE` if it does not exist"},
			&cli.BoolFlag{Name: "replace", Usage: "replace the volume's current content"},
			&cli.BoolFlag{Name: "stored", Usage: "have the volume's node read the backup from its configured destination"},
			&cli.BoolFlag{Name: "lost", Usage: "abandon the volume on its node, which is down, and restore it on another"},
			&cli.BoolFlag{Name: "yes", Usage: "do not ask for confirmation of -lost"}, identityFlag(), jsonFlag(), templateFlag()},
		run: (*cmdContext).restoreVolume,
	})
}

func (c *cmdContext) restoreVolume() error {
	switch {
	case c.Bool("stored"):
		return c.restoreOnNode()
	case c.NArg() < 2:
		return errors.New("restore volume: specify a backup file, directory or bucket, or use -stored for the destination of the volume's node")
	}
	client, err := c.client()
	if err != nil {
		return err
	}
	ids, err := c.identities(c.Args().Get(1))
	if err != nil {
		return err
	}
	target, err := c.restoreTarget(client)
	if err != nil {
		return err
	}
	var v *cluster.Volume
	if target != nil {
		v = target.Volume
	}
	from, shown, err := c.openBackup(client, c.Args().Get(1), v, ids)
	if err != nil {
		return withIdentityHint(err)
	}
	defer func() { from.Close() }()
	content := bufio.NewReader(from)
	switch {
	case target == nil:
		var start []byte
		if start, err = content.Peek(volume.InfoSize); err != nil && err != io.EOF {
			return fmt.Errorf("restore volume %q: %s: %w", truncateInput(c.Args().First()), shown, err)
		}
		v, err = c.createRestoreVolume(client, c.Args().First(), volume.ParseInfo(start))
	case target.NodeLost:
		var reopened io.ReadCloser
		if v, reopened, err = c.replaceLostVolume(client, v, from, shown, ids); err != nil {
			return err
		}
		from.Close()
		from = reopened
		content.Reset(from)
	default:
		v, err = c.resumeVolume(client, v)
	}
	if err != nil {
		return err
	}
	progress := c.newProgressBar("restored")
	warning, err := client.RestoreVolume(c.ctx(), v.ID, progress.reader(content), c.Bool("replace"))
	progress.clear()
	if progress.readErr != nil {
		err = fmt.Errorf("restore volume %q: its content is unchanged: %s: %w", v.Name, shown, progress.readErr)
	}
	if err != nil {
		if hint := oldNodeHint(err.Error()); hint != "" {
			err = fmt.Errorf("%w%s", err, hint)
		}
		// A volume that was created here is deleted again, unless a job already waits for it.
		if target == nil && client.DeleteVolume(context.WithoutCancel(c.ctx()), v.ID, false) != nil || target != nil && target.NodeLost {
			c.out.Warn("%s", retryRestoreHint(v))
		}
		return err
	}
	if warning != "" {
		c.out.Warn("%s", termfmt.Printable(warning))
	}
	if c.wantsStructured() {
		return c.printStructured(v)
	}
	c.out.Line("Restored volume %q on node %s from %s: %s", v.Name, c.nodeName(client, v.NodeID), shown, termfmt.Bytes(progress.total))
	return nil
}

// oldNodeHint returns an explanation to append to a node's error, or "". Version 0.2.0 reports a
// whiteout or device file (tar types 3 and 4) as damage, with no error code of its own.
func oldNodeHint(nodeError string) string {
	if strings.HasSuffix(nodeError, " is of the kind '3'") || strings.HasSuffix(nodeError, " is of the kind '4'") {
		return " (the data is not damaged, but the node's version cannot read whiteouts and device files: upgrade the node)"
	}
	return ""
}

// retryRestoreHint returns the advice for a volume that still waits for its backup.
func retryRestoreHint(v *cluster.Volume) string {
	return fmt.Sprintf("volume %q stays empty, and no task can open it: run `cluster volume restore` again; jobs that wait for it need not be stopped", v.Name)
}

// resumeVolume returns the existing volume to restore into. It finishes creating one that an
// interrupted restore left pending.
func (c *cmdContext) resumeVolume(client *api.Client, v *cluster.Volume) (*cluster.Volume, error) {
	if err := c.checkSameNode(client, v); err != nil || v.State != cluster.VolumePending || !createdForRestore(v) {
		return v, err
	}
	resp, err := client.CreateVolume(c.ctx(), &cluster.Volume{ID: v.ID, Namespace: v.Namespace, Name: v.Name})
	return resp.Volume, err
}

// checkSameNode fails if -node is set and the volume is on another node.
func (c *cmdContext) checkSameNode(client *api.Client, v *cluster.Volume) error {
	if c.String("node") == "" {
		return nil
	}
	id, err := c.resolveNodeID(client, c.String("node"))
	if err != nil || id == v.NodeID {
		return err
	}
	return fmt.Errorf("restore volume %q: it is on node %s: move it with `cluster volume move`, or omit -node", v.Name, c.nodeName(client, v.NodeID))
}

// createRestoreVolume creates a volume that no task can use until a backup is restored into it.
// It gets the access modes that the backup records.
func (c *cmdContext) createRestoreVolume(client *api.Client, name string, original volume.Info) (*cluster.Volume, error) {
	wanted := &cluster.Volume{Name: name, Parameters: map[string]string{"content": "backup"}, Namespace: c.namespace(cluster.DefaultNamespace),
		RequestedCapabilities: original.Capabilities}
	if node := c.String("node"); node != "" {
		id, err := c.resolveNodeID(client, node)
		if err != nil {
			return nil, err
		}
		wanted.NodeID = id
	}
	resp, err := client.CreateVolume(c.ctx(), wanted)
	if err != nil {
		return nil, err
	}
	return resp.Volume, nil
}

func (app *application) volumeMove() *cli.Command {
	return app.newCommand(commandSpec{
		name: "move", short: "move a volume and its tasks to another node", args: "VOLUME", minArgs: 1, maxArgs: 1,
		long: "Most data is copied while the tasks keep running. The tasks then stop, the remaining changes are\n" +
			"copied, and the tasks start on the new node. The old node keeps the data until the move is\n" +
			"complete; to cancel, run the command with -to set to the old node. Interrupting the command does\n" +
			"not stop the move.",
		example: "cluster volume move postgres -to db2\ncluster volume move postgres -to db1 -detach",
		flags: []cli.Flag{&cli.StringFlag{Name: "to", Usage: "destination `NODE`, a name or ID prefix"},
			&cli.BoolFlag{Name: "detach", Usage: "do not wait for the move to finish"}, jsonFlag(), templateFlag()},
		run: func(c *cmdContext) error {
			if c.String("to") == "" {
				return errors.New("move volume: -to NODE is required: `cluster node status` lists the nodes")
			}
			client, v, err := c.findVolume(c.Args().First())
			if err != nil {
				return err
			}
			to, err := c.resolveNodeID(client, c.String("to"))
			if err != nil {
				return err
			}
			resp, err := client.MoveVolume(c.ctx(), v.ID, to)
			if err != nil {
				return err
			}
			if v = resp.Volume; v.Move != nil && !c.Bool("detach") {
				if v, err = c.monitorMove(client, v); err != nil {
					return err
				}
			}
			if c.wantsStructured() {
				return c.printStructured(v)
			}
			if v.Move != nil {
				c.out.Line("Volume %q is moving to node %s: `cluster volume status %[1]s` shows the progress", v.Name, c.nodeName(client, to))
			} else {
				c.out.Line("Volume %q is on node %s", v.Name, c.nodeName(client, to))
			}
			return nil
		},
	})
}

// movePollInterval is the time between progress queries during a move.
const movePollInterval = 500 * time.Millisecond

// monitorMove waits for a move to finish and reports any errors that delay it.
func (c *cmdContext) monitorMove(client *api.Client, v *cluster.Volume) (*cluster.Volume, error) {
	to, from, lastProblem := v.Move.To, v.Move.From, ""
	progress := c.newProgressBar("copied")
	defer progress.clear()
	for {
		now, _, err := client.Volume(c.ctx(), v.ID, api.Query{})
		switch {
		case c.ctx().Err() != nil:
			progress.clear()
			c.out.Warn("the move continues in the background; to cancel it, run `cluster volume move %s -to %s`", v.Name, c.nodeName(client, from))
			return nil, c.ctx().Err()
		case err != nil:
			return nil, err
		case now.Move == nil && now.NodeID == to:
			return now.Volume, nil
		case now.Move == nil:
			return nil, fmt.Errorf("move volume %q: the move was canceled: the volume stays on node %s", v.Name, c.nodeName(client, now.NodeID))
		}
		p, err := client.VolumeProgress(c.ctx(), v.ID)
		problem := p.Fault + oldNodeHint(p.Fault)
		if err != nil {
			problem = fmt.Sprintf("node %s is unreachable", c.nodeName(client, to))
		}
		if problem != "" && problem != lastProblem {
			progress.clear()
			c.out.Warn("%s: retrying; to cancel the move, run `cluster volume move %s -to %s`", problem, v.Name, c.nodeName(client, from))
		}
		lastProblem = problem
		progress.update(p.Bytes, p.Doing)
		select {
		case <-time.After(movePollInterval):
		case <-c.ctx().Done():
		}
	}
}
