// This file describes the pause of a backup.

package volumestatus

import "time"

// LongPause is the duration above which the pause of a backup is reported.
const LongPause = 5 * time.Second

// PauseAdvice says how to shorten the pause.
const PauseAdvice = "Changed files are copied during the pause, and on NFS, SMB or ZFS all others are read. " +
	"Give a database a backup-dump command, exclude large files that keep changing, or put the volumes on XFS or btrfs"

// DescribePause returns the end of a sentence about a backup, or "" if it has paused no tasks.
func DescribePause(d time.Duration) string {
	if d == 0 {
		return ""
	}
	return ", tasks paused for " + d.String()
}
