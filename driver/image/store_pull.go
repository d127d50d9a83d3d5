// This file pulls images into the store, from registries and peers.

package image

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"time"

	"github.com/containerd/platforms"
	"github.com/distribution/reference"
	"github.com/opencontainers/go-digest"

	"github.com/cluster/cluster/driver/internal/cause"
)

// Request describes an image to pull.
type Request struct {
	Ref  reference.Named
	Auth *Credentials // nil means the node's credentials
	// Fresh resolves the name at the registry even if the image is cached.
	Fresh bool
	// Registry disables the fallback to peers when the registry is unavailable.
	Registry bool
	Use      Use
	// Platform, such as linux/arm64, selects an image that the host need not be able to run. Such
	// an image is stored apart from the host's, and is not shared with peers.
	Platform string
}

// storedName returns the name under which the store keeps the image.
func (r Request) storedName() string { return strings.TrimSpace(r.Ref.String() + " " + r.Platform) }

// resolveAt resolves the image at its registry. The caches have only the host's platform.
func (r Request) resolveAt(ctx context.Context, registries Registries, caches ...metadataCache) (*RemoteImage, error) {
	if r.Platform != "" {
		platform, err := platforms.Parse(r.Platform)
		if err != nil {
			return nil, err
		}
		registries.platform, caches = &platform, nil
	}
	return registries.resolve(ctx, r.Ref, r.Auth, caches...)
}

// Pull pulls an image if necessary, and holds it. notice, which may be nil, receives progress.
// Errors that a retry cannot fix wrap driver.ErrInvalid.
func (s *Store) Pull(ctx context.Context, r Request, notice func(string)) (Image, error) {
	if !r.Fresh {
		if found, ok, err := s.find(r.storedName(), r.Use); ok || err != nil {
			return found, err
		}
	}
	secret := ""
	if r.Auth != nil {
		secret = r.Auth.Username + "\x00" + r.Auth.Password + "\x00" + r.Auth.IdentityToken
	}
	err := s.pulls.Do(ctx, r.Ref, r.Platform+"\x00"+secret, notice, func(ctx context.Context, onProgress func(string)) error {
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
		if err != nil {
			return explainPull(r.Ref, statusOf(err), err)
		}
		return nil
	})
	if err != nil {
		return Image{}, err
	}
	found, ok, err := s.find(r.storedName(), r.Use)
	if err == nil && !ok {
		err = fmt.Errorf("image %q was removed while it was being pulled", reference.FamiliarString(r.Ref))
	}
	return found, err
}

// errPeerLayers marks a failure that layers from peers may have caused.
var errPeerLayers = errors.New("layers came from other nodes")

// pull pulls an image from its registry, and takes layers from peers where possible. peers may be
// nil.
func (s *Store) pull(ctx context.Context, r Request, peers Peers, onProgress func(string)) error {
	found, err := s.resolve(ctx, r, peers, onProgress)
	if found == nil {
		return err
	}
	defer found.Close()
	if found.mirrorErr != nil && !found.endpoints[0].isMirror() {
		s.log.Info("no mirror has the image; pulling it from the registry", "image", r.Ref.String(), "err", found.mirrorErr)
	}
	onProgress("locating layers")
	m := found.manifest
	layers, peerLayers := found.Layers(), PeerImages{}
	if missing := s.missingLayers(layers); peers != nil && len(missing) > 0 && len(layers) == len(m.Layers) {
		peerLayers = peers.Look(ctx, "", missing).preferRegistry(m, layers)
	}
	var sizes []int64
	for _, l := range m.Layers {
		sizes = append(sizes, l.Size)
	}
	var usedPeer atomic.Bool // a layer came from a peer
	err = s.add(ctx, m.Config.Digest, found.Config, []string{r.storedName()}, sizes, func(ctx context.Context, i int, progress func(current, total int64)) (io.ReadCloser, error) {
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
	}
	return s.keepMetadata(m.Config.Digest, found.Shared, found.isPublic() && r.Auth == nil && r.Platform == "")
}

// resolve resolves an image name. If the registry is unavailable, it pulls the image that a peer has
// under that name instead, and returns nil. Otherwise it waits for a registry that throttles it,
// unless the caller can use a cached image.
func (s *Store) resolve(ctx context.Context, r Request, peers Peers, onProgress func(string)) (*RemoteImage, error) {
	for retries := 0; ; retries++ {
		found, err := r.resolveAt(ctx, s.config.Registries, s.localCache(r.Ref), peerCache(peers, r.Ref))
		if err == nil || !isUnavailable(err) || ctx.Err() != nil {
			return found, err
		}
		if peers != nil && !r.Registry && r.Platform == "" {
			switch ok, peerErr := s.pullFromPeers(ctx, r.Ref, onProgress); {
			case ok && peerErr == nil:
				s.log.Info("registry is unavailable; got the image from another node", "image", r.Ref.String(), "err", err)
				return nil, nil
			case ok:
				err = WrapPeerError(err, peerErr)
			}
		}
		response, responded := errors.AsType[*statusError](err)
		delay, ok := retryDelay(err, retries)
		if !responded || !response.isThrottled() || !ok || retries == maxThrottledRetries || !r.Registry && s.hasName(r.Ref) {
			return nil, err
		}
		notice := fmt.Sprintf("the registry is limiting requests; retrying in %v", max(delay.Round(time.Second), time.Second))
		if err := waitForRetry(ctx, delay, func() { onProgress(notice) }); err != nil {
			return nil, err
		}
	}
}

func (s *Store) hasName(ref reference.Named) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.refs.Names[ref.String()] != ""
}

// missingLayers returns the layers whose chain ID is not in the store.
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
