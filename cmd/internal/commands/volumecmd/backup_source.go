// This file finds and opens the backup that `cluster volume restore` reads.

package volumecmd

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/cluster/cluster/agent/archive"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/storedbackup"
	"github.com/cluster/cluster/server/api"
)

// openBackup opens a file, standard input, or the volume's latest backup in a directory. v is nil
// if the volume does not exist. Except for standard input, passing shown as input opens the same
// backup again.
func openBackup(c *cli.Context, client *api.Client, input string, v *cluster.Volume, ids archive.Identities) (from io.ReadCloser, shown string, err error) {
	if input == "-" {
		if from, err = ids.Unpack(c.Stdin()); err != nil {
			return nil, "", fmt.Errorf("read backup from standard input: %w", err)
		}
		return from, "standard input", nil
	}
	location, name := splitBackupPath(c, input)
	at, err := archive.Open(location, c.App.Getenv)
	if err != nil {
		return nil, "", err
	}
	if name == "" {
		volumeName := c.Args().First()
		if v != nil {
			volumeName = v.Name
		}
		backups, err := at.List(c.Ctx(), func(b archive.Backup) bool { return b.Volume == volumeName })
		if err != nil {
			return nil, "", err
		}
		if name, err = chooseBackup(c, client, slices.Clone(backups), volumeName, v); err != nil {
			return nil, "", fmt.Errorf("find backup in %s: %w", location, err)
		}
		if len(backups) > 1 && slices.ContainsFunc(backups, func(b archive.Backup) bool { return b.Name == name && storedbackup.IsFromTheFuture(b.At, c.App.Now()) }) {
			return nil, "", fmt.Errorf("find backup in %s: %w", location, storedbackup.FutureBackupError(name))
		}
	}
	from, err = at.ReadEncrypted(c.Ctx(), name, ids)
	return from, at.Location(name), err
}

// chooseBackup returns the file name of v's latest backup. If v is nil or has none, it chooses
// among the backups of earlier volumes with that name. backups is sorted oldest first.
func chooseBackup(c *cli.Context, client *api.Client, backups []archive.Backup, volumeName string, v *cluster.Volume) (string, error) {
	newest := map[string]string{} // file names by volume ID
	for _, b := range backups {
		newest[b.ID] = b.Name
	}
	switch {
	case v != nil && newest[v.ID.Short()] != "":
		return newest[v.ID.Short()], nil
	case len(newest) == 0:
		return "", cluster.Errorf(cluster.CodeNotFound, "no backup of volume %q found", cli.TruncateInput(volumeName))
	case len(newest) == 1:
		return backups[len(backups)-1].Name, nil
	}
	existing, _, err := client.Volumes(c.Ctx(), api.Query{Namespace: cluster.AllNamespaces})
	if err == nil && !c.Bool("replace") { // a guess must not overwrite data
		for _, other := range existing { // such as a volume of another namespace
			backups = slices.DeleteFunc(backups, func(b archive.Backup) bool { return b.ID == other.ID.Short() })
		}
		if isSuccession(backups) {
			name := backups[len(backups)-1].Name
			c.Out.Warn("%d volumes were named %q: restoring %s; for another backup, specify its file", len(newest), cli.TruncateInput(volumeName), name)
			return name, nil
		}
	}
	names := slices.Sorted(maps.Values(newest))
	return "", fmt.Errorf("several volumes were named %q; specify one backup file:\n%s", cli.TruncateInput(volumeName), strings.Join(names, "\n"))
}

// isSuccession reports whether each volume's backups end before those of the next begin, as when a
// volume is lost and restored. Otherwise the volumes existed side by side, and have different data.
// backups is sorted oldest first.
func isSuccession(backups []archive.Backup) bool {
	seen := map[string]bool{}
	for i, b := range backups {
		if i > 0 && b.ID != backups[i-1].ID && (seen[b.ID] || b.At.Equal(backups[i-1].At)) {
			return false
		}
		seen[b.ID] = true
	}
	return len(backups) > 0
}
