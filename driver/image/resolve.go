// This file resolves an image name to a digest and a configuration, without downloading layers.

package image

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"

	"github.com/distribution/reference"
	docker "github.com/moby/docker-image-spec/specs-go/v1"
	"github.com/opencontainers/go-digest"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// Resolved is the image that a name currently refers to.
type Resolved struct {
	Digest string // of its index or manifest; "" if only this node has the image
	Config Config
}

// Describe resolves a name at its mirrors and its registry. If those are unavailable, it uses cached,
// which is this node's metadata for the name or nil, and then the peers, which may be nil too. ctx
// limits the registry requests only. The error has cluster.CodeNotFound if the registry refused the
// image, and otherwise cluster.CodeUnavailable.
func (r Registries) Describe(ctx context.Context, ref reference.Named, auth *Credentials, cached *Shared, peers Peers) (Resolved, error) {
	found, err := r.resolve(ctx, ref, auth, func(context.Context) *Shared { return cached })
	if err == nil {
		defer found.Close()
		return found.describe()
	}
	if !isUnavailable(err) {
		return Resolved{}, refusalError(ref, err)
	}
	if cached == nil && peers != nil {
		cached = findOnPeers(context.WithoutCancel(ctx), peers, ref)
	}
	if cached != nil {
		return cached.describe()
	}
	return Resolved{}, cluster.Errorf(cluster.CodeUnavailable, "registry %s is unavailable, and no node has the image: %w", reference.Domain(ref), err)
}

func refusalError(ref reference.Named, err error) error {
	reason := "has no such image or tag"
	switch status := statusOf(err); {
	case errors.Is(err, driver.ErrInvalid), IsLoginRejected(err):
		return cluster.Errorf(cluster.CodeNotFound, "%w", err)
	case status == http.StatusUnauthorized || status == http.StatusForbidden:
		reason = "denied access, or the image does not exist"
	}
	return cluster.Errorf(cluster.CodeNotFound, "registry %s %s: %w", reference.Domain(ref), reason, err)
}

func (s *Shared) describe() (Resolved, error) { return describeConfig(s.digest().String(), s.Config) }

func describeConfig(id string, config []byte) (Resolved, error) {
	var info docker.DockerOCIImage
	if err := json.Unmarshal(config, &info); err != nil {
		return Resolved{}, cluster.Errorf(cluster.CodeRejected, "the image configuration is not valid JSON: %w", err)
	}
	return Resolved{Digest: id, Config: info.Config}, nil
}

// digest returns the digest of the image's index or manifest, or "" if it is unknown. s may be nil.
func (s *Shared) digest() digest.Digest {
	if s == nil || len(s.Manifests) == 0 {
		return ""
	}
	return digest.FromBytes(s.Manifests[0])
}

// Resolve is [Registries.Describe] with the store's settings and images. A stored image that its
// registry does not provide has no digest.
func (s *Store) Resolve(ctx context.Context, ref reference.Named, auth *Credentials) (Resolved, error) {
	found, err := s.config.Registries.Describe(ctx, ref, auth, s.localCache(ref)(ctx), s.config.Neighbours)
	s.mu.Lock()
	defer s.mu.Unlock()
	if id := s.idLocked(ref.String()); err != nil && id != "" {
		return Resolved{Config: s.images[id].Config}, nil
	}
	return found, err
}

// ID returns the ID of the stored image with a name, or "".
func (s *Store) ID(ref reference.Named) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.idLocked(ref.String())
}

// idLocked returns the ID of the stored image with a full name, or "". A name with a digest also
// matches an image that was pulled by tag. One that needed credentials must be from the same
// repository.
func (s *Store) idLocked(name string) string {
	if id, ok := s.refs.Names[name]; ok {
		return id
	}
	pinned := parsePinned(name)
	if pinned == nil {
		return ""
	}
	for id, r := range s.images {
		if r.Shared.digest() == pinned.Digest() {
			return id
		}
	}
	for other, id := range s.refs.Names {
		if ref, err := Parse(other); err == nil && ref.Name() == pinned.Name() && s.images[id].Private.digest() == pinned.Digest() {
			return id
		}
	}
	return ""
}

// parsePinned returns the parsed name if it has a digest, and otherwise nil.
func parsePinned(name string) reference.Canonical {
	ref, _ := Parse(name)
	pinned, _ := ref.(reference.Canonical)
	return pinned
}

// NamesOf returns the full names of the engine's images that have the digest, with their IDs. The
// engine may have given a name to another image since.
func (e *Exports) NamesOf(pinned digest.Digest) map[string]string {
	e.mu.Lock()
	defer e.mu.Unlock()
	ids := map[string]string{}
	for id, one := range e.images {
		for _, name := range one.Names {
			if one.digest == pinned {
				ids[name] = id
			}
		}
	}
	return ids
}

// DescribePushed reads the configuration of a pushed image. The result's digest is the image ID.
func DescribePushed(ctx context.Context, from Peers, pushed *cluster.PushedImage) (Resolved, error) {
	config, err := readPart(ctx, from, pushed, pushed.Parts[0])
	if err != nil {
		return Resolved{}, fmt.Errorf("read the image configuration: %w", err)
	}
	return describeConfig(pushed.ID, config)
}
