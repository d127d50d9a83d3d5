// This file implements the flags for encrypted volume backups, and `cluster volume verify`.

package volumecmd

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/cluster/cluster/agent/archive"
	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/agekeys"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/cmd/internal/transfer"
	"github.com/cluster/cluster/server/api"
)

// streamVolume writes the volume's content to standard output, encrypted if there are recipients.
func streamVolume(c *cli.Context, client *api.Client, v *cluster.Volume, recipients archive.Recipients) error {
	if len(recipients) == 0 {
		return readVolume(c, client, v, c.App.Stdout)
	}
	sealed, err := recipients.Encrypt(c.App.Stdout)
	if err == nil {
		err = readVolume(c, client, v, sealed)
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

func volumeVerify(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "verify", Short: "check that a backup file is intact", Args: "FILE|s3://BUCKET/KEY", MinArgs: 1, MaxArgs: 1, NoAgent: true,
		Long: "The whole backup is read. An encrypted backup is compared with the .sha256 file beside it, which\n" +
			"needs no private key. With -identity, it is decrypted instead, which also tests that key.\n" + bucketHelp,
		Example: "cluster volume verify /mnt/backup/postgres.tar.zst.age\ncluster volume verify -identity key.txt s3://backups/postgres.tar.zst.age",
		Flags:   []cli.Flag{agekeys.IdentityFlag(), cli.JSONFlag(), cli.TemplateFlag()},
		Run: func(c *cli.Context) error {
			result, err := verifyStoredBackup(c, c.Args().First())
			switch {
			case errors.Is(err, archive.ErrNoChecksum):
				return fmt.Errorf("%w: pass that with -identity FILE", err)
			case err != nil:
				return agekeys.WithIdentityHint(err)
			case c.WantsStructured():
				return c.PrintStructured(result)
			case result.ChecksumOnly:
				c.Out.Line("Verified %s by its checksum: %s, encrypted", result.Place, termfmt.Bytes(result.Bytes))
			default:
				c.Out.Line("Verified %s: %s", result.Place, termfmt.Bytes(result.Bytes))
			}
			return nil
		},
	})
}

func verifyStoredBackup(c *cli.Context, input string) (result verifiedBackup, err error) {
	location, name := splitBackupPath(c, input)
	if input == "-" {
		return result, errors.New("verify backup: standard input is not supported: specify a backup file")
	}
	if name == "" {
		return result, fmt.Errorf("verify backup: %q is a directory or bucket: specify one backup file", cli.TruncateInput(input))
	}
	ids, err := agekeys.Identities(c, input)
	if err != nil {
		return result, err
	}
	at, err := archive.Open(location, c.App.Getenv)
	if err != nil {
		return result, err
	}
	defer at.Close()
	result.Place = at.Location(name)
	if result.ChecksumOnly = strings.HasSuffix(name, archive.EncryptedSuffix) && !c.IsSet("identity"); result.ChecksumOnly {
		sum, err := at.Verify(c.Ctx(), name)
		result.Bytes = sum.Bytes
		return result, err
	}
	from, err := at.ReadEncrypted(c.Ctx(), name, ids)
	if err != nil {
		return result, err
	}
	defer from.Close()
	progress := transfer.NewProgressBar(c, "verified")
	defer progress.Clear()
	sum, err := volume.Verify(c.Ctx(), progress.Reader(from))
	if err == nil {
		_, err = io.Copy(io.Discard, from) // the compressed file's checksum comes last
	}
	if err != nil {
		return result, fmt.Errorf("verify backup %s: %w", result.Place, err)
	}
	result.Bytes = sum.Bytes
	return result, nil
}
