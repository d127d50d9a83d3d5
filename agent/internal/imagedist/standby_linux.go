// This file starts tasks from standby images, so that a failover needs no registry.

package imagedist

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/distribution/reference"
	"github.com/opencontainers/go-digest"

	"github.com/cluster/cluster/agent/work"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/image"
	"github.com/cluster/cluster/internal/files/diskio"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

// StandbyRuntime is a container runtime that can store and send standby images.
type StandbyRuntime interface {
	RegistryAccess(ctx context.Context, name string) (image.Access, error)
	TaskImage(ctx context.Context, t driver.Task) (image.TaskImage, error)
	HasImage(ctx context.Context, id string) bool
	ImportImage(ctx context.Context, ref reference.Named, from *image.RemoteImage, notice func(string)) (id string, err error)
	WriteImageLayer(ctx context.Context, id string, of *image.Shared, layer digest.Digest, to io.Writer) error
	ImageDirs(ctx context.Context) (imports, exports []string, err error)
}

// TaskSource lists the node's tasks. [work.Node] documents the methods.
type TaskSource interface {
	ServiceTasks() []work.ServiceTask
	TaskStarted() <-chan struct{}
}

// Standby keeps the registry images of services: those that run on this node, and those that the
// leader assigns to it. It sends an image only to the nodes that the servers allow for its job, and
// never with registry credentials.
type Standby struct {
	node      *Distributor
	ledger    *imageLedger
	runtime   StandbyRuntime // nil if the feature is off
	diskUsage func(dir string) (diskio.Usage, error)
	assigned  chan struct{} // signals a new list from the leader

	mu         sync.Mutex
	tasks      TaskSource          // nil before Run
	records    map[string]progress // by task ID: of recording the task's image
	fetches    map[api.StandbyImage]progress
	assignedAt time.Time // when the leader sent the keys of fetches
	// stopped has the images of stopped services, which can start from them until they are garbage
	// collected. The map is replaced, never changed.
	stopped map[api.ServiceImage]bool
}

var _ image.Standby = (*Standby)(nil)

// OpenStandby reads the list of kept images in dir. The result is usable even with an error. It does
// nothing until it has a runtime and node is open.
func OpenStandby(dir string, node *Distributor) (*Standby, error) {
	ledger, err := openLedger(dir)
	return &Standby{node: node, ledger: ledger, diskUsage: new(diskio.UsageReader).Read, assigned: make(chan struct{}, 1)}, err
}

// SetRuntime enables standby images. It must be called before all other methods, or not at all.
func (s *Standby) SetRuntime(r StandbyRuntime) { s.runtime = r }

// Enabled reports whether the node keeps and sends standby images. s may be nil.
func (s *Standby) Enabled() bool { return s != nil && s.runtime != nil }

// Run records, fetches and releases images until ctx is done.
func (s *Standby) Run(ctx context.Context, tasks TaskSource) {
	s.mu.Lock()
	s.tasks = tasks
	s.mu.Unlock()
	var loops sync.WaitGroup
	loops.Go(func() {
		repeat(ctx, tasks.TaskStarted(), func() time.Time { return s.recordTasks(ctx, tasks.ServiceTasks()) })
	})
	loops.Go(func() { repeat(ctx, s.assigned, func() time.Time { return s.fetchNext(ctx) }) })
	s.releaseImages(ctx, tasks)
	loops.Wait()
}

// Keeps implements image.Standby.
func (s *Standby) Keeps(id string) bool {
	if !s.Enabled() {
		return false
	}
	s.mu.Lock()
	stopped := s.stopped
	s.mu.Unlock()
	return slices.ContainsFunc(s.ledger.all(), func(kept keptImage) bool { return kept.ID == id && !stopped[kept.ServiceImage] })
}

// find is imageLedger.find for the images that the runtime still has.
func (s *Standby) find(ctx context.Context, key api.ServiceImage, name string) (keptImage, bool) {
	kept, ok := s.ledger.find(key, name)
	return kept, ok && s.runtime.HasImage(ctx, kept.ID)
}

// status asks the servers about an image on a node.
func (s *Standby) status(ctx context.Context, node cluster.ID, key api.ServiceImage) (api.ServiceImageStatus, error) {
	ctx, cancel := context.WithTimeout(ctx, serverTimeout)
	defer cancel()
	return s.node.client.ServiceImageStatus(ctx, s.node.self, node, key)
}

// Obtain implements image.Standby. A copy counts as a cached image, so only "latest" is looked up at
// the registry. Without a copy, other nodes are asked after the pull has failed or stalled.
func (s *Standby) Obtain(ctx context.Context, p image.TaskPull) (string, error) {
	if !s.Enabled() || s.node.Blobs() == nil {
		return "", p.Pull(ctx)
	}
	key := api.ServiceImage{Namespace: p.Task.Namespace, JobID: p.Task.JobID, Group: p.Task.Group, Task: p.Task.Name}
	kept, found := s.find(ctx, key, p.Ref.String())
	if found && (kept.ID == p.Reserved || !image.IsLatest(p.Ref)) {
		return kept.ID, nil
	}
	err := unavailableError(p.Ref)
	if !found {
		err = s.pullUnlessStalled(ctx, key, p)
	} else if s.registryResponds(ctx, p.Ref) {
		err = p.Pull(ctx)
	}
	switch {
	case err == nil || ctx.Err() != nil || p.Cached && !found:
		return "", err
	case !found:
		return s.obtainFromPeers(ctx, key, p, err)
	}
	driver.Warn(p.Notice, fmt.Sprintf("using the cached image %s: %v", reference.FamiliarString(p.Ref), err))
	return kept.ID, nil
}

// probeTimeout is how long a task that has a copy of its image waits for the registry to respond.
const probeTimeout = 5 * time.Second

func (s *Standby) registryResponds(ctx context.Context, ref reference.Named) bool {
	access, err := s.runtime.RegistryAccess(ctx, ref.String())
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	return err != nil || access.Responds(ctx, ref) // the pull may have other credentials
}

func unavailableError(ref reference.Named) error {
	return fmt.Errorf("registry %s is unavailable", reference.Domain(ref))
}

// probeDelay is how long a pull runs before its registry is probed.
const probeDelay = time.Second

// pullUnlessStalled ends a pull early if the registry does not respond, and another node has the image.
func (s *Standby) pullUnlessStalled(ctx context.Context, key api.ServiceImage, p image.TaskPull) error {
	ctx, cancel := context.WithCancelCause(ctx)
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer cancel(nil)
	watcher.Go(func() {
		if timeutil.Sleep(ctx, probeDelay) && !s.registryResponds(ctx, p.Ref) && len(s.findCopies(ctx, key, p.Ref)) > 0 {
			cancel(unavailableError(p.Ref))
		}
	})
	if err := p.Pull(ctx); err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	return nil
}

// peerCopy is a job's image on another node.
type peerCopy struct {
	name  string // as in the job
	image *image.RemoteImage
}

// findCopies returns the copies that other nodes offer, best first.
func (s *Standby) findCopies(ctx context.Context, key api.ServiceImage, ref reference.Named) (all []peerCopy) {
	status, _ := s.status(ctx, s.node.self, key) // without servers there are no holders
	query, offers := standbyQuery{ServiceImage: key, Name: ref.String()}, make([]standbyOffer, len(status.Holders))
	var queries sync.WaitGroup
	for i, node := range status.Holders {
		queries.Go(func() { offers[i], _ = s.requestOffer(ctx, node, query) }) // an error is no offer
	}
	queries.Wait()
	for i, offer := range offers {
		if offer.Metadata != nil && offer.Refusal == "" && offer.Metadata.Matches(query.Name) {
			all = append(all, peerCopy{offer.Image, s.peerImage(status.Holders[i], query, offer)})
		}
	}
	return all
}

// obtainFromPeers fetches the job's copy of an image from another node. It returns pullErr if there
// is none.
func (s *Standby) obtainFromPeers(ctx context.Context, key api.ServiceImage, p image.TaskPull, pullErr error) (string, error) {
	failure := pullErr
	for _, found := range s.findCopies(ctx, key, p.Ref) {
		key.Image = found.name
		id, err := s.store(ctx, key, p.Ref, found.image, p.Notice)
		if err == nil {
			driver.Warn(p.Notice, fmt.Sprintf("using the image from another node: %v", pullErr))
			return id, nil
		}
		failure = transferError{image.WrapPeerError(pullErr, err).Error()}
	}
	return "", failure
}

// transferError means that another node has the image. It does not wrap the registry's error, because
// a retry can succeed even if that is permanent.
type transferError struct{ text string }

func (e transferError) Error() string                { return e.text }
func (e transferError) CauseCode() cluster.CauseCode { return cluster.CauseImageMissing }

// store imports an image, keeps it for the job, and returns its ID.
func (s *Standby) store(ctx context.Context, key api.ServiceImage, ref reference.Named, from *image.RemoteImage, notice func(string)) (string, error) {
	id, err := s.runtime.ImportImage(ctx, ref, from, notice)
	if err != nil {
		return "", err
	}
	return id, s.ledger.put(keptImage{ServiceImage: key, Name: ref.String(), ID: id, Metadata: &from.Shared})
}
