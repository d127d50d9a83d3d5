// This file reads the flags of a restic destination.

package backupcmd

import (
	"errors"
	"fmt"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/internal/storage/resticspec"
	"github.com/cluster/cluster/internal/text/bytesize"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/backup"
)

// shortPassword is the length below which a password gets a warning.
const shortPassword = 16

func resticFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "format", Usage: "store volumes in the `FORMAT` archive or restic (default: archive)"},
		&cli.StringFlag{Name: "password-file", Usage: "restic: derive each volume's password from the first line of `FILE`"},
		&cli.BoolFlag{Name: "append-only", Usage: "restic: the server refuses to delete backups, so let none expire"},
		&cli.StringFlag{Name: "limit-upload", Usage: "restic: upload at most `SIZE` per second and backup, such as 2MB"},
		&cli.StringFlag{Name: "ssh-key", Usage: "restic: log in to SFTP with the private key in `FILE` (default: the node's)"},
		&cli.StringFlag{Name: "host-key", Usage: "restic: the SFTP server's public `KEY` (default: the node's known_hosts)"},
	}
}

// readResticSettings leaves most checks to the servers.
func readResticSettings(c *cli.Context, d *api.DestinationConfig, setting func(string) string) (err error) {
	if d.Format = c.String("format"); d.Format == "archive" {
		d.Format = ""
	}
	d.AppendOnly, d.HostKey = c.Bool("append-only"), strings.TrimSpace(c.String("host-key"))
	if resticspec.IsREST(d.Location) {
		d.RESTUsername, d.RESTPassword = setting("RESTIC_REST_USERNAME"), setting("RESTIC_REST_PASSWORD")
	}
	if c.IsSet("limit-upload") {
		d.BandwidthLimit, _ = bytesize.Parse(strings.TrimSuffix(c.String("limit-upload"), "/s"))
		if d.BandwidthLimit < 1<<10 {
			return errors.New("read flag -limit-upload: expected a size per second of at least 1KiB, such as 2MB")
		}
	}
	if c.IsSet("ssh-key") {
		if d.SSHKey, err = readSSHKey(c); err != nil {
			return fmt.Errorf("read flag -ssh-key: %w", err)
		}
	}
	if d.Password, err = readPassword(c); err != nil {
		return fmt.Errorf("read flag -password-file: %w", err)
	}
	if d.Password != "" && len(d.Password) < shortPassword {
		c.Out.Warn("the password is short, so a node could guess it and open the backups of all volumes: " +
			"prefer one from `openssl rand -hex 16`")
	}
	return nil
}

func readSSHKey(c *cli.Context) (string, error) {
	file, _, err := cli.ReadFile(c, c.String("ssh-key"))
	if err == nil {
		file, err = cluster.Text(file)
	}
	return strings.ReplaceAll(string(file), "\r", ""), err // OpenSSH cannot read CRLF
}

func readPassword(c *cli.Context) (string, error) {
	if !c.IsSet("password-file") {
		return "", nil
	}
	text, _, err := cli.ReadFile(c, c.String("password-file"))
	if err != nil {
		return "", err
	}
	return backup.Passphrase(text)
}
