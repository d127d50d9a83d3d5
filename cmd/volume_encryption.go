// This file implements the flags for encrypted volume backups, and `cluster volume verify`.

package cmd

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/cluster/cluster/agent/archive"
	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/termfmt"
	"github.com/cluster/cluster/server/api"
)

func recipientFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringSliceFlag{Name: "recipient", Aliases: []string{"r"}, Usage: "encrypt to the age public `KEY` (repeatable)"},
		&cli.StringSliceFlag{Name: "recipients-file", Aliases: []string{"R"}, Usage: "encrypt to the age public keys in `FILE` (repeatable)"},
	}
}

func identityFlag() cli.Flag {
	return &cli.StringSliceFlag{Name: "identity", Aliases: []string{"i"}, Usage: "decrypt with the age identity in `FILE`, or - for standard input (repeatable)"}
}

// recipients returns the keys that recipientFlags select.
func (c *cmdContext) recipients() (archive.Recipients, error) {
	all := archive.Recipients(c.StringSlice("recipient"))
	for _, name := range c.StringSlice("recipients-file") {
		text, shown, err := readFile(c, name)
		if err != nil {
			return nil, fmt.Errorf("read recipients: %w", err)
		}
		more, err := archive.ParseRecipients(text)
		if err != nil {
			return nil, fmt.Errorf("read recipients: %s: %w", shown, err)
		}
		all = append(all, more...)
	}
	if err := all.Check(); err != nil {
		return nil, fmt.Errorf("read recipients: %w", err)
	}
	return all, nil
}

// identities returns the keys that identityFlag selects. backup is the argument that they are for.
func (c *cmdContext) identities(backup string) (ids archive.Identities, err error) {
	if backup == "-" && slices.Contains(c.StringSlice("identity"), "-") {
		return ids, errors.New("read identity: the backup and the identity cannot both come from standard input: put one of them in a file")
	}
	for _, name := range c.StringSlice("identity") {
		if strings.Contains(name, "AGE-SECRET-KEY-") {
			return ids, errors.New("read identity: -identity takes a file, not the key itself: put the key in a file, or pass it on standard input with -identity -")
		}
		text, shown, err := readFile(c, name)
		if err != nil {
			return ids, fmt.Errorf("read identity: %w", err)
		}
		var ask func() (string, error)
		if _, terminal := c.app.terminal(); terminal && backup != "-" && name != "-" {
			ask = func() (string, error) { return c.promptPassphrase("Passphrase of " + shown + " (input is hidden): ") }
		}
		if err := ids.Add(text, ask); err != nil {
			return ids, fmt.Errorf("read identity: %s: %w", shown, err)
		}
	}
	return ids, nil
}

// withIdentityHint adds the remedy to an error that a missing or wrong identity causes. A node
// returns only the text of an [archive.IdentityError].
func withIdentityHint(err error) error {
	if strings.Contains(err.Error(), "needs the age identity") {
		return fmt.Errorf("%w: pass its file with -identity FILE", err)
	}
	return err
}

// streamVolume writes the volume's content to standard output, encrypted if there are recipients.
func (c *cmdContext) streamVolume(client *api.Client, v *cluster.Volume, recipients archive.Recipients) error {
	if len(recipients) == 0 {
		return c.readVolume(client, v, c.app.stdout)
	}
	sealed, err := recipients.Encrypt(c.app.stdout)
	if err == nil {
		err = c.readVolume(client, v, sealed)
	}
	if err != nil {
		return err // without its last chunk, the output does not look complete
	}
	return sealed.Close()
}

// verifiedBackup is the output of `cluster volume verify`.
type verifiedBackup struct {
	Place        string
	ChecksumOnly bool  // it is encrypted, and was compared with its checksum file
	Bytes        int64 // of the content, or of the file if ChecksumOnly is set
}

func (app *application) volumeVerify() *cli.Command {
	return app.newCommand(commandSpec{
		name: "verify", short: "check that a backup file is intact", args: "FILE|s3://BUCKET/KEY", minArgs: 1, maxArgs: 1, noAgent: true,
		long: "The whole backup is read. An encrypted backup is compared with the .sha256 file beside it, which\n" +
			"needs no private key. With -identity, it is decrypted instead, which also tests that key.\n" + bucketHelp,
		example: "cluster volume verify /mnt/backup/postgres.tar.zst.age\ncluster volume verify -identity key.txt s3://backups/postgres.tar.zst.age",
		flags:   []cli.Flag{identityFlag(), jsonFlag(), templateFlag()},
		run: func(c *cmdContext) error {
			result, err := c.verifyStoredBackup(c.Args().First())
			switch {
			case errors.Is(err, archive.ErrNoChecksum):
				return fmt.Errorf("%w: pass that with -identity FILE", err)
			case err != nil:
				return withIdentityHint(err)
			case c.wantsStructured():
				return c.printStructured(result)
			case result.ChecksumOnly:
				c.out.Line("Verified %s by its checksum: %s, encrypted", result.Place, termfmt.Bytes(result.Bytes))
			default:
				c.out.Line("Verified %s: %s", result.Place, termfmt.Bytes(result.Bytes))
			}
			return nil
		},
	})
}

func (c *cmdContext) verifyStoredBackup(input string) (result verifiedBackup, err error) {
	location, name := c.splitBackupPath(input)
	if input == "-" {
		return result, errors.New("verify backup: standard input is not supported: specify a backup file")
	}
	if name == "" {
		return result, fmt.Errorf("verify backup: %q is a directory or bucket: specify one backup file", truncateInput(input))
	}
	ids, err := c.identities(input)
	if err != nil {
		return result, err
	}
	at, err := archive.Open(location, c.app.getenv)
	if err != nil {
		return result, err
	}
	defer at.Close()
	result.Place = at.Location(name)
	if result.ChecksumOnly = strings.HasSuffix(name, archive.EncryptedSuffix) && !c.IsSet("identity"); result.ChecksumOnly {
		sum, err := at.Verify(c.ctx(), name)
		result.Bytes = sum.Bytes
		return result, err
	}
	from, err := at.ReadEncrypted(c.ctx(), name, ids)
	if err != nil {
		return result, err
	}
	defer from.Close()
	progress := c.newProgressBar("verified")
	defer progress.clear()
	sum, err := volume.Verify(c.ctx(), progress.reader(from))
	if err == nil {
		_, err = io.Copy(io.Discard, from) // the compressed file's checksum comes last
	}
	if err != nil {
		return result, fmt.Errorf("verify backup %s: %w", result.Place, err)
	}
	result.Bytes = sum.Bytes
	return result, nil
}
