// This file removes unreferenced blobs at once, and protects those of running transfers with leases.

package image

import (
	"context"
	"errors"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
)

const (
	// registrationTimeout is how long a push may stall, or a built image may stay unregistered,
	// before its blobs can be pruned.
	registrationTimeout = 10 * time.Minute
	// nextReadTimeout covers the pause between two blobs of a pull.
	nextReadTimeout = 3 * time.Second
)

// Lease keeps blobs of a namespace from being pruned. It is safe for concurrent use.
type Lease struct {
	store     *BlobStore
	namespace string

	// The store's mu guards the rest.
	digests map[string]bool
	expires time.Time // zero until the lease is released
	imageID string    // the image whose registration ends the lease, or ""
	reading bool
}

// Lease returns a lease of the parts, which need not exist yet. The caller must end it with Release
// or ReleaseOnRegistration.
func (s *BlobStore) Lease(namespace string, parts ...cluster.ImagePart) *Lease {
	l := &Lease{store: s, namespace: namespace, digests: map[string]bool{}}
	l.Add(parts...)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.expireLeasesLocked()
	s.leases = append(s.leases, l)
	return l
}

// LeaseForReading returns a lease of all images that have a blob, so that a pull can finish although
// its image is replaced or removed. It lasts a few seconds beyond Release.
func (s *BlobStore) LeaseForReading(namespace, digest string) *Lease {
	l := s.Lease(namespace)
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, img := range s.registered {
		if img.Namespace == namespace && slices.ContainsFunc(img.Parts, func(p cluster.ImagePart) bool { return p.Digest == digest }) {
			l.addLocked(img.Parts)
		}
	}
	for _, other := range s.leases {
		if other.reading && other.coversLocked(namespace, digest) {
			maps.Copy(l.digests, other.digests)
		}
	}
	l.reading = true
	return l
}

// Add extends the lease to more parts.
func (l *Lease) Add(parts ...cluster.ImagePart) {
	l.store.mu.Lock()
	defer l.store.mu.Unlock()
	l.addLocked(parts)
}

func (l *Lease) addLocked(parts []cluster.ImagePart) {
	for _, p := range parts {
		l.digests[p.Digest] = true
	}
}

func (l *Lease) coversLocked(namespace, digest string) bool {
	return l.namespace == namespace && l.digests[digest]
}

// Write is [BlobStore.Write] for a blob whose digest is not known yet. It adds the blob to the lease.
func (l *Lease) Write(ctx context.Context, write func(io.Writer) error) (cluster.ImagePart, error) {
	return l.store.write(ctx, l.namespace, "", l, write)
}

// Release ends the lease. It does nothing after ReleaseOnRegistration.
func (l *Lease) Release() {
	l.store.mu.Lock()
	defer l.store.mu.Unlock()
	switch {
	case l.reading:
		l.expires = time.Now().Add(nextReadTimeout)
	case l.expires.IsZero():
		l.expires = time.Now()
	}
}

// ReleaseOnRegistration ends the lease when SetRegistered lists the image, or after ten minutes
// without an upload to one of its blobs.
func (l *Lease) ReleaseOnRegistration(imageID string) {
	l.store.mu.Lock()
	defer l.store.mu.Unlock()
	l.imageID, l.expires = imageID, time.Now().Add(registrationTimeout)
}

// renewLeases extends the leases of the pushes that include a blob.
func (s *BlobStore) renewLeases(namespace, digest string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, l := range s.leases {
		if l.imageID != "" && l.coversLocked(namespace, digest) {
			l.expires = time.Now().Add(registrationTimeout)
		}
	}
}

// expireLeasesLocked removes the leases that have ended. During Prune they stay, because its list of
// images can be older than the registration that ended them.
func (s *BlobStore) expireLeasesLocked() {
	if now := time.Now(); s.pruning == 0 {
		s.leases = slices.DeleteFunc(s.leases, func(l *Lease) bool { return !l.expires.IsZero() && !l.expires.After(now) })
	}
}

// SetRegistered records the images that the servers have assigned to this node. The caller must not
// modify them afterwards.
func (s *BlobStore) SetRegistered(images []cluster.PushedImage) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.registered = images
	for _, l := range s.leases {
		if l.imageID != "" && slices.ContainsFunc(images, func(img cluster.PushedImage) bool { return img.Namespace == l.namespace && img.ID == l.imageID }) {
			l.imageID, l.expires = "", time.Now()
		}
	}
}

// blobFile is a complete or partial blob.
type blobFile struct {
	path, namespace, digest string
	size                    int64
	needed                  bool // it belongs to an image, or is being written
}

// listFiles returns all files of the store, given the images that need some of them.
func (s *BlobStore) listFiles(images []cluster.PushedImage) (all []blobFile) {
	wanted := map[[2]string]bool{}
	for _, img := range images {
		for _, p := range img.Parts {
			wanted[[2]string{img.Namespace, p.Digest}] = true
		}
	}
	namespaces, _ := os.ReadDir(s.dir) // Clean reports unreadable directories
	for _, namespace := range namespaces {
		entries, _ := os.ReadDir(filepath.Join(s.dir, namespace.Name()))
		for _, entry := range entries {
			info, err := entry.Info()
			if err != nil {
				continue
			}
			hex, _, partial := strings.Cut(entry.Name(), ".")
			f := blobFile{path: filepath.Join(s.dir, namespace.Name(), entry.Name()), namespace: namespace.Name(), digest: "sha256:" + hex, size: info.Size()}
			f.needed = wanted[[2]string{f.namespace, f.digest}] || partial && time.Since(info.ModTime()) < registrationTimeout
			all = append(all, f)
		}
	}
	return all
}

func (s *BlobStore) isGarbageLocked(f blobFile) bool {
	return !f.needed && !slices.ContainsFunc(s.leases, func(l *Lease) bool { return l.coversLocked(f.namespace, f.digest) })
}

// Usage returns the bytes of all blobs, and of those that have no lease and belong to no image of the
// last SetRegistered.
func (s *BlobStore) Usage() (total, unreferenced int64) {
	s.mu.Lock()
	images := s.registered
	s.mu.Unlock()
	files := s.listFiles(images)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.expireLeasesLocked()
	for _, f := range files {
		if total += f.size; s.isGarbageLocked(f) {
			unreferenced += f.size
		}
	}
	return total, unreferenced
}

// Prune removes the blobs that have no lease and belong to no registered image, and returns their
// bytes. list must query the servers for this node's images; if it fails, nothing is removed.
func (s *BlobStore) Prune(list func() ([]cluster.PushedImage, error)) (freed int64, err error) {
	setPruning := func(change int) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.expireLeasesLocked()
		s.pruning += change
	}
	setPruning(1)
	defer setPruning(-1)
	images, err := list()
	if err != nil {
		return 0, err
	}
	for _, f := range s.listFiles(images) {
		s.mu.Lock()
		if s.isGarbageLocked(f) {
			removeErr := os.Remove(f.path)
			if err = errors.Join(err, ignoreNotExist(removeErr)); removeErr == nil {
				freed += f.size
			}
		}
		s.mu.Unlock()
	}
	return freed, err
}
