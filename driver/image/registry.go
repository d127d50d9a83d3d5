// This file resolves image names at registries and their mirrors.

package image

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"

	"github.com/distribution/reference"
	"github.com/opencontainers/go-digest"
	oci "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/cluster/cluster/driver"
)

// RemoteImage is a remote image whose manifest was resolved by its registry or by a peer.
type RemoteImage struct {
	Shared
	manifest   oci.Manifest
	endpoints  []*endpoint // layer sources, starting with the one that responded; empty if resolved by a peer
	peerLayers PeerImages  // set by [PeerPuller.FindLayers]
	mirrorErr  error       // why the mirrors before that endpoint failed; nil if none did
}

// isPublic reports whether the image was resolved without credentials or a client certificate, so
// that it may be shared.
func (r *RemoteImage) isPublic() bool {
	return r.endpoints[0].auth == nil && !r.endpoints[0].hasClientCert.Load()
}

// Close closes the connections to the registry.
func (r *RemoteImage) Close() {
	for _, e := range r.endpoints {
		e.close()
	}
}

// metadataCache returns a copy of an image's metadata that may be outdated, or nil if it has none.
type metadataCache func(ctx context.Context) *Shared

// peerCache returns the cache that asks peers for an image. peers may be nil.
func peerCache(peers Peers, ref reference.Named) metadataCache {
	return func(ctx context.Context) *Shared {
		if peers == nil {
			return nil
		}
		return peers.Look(ctx, ref.String(), nil).Image
	}
}

// resolve resolves an image name at its mirrors and then at its registry. The metadata comes from
// the first of the caches that has the current version, if any. Only the registry's own error is
// wrapped, so a mirror does not decide whether a failure is permanent.
func (r Registries) resolve(ctx context.Context, ref reference.Named, own *Credentials, caches ...metadataCache) (found *RemoteImage, err error) {
	err = Access{r, own}.TryAnonymously(ctx, ref, func(auth *Credentials) (err error) {
		found, err = r.resolveWith(ctx, ref, auth, caches)
		return err
	})
	return found, err
}

func (r Registries) resolveWith(ctx context.Context, ref reference.Named, own *Credentials, caches []metadataCache) (*RemoteImage, error) {
	endpoints, err := r.endpoints(ctx, ref, own)
	if err != nil {
		return nil, err
	}
	found := &RemoteImage{endpoints: endpoints}
	for i, e := range endpoints {
		limited, cancel := splitDeadline(ctx, len(endpoints)-i)
		found.manifest, found.Shared, err = e.resolve(limited, ref, caches)
		cancel()
		if err == nil {
			found.endpoints = slices.Concat(endpoints[i:], endpoints[:i])
			return found, nil
		}
		if e.isMirror() {
			found.mirrorErr = appendError(found.mirrorErr, fmt.Errorf("mirror %s: %w", e.host, err))
		}
	}
	found.Close()
	return nil, appendError(err, found.mirrorErr)
}

// appendError adds the text of more to err, without wrapping it. Either may be nil.
func appendError(err, more error) error {
	switch {
	case more == nil:
		return err
	case err == nil:
		return errors.New(more.Error())
	}
	return fmt.Errorf("%w; %v", err, more)
}

// splitDeadline returns a context with 1/n of the remaining time, so that a hanging mirror leaves
// time for the registry.
func splitDeadline(ctx context.Context, n int) (context.Context, context.CancelFunc) {
	until, limited := ctx.Deadline()
	if !limited {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, time.Until(until)/time.Duration(n))
}

// resolve returns an image's manifest for this platform, and its metadata. It starts with a HEAD
// request, which Docker Hub does not count as a pull.
func (e *endpoint) resolve(ctx context.Context, ref reference.Named, caches []metadataCache) (oci.Manifest, Shared, error) {
	id, pinned := "latest", digest.Digest("")
	if tagged, ok := ref.(reference.Tagged); ok {
		id = tagged.Tag()
	}
	if digested, ok := ref.(reference.Digested); ok {
		pinned = digested.Digest()
		id = pinned.String()
	}
	current, err := e.headManifest(ctx, id, pinned)
	if err != nil {
		return oci.Manifest{}, Shared{}, err
	}
	for _, cache := range caches {
		if current == "" {
			break
		}
		if cached := cache(ctx); cached != nil {
			if m, ok := cached.manifestFor(current); ok {
				return m, *cached, nil
			}
		}
	}
	m, texts, err := e.getManifest(ctx, id, pinned)
	if err != nil {
		return m, Shared{}, err
	}
	config, err := e.getMetadata(ctx, "blobs/"+m.Config.Digest.String(), m.Config.Digest)
	return m, Shared{Config: config, Manifests: texts}, err
}

// headManifest returns the current digest of a manifest. It returns "" if only a GET request can
// tell: some registries refuse HEAD, and an error response to HEAD gives no reason.
func (e *endpoint) headManifest(ctx context.Context, id string, pinned digest.Digest) (digest.Digest, error) {
	if err := e.connect(ctx); err != nil {
		return "", err
	}
	resp, err := e.request(ctx, http.MethodHead, "manifests/"+id, http.Header{"Accept": manifestTypes})
	if status, ok := errors.AsType[*statusError](err); ok && status.method == http.MethodHead && !status.isThrottled() {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	resp.Body.Close()
	if pinned != "" {
		return pinned, nil
	}
	return digest.Digest(resp.Header.Get("Docker-Content-Digest")), nil
}

// getManifest returns the image's manifest for this platform, and the raw indexes and manifest that
// lead to it. want is the digest that id must have, or "" for a tag.
func (e *endpoint) getManifest(ctx context.Context, id string, want digest.Digest) (m oci.Manifest, texts [][]byte, err error) {
	for range 3 { // indexes can be nested
		content, err := e.getMetadata(ctx, "manifests/"+id, want, manifestTypes...)
		if err != nil {
			return m, nil, err
		}
		texts = append(texts, content)
		var index oci.Index
		if err := json.Unmarshal(content, &index); err != nil {
			return m, nil, driver.Invalidf("the image manifest is not valid JSON: %w", err)
		}
		if len(index.Manifests) == 0 {
			err = readManifest(content, &m)
			return m, texts, err
		}
		one, err := choosePlatform(index.Manifests, *cmp.Or(e.registries.platform, new(hostPlatform())))
		if err != nil {
			return m, nil, err
		}
		if one.Digest.Validate() != nil {
			return m, nil, driver.Invalidf("the image index has an entry without a valid digest")
		}
		want, id = one.Digest, one.Digest.String()
	}
	return m, nil, driver.Invalidf("the image index refers only to other indexes")
}

// getMetadata reads a manifest or configuration, and verifies its digest unless want is empty.
func (e *endpoint) getMetadata(ctx context.Context, part string, want digest.Digest, accept ...string) ([]byte, error) {
	resp, err := e.request(ctx, http.MethodGet, part, http.Header{"Accept": accept})
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	content, err := io.ReadAll(io.LimitReader(resp.Body, maxManifestSize+1))
	switch {
	case err != nil:
		return nil, err
	case len(content) > maxManifestSize:
		return nil, driver.Invalidf("the image metadata exceeds the limit of %d MB", maxManifestSize>>20)
	case want != "" && (want.Validate() != nil || want.Algorithm().FromBytes(content) != want):
		return nil, fmt.Errorf("the image metadata does not match the digest %s: the registry or a proxy changed it", want)
	}
	return content, nil
}
