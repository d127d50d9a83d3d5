// This file implements `cluster volume backup` and `restore`.

package volumecmd

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/cluster/cluster/agent/archive"
	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/agekeys"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/cmd/internal/storedbackup"
	"github.com/cluster/cluster/cmd/internal/transfer"
	"github.com/cluster/cluster/internal/storage/volumestatus"
	"github.com/cluster/cluster/server/api"
)

// bucketHelp explains how to configure S3 access.
const bucketHelp = "\n" +
	"S3 and S3-compatible stores are configured with AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY,\n" +
	"AWS_REGION and AWS_ENDPOINT_URL."

func volumeBackup(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "backup", Short: "back up a volume to a file or an S3 bucket", Args: "VOLUME [FILE|DIR|s3://BUCKET/PREFIX|-]", MinArgs: 1, MaxArgs: 2,
		Long: "Tasks keep running, and are paused only while the last changes are copied. If a task defines the\n" +
			"actions \"before-backup\" and \"after-backup\", they run before and after the copy, for example to\n" +
			"flush a database. Of a shared volume with writers on several nodes, only those on the node that\n" +
			"makes the backup are paused.\n\n" +
			"The backup is a tar archive, compressed if its name ends in .zst. It appears only after it has\n" +
			"been verified. - writes it to standard output.\n\n" +
			"With -recipient, it is encrypted with age, its name ends in .age, and a .sha256 file beside it\n" +
			"has its checksum. `age -d` and `tar` open it.\n" + bucketHelp,
		Example: "cluster volume backup postgres\ncluster volume backup postgres /mnt/backup\ncluster volume backup postgres s3://backups/cluster/\ncluster volume backup -recipients-file keys.txt postgres /mnt/backup\ncluster volume backup -stored postgres\ncluster volume backup postgres - | ssh nas 'cat > postgres.tar'",
		Flags:   append(agekeys.RecipientFlags(), storedbackup.MaxPauseFlag(), &cli.BoolFlag{Name: "stored", Usage: "have the volume's node write the backup to the volume's destination"}, cli.JSONFlag(), cli.TemplateFlag()),
		Run: func(c *cli.Context) error {
			if c.Bool("stored") {
				return backUpOnNode(c)
			}
			recipients, err := agekeys.Recipients(c)
			if err != nil {
				return err
			}
			client, v, err := findVolume(c, c.Args().First())
			if err != nil {
				return err
			}
			storedbackup.WarnUnpausedWriters(c, v)
			if c.Args().Get(1) == "-" {
				return streamVolume(c, client, v, recipients)
			}
			location, name := splitBackupPath(c, c.Args().Get(1))
			if err := checkBackupName(location, name, len(recipients) > 0); err != nil {
				return fmt.Errorf("back up volume %q: %w", v.Name, err)
			}
			if name == "" {
				name = recipients.NameFor(v, c.App.Now())
			}
			to, err := archive.Open(location, c.App.Getenv)
			if err != nil {
				return err
			}
			defer to.Close()
			start := c.App.Now()
			sum, err := to.SaveEncrypted(c.Ctx(), name, recipients, func(w io.Writer) error { return readVolume(c, client, v, w) })
			if err != nil {
				return err
			}
			done := cluster.VolumeBackup{At: start.UnixNano(), Place: to.Location(name), Bytes: sum.Bytes}
			noted := done
			if path, err := filepath.Abs(done.Place); err == nil && !strings.HasPrefix(done.Place, "s3://") {
				noted.Place = path // `job why` prints it in a command that runs from any directory
			}
			hostname, _ := os.Hostname()                                                                                                                     // without it `job why` shows only the path
			if err := client.NoteVolumeBackupOn(c.Ctx(), v.ID, noted, hostname, recipients...); err != nil && cluster.CodeOf(err) != cluster.CodeForbidden { // a read-only token cannot record it
				c.Out.Warn("the backup was saved but could not be recorded, so `cluster volume status` does not show it: %v", err)
			}
			if c.WantsStructured() {
				return c.PrintStructured(done)
			}
			c.Out.Line("Saved and verified %s: %s in %s", done.Place, termfmt.Bytes(sum.Bytes), termfmt.Plural(sum.Files-1, "file"))
			return nil
		},
	})
}

// findVolume returns an API client and the volume with the given name or ID prefix.
func findVolume(c *cli.Context, input string) (*api.Client, *cluster.Volume, error) {
	client, err := c.Client()
	if err != nil {
		return nil, nil, err
	}
	id, err := resolve.VolumeID(c, client, input)
	if err != nil {
		return client, nil, err
	}
	v, _, err := client.Volume(c.Ctx(), id, api.Query{})
	if err != nil {
		return client, nil, err
	}
	return client, v.Volume, nil
}

// readVolume writes the volume's content as an archive, with a progress bar on a terminal.
func readVolume(c *cli.Context, client *api.Client, v *cluster.Volume, to io.Writer) error {
	from, err := client.BackUpVolume(c.Ctx(), v.ID, c.Duration("max-pause"))
	if err != nil {
		return err
	}
	defer from.Close()
	shown := transfer.NewProgressBar(c, "copied")
	defer shown.Clear()
	if _, err := io.Copy(to, shown.Reader(volume.WatchFailure(from))); err != nil {
		if errors.Is(err, io.ErrUnexpectedEOF) {
			return fmt.Errorf("node %s aborted the transfer or went down: check its agent's log", resolve.NodeName(c, client, v.Holder()))
		}
		return err
	}
	return nil
}

// splitBackupPath splits a backup argument into a directory or bucket and a file name. The name is
// "" if only a location was given.
func splitBackupPath(c *cli.Context, input string) (location, name string) {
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
func backupPairs(c *cli.Context, client *api.Client, v *cluster.Volume) (list []cli.Pair) {
	if m := v.Move; m != nil {
		how := "copying while tasks keep running"
		if v.NodeID == m.To {
			how = "tasks start there after the final copy"
		}
		if p, err := client.VolumeProgress(c.Ctx(), v.ID); err != nil {
			how = fmt.Sprintf("node %s is unreachable; retrying", resolve.NodeName(c, client, m.To))
		} else if how += ", " + termfmt.Bytes(p.Bytes) + " so far"; p.Fault != "" {
			how += "; retrying after error: " + p.Fault + oldNodeHint(p.Fault)
		}
		list = append(list, cli.Pair{Key: "Moving", Value: fmt.Sprintf("from %s to %s: %s", resolve.NodeName(c, client, m.From), resolve.NodeName(c, client, m.To), how)})
	}
	b := v.Backup
	if b == nil {
		return append(list, cli.Pair{Key: "Backup", Value: ""})
	}
	if b.At > 0 {
		list = append(list, cli.Pair{Key: "Backup", Value: c.Out.Timestamp(b.At) + ", " + termfmt.Bytes(b.Bytes) + " in " + b.Place})
	}
	if newest := v.History().Newest; newest != nil && newest.Pause > 0 {
		list = append(list, cli.Pair{Key: "Backup Pause", Value: newest.Pause.String()})
	}
	if b.Fault != "" {
		list = append(list, cli.Pair{Key: "Backup Failed", Value: c.Out.Timestamp(b.Failed) + ": " + b.Fault})
	}
	return list
}

// backupLabel returns the short backup status for the volume list.
func backupLabel(c *cli.Context, b *cluster.VolumeBackup) string {
	switch {
	case b == nil:
		return ""
	case b.Fault != "":
		return "failed"
	}
	return c.Out.Ago(b.At)
}

func volumeRestore(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "restore", Short: "restore a volume from a backup", Args: "VOLUME [FILE|DIR|s3://BUCKET/PREFIX|-]", MinArgs: 1, MaxArgs: 2,
		Long: "Given a directory, the latest backup of the volume is used. A missing volume is created as by\n" +
			"`cluster volume create`, in -class or on -node, and no task can use it until the restore is\n" +
			"complete. An existing volume must not be in use, and must be empty unless you specify -replace.\n" +
			"Its content is unchanged until the whole backup has arrived. An interrupted restore can be run\n" +
			"again while a job waits for the volume.\n\n" +
			"With -lost, a volume whose node or disk has failed is abandoned and restored on another node,\n" +
			"after confirmation and once the backup is verified. Writes since the backup are lost.\n\n" +
			"A backup that is encrypted with age needs -identity, or else a terminal prompts for its key.\n\n" +
			"With -stored, the cluster reads the newest backup from `cluster volume backups`, or the named one,\n" +
			"so the command needs no access to the destination. The identity is sent to the cluster for that.\n" + bucketHelp,
		Example: "cluster volume restore postgres /mnt/backup\ncluster volume restore -node db2 postgres s3://backups/cluster/\ncluster volume restore -replace postgres postgres.tar.zst\ncluster volume restore -identity key.txt postgres postgres.tar.zst.age\ncluster volume restore -stored -replace postgres\ncluster volume restore -lost -stored postgres\ncluster volume restore -lost postgres /mnt/backup",
		Flags: []cli.Flag{&cli.StringFlag{Name: "node", Usage: "create the volume on `NODE` if it does not exist"},
			&cli.StringFlag{Name: "class", Usage: "create the volume in the storage `CLASS` if it does not exist"},
			&cli.StringFlag{Name: "capacity", Usage: "minimum free space for a new volume, or the `SIZE` of a new replicated one"},
			&cli.BoolFlag{Name: "replace", Usage: "replace the volume's current content"},
			&cli.BoolFlag{Name: "stored", Usage: "have the cluster read the backup from the volume's destination"},
			&cli.BoolFlag{Name: "lost", Usage: "abandon the volume on its failed node or disk, and restore it on another node"},
			&cli.BoolFlag{Name: "yes", Usage: "do not ask for confirmation of -lost"}, agekeys.IdentityFlag(), cli.JSONFlag(), cli.TemplateFlag()},
		Run: restoreVolume,
	})
}

func restoreVolume(c *cli.Context) error {
	switch {
	case c.Bool("stored"):
		return restoreStored(c)
	case c.NArg() < 2:
		return errors.New("restore volume: specify a backup file, directory or bucket, or use -stored for the volume's destination")
	}
	client, err := c.Client()
	if err != nil {
		return err
	}
	ids, err := agekeys.Identities(c, c.Args().Get(1))
	if err != nil {
		return err
	}
	target, err := restoreTarget(c, client)
	if err != nil {
		return err
	}
	var v *cluster.Volume
	if target != nil {
		v = target.Volume
	}
	from, shown, err := openBackup(c, client, c.Args().Get(1), v, ids)
	if cluster.ReasonOf(err) == cluster.ErrorIdentityRequired && !isStream(c.Args().Get(1)) {
		if asked, promptErr := agekeys.PromptIdentity(c, &ids); promptErr != nil {
			return promptErr
		} else if asked {
			from, shown, err = openBackup(c, client, shown, v, ids)
		}
	}
	if err != nil {
		return agekeys.WithIdentityHint(err)
	}
	defer func() { from.Close() }()
	content := bufio.NewReader(from)
	switch {
	case target == nil:
		var start []byte
		if start, err = content.Peek(volume.InfoSize); err != nil && err != io.EOF {
			return fmt.Errorf("restore volume %q: %s: %w", cli.TruncateInput(c.Args().First()), shown, err)
		}
		v, err = createRestoreVolume(c, client, c.Args().First(), volume.ParseInfo(start))
	case target.NodeLost:
		var reopened io.ReadCloser
		if v, reopened, err = replaceLostVolume(c, client, v, from, shown, ids); err != nil {
			return err
		}
		from.Close()
		from = reopened
		content.Reset(from)
	default:
		v, err = resumeVolume(c, client, v)
	}
	if err != nil {
		return err
	}
	progress := transfer.NewProgressBar(c, "restored")
	warning, err := client.RestoreVolume(c.Ctx(), v.ID, progress.Reader(content), c.Bool("replace"))
	progress.Clear()
	if progress.ReadErr != nil {
		err = fmt.Errorf("restore volume %q: its content is unchanged: %s: %w", v.Name, shown, progress.ReadErr)
	}
	if err != nil {
		if hint := oldNodeHint(err.Error()); hint != "" {
			err = fmt.Errorf("%w%s", err, hint)
		}
		// A volume that was created here is deleted again, unless a job already waits for it.
		if target == nil && client.DeleteVolume(context.WithoutCancel(c.Ctx()), v.ID, false) != nil || target != nil && target.NodeLost {
			c.Out.Warn("%s", retryRestoreHint(v))
		}
		return err
	}
	if warning != "" {
		c.Out.Warn("%s", termfmt.Printable(warning))
	}
	if c.WantsStructured() {
		return c.PrintStructured(v)
	}
	c.Out.Line("Restored volume %q %s from %s: %s", v.Name, placeOf(c, client, v), shown, termfmt.Bytes(progress.Total))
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
func resumeVolume(c *cli.Context, client *api.Client, v *cluster.Volume) (*cluster.Volume, error) {
	if err := checkSameNode(c, client, v); err != nil || v.State != cluster.VolumePending || !v.IsRestoreTarget() {
		return v, err
	}
	resp, err := client.CreateVolume(c.Ctx(), &cluster.Volume{ID: v.ID, Namespace: v.Namespace, Name: v.Name})
	return resp.Volume, err
}

// checkSameNode fails if -node is set and the volume is on another node.
func checkSameNode(c *cli.Context, client *api.Client, v *cluster.Volume) error {
	if c.String("node") == "" {
		return nil
	}
	if v.Share != nil {
		return fmt.Errorf("restore volume %q: it is shared, so it is not on a node: omit -node", v.Name)
	}
	id, err := resolve.NodeID(c, client, c.String("node"))
	if err != nil || id == v.NodeID {
		return err
	}
	return fmt.Errorf("restore volume %q: it is on node %s: move it with `cluster volume move`, or omit -node", v.Name, resolve.NodeName(c, client, v.NodeID))
}

// createRestoreVolume creates a volume that no task can use until a backup is restored into it.
// It gets the access modes that the backup records.
func createRestoreVolume(c *cli.Context, client *api.Client, name string, original volume.Info) (*cluster.Volume, error) {
	wanted := &cluster.Volume{Name: name, Namespace: c.Namespace(cluster.DefaultNamespace),
		RequestedCapabilities: original.Capabilities, Class: c.String("class")}
	wanted.MarkRestoreTarget()
	if err := setCapacity(wanted, c.String("capacity"), ""); err != nil {
		return nil, fmt.Errorf("restore volume %q: %w", cli.TruncateInput(name), err)
	}
	if node := c.String("node"); node != "" {
		id, err := resolve.NodeID(c, client, node)
		if err != nil {
			return nil, err
		}
		wanted.NodeID = id
	}
	resp, err := createVolume(c, client, api.ShareRequest{Volume: wanted})
	if err != nil {
		return nil, err
	}
	return followReplicas(c, client, resp.Volume, volumestatus.Provisioned)
}
