// This file runs the stages and steps of one build, and decides which steps the cache has.

package builder

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/containerd/platforms"
	oci "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver/image"
	"github.com/cluster/cluster/internal/build/buildjob"
	"github.com/cluster/cluster/internal/build/buildsession"
	"github.com/cluster/cluster/internal/build/dockerfile"
)

// build holds the state of one build.
type build struct {
	driver      *Driver
	task        *buildTask
	session     *buildsession.Session
	request     *buildsession.Request
	cache       *namespaceCache
	work        *workDir
	disk        *diskBudget
	bases       *baseImages
	exporter    *exporter
	mounts      *cacheMounts
	stages      map[*dockerfile.Stage]snapshot // the results so far
	stepNumber  int                            // of the current step in the progress
	fetchFailed bool                           // the session cannot continue
	lastOutput  []byte                         // of the current step
}

// snapshot is a file system: a base image and the layers of some steps.
type snapshot struct {
	key     string // identifies the base image and the executions of the steps
	layers  []layer
	history []oci.History
}

// layer is a directory in the format of overlayfs.
type layer struct {
	dir   string
	id    string     // unique in the namespace's cache
	base  *baseImage // nil for a step's layer
	index int        // in base
}

// build runs a build. The caller removes its work directory.
func (d *Driver) build(ctx context.Context, task *buildTask, session *buildsession.Session) (*cluster.PushedImage, error) {
	timeout := buildjob.DefaultTimeout
	if seconds := task.limits.TimeoutSeconds; seconds > 0 {
		timeout = time.Duration(min(seconds, int(buildjob.MaxTimeout/time.Second))) * time.Second
	}
	ctx, stop := context.WithTimeoutCause(ctx, timeout, fmt.Errorf("the build exceeded its time limit of %v: raise it with -timeout", timeout))
	defer stop()
	d.config.ReclaimSpace(ctx, 0)
	store, err := d.imageStore()
	if err != nil {
		return nil, err
	}
	blobs := d.config.Blobs()
	if blobs == nil {
		return nil, errors.New("this node does not store images")
	}
	b := &build{driver: d, task: task, session: session, request: &session.Request, stages: map[*dockerfile.Stage]snapshot{},
		work: &workDir{path: d.workDir(task.AllocID), allowDevices: d.restrictsDevices()}}
	b.request.Platform = platforms.Normalize(platforms.DefaultSpec())
	if b.cache, err = d.cache.open(task.Namespace); err != nil {
		return nil, fmt.Errorf("open the build cache: %w", err)
	}
	defer b.cache.close()
	if err := os.MkdirAll(b.work.path, 0o700); err != nil {
		return nil, err
	}
	lease := blobs.Lease(task.Namespace)
	defer lease.Release()
	var background sync.WaitGroup
	b.bases = &baseImages{build: b, store: store, group: &background, slots: make(chan struct{}, maxParallelPulls), bySource: map[dockerfile.Source]*baseImage{}}
	defer b.bases.release()
	defer background.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	b.exporter = &exporter{blobs: blobs, lease: lease, reclaim: d.config.ReclaimSpace, cache: b.cache, namespace: task.Namespace, group: &background,
		slots: make(chan struct{}, maxParallelExports), byLayer: map[string]*export{}}
	b.disk = newDiskBudget(b.work.path, int64(cmp.Or(max(task.limits.DiskLimitMB, 0), buildjob.DefaultDiskLimitMB))<<20, d.config.ReclaimSpace)
	background.Go(func() { cancel(b.disk.watch(ctx)) })
	result, err := b.run(ctx)
	if located, ok := errors.AsType[*dockerfile.Error](err); ok && located.Line > 0 {
		failure := &buildsession.Failure{}
		errors.As(err, &failure)
		failure.Message, failure.Line = located.Err.Error(), located.Line
		return nil, failure
	}
	return result, err
}

func (b *build) run(ctx context.Context) (*cluster.PushedImage, error) {
	if outline, err := dockerfile.Check(b.request.Options, false); err == nil { // otherwise the plan fails too
		for _, source := range outline.Pulls {
			b.bases.start(ctx, source)
		}
	}
	plan, err := dockerfile.NewPlan(b.request.Options, func(source dockerfile.Source) (*dockerfile.Image, error) { return b.bases.await(ctx, source) })
	if err != nil {
		return nil, err
	}
	for _, text := range plan.Warnings {
		b.warn(text)
	}
	b.mounts = newCacheMounts(plan, b.usesCache)
	target := plan.Stages[len(plan.Stages)-1]
	platform := b.request.Platform
	if target.OtherPlatform != "" {
		if platform, err = platforms.Parse(target.OtherPlatform); err != nil {
			return nil, err
		}
		b.warn(fmt.Sprintf("the image is for %s, not for %s, because of FROM --platform", target.OtherPlatform, platforms.Format(b.request.Platform)))
	}
	for _, stage := range plan.Stages {
		if err := b.runStage(ctx, stage, extends(target, stage), len(plan.Stages) > 1); err != nil {
			return nil, err
		}
	}
	var result *cluster.PushedImage
	err = b.report(ctx, "storing the image", func() (cached bool, err error) {
		result, err = b.exporter.finish(ctx, b.stages[target], target.Image, platform)
		if err != nil {
			return false, err
		}
		b.exporter.lease.ReleaseOnRegistration(result.ID)
		return false, b.cache.recordResult(result.ID)
	})
	return result, err
}

// extends reports whether a stage is another, or is built on it.
func extends(stage, other *dockerfile.Stage) bool {
	for ; stage != nil && stage != other; stage = stage.Base.Stage {
	}
	return stage != nil
}

// snapshotOf returns the file system of a stage that has run, or of an image.
func (b *build) snapshotOf(source dockerfile.Source) snapshot {
	if source.Image != "" {
		return b.bases.bySource[source].snapshot()
	}
	return b.stages[source.Stage]
}

func (b *build) usesCache(stage *dockerfile.Stage) bool {
	return !b.request.NoCache && !slices.Contains(b.request.NoCacheStages, stage.Name)
}

// runStage runs a stage's steps. If its layers are part of the result, their export starts early.
func (b *build) runStage(ctx context.Context, stage *dockerfile.Stage, exported, named bool) error {
	current := b.snapshotOf(stage.Base)
	current.layers, current.history = slices.Clip(current.layers), slices.Clip(current.history)
	total, number, prefix := 0, 0, ""
	for _, step := range stage.Steps {
		if step.ChangesFiles() {
			total++
		}
	}
	if named {
		prefix = stage.Name + " "
	}
	for _, step := range stage.Steps {
		if exported {
			b.exporter.start(ctx, current.layers)
		}
		var result stepResult
		if step.ChangesFiles() {
			number++
			err := b.report(ctx, fmt.Sprintf("[%s%d/%d] %s", prefix, number, total, step.Text), func() (cached bool, err error) {
				result, cached, err = b.runStep(ctx, current, step, b.usesCache(stage))
				return cached, err
			})
			if err != nil {
				return &dockerfile.Error{File: cmp.Or(b.request.Name, "Dockerfile"), Line: step.Line, Err: err}
			}
		}
		if result.Warning != "" {
			b.warn(fmt.Sprintf("%s:%d: %s", cmp.Or(b.request.Name, "Dockerfile"), step.Line, result.Warning))
		}
		if current = current.with(step, result, b.cache.layerDir(result.ID)); len(current.layers) >= cluster.MaxImageParts {
			return fmt.Errorf("stage %q exceeds the limit of %d layers: combine some of its steps", stage.Name, cluster.MaxImageParts-1)
		}
	}
	b.stages[stage] = current
	return nil
}

// stepResult is the cache record of a step.
type stepResult struct {
	ID      string // of its layer; "" if it changed no file
	Created time.Time
	// Execution is new each time the step runs, so that the later steps run again too. Even a step
	// without a layer can affect them, through a cache mount.
	Execution string
	HasFiles  bool   // its layer has more than directories
	Warning   string `json:",omitempty"`
}

// with returns the snapshot after a step.
func (s snapshot) with(step dockerfile.Step, result stepResult, dir string) snapshot {
	entry := oci.History{CreatedBy: step.Text, EmptyLayer: result.ID == ""}
	if !result.Created.IsZero() {
		entry.Created = &result.Created
	} else if len(s.history) > 0 { // so that a cached build gives the same image ID
		entry.Created = s.history[len(s.history)-1].Created
	}
	s.history = append(s.history, entry)
	if step.ChangesFiles() {
		s.key = cacheKey(s.key, result.Execution)
	}
	if result.ID != "" {
		s.layers = append(s.layers, layer{dir: dir, id: result.ID})
	}
	return s
}

// report shows do as a step of the progress. Its error is a [*buildsession.Failure].
func (b *build) report(ctx context.Context, title string, do func() (cached bool, err error)) error {
	b.stepNumber, b.lastOutput = b.stepNumber+1, nil
	start := time.Now()
	b.session.Report(buildsession.Event{Type: buildsession.EventStart, Step: b.stepNumber, Text: title})
	cached, err := do()
	switch {
	case ctx.Err() != nil:
		return &buildsession.Failure{Message: context.Cause(ctx).Error(), Step: title, Output: b.lastOutput}
	case err != nil:
		return &buildsession.Failure{Message: err.Error(), Step: title, Output: b.lastOutput,
			MissingImage: image.IsMissing(err), LoginRejected: image.IsLoginRejected(err)}
	case cached:
		b.session.Report(buildsession.Event{Type: buildsession.EventCached, Step: b.stepNumber})
	default:
		b.session.Report(buildsession.Event{Type: buildsession.EventDone, Step: b.stepNumber, Duration: time.Since(start)})
	}
	return nil
}

func (b *build) warn(text string) {
	b.session.Report(buildsession.Event{Type: buildsession.EventWarning, Text: text})
}

// operation is a step whose inputs are known.
type operation struct {
	// key covers the step and its inputs, but not the layers below it.
	key string
	// contentKey, if not nil, returns another such key, which takes longer to compute and changes
	// less often.
	contentKey func() (string, error)
	// apply makes the step's changes in the overlay.
	apply func(root *overlay) error
	// warning, if not nil, returns a warning about what apply did, or "".
	warning func() string
	// stored, if not nil, is called once the changes are a layer of the cache.
	stored func(layerID string) error
	// cacheEntries are those of the step's cache mounts.
	cacheEntries []string
}

// runStep returns the result of a step that can change files, from the cache if possible.
// A step can fill the disk faster than unused data is removed. It then gets a second attempt.
func (b *build) runStep(ctx context.Context, below snapshot, step dockerfile.Step, useCache bool) (result stepResult, cached bool, err error) {
	defer func() { err = cmp.Or(err, b.work.clear()) }()
	for attempt := 1; ; attempt++ {
		b.disk.wasFull.Store(false)
		result, cached, err = b.attemptStep(ctx, below, step, useCache)
		if err == nil || ctx.Err() != nil || b.fetchFailed {
			return result, cached, err
		}
		if full := b.disk.ensureSpace(ctx); full != nil || !b.disk.wasFull.Load() || attempt == 2 {
			return result, false, cmp.Or(full, err)
		}
		b.warn("the node's disk was nearly full, so unused image data was removed, and the step runs again")
		if err := b.work.clear(); err != nil {
			return result, false, err
		}
	}
}

func (b *build) attemptStep(ctx context.Context, below snapshot, step dockerfile.Step, useCache bool) (result stepResult, cached bool, err error) {
	var op operation
	switch {
	case step.Run != nil:
		op, err = b.prepareRun(ctx, step.Run)
	case step.Copy != nil:
		if op, err = b.prepareCopy(ctx, step.Copy); step.Copy.Link {
			below = snapshot{}
		}
	default:
		op = b.prepareMkdir(ctx, step.Mkdir)
	}
	if err != nil {
		return result, false, err
	}
	result, cached, err = b.reuseOrExecute(ctx, below, op, useCache)
	if err != nil || result.HasFiles || len(op.cacheEntries) == 0 {
		return result, cached, err
	}
	b.mounts.producers = append(b.mounts.producers, mountProducer{step.Text, result.Execution, below, op})
	if !cached {
		err = recordProducers(b.mounts.producers, op.cacheEntries)
	}
	return result, cached, err
}

// reuseOrExecute returns the cached result of an operation, or else executes it and caches that.
func (b *build) reuseOrExecute(ctx context.Context, below snapshot, op operation, useCache bool) (result stepResult, cached bool, err error) {
	keys := []string{cacheKey("step", below.key, op.key)}
	if result, cached = b.cache.step(keys[0]); cached && useCache {
		return result, true, nil
	}
	if op.contentKey != nil {
		key, err := op.contentKey()
		if err != nil {
			return result, false, err
		}
		keys = append(keys, cacheKey("step", below.key, key))
		if result, cached = b.cache.step(keys[1]); cached && useCache {
			return result, true, b.cache.put(keys[0], result)
		}
	}
	if err := b.restoreCacheMounts(ctx, b.mounts.producers, op.cacheEntries); err != nil {
		return result, false, err
	}
	if result, err = b.execute(ctx, below, op); err != nil {
		return result, false, err
	}
	for _, key := range keys {
		err = cmp.Or(err, b.cache.put(key, result))
	}
	return result, false, err
}

// execute applies an operation to a snapshot, and moves the changes to the cache.
func (b *build) execute(ctx context.Context, below snapshot, op operation) (stepResult, error) {
	result := stepResult{Created: time.Now().UTC(), Execution: rand.Text()}
	if err := b.disk.ensureSpace(ctx); err != nil {
		return result, err
	}
	b.disk.wasFull.Store(false)
	root, err := b.work.mount(below.layers)
	if err != nil {
		return result, err
	}
	if err := cmp.Or(op.apply(root), root.unmount(), context.Cause(ctx)); err != nil {
		return result, err
	}
	if op.warning != nil {
		result.Warning = op.warning()
	}
	if isEmptyDir(root.upper) {
		return result, nil
	}
	size := diskUsage(ctx, root.upper)
	if err := b.disk.add(size); err != nil {
		return result, err
	}
	result.HasFiles = hasFiles(root.upper)
	if result.ID, err = b.cache.addLayer(root.upper, size); err == nil && op.stored != nil {
		err = op.stored(result.ID)
	}
	return result, err
}
