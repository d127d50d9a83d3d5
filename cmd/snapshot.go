package cmd

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"
	"golang.org/x/term"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/backup"
)

// envPassphrase has the passphrase of backups where no flag names a file.
const envPassphrase = "CLUSTER_BACKUP_PASSPHRASE"

// maxPassphraseFile is how much of a passphrase's file is read: what stands behind its first line does not matter.
const maxPassphraseFile = 64 << 10

func passphraseFlag() cli.Flag {
	return &cli.StringFlag{Name: "passphrase-file", Usage: "the passphrase is the first line of `FILE`, - for standard input (" + envPassphrase + ")"}
}

func (p *program) snapshotSave() *cli.Command {
	return p.command(verb{
		name: "save", short: "write a backup of the whole cluster to a file", args: "[FILE]", max: 1,
		long: "The file has all that the servers know: jobs, variables, tokens, and the key of the cluster's authority. It is encrypted, and opens with the\n" +
			"passphrase alone, on any machine: keep the two apart. On a terminal the passphrase is asked for. The file appears when it is whole and was\n" +
			"read back. It does not contain volume data (`cluster volume backup`), pushed images\n" +
			"(`cluster image save`), task logs or agent configuration.",
		example: "cluster operator snapshot save cluster.snap\ncluster operator snapshot save -passphrase-file /root/backup-passphrase /mnt/backup/cluster.snap",
		flags: []cli.Flag{passphraseFlag(),
			&cli.BoolFlag{Name: "no-passphrase", Usage: "only the servers of this cluster can open it: of no use when they are lost"},
			&cli.BoolFlag{Name: "stale", Usage: "from the server asked, also while none leads"}, jsonFlag(), templateFlag()},
		run: func(c *call) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			passphrase := ""
			if !c.Bool("no-passphrase") {
				if passphrase, err = c.newPassphrase(); err != nil {
					return err
				}
			}
			file, err := client.DownloadSnapshot(c.ctx(), passphrase, api.Query{Stale: c.Bool("stale")})
			if err != nil {
				return err
			}
			defer file.Close()
			name := c.Args().First()
			if name == "" {
				name = "cluster-state-" + c.program.now().UTC().Format("20060102-150405") + ".snap"
			}
			about, err := backup.SaveStream(name, file, passphrase)
			if err != nil {
				return fmt.Errorf("save %s: %w: nothing was written", name, err)
			}
			if passphrase != "" && !c.Bool("stale") {
				if err := client.NoteBackup(c.ctx(), api.KeptBackup{At: about.At, Index: about.Index}, false); err != nil {
					c.out.warn("the backup is there, but `cluster status` does not know of it: %v", err)
				}
			}
			if c.asObject() {
				return c.object(about)
			}
			c.out.line("Saved in %s and read back: %s", name, contentsOf(about))
			if passphrase == "" {
				c.out.warn("only the servers of this cluster can open it")
			}
			return nil
		},
	})
}

func (p *program) snapshotInspect() *cli.Command {
	return p.command(verb{
		name: "inspect", short: "say what a backup is, and whether it opens", args: "FILE", min: 1, max: 1, local: true,
		long: "It reads the whole file and says whether it is damaged. Given the passphrase it also says whether that opens it.",
		example: "cluster operator snapshot inspect cluster.snap\n" +
			"cluster operator snapshot inspect -passphrase-file /root/backup-passphrase cluster.snap",
		flags: []cli.Flag{passphraseFlag(), jsonFlag(), templateFlag()},
		run: func(c *call) error {
			file, archive, err := readBackup(c.Args().First())
			if err != nil {
				return err
			}
			defer file.Close()
			opens := "with its passphrase"
			if archive.Lock == nil {
				opens = "for servers of its own cluster alone: it was saved without a passphrase"
			}
			passphrase, err := c.passphraseOf(archive)
			if err != nil {
				return err
			}
			if passphrase != "" {
				opens = "yes, with this passphrase"
			}
			if c.asObject() {
				return c.object(archive.About)
			}
			c.out.pairs([]pair{{"Written", c.out.moment(archive.At.UnixNano())}, {"Cluster", archive.Cluster.String()}, {"Version", archive.Version},
				{"Epoch", strconv.FormatUint(cluster.EpochNumber(archive.Epoch), 10)}, {"Index", strconv.FormatUint(archive.Index, 10)},
				{"Holds", contentsOf(&archive.About)}, {"Damaged", "no"}, {"Opens", opens}})
			return nil
		},
	})
}

func (p *program) snapshotRestore() *cli.Command {
	return p.command(verb{
		name: "restore", short: "go back to a backup of the whole cluster", args: "FILE", min: 1, max: 1,
		long: "Jobs, variables, tokens and all else are as they were when the backup was written. What runs and ran then goes on; what was started since ends;\n" +
			"what has ended since begins anew. Which machines belong to the cluster stays as it is. All servers go back at the same moment, or none.\n" +
			"The file is checked whole before anything is changed. A cluster opens its own backups without the passphrase.\n" +
			"With -only-key everything stays as it is now, and a server that has lost the key of the cluster's authority has it again.\n" +
			"When all servers are lost: run this on a new one, where `cluster agent -bootstrap` has begun. It takes their place, and the other nodes find it.",
		example: "cluster operator snapshot restore cluster.snap\ncluster operator snapshot restore -yes -passphrase-file /root/backup-passphrase cluster.snap",
		flags: []cli.Flag{passphraseFlag(), &cli.BoolFlag{Name: "yes", Usage: "do not ask"},
			&cli.BoolFlag{Name: "only-key", Usage: "take the key of the cluster's authority from it, and nothing else"}},
		run: func(c *call) error {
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
				return cluster.Errorf(cluster.CodeTooLarge, "restore backup: %s is over the limit of %d MB; nothing was changed", name, api.MaxBackup>>20)
			}
			passphrase, err := c.passphraseOf(archive)
			if err != nil {
				return err
			}
			if c.Bool("only-key") {
				if err := client.UploadSnapshot(c.ctx(), api.SnapshotKey, file.Reader(), passphrase); err != nil {
					return err
				}
				c.out.line("The servers have the key of the cluster's authority; all else is as it was")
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
			if !isOf(view, archive) {
				if err := c.followTakeOver(client, archive); err != nil {
					return err
				}
			}
			c.out.line("The cluster is as it was at %s", c.out.moment(archive.At.UnixNano()))
			return nil
		},
	})
}

// isOf reports whether the backup is of the cluster that the agent belongs to.
func isOf(view *api.ClusterView, archive *backup.Archive) bool {
	return bytes.Equal(view.Authority, archive.Recognised())
}

// followTakeOver waits until the server that was asked leads the backup's cluster.
func (c *call) followTakeOver(client *api.Client, archive *backup.Archive) error {
	c.out.line("This server takes the place of those of cluster %s", archive.Cluster)
	if err := c.untilLed(client, func(view *api.ClusterView) bool { return isOf(view, archive) && view.Leader == view.Node }); err != nil {
		return fmt.Errorf("restore backup: the server that was asked: %w", err)
	}
	c.out.line("It leads. Nodes that live come back by themselves, unless the key of the gossip was replaced after the backup; other servers join with a token: `cluster join-token server`")
	return nil
}

// confirmRestore makes sure that the cluster is meant: its user writes how its ID begins.
func (c *call) confirmRestore(a *backup.About) error {
	if c.Bool("yes") {
		return nil
	}
	c.out.line("%s was written at %s by cluster %s: %s.", c.Args().First(), c.out.moment(a.At.UnixNano()), a.Cluster, contentsOf(a))
	c.out.line("All that was changed since is lost: save a backup of now first, if you may want to come back.")
	if _, terminal := c.program.terminal(); !terminal {
		return errors.New("restore backup: nobody can be asked without a terminal: write -yes; nothing was changed")
	}
	fmt.Fprintf(c.out.w, "To go back, type how the cluster's ID begins (%s): ", a.Cluster.Short())
	if strings.TrimSpace(readLine(c.input())) != a.Cluster.Short() {
		return errors.New("restore backup: that is not it; nothing was changed")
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

func contentsOf(a *backup.About) string {
	return fmt.Sprintf("%s, %s, %s", counted(a.Jobs, "job"), counted(a.Variables, "variable"), counted(a.Nodes, "node"))
}

func counted(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// newPassphrase is what a backup is to be sealed with: on a terminal it is asked for twice.
func (c *call) newPassphrase() (string, error) {
	passphrase, err := c.passphrase()
	if passphrase != "" || err != nil {
		return passphrase, err
	}
	passphrase, err = c.askPassphrase("Passphrase for the backup, it is not shown: ")
	if err != nil {
		return "", err
	}
	again, err := c.askPassphrase("Once more: ")
	if err == nil && again != passphrase {
		err = errors.New("read passphrase: the two differ; nothing was written")
	}
	return passphrase, err
}

// passphrase is the one that the command line or the environment says, "" if they say none.
func (c *call) passphrase() (string, error) {
	name := c.String("passphrase-file")
	if name == "" {
		return c.program.getenv(envPassphrase), nil
	}
	from := c.input()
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

// passphraseOf is passphrase, which was found to open the backup. For one that was saved without it is "": the environment may have that of others.
func (c *call) passphraseOf(archive *backup.Archive) (string, error) {
	if archive.Lock == nil {
		return "", nil
	}
	passphrase, err := c.passphrase()
	if err == nil && passphrase != "" {
		err = archive.Verify(passphrase)
	}
	return passphrase, err
}

// askPassphrase asks for it on the terminal.
func (c *call) askPassphrase(question string) (string, error) {
	f, ok := c.program.stdin.(*os.File)
	if !ok || !term.IsTerminal(int(f.Fd())) {
		return "", cluster.Errorf(cluster.CodeInvalid, "read passphrase: there is none: write -passphrase-file FILE, or set %s", envPassphrase)
	}
	fmt.Fprint(c.program.stderr, question)
	text, err := c.typed(f)
	fmt.Fprintln(c.program.stderr)
	if err == nil && len(text) == 0 {
		err = errors.New("nothing was typed")
	}
	if err != nil {
		return "", fmt.Errorf("read passphrase: %w", err)
	}
	return string(text), nil
}
