// Package restic backs up and restores volumes by running the program restic. Each volume has a
// repository, and each backup is a snapshot that has the volume in the directory /data.
//
// # Point in time
//
// restic never reads the volume itself. It could not tell that a file has changed through mmap, it would
// follow a directory that a task has just replaced with a symlink, and its scan of a large volume would
// make the pause long. It reads a [treecopy.StubMirror] instead, which has the changed files as they were
// during the pause, and stubs that restic skips for all others. The pause thus lasts for one scan of the
// volume and a local copy of the latest changes, and does not depend on the destination.
//
// If the changed files need too much space, they are uploaded in batches while the tasks run. Each batch
// is a partial snapshot, which also lets an interrupted first backup resume.
//
// # Which snapshots count
//
// restic stores a snapshot even if it could not read all files, and an append-only repository keeps it.
// Each snapshot therefore has tags with the numbers of files that restic had to read and to skip. It is a
// backup only if restic's own summary in the snapshot has the same numbers.
//
// # Locks
//
// Only the node that holds a volume writes to its repository. Readers take no lock, so they never delay
// a backup; one that loses a race with a prune fails.
package restic
