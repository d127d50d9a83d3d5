// This file implements the image store of the built-in runtime.

package image

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/distribution/reference"
	docker "github.com/moby/docker-image-spec/specs-go/v1"
	"github.com/opencontainers/go-digest"
	oci "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/files/atomicfile"
	"github.com/cluster/cluster/internal/files/bootid"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
)

// Settings configures a [Store].
type Settings struct {
	Registries Registries
	Idle       time.Duration // a pull is canceled after this long without progress; 0 means 2 minutes
	Neighbours Peers         // nil if there are no peers
	Standby    Standby       // may be nil
	Logins     *Logins       // its grants are removed with their images; may be nil
	Logger     *slog.Logger  // nil disables logging
}

// Store keeps unpacked images in a directory. It is safe for concurrent use, but needs exclusive
// use of the directory.
type Store struct {
	dir         string
	config      Settings
	log         *slog.Logger
	pulls       Pulls
	locks       Locks
	blobs       blobDownloader
	layerServer *layerServer
	syncNeeded  chan struct{} // signals that new layers are not yet synced to disk
	layerSizes  sync.Map      // bytes by chain ID, for the layers that Usage has measured
	layerHealth sync.Map      // layerHealth by chain ID
	removing    sync.Mutex    // held while unused layers are removed

	mu            sync.Mutex
	images        map[string]imageRecord // by ID
	refs          refCounts
	pendingLayers map[string]int // by chain ID: number of pulls in progress that need the layer
}

// Image is a stored image. Its directories exist as long as it is held.
type Image struct {
	ID     string // digest of the configuration, as in Docker
	Config Config
	Layers []string // overlayfs lower directories, lowest first

	platform oci.Platform
}

// Config is an image's container configuration.
type Config = docker.DockerOCIImageConfig

// imageRecord is the persisted form of an image.
type imageRecord struct {
	ID     string
	Config Config
	Chain  []string // chain IDs of the layers, lowest first
	Shared *Shared  `json:",omitempty"` // nil if the image is not shared with peers
	// Private is the metadata of an image that was pulled with credentials, and otherwise nil.
	Private  *Shared      `json:",omitempty"`
	Platform oci.Platform `json:",omitzero"`
}

// The entries of a store's directory.
const layersDir, imagesDir, blobsDir, workDir, usesFile = "layers", "images", "blobs", "work", "uses"

// Open opens the store in dir, creating it if necessary. It removes anything left incomplete by a
// crash or power loss.
func Open(dir string, c Settings) (*Store, error) {
	s := &Store{dir: dir, config: c, log: cmp.Or(c.Logger, slog.New(slog.DiscardHandler)), syncNeeded: make(chan struct{}, 1), layerServer: newLayerServer(),
		blobs:  blobDownloader{dir: filepath.Join(dir, blobsDir), stallTimeout: registryTimeout},
		images: map[string]imageRecord{}, pendingLayers: map[string]int{},
		pulls: Pulls{Idle: cmp.Or(c.Idle, 2*time.Minute), NoticeEvery: 5 * time.Second}}
	err := c.ignoreReadOnly(errors.Join(os.RemoveAll(filepath.Join(dir, workDir)), s.removeRetiredLayers()))
	for _, part := range []string{layersDir, imagesDir, blobsDir, workDir} {
		err = errors.Join(err, os.MkdirAll(filepath.Join(dir, part), 0o700))
	}
	if err == nil {
		err = s.load()
	}
	if err != nil {
		return nil, fmt.Errorf("open the node's image store: %w", err)
	}
	return s, nil
}

// ignoreReadOnly ignores EROFS, so that a store opens on a read-only disk. A server in the same
// agent can then keep running, and containers start once the disk recovers.
func (s Settings) ignoreReadOnly(err error) error {
	if !errors.Is(err, syscall.EROFS) {
		return err
	}
	if s.Logger != nil {
		s.Logger.Warn("cannot remove leftover image data", "err", err)
	}
	return nil
}

// load reads the store's state, and discards incomplete images and layers.
func (s *Store) load() error {
	content, err := os.ReadFile(filepath.Join(s.dir, usesFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err == nil && json.Unmarshal(content, &s.refs) != nil {
		s.log.Warn("cannot read the image usage records; running tasks will register their images again", "file", usesFile)
		s.refs = refCounts{}
	}
	s.refs.init()
	entries, err := os.ReadDir(filepath.Join(s.dir, imagesDir))
	if err != nil {
		return err
	}
	complete := map[string]bool{}
	for _, entry := range entries {
		var r imageRecord
		path := filepath.Join(s.dir, imagesDir, entry.Name())
		err := atomicfile.ReadJSON(path, &r)
		for _, chain := range r.Chain {
			if _, known := complete[chain]; !known {
				complete[chain] = s.isComplete(chain)
			}
			if err == nil && !complete[chain] {
				err = errors.New("one of its layers is incomplete")
			}
		}
		if err != nil {
			s.log.Info("discarding image; it is pulled again when needed", "image", entry.Name(), "why", err)
			if err := s.config.ignoreReadOnly(os.Remove(path)); err != nil {
				return err
			}
			continue
		}
		s.images[r.ID] = r
	}
	s.refs.prune(func(id string) bool { _, ok := s.images[id]; return ok })
	for id := range s.images {
		if _, known := s.refs.Used[id]; !known { // otherwise it would never be collected
			s.refs.Used[id] = time.Now()
		}
	}
	entries, err = os.ReadDir(filepath.Join(s.dir, layersDir))
	for _, entry := range entries {
		if !complete[entry.Name()] {
			err = errors.Join(err, s.config.ignoreReadOnly(s.discardLayer(entry.Name())))
		}
	}
	return err
}

// layerMeta is the metadata of an unpacked layer.
type layerMeta struct {
	Boot  string        // boot ID at unpack time; cleared once the files are synced
	Files *layerSummary `json:",omitempty"` // nil if unknown
}

func (s *Store) readLayerMeta(chain string) (n layerMeta, err error) {
	err = atomicfile.ReadJSON(filepath.Join(s.dir, layersDir, chain, "layer"), &n)
	return n, err
}

// isComplete reports whether a layer exists, is not known to be damaged, and cannot have been
// damaged by a power loss.
func (s *Store) isComplete(chain string) bool {
	n, err := s.readLayerMeta(chain)
	return err == nil && (n.Boot == "" || n.Boot == bootid.Current()) && s.healthOf(chain) != layerDamaged
}

// discardLayer removes a layer atomically.
func (s *Store) discardLayer(chain string) error {
	trash := filepath.Join(s.dir, workDir, "gone-"+chain)
	if err := os.Rename(filepath.Join(s.dir, layersDir, chain), trash); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return os.RemoveAll(trash)
}

// Find returns and holds the stored image with this name. It returns false if there is none.
func (s *Store) Find(ref reference.Named, u Use) (Image, bool, error) { return s.find(ref.String(), u) }

func (s *Store) find(name string, u Use) (Image, bool, error) {
	s.mu.Lock()
	id := s.idLocked(name)
	s.mu.Unlock()
	if s.IsDamaged(id) {
		return Image{}, false, nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if id = s.idLocked(name); id == "" {
		return Image{}, false, nil
	}
	return s.image(id), true, s.holdLocked(u, id)
}

// Held returns the image that by holds, or false if there is none.
func (s *Store) Held(by string) (Image, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	h, ok := s.refs.Holds[by]
	return s.image(h.Image), ok
}

// Hold holds a stored image for u, regardless of other holders.
func (s *Store) Hold(u Use, id string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, ok := s.images[id]; !ok {
		return fmt.Errorf("reserve image %s: it no longer exists on this node", id)
	}
	return s.holdLocked(u, id)
}

// Release releases the image that by holds, if any.
func (s *Store) Release(by string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.refs.release(by, time.Now()) {
		return nil
	}
	return s.saveLocked()
}

func (s *Store) holdLocked(u Use, id string) error {
	if !s.refs.hold(u, id, time.Now()) {
		return nil
	}
	return s.saveLocked()
}

func (s *Store) saveLocked() error {
	if err := s.writeJSON(usesFile, s.refs); err != nil {
		return fmt.Errorf("write image usage records: %w", err)
	}
	return nil
}

// writeJSON atomically replaces a file with the JSON encoding of value.
func (s *Store) writeJSON(name string, value any) error {
	content, err := json.Marshal(value)
	if err != nil {
		return err
	}
	temp := filepath.Join(s.dir, workDir, "file-"+rand.Text())
	return atomicfile.WriteVia(filepath.Join(s.dir, name), temp, content, atomicfile.NoSync)
}

func (s *Store) image(id string) Image {
	r := s.images[id]
	i := Image{ID: id, Config: r.Config, platform: r.Platform}
	for _, chain := range r.Chain {
		i.Layers = append(i.Layers, filepath.Join(s.dir, layersDir, chain, "files"))
	}
	return i
}

// layerOpener opens compressed layer i and reports download progress.
type layerOpener func(ctx context.Context, i int, progress func(current, total int64)) (io.ReadCloser, error)

// maxParallelLayers is how many layers of an image are fetched and unpacked at a time.
const maxParallelLayers = 3

// add stores an image from its configuration and layers, under the given names. sizes has the
// size of each layer for progress reports, or 0 where it is unknown.
func (s *Store) add(ctx context.Context, id digest.Digest, content []byte, names []string, sizes []int64, open layerOpener, onProgress func(string)) error {
	var config docker.DockerOCIImage
	if err := json.Unmarshal(content, &config); err != nil {
		return driver.Invalidf("the image configuration is not valid JSON: %w", err)
	}
	parts := config.RootFS.DiffIDs
	if len(parts) != len(sizes) {
		return driver.Invalidf("the image has %d layers, but its configuration lists %d", len(sizes), len(parts))
	}
	chain, err := chainIDs(parts)
	if err != nil {
		return err
	}
	s.addPending(chain, 1)
	defer s.addPending(chain, -1)
	s.checkLayers(slices.DeleteFunc(slices.Clone(chain), func(one string) bool { return !s.isComplete(one) }))
	var all Progress
	var missing int64
	for i, one := range chain {
		if s.isComplete(one) {
			all.Layer(one, 0, 0, true)
		} else {
			all.Layer(one, 0, sizes[i], false)
			missing += sizes[i]
		}
	}
	reclaimSpace(ctx, s.config.Neighbours, missing) // for the download; unpacking checks as it goes
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(maxParallelLayers)
	below := make(chan struct{}) // closed when all lower layers are in place
	close(below)
	for i, part := range parts {
		layerDone, lower := make(chan struct{}), below
		below = layerDone
		group.Go(func() error {
			err := s.ensureLayer(ctx, chain[:i+1], part, lower, func(ctx context.Context) (io.ReadCloser, error) {
				return open(ctx, i, func(current, total int64) {
					all.Layer(chain[i], current, total, false)
					onProgress(all.String())
				})
			}, func() { onProgress(all.String()) })
			if err != nil {
				return fmt.Errorf("layer %d of %d: %w", i+1, len(parts), err)
			}
			all.Layer(chain[i], -1, 0, true)
			onProgress(all.String())
			close(layerDone)
			return nil
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}
	r := imageRecord{ID: id.String(), Config: config.Config, Chain: chain, Platform: config.Platform}
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.writeJSON(filepath.Join(imagesDir, id.Encoded()), r); err != nil {
		return err
	}
	s.images[id.String()] = r
	for _, name := range names {
		s.refs.Names[name] = id.String()
	}
	s.refs.Used[id.String()] = time.Now()
	wakeup.Send(s.syncNeeded)
	return s.saveLocked()
}

// chainIDs returns the OCI chain ID of each layer. It covers the lower layers too, because a
// layer's implied directories depend on them.
func chainIDs(parts []digest.Digest) ([]string, error) {
	var chain []string
	last := digest.Digest("")
	for _, part := range parts {
		if err := part.Validate(); err != nil {
			return nil, driver.Invalidf("the image configuration lists a layer without a valid digest: %w", err)
		}
		if last == "" {
			last = part
		} else {
			last = digest.FromString(last.String() + " " + part.String())
		}
		chain = append(chain, last.Encoded())
	}
	return chain, nil
}

func (s *Store) addPending(chain []string, n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, one := range chain {
		if s.pendingLayers[one] += n; s.pendingLayers[one] == 0 {
			delete(s.pendingLayers, one)
		}
	}
}

// ensureLayer unpacks the last layer of chain, unless it is present. lower is closed when the lower
// layers are in place.
func (s *Store) ensureLayer(ctx context.Context, chain []string, part digest.Digest, lower <-chan struct{}, open func(context.Context) (io.ReadCloser, error), onProgress func()) (err error) {
	name := chain[len(chain)-1]
	release, err := s.locks.Acquire(ctx, name)
	if err != nil {
		return err
	}
	defer release()
	if s.isComplete(name) {
		return nil
	}
	work, err := os.MkdirTemp(filepath.Join(s.dir, workDir), "layer-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(work)
	files := filepath.Join(work, "files")
	if err := os.Mkdir(files, 0o755); err != nil {
		return err
	}
	compressed, err := open(ctx)
	if err != nil {
		return err
	}
	if blob, ok := compressed.(*tempBlob); ok {
		blob.keep = true
		defer func() {
			if reason := context.Cause(ctx); err == nil || reason == nil || errors.Is(reason, errDiskFull) { // otherwise the pull was canceled; keep the blob to resume
				os.Remove(blob.Name()) // if this fails, removeBlobs collects it
			}
		}()
	}
	implied, err := unpack(ctx, compressed, work, files, part, func() error { onProgress(); return s.ensureSpace(ctx) })
	if err = errors.Join(err, compressed.Close()); err != nil {
		return cmp.Or(diskFullError(err, s.dir), err)
	}
	select {
	case <-lower:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	var below []string
	for _, one := range slices.Backward(chain[:len(chain)-1]) {
		below = append(below, filepath.Join(s.dir, layersDir, one, "files"))
	}
	if err := inheritImpliedDirs(files, implied, below); err != nil {
		return err
	}
	if err := os.Chmod(files, 0o755); err != nil { // regardless of the agent's umask
		return err
	}
	meta := layerMeta{Boot: bootid.Current()}
	if summary, err := summarizeLayer(files, time.Time{}); err == nil { // without root, some directories are unreadable
		meta.Files = &summary
	}
	note, err := json.Marshal(meta)
	if err == nil {
		err = os.WriteFile(filepath.Join(work, "layer"), note, 0o600)
	}
	if err == nil {
		err = s.retireLayer(name)
	}
	if err == nil {
		err = os.Rename(work, filepath.Join(s.dir, layersDir, name))
	}
	if err == nil {
		s.layerHealth.Store(name, layerIntact)
	}
	return err
}

var errDiskFull = errors.New("the node's disk is full")

// diskReserve returns how many bytes images must leave free on a disk of the given size.
func diskReserve(all uint64) uint64 { return min(all/50, 1<<30) }

// CheckDiskSpace returns an error if writing more bytes to dir would leave less than the reserved free
// space.
func CheckDiskSpace(dir string, more int64) error {
	left, all := diskSpace(dir)
	if need := diskReserve(all) + uint64(more); all > 0 && left < need {
		return fmt.Errorf("%w: %s has %d MB free, but %d MB are needed: free up disk space, or move the agent's data_dir", errDiskFull, dir, left>>20, need>>20+1)
	}
	return nil
}

// diskFullError returns a descriptive error if err means that the disk is full, and otherwise nil.
func diskFullError(err error, dir string) error {
	switch {
	case errors.Is(err, errDiskFull):
		return err
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		return fmt.Errorf("%w: free up disk space in %s, or move the agent's data_dir: %w", errDiskFull, dir, err)
	}
	return nil
}
