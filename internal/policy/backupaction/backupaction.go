// Package backupaction names the task actions that nodes run for the backups of a task's volumes.
package backupaction

// The names of the actions.
const (
	Before = "before-backup" // runs before the pause; the backup includes what it writes
	After  = "after-backup"  // runs after the pause, even if the backup has failed
	Dump   = "backup-dump"   // its output is the backup of the only persistent volume that the task writes to
	Load   = "backup-load"   // reads a dump
	Test   = "backup-test"   // runs in a test restore, once the task is healthy
)

// All has the names. Each is also a key of a Compose service's x-cluster extension, and a pod annotation
// after "x-cluster/".
var All = []string{Before, After, Dump, Load, Test}
