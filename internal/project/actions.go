// This file lists the task actions that Compose files and Kubernetes manifests can define.

package project

// BackupActions are the task actions that nodes run for the backups of a task's volumes. Each name is
// also a key of a Compose service's x-cluster extension, and a pod annotation after "x-cluster/".
var BackupActions = []string{
	"before-backup",
	"after-backup",
	"backup-dump",
	"backup-load",
	"backup-test",
}
