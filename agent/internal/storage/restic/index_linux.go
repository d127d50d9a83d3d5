// This file keeps the list of a destination's repositories, and tests a destination.

package restic

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/storage/resticspec"
	"github.com/cluster/cluster/server/api"
)

// The tags of the snapshots in the index.
const (
	tagRepository = "repository="
	tagVolume     = "volume="
	tagReplaces   = "replaces=" // one for each predecessor
)

// index returns the index of r's destination.
func (r *Repository) index() *Repository {
	return &Repository{Program: r.Program, Dir: r.Dir, Destination: r.Destination, Name: resticspec.IndexRepository}
}

func (r *Repository) createIfMissing(ctx context.Context) error {
	l, err := r.List(ctx)
	if err == nil && !l.Exists {
		err = r.create(ctx)
	}
	return err
}

// TestDestination checks the password, and that files can be listed, read, written and, as far as locks
// go, deleted. It does not use r itself.
func (r *Repository) TestDestination(ctx context.Context) error {
	if err := r.index().createIfMissing(ctx); err != nil {
		return err
	}
	return r.index().runLocked(ctx, invocation{args: []string{"cat", "config"}}) // it takes a lock
}

// register adds the repository to the index. That precedes its creation, so that a crash cannot leave it out.
func (r *Repository) register(ctx context.Context) error {
	args := []string{"backup", "--stdin", "--force", "--tag", tagVolume + r.Volume.String(), "--tag", tagRepository + r.Name}
	for _, id := range r.Replaces {
		args = append(args, "--tag", tagReplaces+id.String())
	}
	err := r.index().createIfMissing(ctx)
	if err == nil {
		err = r.index().runLocked(ctx, invocation{args: args, stdin: r.Name + "\n"})
	}
	if err != nil {
		return fmt.Errorf("add the repository to %s: %w", r.index().Location(), err)
	}
	return nil
}

// FindVolumes returns the volumes with that name that have a repository in r's destination, oldest first.
// It does not use r itself.
func (r *Repository) FindVolumes(ctx context.Context, namespace, name string) (found []api.ResticVolume, err error) {
	l, err := r.index().List(ctx)
	lists.SortStable(l.Snapshots, func(a, b Snapshot) int { return a.Time.Compare(b.Time) })
	for _, s := range l.Snapshots {
		id, invalid := cluster.ParseID(s.tag(tagVolume))
		repeated := slices.ContainsFunc(found, func(v api.ResticVolume) bool { return v.ID == id })
		if invalid == nil && s.tag(tagRepository) == resticspec.Repository(namespace, name, id) && !repeated {
			found = append(found, api.ResticVolume{ID: id, Replaces: s.replaced()})
		}
	}
	return found, err
}

func (s Snapshot) replaced() (ids []cluster.ID) {
	for _, tag := range s.Tags {
		value, ok := strings.CutPrefix(tag, tagReplaces)
		if id, err := cluster.ParseID(value); ok && err == nil {
			ids = append(ids, id)
		}
	}
	return ids
}
