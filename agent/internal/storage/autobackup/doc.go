// Package autobackup writes periodic backups of the cluster state and of a node's volumes, and
// deletes old backups according to the retention settings.
package autobackup
