// This file garbage collects dangling containers and unused images.

package docker

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/distribution/reference"
	"github.com/moby/moby/client"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/atomicfile"
)

// Run implements driver.Cleaner. At the configured intervals, it removes this node's containers of
// unknown allocations, and images that this driver pulled and that have been unused for a while.
func (d *Driver) Run(ctx context.Context, known func(alloc cluster.ID) bool) {
	gc := d.config.Options.GC
	every := func(interval time.Duration, clean func(context.Context) error) func() {
		return func() {
			for sleepJitter(ctx, interval) == nil {
				if !d.engineSeen.Load() {
					continue
				}
				if err := clean(ctx); err != nil && ctx.Err() == nil && !errors.Is(err, errUnavailable) {
					d.log.Warn("cannot garbage collect unused Docker containers and images", "err", err)
				}
			}
		}
	}
	var group sync.WaitGroup
	if period, err := parseDuration(gc.Dangling.Period); err == nil && period > 0 && gc.Dangling.Enabled && !d.config.NodeID.IsZero() {
		group.Go(every(period, func(ctx context.Context) error { return d.removeDangling(ctx, known) }))
	}
	if delay, err := parseDuration(gc.ImageDelay); err == nil && delay > 0 && gc.Image {
		group.Go(every(delay/2, func(ctx context.Context) error {
			return errors.Join(d.pulled.releaseUnknown(known), d.removeImages(ctx, time.Now(), delay))
		}))
	}
	if d.config.Logins != nil { // images are also removed with `docker rmi`
		group.Go(every(grantPruneInterval, func(ctx context.Context) error {
			return d.config.Logins.Prune(func() (map[string][]string, error) { return d.imageNames(ctx) })
		}))
	}
	group.Wait()
}

const grantPruneInterval = 5 * time.Minute

// imageNames returns the names of all the engine's images, by ID.
func (d *Driver) imageNames(ctx context.Context) (map[string][]string, error) {
	names := map[string][]string{}
	return names, d.engine.call(ctx, func(ctx context.Context) error {
		images, err := d.engine.api().ImageList(ctx, client.ImageListOptions{All: true})
		for _, one := range images.Items {
			names[one.ID] = append(one.RepoTags, one.RepoDigests...)
		}
		return err
	})
}

// removeDangling removes this node's containers of unknown allocations, and dry-run containers left
// by a killed agent. Other nodes that share the engine use a different node label.
func (d *Driver) removeDangling(ctx context.Context, known func(cluster.ID) bool) error {
	grace, err := parseDuration(d.config.Options.GC.Dangling.CreationGrace)
	if err != nil {
		return err
	}
	var all client.ContainerListResult
	err = d.engine.call(ctx, func(ctx context.Context) (err error) {
		filters := client.Filters{}.Add("label", labelNode+"="+d.config.NodeID.String())
		all, err = d.engine.api().ContainerList(ctx, client.ContainerListOptions{All: true, Filters: filters})
		return err
	})
	if err != nil {
		return err
	}
	var errs []error
	for _, c := range all.Items {
		alloc, err := cluster.ParseID(c.Labels[labelAlloc])
		wanted := err == nil && c.Labels[labelTrial] == "" && known(alloc)
		if err != nil || c.Labels[labelNode] != d.config.NodeID.String() || wanted || time.Since(time.Unix(c.Created, 0)) < grace {
			continue
		}
		if d.config.Options.GC.Dangling.DryRun {
			d.log.Info("found a dangling container; not removing it because dry_run is set", "container", c.ID, "alloc", alloc.String())
			continue
		}
		d.log.Info("removing dangling container", "container", c.ID, "alloc", alloc.String())
		if err := d.remove(ctx, c.ID); err != nil {
			errs = append(errs, fmt.Errorf("remove container %s: %w", c.ID, err))
		}
	}
	return errors.Join(errs...)
}

// pulledImages is the persistent list of images that this driver pulled and may therefore remove.
type pulledImages struct {
	dir string

	mu       sync.Mutex
	names    map[string]string    // pulled name by image ID
	lastUsed map[string]time.Time // by image ID: when it was last used or requested, or else loaded from disk
	// by task key: ID of the image that Prepare reserved, even if this driver did not pull it
	reservations map[string]string
}

// The files in which pulledImages is persisted.
const namesFile, reservationsFile = "images", "ready"

// openPulledImages loads the list from disk. The result is usable even with an error, but lacks the
// unreadable part.
func openPulledImages(dir string, now time.Time) (*pulledImages, error) {
	p := &pulledImages{dir: dir, names: map[string]string{}, lastUsed: map[string]time.Time{}, reservations: map[string]string{}}
	err := errors.Join(p.load(namesFile, &p.names), p.load(reservationsFile, &p.reservations))
	for id := range p.names {
		p.lastUsed[id] = now
	}
	return p, wrap(err, "read pulled images")
}

// load reads one file into its map. On error, the map is unchanged.
func (p *pulledImages) load(name string, into *map[string]string) error {
	var all map[string]string
	err := atomicfile.ReadJSON(filepath.Join(p.dir, name), &all)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err == nil && all != nil {
		*into = all
	}
	return err
}

func (p *pulledImages) save(name string, all map[string]string) error {
	path := filepath.Join(p.dir, name)
	err := atomicfile.WriteJSON(path, all, atomicfile.NoSync)
	return wrap(err, "write pulled images")
}

// reserve protects an image from garbage collection until the task starts. An empty id releases the
// reservation.
func (p *pulledImages) reserve(key, id string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.reservations[key] == id {
		return nil
	}
	p.reservations[key] = id
	if id == "" {
		delete(p.reservations, key)
	}
	return p.save(reservationsFile, p.reservations)
}

// reserved returns the ID of the image reserved for a task, or "".
func (p *pulledImages) reserved(key string) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.reservations[key]
}

// releaseUnknown releases the reservations of unknown allocations.
func (p *pulledImages) releaseUnknown(known func(cluster.ID) bool) error {
	p.mu.Lock()
	waiting := maps.Clone(p.reservations)
	p.mu.Unlock()
	var errs []error
	for key := range waiting {
		text, _, _ := strings.Cut(key, "/")
		if alloc, err := cluster.ParseID(text); err != nil || !known(alloc) {
			errs = append(errs, p.reserve(key, ""))
		}
	}
	return errors.Join(errs...)
}

// markUsed updates the last use of a pulled image.
func (p *pulledImages) markUsed(id string, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if _, own := p.names[id]; own {
		p.lastUsed[id] = now
	}
}

// set adds an image, or removes it if name is "".
func (p *pulledImages) set(id, name string, now time.Time) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if name == "" {
		delete(p.names, id)
		delete(p.lastUsed, id)
	} else {
		p.names[id], p.lastUsed[id] = name, now
	}
	return p.save(namesFile, p.names)
}

// unused returns the names, by ID, of the unreserved images that were not used after since.
func (p *pulledImages) unused(since time.Time) map[string]string {
	p.mu.Lock()
	defer p.mu.Unlock()
	old := maps.Clone(p.names)
	maps.DeleteFunc(old, func(id, _ string) bool { return p.lastUsed[id].After(since) })
	for _, id := range p.reservations {
		delete(old, id)
	}
	return old
}

// imageLockPrefix names the lock that is held while an image is removed, or is used without a
// container.
const imageLockPrefix = "image "

// removeImages removes pulled images that have been unused for delay.
func (d *Driver) removeImages(ctx context.Context, now time.Time, delay time.Duration) error {
	var all client.ContainerListResult
	if len(d.pulled.unused(now)) == 0 {
		return nil
	}
	err := d.engine.call(ctx, func(ctx context.Context) (err error) {
		all, err = d.engine.api().ContainerList(ctx, client.ContainerListOptions{All: true})
		return err
	})
	if err != nil {
		return err
	}
	for _, c := range all.Items {
		d.pulled.markUsed(c.ImageID, now)
	}
	var errs []error
	for id, name := range d.pulled.unused(now.Add(-delay)) {
		if err := d.removeImage(ctx, id, name, now.Add(-delay)); err != nil {
			errs = append(errs, fmt.Errorf("remove image %q: %w", name, err))
		}
	}
	return errors.Join(errs...)
}

// removeImage removes an image unless it was used in the meantime. If the name now refers to
// another image, it removes by ID. An image that has other names or is in use stays, and is no
// longer tracked.
func (d *Driver) removeImage(ctx context.Context, id, name string, since time.Time) error {
	release, err := d.locks.Acquire(ctx, imageLockPrefix+name)
	if err != nil {
		return err
	}
	defer release()
	if _, still := d.pulled.unused(since)[id]; !still || d.config.Standby != nil && d.config.Standby.Keeps(id) {
		return nil
	}
	err = d.engine.callWithTimeout(ctx, 4*d.engine.timeout, func(ctx context.Context) error {
		if err := d.removeStandbyNames(ctx, id); err != nil {
			return err
		}
		target := name
		found, err := d.engine.api().ImageInspect(ctx, name)
		if err != nil && !isNotFound(err) {
			return err
		}
		if err != nil || found.ID != id {
			target = id
		}
		_, err = d.engine.api().ImageRemove(ctx, target, client.ImageRemoveOptions{PruneChildren: true})
		return err
	})
	switch {
	case err == nil:
		d.log.Info("removed unused image", "image", name)
	case isNotFound(err), isConflict(err):
		err = nil
	default:
		return err
	}
	if d.exports != nil {
		err = d.exports.Remove(id)
	}
	return errors.Join(err, d.pulled.set(id, "", since))
}

// imageID returns the ID of a local image, or "" if the engine does not have it.
func (d *Driver) imageID(ctx context.Context, ref reference.Named) (id string, err error) {
	found, err := d.inspectImage(ctx, ref.String())
	if isNotFound(err) {
		return "", nil
	}
	return found.ID, err
}
