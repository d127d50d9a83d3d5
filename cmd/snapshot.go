// This file implements `cluster operator snapshot`, which backs up and restores the cluster state.

package cmd

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/termfmt"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/backup"
	"github.com/urfave/cli/v2"
	"golang.org/x/term"
)

// envPassphrase holds the snapshot passphrase if -passphrase-file is not set.
const envPassphrase = "CLUSTER_BACKUP_PASSPHRASE"

// maxPassphraseFile limits how much of a passphrase file is read. Only its first line is used.
const maxPassphraseFile = 64 << 10

func passphraseFlag() cli.Flag {
	return &cli.StringFlag{Name: "passphrase-file", Usage: "read the passphrase from the first line of `FILE`; - is standard input (" + envPassphrase + ")"}
}

func (app *application) snapshotSave() *cli.Command {
	return app.newCommand(commandSpec{
		name: "save", short: "save a snapshot of the cluster state to a file", args: "[FILE]", maxArgs: 1,
		long: "The snapshot contains all server state: jobs, variables, tokens and the key of the cluster's CA.\n" +
			"It is encrypted, and the passphrase is all that is needed to decrypt it on any host, so store\n" +
			"the two separately. In a terminal, the command prompts for the passphrase. The file appears only\n" +
			"after it is complete and verified.\n\n" +
			"It does not contain volume data (`cluster volume backup`), pushed images (`cluster image save`),\n" +
			"task logs or agent configuration.",
		example: "cluster operator snapshot save cluster.snap\ncluster operator snapshot save -passphrase-file /root/backup-passphrase /mnt/backup/cluster.snap",
		flags: []cli.Flag{passphraseFlag(),
			&cli.BoolFlag{Name: "no-passphrase", Usage: "save without a passphrase; only this cluster's servers can decrypt it, so it is useless if they are lost"},
			&cli.BoolFlag{Name: "stale", Usage: "allow a stale snapshot from any server, which works without a leader"}, jsonFlag(), templateFlag()},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			passphrase := ""
			if !c.Bool("no-passphrase") {
				if passphrase, err = c.newPassphrase(); err != nil {
					return err
				}
				if passphrase != strings.TrimSpace(passphrase) {
					c.out.Warn("the passphrase starts or ends with white space, which is part of it: you need it to restore this snapshot")
				}
			}
			file, err := client.DownloadSnapshot(c.ctx(), passphrase, api.Query{Stale: c.Bool("stale")})
			if err != nil {
				return err
			}
			defer file.Close()
			name := c.Args().First()
			if name == "" {
				name = "cluster-state-" + c.app.now().UTC().Format("20060102-150405") + ".snap"
			}
			about, err := backup.SaveStream(name, file, passphrase)
			if err != nil {
				return fmt.Errorf("save %s: %w: nothing was written", name, err)
			}
			if passphrase != "" && !c.Bool("stale") {
				if err := client.NoteBackup(c.ctx(), api.KeptBackup{At: about.At, Index: about.Index}, false); err != nil {
					c.out.Warn("the snapshot was saved but could not be recorded, so `cluster status` does not show it: %v", err)
				}
			}
			if c.wantsStructured() {
				return c.printStructured(about)
			}
			c.out.Line("Saved and verified %s: %s", name, summarizeSnapshot(about))
			if passphrase == "" {
				c.out.Warn("only this cluster's servers can decrypt the snapshot")
			}
			return nil
		},
	})
}

func (app *application) snapshotInspect() *cli.Command {
	return app.newCommand(commandSpec{
		name: "inspect", short: "verify a snapshot and show its metadata", args: "FILE", minArgs: 1, maxArgs: 1, noAgent: true,
		long: "Reads the whole file and reports any corruption. Given a passphrase, it also checks that the\n" +
			"passphrase decrypts the snapshot.",
		example: "cluster operator snapshot inspect cluster.snap\n" +
			"cluster operator snapshot inspect -passphrase-file /root/backup-passphrase cluster.snap",
		flags: []cli.Flag{passphraseFlag(), jsonFlag(), templateFlag()},
		run: func(c *cmdContext) error {
			file, archive, err := readBackup(c.Args().First())
			if err != nil {
				return err
			}
			defer file.Close()
			opens := "with its passphrase"
			if archive.Lock == nil {
				opens = "only by its own cluster's servers: it was saved without a passphrase"
			}
			passphrase, err := c.verifiedPassphrase(archive)
			if err != nil {
				return err
			}
			if passphrase != "" {
				opens = "yes, with this passphrase"
			}
			if c.wantsStructured() {
				return c.printStructured(archive.About)
			}
			c.out.pairs([]pair{{"Created", c.out.Timestamp(archive.At.UnixNano())}, {"Cluster", archive.Cluster.String()}, {"Version", archive.Version},
				{"Epoch", strconv.FormatUint(cluster.EpochNumber(archive.Epoch), 10)}, {"Index", strconv.FormatUint(archive.Index, 10)},
				{"Contents", summarizeSnapshot(&archive.About)}, {"Corrupted", "no"}, {"Decryptable", opens}})
			return nil
		},
	})
}

func (app *application) snapshotRestore() *cli.Command {
	return app.newCommand(commandSpec{
		name: "restore", short: "restore the cluster state from a snapshot", args: "FILE", minArgs: 1, maxArgs: 1,
		long: "Jobs, variables, tokens and all other state return to the time of the snapshot. Workloads that\n" +
			"ran then and still run are not interrupted, those started since are stopped, and those stopped\n" +
			"since are started again. Cluster membership does not change.\n\n" +
			"The whole file is verified first, and the restore is atomic across all servers. A cluster needs\n" +
			"no passphrase for its own snapshots. With -only-key, the state is unchanged and only the CA key\n" +
			"is restored, for a server that has lost it.\n\n" +
			"If all servers are lost, start a new one with `cluster agent -bootstrap` and run this command\n" +
			"there. It replaces them, and the other nodes reconnect to it.",
		example: "cluster operator snapshot restore cluster.snap\ncluster operator snapshot restore -yes -passphrase-file /root/backup-passphrase cluster.snap",
		flags: []cli.Flag{passphraseFlag(), &cli.BoolFlag{Name: "yes", Usage: "do not prompt for confirmation"},
			&cli.BoolFlag{Name: "only-key", Usage: "restore only the key of the cluster's CA"}},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			name := c.Args().First()
			file, archive, err := readBackup(name)
			if err != nil {
				return err
			}
			defer file.Close()
			if file.Reader().Size() > api.MaxBackup {
				return cluster.Errorf(cluster.CodeTooLarge, "restore snapshot: %s exceeds the limit of %d MB; nothing was changed", name, api.MaxBackup>>20)
			}
			passphrase, err := c.verifiedPassphrase(archive)
			if err != nil {
				return err
			}
			if c.Bool("only-key") {
				if err := client.UploadSnapshot(c.ctx(), api.SnapshotKey, file.Reader(), passphrase); err != nil {
					return err
				}
				c.out.Line("Restored the cluster's CA key on the servers; nothing else was changed")
				return nil
			}
			if err := c.confirmRestore(&archive.About); err != nil {
				return err
			}
			view, err := client.ClusterView(c.ctx())
			if err != nil {
				return err
			}
			if err := client.UploadSnapshot(c.ctx(), api.SnapshotRestore, file.Reader(), passphrase); err != nil {
				return err
			}
			if !isSameCluster(view, archive) {
				if err := c.waitForTakeover(client, archive); err != nil {
					return err
				}
			}
			c.out.Line("Restored the cluster state of %s", c.out.Timestamp(archive.At.UnixNano()))
			return nil
		},
	})
}

// isSameCluster reports whether the snapshot is from the agent's cluster.
func isSameCluster(view *api.ClusterView, archive *backup.Archive) bool {
	return bytes.Equal(view.Authority, archive.CAFingerprint())
}

// waitForTakeover waits until the contacted server is the leader of the snapshot's cluster.
func (c *cmdContext) waitForTakeover(client *api.Client, archive *backup.Archive) error {
	c.out.Line("This server is replacing the servers of cluster %s", archive.Cluster)
	if err := c.waitForLeader(client, func(view *api.ClusterView) bool { return isSameCluster(view, archive) && view.Leader == view.Node }); err != nil {
		return fmt.Errorf("restore snapshot: wait for this server: %w", err)
	}
	c.out.Line("This server is the leader. Running nodes reconnect automatically, unless the gossip key was rotated after the snapshot. To add servers, use `cluster join-token server`")
	return nil
}

// confirmRestore makes the user confirm by typing the cluster's ID prefix.
func (c *cmdContext) confirmRestore(a *backup.About) error {
	if c.Bool("yes") {
		return nil
	}
	c.out.Line("%s was saved at %s from cluster %s: %s.", c.Args().First(), c.out.Timestamp(a.At.UnixNano()), a.Cluster, summarizeSnapshot(a))
	c.out.Line("All changes since then will be lost. Save a snapshot first if you may need to undo the restore.")
	if _, terminal := c.app.terminal(); !terminal {
		return errors.New("restore snapshot: cannot ask for confirmation without a terminal, so nothing was changed: add -yes to confirm")
	}
	fmt.Fprintf(c.out.Out, "To restore, type the cluster ID prefix (%s): ", a.Cluster.Short())
	if strings.TrimSpace(readLine(c.stdin())) != a.Cluster.Short() {
		return errors.New("restore snapshot: the ID does not match; nothing was changed")
	}
	return nil
}

// readBackup opens the file and verifies its checksums. The caller closes it.
func readBackup(name string) (*backup.Source, *backup.Archive, error) {
	file, err := backup.OpenSource(name, api.MaxBackup)
	if err != nil {
		return nil, nil, err
	}
	archive, err := backup.ReadSection(file.Reader())
	if err != nil {
		file.Close()
		return nil, nil, err
	}
	return file, archive, nil
}

func summarizeSnapshot(a *backup.About) string {
	return fmt.Sprintf("%s, %s, %s", termfmt.Plural(a.Jobs, "job"), termfmt.Plural(a.Variables, "variable"), termfmt.Plural(a.Nodes, "node"))
}

// newPassphrase returns the passphrase for a new snapshot. If none is configured, it prompts twice.
func (c *cmdContext) newPassphrase() (string, error) {
	passphrase, err := c.passphrase()
	if passphrase != "" || err != nil {
		return passphrase, err
	}
	passphrase, err = c.promptPassphrase("Snapshot passphrase (input is hidden): ")
	if err != nil {
		return "", err
	}
	again, err := c.promptPassphrase("Repeat the passphrase: ")
	if err == nil && again != passphrase {
		err = errors.New("read passphrase: the passphrases do not match; nothing was written")
	}
	return passphrase, err
}

// passphrase returns the passphrase from -passphrase-file or the environment, or "" if neither is
// set.
func (c *cmdContext) passphrase() (string, error) {
	name := c.String("passphrase-file")
	if name == "" {
		return c.app.getenv(envPassphrase), nil
	}
	from := c.stdin()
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
func (c *cmdContext) verifiedPassphrase(archive *backup.Archive) (string, error) {
	if archive.Lock == nil {
		return "", nil
	}
	passphrase, err := c.passphrase()
	if err == nil && passphrase != "" {
		err = archive.Verify(passphrase)
	}
	return passphrase, err
}

// promptPassphrase prompts for a passphrase on the terminal.
func (c *cmdContext) promptPassphrase(question string) (string, error) {
	f, ok := c.app.stdin.(*os.File)
	if !ok || !term.IsTerminal(int(f.Fd())) {
		return "", cluster.Errorf(cluster.CodeInvalid, "read passphrase: a passphrase is required: use -passphrase-file FILE or set %s", envPassphrase)
	}
	fmt.Fprint(c.app.stderr, question)
	text, err := c.readPassword(f)
	fmt.Fprintln(c.app.stderr)
	if err == nil && len(text) == 0 {
		err = errors.New("the input is empty")
	}
	if err != nil {
		return "", fmt.Errorf("read passphrase: %w", err)
	}
	return string(text), nil
}
