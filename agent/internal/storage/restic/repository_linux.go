// This file creates a repository, and lists and deletes its snapshots.

package restic

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// Repository is one repository in a destination. It need not exist.
type Repository struct {
	Program     *Program
	Dir         WorkDir
	Destination api.DestinationConfig
	Name        string
	Volume      cluster.ID // whose repository it is; zero for the index
	// Replaces are the volume's predecessors. The first backup records them in the index.
	Replaces []cluster.ID
}

const (
	// listTimeout limits a listing. restic would retry for 15 minutes.
	listTimeout = 2 * time.Minute
	// pruneInterval is the least time between two prunes, which read the directories of all snapshots.
	pruneInterval = 20 * time.Hour
)

// Listing is the state of a repository.
type Listing struct {
	Exists    bool
	Snapshots []Snapshot
}

// List returns all snapshots.
func (r *Repository) List(ctx context.Context) (l Listing, err error) {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	err = r.output(ctx, &l.Snapshots, "snapshots", "--json", "--no-lock")
	switch code := exitCode(err); {
	case code == exitNoRepository:
		return l, nil
	case code == exitWrongPassword || printed(err, "wrong password"):
		return l, cluster.Errorf(cluster.CodeRejected, "open repository %s: it has another password: "+
			"add the destination with the password that was first used at this location, or use another location", r.Location())
	case err != nil:
		return l, fmt.Errorf("list backups in %s: %w", r.Location(), err)
	}
	l.Exists = true
	return l, nil
}

// Location returns the repository's location for messages.
func (r *Repository) Location() string { return r.Destination.Location + "/" + r.Name }

// create creates the repository. It is not interrupted, because restic would leave a key without a
// configuration, and then refuse to try again.
func (r *Repository) create(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 30*time.Second)
	defer cancel()
	err := r.run(ctx, invocation{args: []string{"init"}})
	if printed(err, "already contains") {
		return fmt.Errorf("create repository %s: %w: its file config is missing; move the directory away", r.Location(), err)
	}
	if err != nil {
		return fmt.Errorf("create repository %s: %w", r.Location(), err)
	}
	return nil
}

// Expire deletes the backups that were made at the given times, and what failed backups have left. Their
// space is freed about once a day. It does nothing in an append-only destination.
func (r *Repository) Expire(ctx context.Context, l Listing, times []time.Time) error {
	ids := toForget(l.Snapshots, times)
	if len(ids) == 0 || r.Destination.AppendOnly {
		return nil
	}
	if err := r.forget(ctx, ids); err != nil {
		return err
	}
	mark := filepath.Join(r.Dir.volume(r.Volume), "pruned")
	if info, err := os.Stat(mark); err == nil && time.Since(info.ModTime()).Abs() < pruneInterval {
		return nil
	}
	if err := r.runLocked(ctx, invocation{args: []string{"prune", "--quiet"}}); err != nil {
		return fmt.Errorf("free space in %s: %w", r.Location(), err)
	}
	_ = os.WriteFile(mark, []byte("\n"), 0o600) // the directory is missing for a predecessor
	return nil
}

// forget checks the result, because restic exits with 0 even if it could not delete a snapshot.
func (r *Repository) forget(ctx context.Context, ids []string) error {
	const batch = 1000 // fits on a command line
	for part := range slices.Chunk(ids, batch) {
		if err := r.runLocked(ctx, invocation{args: append([]string{"forget"}, part...)}); err != nil && exitCode(err) != exitIncomplete {
			return fmt.Errorf("delete backups in %s: %w", r.Location(), err)
		}
	}
	after, err := r.List(ctx)
	if err == nil && slices.ContainsFunc(after.Snapshots, func(s Snapshot) bool { return slices.Contains(ids, s.ID) }) {
		return cluster.Errorf(cluster.CodeRejected, "delete backups in %s: the destination refuses that: "+
			"if it is append-only, add it again with -replace -append-only", r.Location())
	}
	return err
}
