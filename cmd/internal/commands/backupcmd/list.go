// This file implements `cluster backup list` and `files`.

package backupcmd

import (
	"archive/tar"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/agekeys"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/cmd/internal/storedbackup"
	"github.com/cluster/cluster/cmd/internal/transfer"
	"github.com/cluster/cluster/server/api"
)

func backupList(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "list", Short: "list the backups of a volume or a project", Args: "[VOLUME|PROJECT]", MaxArgs: 1,
		Long: "The list includes the backups of deleted volumes that had the same name. Without an argument, it\n" +
			"shows the newest backup of each volume, and the deleted volumes that had backups.",
		Example: "cluster backup list\ncluster backup list shop_data",
		Flags:   []cli.Flag{cli.JSONFlag(), cli.TemplateFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			if c.NArg() == 0 {
				return listVolumes(c, client)
			}
			selected, err := selectVolumes(c, client)
			if err != nil {
				return err
			}
			if selected.project != "" {
				return listProject(c, client, selected)
			}
			stored, err := storedbackup.List(c, client, selected.sources[0])
			if err != nil {
				return err
			}
			return storedbackup.Print(c, stored)
		},
	})
}

func listVolumes(c *cli.Context, client *api.Client) error {
	all, err := client.BackupVolumes(c.Ctx(), c.Namespace(cluster.DefaultNamespace))
	switch {
	case err != nil:
		return err
	case all == nil:
		return errors.New("list backups: the servers run an older version: specify a volume, or upgrade them with `cluster upgrade`")
	case c.WantsStructured():
		return c.PrintStructured(all)
	case len(all) == 0:
		c.Out.Line("No volumes")
		return nil
	}
	rows := [][]string{{"Volume", "ID", "Project", "Last Backup", "Deleted"}}
	for _, v := range all {
		var last []string
		if v.Backup != nil && v.Backup.At > 0 {
			last = append(last, c.Out.Ago(v.Backup.At))
		}
		if v.Backup != nil && v.Backup.Fault != "" {
			last = append(last, "(the last attempt failed)")
		}
		deleted := ""
		if !v.Deleted.IsZero() {
			deleted = c.Out.Ago(v.Deleted.UnixNano())
		}
		rows = append(rows, []string{v.Name, v.ID.Short(), strings.Join(v.Projects, ", "), strings.Join(last, " "), deleted})
	}
	c.Out.Table(rows)
	return nil
}

// volumeBackups is the output of `cluster backup list PROJECT` for one volume.
type volumeBackups struct {
	Volume string
	*api.StoredBackups
}

func listProject(c *cli.Context, client *api.Client, selected selection) error {
	var all []volumeBackups
	for _, source := range selected.sources {
		stored, err := storedbackup.List(c, client, source)
		if cluster.CodeOf(err) == cluster.CodeNotFound {
			stored = &api.StoredBackups{Backups: []api.StoredBackup{}}
		} else if err != nil {
			return err
		}
		all = append(all, volumeBackups{source.Name, stored})
	}
	if c.WantsStructured() {
		return c.PrintStructured(all)
	}
	for _, v := range all {
		c.Out.Heading("Volume " + v.Volume)
		if len(v.Backups) == 0 {
			c.Out.Line("No backups")
		} else {
			storedbackup.PrintTable(c, v.StoredBackups)
		}
	}
	return nil
}

// backupFile is the output of `cluster backup files` for one file.
type backupFile struct {
	Path     string
	Mode     string // as `ls -l` shows it
	UID, GID int
	Size     int64
	ModTime  time.Time
}

func backupFiles(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "files", Short: "list the files in a backup", Args: "VOLUME [BACKUP]", MinArgs: 1, MaxArgs: 2,
		Long: "Lists one directory of the newest backup, or of the one that BACKUP or -at selects. The volume may\n" +
			"be deleted. An archive has no index, so a node reads all of it.",
		Example: "cluster backup files shop_data\ncluster backup files -at '2 days ago' -path uploads shop_data",
		Flags: []cli.Flag{atFlag(), pathFlag("list the directory `PATH` of the volume"), agekeys.IdentityFlag(),
			cli.JSONFlag(), cli.TemplateFlag()},
		RunWithClient: listFiles,
	})
}

func listFiles(c *cli.Context, client *api.Client) error {
	source, b, req, err := selectFiles(c, client, "list files")
	if err != nil {
		return err
	}
	bar := transfer.NewProgressBar(c, "read")
	found, err := client.BackupFiles(c.Ctx(), source.Namespace, source.Name, req, func(total int64) { bar.Update(total, "") })
	if bar.Clear(); err != nil {
		return agekeys.WithIdentityHint(err)
	}
	files, rows := []backupFile{}, [][]string{{"Mode", "Owner", "Size", "Modified", "Path"}}
	for _, f := range found {
		mode := formatMode(f.Type, f.Mode)
		files = append(files, backupFile{string(f.Name), mode, f.UID, f.GID, f.Size, time.Unix(0, f.ModTime)})
		rows = append(rows, []string{mode, fmt.Sprintf("%d:%d", f.UID, f.GID), termfmt.Bytes(f.Size), c.Out.Timestamp(f.ModTime), string(f.Name)})
	}
	if c.WantsStructured() {
		return c.PrintStructured(files)
	}
	if c.Out.Line("Backup %s, made %s", b.Name, c.Out.Since(b.At)); len(files) == 0 {
		c.Out.Line("The directory is empty")
	} else {
		c.Out.Table(rows)
	}
	return nil
}

// formatMode returns a tar type and a Unix mode as ls shows them.
func formatMode(tarType byte, mode int64) string {
	text := []byte(fs.FileMode(mode).Perm().String())
	text[0] = "-dlpcb"[max(0, slices.Index([]byte{tar.TypeReg, tar.TypeDir, tar.TypeSymlink, tar.TypeFifo, tar.TypeChar, tar.TypeBlock}, tarType))]
	for i, letters := range []string{"sS", "sS", "tT"} { // setuid, setgid and sticky
		switch execute := &text[3+3*i]; {
		case mode&(0o4000>>i) == 0:
		case *execute == 'x':
			*execute = letters[0]
		default:
			*execute = letters[1]
		}
	}
	return string(text)
}
