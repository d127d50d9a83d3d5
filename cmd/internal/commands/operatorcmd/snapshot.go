// This file implements `cluster operator snapshot`, which backs up and restores the cluster state.

package operatorcmd

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/backup"
)

// maxPassphraseFile limits how much of a passphrase file is read. Only its first line is used.
const maxPassphraseFile = 64 << 10

func passphraseFlag() cli.Flag {
	return &cli.StringFlag{Name: "passphrase-file", Usage: "read the passphrase from the first line of `FILE`; - is standard input (" + cli.EnvPassphrase + ")"}
}

func snapshotSave(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "save", Short: "save a snapshot of the cluster state to a file", Args: "[FILE]", MaxArgs: 1,
		Long: "The snapshot contains all server state: jobs, variables, tokens and the key of the cluster's CA.\n" +
			"It is encrypted, and the passphrase is all that is needed to decrypt it on any host, so store\n" +
			"the two separately. In a terminal, the command prompts for the passphrase. The file appears only\n" +
			"after it is complete and verified.\n\n" +
			"It does not contain volume data (`cluster volume backup`), pushed images (`cluster image save`),\n" +
			"task logs or agent configuration.",
		Example: "cluster operator snapshot save cluster.snap\ncluster operator snapshot save -passphrase-file /root/backup-passphrase /mnt/backup/cluster.snap",
		Flags: []cli.Flag{passphraseFlag(),
			&cli.BoolFlag{Name: "no-passphrase", Usage: "save without a passphrase; only this cluster's servers can decrypt it, so it is useless if they are lost"},
			&cli.BoolFlag{Name: "stale", Usage: "allow a stale snapshot from any server, which works without a leader"}, cli.JSONFlag(), cli.TemplateFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) (err error) {
			passphrase := ""
			if !c.Bool("no-passphrase") {
				if passphrase, err = newPassphrase(c); err != nil {
					return err
				}
				if passphrase != strings.TrimSpace(passphrase) {
					c.Out.Warn("the passphrase starts or ends with white space, which is part of it: you need it to restore this snapshot")
				}
			}
			file, err := client.DownloadSnapshot(c.Ctx(), passphrase, api.Query{Stale: c.Bool("stale")})
			if err != nil {
				return err
			}
			defer file.Close()
			name := c.Args().First()
			if name == "" {
				name = "cluster-state-" + c.App.Now().UTC().Format("20060102-150405") + ".snap"
			}
			about, err := backup.SaveStream(name, file, passphrase)
			if err != nil {
				return fmt.Errorf("save %s: %w: nothing was written", name, err)
			}
			if passphrase != "" && !c.Bool("stale") {
				if err := client.NoteBackup(c.Ctx(), api.KeptBackup{At: about.At, Index: about.Index}, false); err != nil {
					c.Out.Warn("the snapshot was saved but could not be recorded, so `cluster status` does not show it: %v", err)
				}
			}
			if c.WantsStructured() {
				return c.PrintStructured(about)
			}
			c.Out.Line("Saved and verified %s: %s", name, summarizeSnapshot(about))
			if passphrase == "" {
				c.Out.Warn("only this cluster's servers can decrypt the snapshot")
			}
			return nil
		},
	})
}

func snapshotInspect(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "inspect", Short: "verify a snapshot and show its metadata", Args: "FILE|DIR|s3://BUCKET/PREFIX", MinArgs: 1, MaxArgs: 1, NoAgent: true,
		Long: "Reads the whole file and reports any corruption. Given a passphrase, it also checks that the\n" +
			"passphrase decrypts the snapshot." + destinationHelp,
		Example: "cluster operator snapshot inspect cluster.snap\n" +
			"cluster operator snapshot inspect -passphrase-file /root/backup-passphrase cluster.snap",
		Flags: []cli.Flag{passphraseFlag(), cli.JSONFlag(), cli.TemplateFlag()},
		Run: func(c *cli.Context) error {
			file, archive, err := readBackup(c, c.Args().First())
			if err != nil {
				return err
			}
			defer file.Close()
			opens := "with its passphrase"
			if archive.Lock == nil {
				opens = "only by its own cluster's servers: it was saved without a passphrase"
			}
			passphrase, err := verifiedPassphrase(c, archive)
			if err != nil {
				return err
			}
			if passphrase != "" {
				opens = "yes, with this passphrase"
			}
			if c.WantsStructured() {
				return c.PrintStructured(archive.About)
			}
			c.Out.Pairs([]cli.Pair{{Key: "Created", Value: c.Out.Timestamp(archive.At.UnixNano())}, {Key: "Cluster", Value: archive.Cluster.String()}, {Key: "Version", Value: archive.Version},
				{Key: "Epoch", Value: strconv.FormatUint(cluster.EpochNumber(archive.Epoch), 10)}, {Key: "Index", Value: strconv.FormatUint(archive.Index, 10)},
				{Key: "Contents", Value: summarizeSnapshot(&archive.About)}, {Key: "Corrupted", Value: "no"}, {Key: "Decryptable", Value: opens}})
			return nil
		},
	})
}

func snapshotRestore(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "restore", Short: "restore the cluster state from a snapshot", Args: "FILE|DIR|s3://BUCKET/PREFIX", MinArgs: 1, MaxArgs: 1,
		Long: "Jobs, variables, tokens and all other state return to the time of the snapshot. Workloads that\n" +
			"ran then and still run are not interrupted, those started since are stopped, and those stopped\n" +
			"since are started again. Cluster membership does not change.\n\n" +
			"The whole file is verified first, and the restore is atomic across all servers. A cluster needs\n" +
			"no passphrase for its own snapshots. With -only-key, the state is unchanged and only the CA key\n" +
			"is restored, for a server that has lost it.\n\n" +
			"If all servers are lost, start a new one with `cluster agent -bootstrap` and run this command\n" +
			"there. It replaces them, and the other nodes reconnect to it." + destinationHelp,
		Example: "cluster operator snapshot restore cluster.snap\ncluster operator snapshot restore -yes -passphrase-file /root/backup-passphrase s3://backups/cluster",
		Flags: []cli.Flag{passphraseFlag(), &cli.BoolFlag{Name: "yes", Usage: "do not prompt for confirmation"},
			&cli.BoolFlag{Name: "only-key", Usage: "restore only the key of the cluster's CA"}},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			name := c.Args().First()
			file, archive, err := readBackup(c, name)
			if err != nil {
				return err
			}
			defer file.Close()
			if file.Reader().Size() > api.MaxBackup {
				return cluster.Errorf(cluster.CodeTooLarge, "restore snapshot: %s exceeds the limit of %d MB; nothing was changed", name, api.MaxBackup>>20)
			}
			passphrase, err := verifiedPassphrase(c, archive)
			if err != nil {
				return err
			}
			if c.Bool("only-key") {
				if err := client.UploadSnapshot(c.Ctx(), api.SnapshotKey, file.Reader(), passphrase); err != nil {
					return err
				}
				c.Out.Line("Restored the cluster's CA key on the servers; nothing else was changed")
				return nil
			}
			if err := confirmRestore(c, &archive.About); err != nil {
				return err
			}
			view, err := client.ClusterView(c.Ctx())
			if err != nil {
				return err
			}
			if err := client.UploadSnapshot(c.Ctx(), api.SnapshotRestore, file.Reader(), passphrase); err != nil {
				return err
			}
			if !isSameCluster(view, archive) {
				if err := waitForTakeover(c, client, archive); err != nil {
					return err
				}
			}
			c.Out.Line("Restored the cluster state of %s", c.Out.Timestamp(archive.At.UnixNano()))
			return nil
		},
	})
}

// isSameCluster reports whether the snapshot is from the agent's cluster.
func isSameCluster(view *api.ClusterView, archive *backup.Archive) bool {
	return bytes.Equal(view.Authority, archive.CAFingerprint())
}

// waitForTakeover waits until the contacted server is the leader of the snapshot's cluster.
func waitForTakeover(c *cli.Context, client *api.Client, archive *backup.Archive) error {
	c.Out.Line("This server is replacing the servers of cluster %s", archive.Cluster)
	if err := waitForLeader(c, client, func(view *api.ClusterView) bool { return isSameCluster(view, archive) && view.Leader == view.Node }); err != nil {
		return fmt.Errorf("restore snapshot: wait for this server: %w", err)
	}
	c.Out.Line("This server is the leader. Running nodes reconnect automatically, unless the gossip key was rotated after the snapshot. To add servers, use `cluster join-token server`")
	return nil
}

// confirmRestore makes the user confirm by typing the cluster's ID prefix.
func confirmRestore(c *cli.Context, a *backup.About) error {
	if c.Bool("yes") {
		return nil
	}
	c.Out.Line("%s was saved at %s from cluster %s: %s.", c.Args().First(), c.Out.Timestamp(a.At.UnixNano()), a.Cluster, summarizeSnapshot(a))
	c.Out.Line("All changes since then will be lost. Save a snapshot first if you may need to undo the restore.")
	if _, terminal := c.App.Terminal(); !terminal {
		return errors.New("restore snapshot: cannot ask for confirmation without a terminal, so nothing was changed: add -yes to confirm")
	}
	fmt.Fprintf(c.Out.Out, "To restore, type the cluster ID prefix (%s): ", a.Cluster.Short())
	if strings.TrimSpace(cli.ReadLine(c.Stdin())) != a.Cluster.Short() {
		return errors.New("restore snapshot: the ID does not match; nothing was changed")
	}
	return nil
}

func summarizeSnapshot(a *backup.About) string {
	return fmt.Sprintf("%s, %s, %s", termfmt.Plural(a.Jobs, "job"), termfmt.Plural(a.Variables, "variable"), termfmt.Plural(a.Nodes, "node"))
}

// newPassphrase returns the passphrase for a new snapshot. If none is configured, it prompts twice.
func newPassphrase(c *cli.Context) (string, error) {
	passphrase, err := passphrase(c)
	if passphrase != "" || err != nil {
		return passphrase, err
	}
	passphrase, err = c.PromptPassphrase("Snapshot passphrase (input is hidden): ")
	if err != nil {
		return "", err
	}
	again, err := c.PromptPassphrase("Repeat the passphrase: ")
	if err == nil && again != passphrase {
		err = errors.New("read passphrase: the passphrases do not match; nothing was written")
	}
	return passphrase, err
}

// passphrase returns the passphrase from -passphrase-file or the environment, or "" if neither is
// set.
func passphrase(c *cli.Context) (string, error) {
	name := c.String("passphrase-file")
	if name == "" {
		return c.App.Getenv(cli.EnvPassphrase), nil
	}
	from := c.Stdin()
	if name != "-" {
		f, err := os.Open(name)
		if err != nil {
			return "", fmt.Errorf("read passphrase: %w", err)
		}
		defer f.Close()
		from = f
	}
	text, err := io.ReadAll(io.LimitReader(from, maxPassphraseFile))
	if err != nil {
		return "", fmt.Errorf("read passphrase: %w", err)
	}
	passphrase, err := backup.Passphrase(text)
	if err != nil {
		return "", fmt.Errorf("%s: %w", name, err)
	}
	return passphrase, nil
}

// verifiedPassphrase returns the configured passphrase after checking that it decrypts the
// snapshot. For a snapshot without a passphrase it returns "", because the environment may hold one
// for other snapshots.
func verifiedPassphrase(c *cli.Context, archive *backup.Archive) (string, error) {
	if archive.Lock == nil {
		return "", nil
	}
	passphrase, err := passphrase(c)
	if err == nil && passphrase != "" {
		err = archive.Verify(passphrase)
	}
	return passphrase, err
}
