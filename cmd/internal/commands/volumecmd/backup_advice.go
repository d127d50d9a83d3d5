// This file adds the held backup, and advice on the backup format, to a volume's status.

package volumecmd

import (
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
)

// largeArchive is the size in bytes from which restic is suggested. The default policy keeps 14 archives.
const largeArchive = 1 << 30

func backupAdvicePairs(c *cli.Context, v *cluster.Volume) (list []cli.Pair) {
	if v.Backup != nil && v.Backup.Shrink != nil {
		held := v.Backup.Shrink
		list = append(list, cli.Pair{Key: "Held Backup", Value: c.Out.Timestamp(held.At) + ", from before the volume shrank, in " + held.Place})
	}
	if hasLargeArchives(v) {
		list = append(list, cli.Pair{Key: "Backup Hint", Value: "each archive is a full copy; restic stores only the changes: " +
			"see `cluster backup destination add -format restic`"})
	}
	return list
}

// hasLargeArchives judges the newest backup that a node has written, and so never a user's download.
func hasLargeArchives(v *cluster.Volume) bool {
	b := v.History().Newest
	return b != nil && b.Bytes >= largeArchive && strings.HasSuffix(strings.TrimSuffix(b.Place, ".age"), ".tar.zst")
}
