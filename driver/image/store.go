package image

import (
	"cmp"
	"context"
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
	"sync/atomic"
	"syscall"
	"time"

	"github.com/distribution/reference"
	docker "github.com/moby/docker-image-spec/specs-go/v1"
	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/internal/cause"
)

// Settings are what a [Store] needs.
type Settings struct {
	Registries Registries
	Idle       time.Duration // a pull in which nothing moves for so long is given up; 0: 2 minutes
	Neighbours Neighbours    // nil: there are none
	Logger     *slog.Logger  // nil logs nothing
}

// Store has images in a folder of its own. Its methods may be called concurrently; no other Store may have the same folder.
type Store struct {
	dir         string
	config      Settings
	log         *slog.Logger
	pulls       Pulls
	locks       Locks
	blobs       blobDownloader
	layerServer *layerServer
	syncNeeded  chan struct{} // something came that is not on the disk for sure

	mu            sync.Mutex
	images        map[string]imageRecord // by ID
	refs          refCounts
	pendingLayers map[string]int // by chain: images on their way that will have the layer
}

// Image is one that is here. Its folders stay for as long as somebody holds it.
type Image struct {
	ID     string // the digest of its configuration, as engines have it
	Config Config
	Layers []string // folders for an overlay, the lowest first
}

// Config is what an image says of its containers.
type Config = docker.DockerOCIImageConfig

// imageRecord is an image on disk.
type imageRecord struct {
	ID     string
	Config Config
	Chain  []string // its layers, the lowest first
	Shared *Shared  `json:",omitempty"` // nil: other nodes may not have it
}

// The parts of a store's folder.
const layersDir, imagesDir, blobsDir, workDir, usesFile = "layers", "images", "blobs", "work", "uses"

// Open opens a store, or makes one. What was not finished when the last one ended, or when the machine lost power, is removed.
func Open(dir string, c Settings) (*Store, error) {
	s := &Store{dir: dir, config: c, log: cmp.Or(c.Logger, slog.New(slog.DiscardHandler)), syncNeeded: make(chan struct{}, 1), layerServer: newLayerServer(),
		blobs:  blobDownloader{dir: filepath.Join(dir, blobsDir), registries: c.Registries, stallTimeout: registryTimeout},
		images: map[string]imageRecord{}, pendingLayers: map[string]int{},
		pulls: Pulls{Idle: cmp.Or(c.Idle, 2*time.Minute), NoticeEvery: 5 * time.Second}}
	err := c.ignoreReadOnly(os.RemoveAll(filepath.Join(dir, workDir)))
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

// ignoreReadOnly has a store open that cannot be written: a server goes on beside it, and containers begin once the disk is well.
func (c Settings) ignoreReadOnly(err error) error {
	if !errors.Is(err, syscall.EROFS) {
		return err
	}
	if c.Logger != nil {
		c.Logger.Warn("cannot remove leftover image data", "err", err)
	}
	return nil
}

// load finds what is whole.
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
		content, err := os.ReadFile(path)
		if err == nil {
			err = json.Unmarshal(content, &r)
		}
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
		if _, known := s.refs.Used[id]; !known { // else it would never be removed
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

// layerMeta is what is known of a layer that is in its place.
type layerMeta struct {
	Boot string // in which it came, until its files are on the disk for sure
}

func (s *Store) readLayerMeta(chain string) (n layerMeta, err error) {
	content, err := os.ReadFile(filepath.Join(s.dir, layersDir, chain, "layer"))
	if err == nil {
		err = json.Unmarshal(content, &n)
	}
	return n, err
}

// isComplete reports whether a layer is here as it was unpacked.
func (s *Store) isComplete(chain string) bool {
	n, err := s.readLayerMeta(chain)
	return err == nil && (n.Boot == "" || n.Boot == bootID())
}

// discardLayer removes a layer, at once for everybody who looks.
func (s *Store) discardLayer(chain string) error {
	trash := filepath.Join(s.dir, workDir, "gone-"+chain)
	if err := os.Rename(filepath.Join(s.dir, layersDir, chain), trash); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return os.RemoveAll(trash)
}

// Request asks for an image.
type Request struct {
	Ref  reference.Named
	Auth *Credentials // nil: the node's
	// Fresh has the registry asked what the name means now, though an image of that name is here.
	Fresh bool
	// Registry has nobody else asked.
	Registry bool
	Use      Use
}

// Find is the image of a name, held from then on. It is false if there is none.
func (s *Store) Find(ref reference.Named, u Use) (Image, bool, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	id, ok := s.refs.Names[ref.String()]
	if !ok {
		return Image{}, false, nil
	}
	return s.image(id), true, s.holdLocked(u, id)
}

// Held is the image that somebody holds; false if that is none.
func (s *Store) Held(by string) (Image, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	h, ok := s.refs.Holds[by]
	return s.image(h.Image), ok
}

// Hold has somebody hold an image that is here, whoever held it before.
func (s *Store) Hold(u Use, id string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, ok := s.images[id]; !ok {
		return fmt.Errorf("reserve image %s: it no longer exists on this node", id)
	}
	return s.holdLocked(u, id)
}

// Release ends that somebody holds an image. Who held none did so already.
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

// writeJSON replaces a file as a whole.
func (s *Store) writeJSON(name string, value any) error {
	content, err := json.Marshal(value)
	if err != nil {
		return err
	}
	file, err := os.CreateTemp(filepath.Join(s.dir, workDir), "file-")
	if err != nil {
		return err
	}
	_, err = file.Write(content)
	err = errors.Join(err, file.Close())
	if err == nil {
		err = os.Rename(file.Name(), filepath.Join(s.dir, name))
	}
	if err != nil {
		return errors.Join(err, os.Remove(file.Name()))
	}
	return nil
}

func (s *Store) image(id string) Image {
	r := s.images[id]
	i := Image{ID: id, Config: r.Config}
	for _, chain := range r.Chain {
		i.Layers = append(i.Layers, filepath.Join(s.dir, layersDir, chain, "files"))
	}
	return i
}

// Pull has an image here and held when it returns nil. notice is told what takes long, and may be nil. What trying again cannot cure wraps
// driver.ErrInvalid.
func (s *Store) Pull(ctx context.Context, r Request, notice func(string)) (Image, error) {
	if !r.Fresh {
		if found, ok, err := s.Find(r.Ref, r.Use); ok || err != nil {
			return found, err
		}
	}
	secret := ""
	if r.Auth != nil {
		secret = r.Auth.Username + "\x00" + r.Auth.Password + "\x00" + r.Auth.IdentityToken
	}
	err := s.pulls.Do(ctx, r.Ref, secret, notice, func(ctx context.Context, onProgress func(string)) error {
		err := s.pull(ctx, r, s.config.Neighbours, onProgress)
		if errors.Is(err, errPeerLayers) && ctx.Err() == nil {
			err = s.pull(ctx, r, nil, onProgress)
		}
		if ctx.Err() != nil && err != nil {
			return cause.Image(fmt.Errorf("pull image %q: %w", reference.FamiliarString(r.Ref), context.Cause(ctx)))
		}
		if errors.Is(err, errDiskFull) {
			return cause.Image(fmt.Errorf("pull image %q: %w", reference.FamiliarString(r.Ref), err))
		}
		return PullError(r.Ref, err)
	})
	if err != nil {
		return Image{}, err
	}
	found, ok, err := s.Find(r.Ref, r.Use)
	if err == nil && !ok {
		err = fmt.Errorf("image %q was removed while it was being pulled", reference.FamiliarString(r.Ref))
	}
	return found, err
}

// errPeerLayers is what layers of other nodes were to blame for, perhaps.
var errPeerLayers = errors.New("layers came from other nodes")

// pull has an image of a registry here. Layers that neighbours have, who may be nil, come from them.
func (s *Store) pull(ctx context.Context, r Request, peers Neighbours, onProgress func(string)) error {
	found, unreachable, err := s.config.Registries.resolve(ctx, r.Ref, r.Auth)
	if err != nil {
		if unreachable && peers != nil && !r.Registry && ctx.Err() == nil {
			ok, otherErr := s.pullFromPeers(ctx, r.Ref, onProgress)
			if ok && otherErr == nil {
				s.log.Info("registry is unreachable; got the image from another node", "image", r.Ref.String(), "err", err)
				return nil
			} else if ok {
				err = Ungiven(err, otherErr)
			}
		}
		return err
	}
	defer found.Close()
	onProgress("locating layers")
	m := found.manifest
	layers, peerLayers := found.Layers(), Sight{}
	if missing := s.missingLayers(layers); peers != nil && len(missing) > 0 && len(layers) == len(m.Layers) {
		peerLayers = peers.Look(ctx, "", missing).preferRegistry(m, layers)
	}
	var usedPeer atomic.Bool // a layer came from a neighbour
	err = s.add(ctx, m.Config.Digest, found.Config, []string{r.Ref.String()}, len(m.Layers), func(ctx context.Context, i int, progress func(current, total int64)) (io.ReadCloser, error) {
		if from, err := peerLayers.open(ctx, layers[i]); err == nil {
			usedPeer.Store(true)
			return &progressReader{ReadCloser: from, progress: progress}, nil
		}
		return s.blobs.open(ctx, found.endpoints, m.Layers[i], progress)
	}, onProgress)
	switch {
	case err != nil && usedPeer.Load():
		return fmt.Errorf("%w: %w", errPeerLayers, err)
	case err != nil:
		return err
	case found.isPublic() && r.Auth == nil:
		return s.share(m.Config.Digest, found.Shared)
	}
	return nil
}

// missingLayers are the layers that are not here upon those below them.
func (s *Store) missingLayers(layers []digest.Digest) (all []digest.Digest) {
	chain, err := chainIDs(layers)
	if err != nil {
		return nil
	}
	for i, one := range chain {
		if !s.isComplete(one) {
			all = append(all, layers[i])
		}
	}
	return all
}

// layerOpener opens a layer as it is packed, and says how much of it is here.
type layerOpener func(ctx context.Context, i int, progress func(current, total int64)) (io.ReadCloser, error)

// maxParallelLayers is how many layers of an image are fetched and unpacked at a time.
const maxParallelLayers = 3

// add makes an image of a configuration and its layers, under names.
func (s *Store) add(ctx context.Context, id digest.Digest, content []byte, names []string, layers int, open layerOpener, onProgress func(string)) error {
	var config docker.DockerOCIImage
	if err := json.Unmarshal(content, &config); err != nil {
		return driver.Invalidf("the image configuration is not valid JSON: %w", err)
	}
	parts := config.RootFS.DiffIDs
	if len(parts) != layers {
		return driver.Invalidf("the image has %d layers, but its configuration lists %d", layers, len(parts))
	}
	chain, err := chainIDs(parts)
	if err != nil {
		return err
	}
	s.addPending(chain, 1)
	defer s.addPending(chain, -1)
	var all Progress
	for _, one := range chain {
		all.Layer(one, 0, 0, false)
	}
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(maxParallelLayers)
	below := make(chan struct{}) // closed when all lower layers are there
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
	r := imageRecord{ID: id.String(), Config: config.Config, Chain: chain}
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
	select {
	case s.syncNeeded <- struct{}{}:
	default:
	}
	return s.saveLocked()
}

// chainIDs names each layer by all that is below it too: what a layer only implies depends on that.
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

// ensureLayer has a layer, the last of a chain, in its place. lower is closed when those below are there.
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
			if cause := context.Cause(ctx); err == nil || cause == nil || errors.Is(cause, errDiskFull) { // else the pull was given up
				os.Remove(blob.Name()) // or it goes with those that nobody came back for
			}
		}()
	}
	implied, err := unpack(ctx, compressed, work, files, part, func() error { onProgress(); return HasRoom(s.dir, 0) })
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
	if err := os.Chmod(files, 0o755); err != nil { // whatever the agent's umask
		return err
	}
	note, err := json.Marshal(layerMeta{Boot: bootID()})
	if err == nil {
		err = os.WriteFile(filepath.Join(work, "layer"), note, 0o600)
	}
	if err == nil {
		err = s.discardLayer(name) // one that was not whole
	}
	if err == nil {
		err = os.Rename(work, filepath.Join(s.dir, layersDir, name))
	}
	return err
}

var errDiskFull = errors.New("the node's disk is full")

// diskReserve is what images leave free of a disk.
func diskReserve(all uint64) uint64 { return min(all/50, 1<<30) }

// HasRoom is an error when images would take the last of the disk, with so many bytes more.
func HasRoom(dir string, more int64) error {
	left, all := diskSpace(dir)
	if need := diskReserve(all) + uint64(more); all > 0 && left < need {
		return fmt.Errorf("%w: %s has %d MB free, but %d MB are needed: free up disk space, or move the agent's data_dir", errDiskFull, dir, left>>20, need>>20+1)
	}
	return nil
}

// diskFullError is the error of a full disk in words; nil if the error is another.
func diskFullError(err error, dir string) error {
	switch {
	case errors.Is(err, errDiskFull):
		return err
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		return fmt.Errorf("%w: free up disk space in %s, or move the agent's data_dir: %w", errDiskFull, dir, err)
	}
	return nil
}
