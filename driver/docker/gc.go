package docker

import (
	"context"
	"encoding/json"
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
)

// Run implements driver.Cleaner. It removes containers of this node whose allocations are not known, and images that this
// driver pulled and that no container has had for a while, as often as the options say.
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
	group.Wait()
}

// removeDangling removes containers of this node that belong to no allocation that is known, and those that were made as a trial by an agent
// which was killed then. Those of other nodes, which may share the engine, have another label.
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

// pulledImages are the images that this driver pulled, which are its to remove. They are kept on disk.
type pulledImages struct {
	dir string

	mu           sync.Mutex
	names        map[string]string    // by image ID: the name it was pulled by
	lastUsed     map[string]time.Time // by image ID: when a container had it, or a task wanted it, or since when it is known
	reservations map[string]string    // by instance: the ID of the image, pulled by us or not, that was made ready for its start
}

// The files of the record.
const namesFile, reservationsFile = "images", "ready"

// openPulledImages reads what is on disk. What cannot be read is an error beside a record that is empty there and works.
func openPulledImages(dir string, now time.Time) (*pulledImages, error) {
	p := &pulledImages{dir: dir, names: map[string]string{}, lastUsed: map[string]time.Time{}, reservations: map[string]string{}}
	err := errors.Join(p.load(namesFile, &p.names), p.load(reservationsFile, &p.reservations))
	for id := range p.names {
		p.lastUsed[id] = now
	}
	return p, wrap(err, "read pulled images")
}

// load reads one of the files into its map, all or nothing.
func (p *pulledImages) load(name string, into *map[string]string) error {
	content, err := os.ReadFile(filepath.Join(p.dir, name))
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	var all map[string]string
	if err == nil {
		err = json.Unmarshal(content, &all)
	}
	if err == nil && all != nil {
		*into = all
	}
	return err
}

func (p *pulledImages) save(name string, all map[string]string) error {
	path := filepath.Join(p.dir, name)
	content, err := json.Marshal(all)
	if err == nil {
		err = os.WriteFile(path+".new", content, 0o600)
	}
	if err == nil {
		err = os.Rename(path+".new", path)
	}
	return wrap(err, "write pulled images")
}

// reserve keeps an image for the start of an instance, however long that takes to come; "" ends that.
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

// reserved is the image that is kept for an instance, "" if none is.
func (p *pulledImages) reserved(key string) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.reservations[key]
}

// releaseUnknown keeps no images any more for allocations that are not known.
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

// markUsed notes that somebody needs the image now.
func (p *pulledImages) markUsed(id string, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if _, own := p.names[id]; own {
		p.lastUsed[id] = now
	}
}

// set adds an image, or drops one where name is "".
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

// unused are the names of images by ID that nobody has needed since a time, nor waits to start with.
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

// imageLockPrefix is held by what uses images and does not have a container yet, and by what removes them.
const imageLockPrefix = "image "

// removeImages removes pulled images that nobody has needed for the delay.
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

// removeImage removes one image, unless somebody needed it after all. Where its name means another image by now it goes by
// ID; one that has other names, or that the engine has a use for, stays and is not ours any more.
func (d *Driver) removeImage(ctx context.Context, id, name string, since time.Time) error {
	release, err := d.locks.Acquire(ctx, imageLockPrefix+name)
	if err != nil {
		return err
	}
	defer release()
	if _, still := d.pulled.unused(since)[id]; !still {
		return nil
	}
	err = d.engine.callWithTimeout(ctx, 4*d.engine.timeout, func(ctx context.Context) error {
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

// imageID is the ID of an image that is here, "" if it is not.
func (d *Driver) imageID(ctx context.Context, ref reference.Named) (id string, err error) {
	err = d.engine.call(ctx, func(ctx context.Context) error {
		found, err := d.engine.api().ImageInspect(ctx, ref.String())
		id = found.ID
		return err
	})
	if isNotFound(err) {
		return "", nil
	}
	return id, err
}
