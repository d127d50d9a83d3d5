// Package shares is a node's side of shared volumes: it mounts their shares while tasks or backups need
// them, holds the claims for writing, and copies a volume to another storage class.
//
// A system call on a dead share can block for ever, so a helper process does the mounting, checking,
// flushing and unmounting. The agent waits for it with a deadline, and runs at most one of each kind for
// a volume. Restores, uploads and moves each write through a helper of their own, a [copier]. The agent
// itself touches a share only after a successful check.
//
// Each volume has a controller. It keeps two rules, which [decide] spells out: nothing writes without a
// claim in the cluster state, and a claim is given up only after the writes were flushed. What a
// controller must remember is in a file, and applies only to the boot in which it was written, like the
// kernel's cache.
//
// A node without shared volumes runs nothing, and sends no request.
package shares
