// This file manages the cache mounts of RUN steps.

package builder

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cluster/cluster/internal/build/buildcontext"
	"github.com/cluster/cluster/internal/build/buildsession"
	"github.com/cluster/cluster/internal/build/dockerfile"
)

// cacheMounts is one build's view of the cache mounts.
type cacheMounts struct {
	reset     map[string]bool   // the IDs of the mounts that start empty
	entries   map[string]string // by key: the cache entry, which is the same throughout the build
	producers []mountProducer   // so far, in order
}

// mountProducer is a RUN step that wrote no file to the image, so its result is in its cache
// mounts. Another build can overwrite that result while the step stays cached.
type mountProducer struct {
	text, execution string
	below           snapshot
	op              operation
}

// producersName is the file of a cache mount that lists the executions whose results it has.
const producersName = "producers"

// newCacheMounts resets the mounts of the stages that do not use the cache, as Docker does.
func newCacheMounts(plan *dockerfile.Plan, usesCache func(*dockerfile.Stage) bool) *cacheMounts {
	c := &cacheMounts{reset: map[string]bool{}, entries: map[string]string{}}
	for _, stage := range plan.Stages {
		for _, step := range stage.Steps {
			if step.Run == nil || usesCache(stage) {
				continue
			}
			for _, m := range step.Run.Mounts {
				if m.Type == dockerfile.MountCache {
					c.reset[m.ID] = true
				}
			}
		}
	}
	return c
}

// cacheMountEntry returns the cache entry of a mount, which need not exist yet. seedKey identifies
// its initial files. A reset mount gets a new entry, because another build may be using the old one.
func (b *build) cacheMountEntry(ctx context.Context, m dockerfile.Mount, seedKey string) (string, error) {
	key := cacheKey("mount", m.ID, m.UID, m.GID, m.Mode, m.Path, seedKey)
	if entry := b.mounts.entries[key]; entry != "" {
		return entry, nil
	}
	unlock, err := b.cache.mountLocks.Acquire(ctx, key)
	if err != nil {
		return "", err
	}
	defer unlock()
	var name string
	if !b.cache.get(key, &name) || b.mounts.reset[m.ID] {
		name = rand.Text()
		err = b.cache.put(key, name)
	}
	b.mounts.entries[key] = b.cache.path(mountsDir, name)
	b.cache.touch(b.mounts.entries[key])
	return b.mounts.entries[key], err
}

// lockCaches waits until no other build uses the caches that are not shared. The order prevents
// deadlocks.
func (c *stepContainer) lockCaches(ctx context.Context, mounts []dockerfile.Mount) error {
	var keys []string
	for i, m := range mounts {
		if m.Type == dockerfile.MountCache && m.Sharing != "shared" {
			keys = append(keys, c.cacheEntries[i])
		}
	}
	slices.Sort(keys)
	for _, key := range slices.Compact(keys) {
		unlock, err := c.cache.mountLocks.Acquire(ctx, key)
		if err != nil {
			return err
		}
		c.unlocks = append(c.unlocks, unlock)
	}
	return nil
}

// cacheSource returns the directory of a cache mount, and creates it at its first use.
func (c *stepContainer) cacheSource(ctx context.Context, m dockerfile.Mount, set fileSet, entry string) (string, error) {
	if c.cache.touch(entry) {
		return filepath.Join(entry, contentName), nil
	}
	dir, err := c.work.newDir(c.work.path)
	switch {
	case err != nil:
	case m.From == dockerfile.Source{}:
		set = fileSet{files: []buildcontext.File{{Path: ".", Mode: fs.ModeDir | m.Mode, UID: m.UID, GID: m.GID}}}
	case m.From.Context != "":
		err = c.fetch(ctx, set)
	default:
		var from *overlay
		if from, err = c.work.mount(c.snapshotOf(m.From).layers); err == nil {
			set, err = selectInOverlay(ctx, from, buildcontext.Query{Path: m.Path, Literal: true})
		}
	}
	if err == nil {
		_, err = materialize(ctx, set, dir)
	}
	if err != nil {
		return "", err
	}
	if err := os.Rename(dir, entry); err != nil && !c.cache.touch(entry) { // another build may have created it
		return "", err
	}
	return filepath.Join(entry, contentName), nil
}

// executionsIn returns the executions of those producers that use one of the cache entries.
func executionsIn(producers []mountProducer, entries ...string) (executions []string) {
	for _, p := range producers {
		if slices.ContainsFunc(entries, func(entry string) bool { return slices.Contains(p.op.cacheEntries, entry) }) {
			executions = append(executions, p.execution)
		}
	}
	return executions
}

// recordProducers notes that the cache entries have the results of these producers, and no others.
func recordProducers(producers []mountProducer, entries []string) error {
	for _, entry := range entries {
		err := os.WriteFile(filepath.Join(entry, producersName), []byte(strings.Join(executionsIn(producers, entry), "\n")), 0o600)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// isMissingFrom reports whether one of the cache entries should have the step's result, but does not.
func (p mountProducer) isMissingFrom(entries []string) bool {
	return slices.ContainsFunc(entries, func(entry string) bool {
		recorded, _ := readOptional(filepath.Join(entry, producersName))
		return slices.Contains(p.op.cacheEntries, entry) && !strings.Contains(recorded, p.execution)
	})
}

// restoreCacheMounts prepares the cache entries of a step that is about to run. It repeats those of
// the earlier producers whose results have been overwritten or removed.
func (b *build) restoreCacheMounts(ctx context.Context, earlier []mountProducer, entries []string) error {
	for i, p := range earlier {
		if !p.isMissingFrom(entries) {
			continue
		}
		if err := b.restoreCacheMounts(ctx, earlier[:i], p.op.cacheEntries); err != nil {
			return err
		}
		b.session.Report(buildsession.Event{Type: buildsession.EventStatus, Step: b.stepNumber, Text: "the cache mount has changed; repeating " + p.text})
		root, err := b.work.mount(p.below.layers)
		if err == nil {
			err = cmp.Or(p.op.apply(root), root.unmount())
		}
		if err == nil {
			err = recordProducers(earlier[:i+1], p.op.cacheEntries)
		}
		if err != nil {
			return fmt.Errorf("repeat %.100q to restore its cache mount: %w", p.text, err)
		}
	}
	return recordProducers(earlier, entries)
}

// hasFiles reports whether a directory tree has anything but directories.
func hasFiles(dir string) (found bool) {
	filepath.WalkDir(dir, func(_ string, entry fs.DirEntry, err error) error {
		if found = err != nil || !entry.IsDir(); found {
			return fs.SkipAll
		}
		return nil
	})
	return found
}
