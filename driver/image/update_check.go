// This file asks a registry whether a tag names another image than the deployed ones.

package image

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/containerd/platforms"
	"github.com/distribution/reference"
	"github.com/opencontainers/go-digest"
	oci "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/cluster/cluster/driver"
)

// Access is how a node reaches the registry of an image.
type Access struct {
	Registries  Registries
	Credentials *Credentials // nil for anonymous access
}

// UpdateQuery asks about a tag.
type UpdateQuery struct {
	Ref       reference.Named // with a tag, and without a digest
	Deployed  []string        // the digests to compare the tag with
	Platforms []string        // such as linux/arm64; none means this node's
	ListTags  bool
}

// UpdateStatus is what a registry has now.
type UpdateStatus struct {
	Digest string // of the tag's index or manifest
	// Outdated has the deployed digests whose image differs from the tag's on one of the platforms, or
	// that the registry no longer has. It is empty if the tag lacks one of the platforms.
	Outdated []string
	Tags     []string // those that can be other versions of the tag
	// TagsError says why Tags is incomplete.
	TagsError error
}

// The bounds of an UpdateChecker's cache.
const maxCachedIndexes, maxCachedIndexEntries = 512, 64

// UpdateChecker checks for image updates. It caches only what a digest identifies, never what a tag
// refers to. The zero value is ready, and it is safe for concurrent use.
type UpdateChecker struct {
	mu      sync.Mutex
	indexes map[digest.Digest][]oci.Descriptor
}

// Check asks the image's mirrors and then its registry. If the tag still has the deployed digest, that
// takes one HEAD request, which Docker Hub does not count as a pull. See [RetryAfter] for errors.
func (c *UpdateChecker) Check(ctx context.Context, access Access, q UpdateQuery) (status UpdateStatus, err error) {
	tagged, hasTag := q.Ref.(reference.Tagged)
	if _, pinned := q.Ref.(reference.Digested); pinned || !hasTag {
		return status, fmt.Errorf("%s must have a tag and no digest", reference.FamiliarString(q.Ref))
	}
	wanted, err := parsePlatforms(q.Platforms)
	if err != nil {
		return status, err
	}
	err = access.TryAnonymously(ctx, q.Ref, func(auth *Credentials) (err error) {
		status, err = c.checkEndpoints(ctx, Access{access.Registries, auth}, tagged.Tag(), q, wanted)
		return err
	})
	switch {
	case err == nil:
		return status, nil
	case isUnavailable(err):
		return UpdateStatus{}, fmt.Errorf("registry %s is unavailable: %w", reference.Domain(q.Ref), err)
	}
	return UpdateStatus{}, refusalError(q.Ref, err)
}

func (c *UpdateChecker) checkEndpoints(ctx context.Context, access Access, tag string, q UpdateQuery, wanted []oci.Platform) (status UpdateStatus, err error) {
	endpoints, err := access.Registries.endpoints(ctx, q.Ref, access.Credentials)
	if err != nil {
		return status, err
	}
	var mirrorErr error
	for i, e := range endpoints {
		limited, cancel := splitDeadline(ctx, len(endpoints)-i)
		status, err = c.checkAt(limited, e, tag, q, wanted)
		cancel()
		e.close()
		if err == nil {
			return status, nil
		}
		if e.isMirror() {
			mirrorErr = appendError(mirrorErr, fmt.Errorf("mirror %s: %w", e.host, err))
		}
	}
	return status, appendError(err, mirrorErr)
}

// RetryAfter returns how long the registry has asked to wait with the response in err, or 0.
func RetryAfter(err error) time.Duration {
	if response, ok := errors.AsType[*statusError](err); ok {
		return response.retryAfter
	}
	return 0
}

func parsePlatforms(texts []string) (all []oci.Platform, err error) {
	if len(texts) == 0 {
		return []oci.Platform{hostPlatform()}, nil
	}
	for _, text := range texts {
		p, err := platforms.Parse(text)
		if err != nil {
			return nil, err
		}
		all = append(all, platforms.Normalize(p))
	}
	return all, nil
}

func (c *UpdateChecker) checkAt(ctx context.Context, e *endpoint, tag string, q UpdateQuery, wanted []oci.Platform) (status UpdateStatus, err error) {
	current, err := e.headManifest(ctx, tag, "")
	if err != nil {
		return status, err
	}
	if current.Validate() != nil {
		content, err := e.getMetadata(ctx, "manifests/"+tag, "", manifestTypes...)
		if err != nil {
			return status, err
		}
		current = digest.FromBytes(content)
	}
	status.Digest = current.String()
	others := slices.DeleteFunc(slices.Clone(q.Deployed), func(deployed string) bool { return deployed == status.Digest })
	if status.Outdated, err = c.outdated(ctx, e, current, others, wanted); err != nil || !q.ListTags {
		return status, err
	}
	status.Tags, err = e.listTags(ctx, tag)
	if err != nil && !e.isMirror() && (!isUnavailable(err) || ctx.Err() != nil) { // the digest is useful without them
		status.TagsError = fmt.Errorf("list the tags: %w", err)
		return status, nil
	}
	return status, err
}

// outdated returns those of deployed that differ from current on one of the platforms.
func (c *UpdateChecker) outdated(ctx context.Context, e *endpoint, current digest.Digest, deployed []string, wanted []oci.Platform) (outdated []string, err error) {
	if len(deployed) == 0 {
		return nil, nil
	}
	latest, err := c.platformManifests(ctx, e, current, wanted)
	if err != nil || slices.Contains(latest, "") {
		return nil, err
	}
	for _, text := range deployed {
		id, err := digest.Parse(text)
		if err != nil {
			return nil, driver.Invalidf("invalid digest %.100q: %w", text, err)
		}
		running, err := c.platformManifests(ctx, e, id, wanted)
		if deleted := statusOf(err) == http.StatusNotFound && !e.isMirror(); err != nil && !deleted {
			return nil, err
		}
		if !slices.Equal(running, latest) {
			outdated = append(outdated, text)
		}
	}
	return outdated, nil
}

// platformManifests returns the digest of an image's manifest for each platform, or "" if it has none.
func (c *UpdateChecker) platformManifests(ctx context.Context, e *endpoint, id digest.Digest, wanted []oci.Platform) ([]digest.Digest, error) {
	manifests := make([]digest.Digest, len(wanted))
	for i, platform := range wanted {
		next := id
		for range 3 { // indexes can be nested
			entries, err := c.index(ctx, e, next)
			if err != nil {
				return nil, err
			}
			chosen, err := choosePlatform(entries, platform)
			if err != nil {
				break
			}
			if next = chosen.Digest; !isIndex(chosen.MediaType) {
				manifests[i] = next
				break
			}
		}
	}
	return manifests, nil
}

func isIndex(mediaType string) bool {
	return mediaType == oci.MediaTypeImageIndex || strings.HasSuffix(mediaType, ".manifest.list.v2+json")
}

// index returns the images in an index. For a manifest, that is the manifest itself.
func (c *UpdateChecker) index(ctx context.Context, e *endpoint, id digest.Digest) ([]oci.Descriptor, error) {
	c.mu.Lock()
	entries, cached := c.indexes[id]
	c.mu.Unlock()
	if cached {
		return entries, nil
	}
	entries, err := e.getIndex(ctx, id)
	if err != nil || len(entries) > maxCachedIndexEntries {
		return entries, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.indexes == nil {
		c.indexes = map[digest.Digest][]oci.Descriptor{}
	}
	for victim := range c.indexes {
		if len(c.indexes) < maxCachedIndexes {
			break
		}
		delete(c.indexes, victim)
	}
	c.indexes[id] = entries
	return entries, nil
}

// getIndex is UpdateChecker.index without the cache. It keeps only what choosePlatform needs.
func (e *endpoint) getIndex(ctx context.Context, id digest.Digest) (entries []oci.Descriptor, err error) {
	content, err := e.getMetadata(ctx, "manifests/"+id.String(), id, manifestTypes...)
	if err != nil {
		return nil, err
	}
	var index oci.Index
	if err := json.Unmarshal(content, &index); err != nil {
		return nil, driver.Invalidf("the image manifest is not valid JSON: %w", err)
	}
	if len(index.Manifests) == 0 {
		platform, err := e.platformOf(ctx, content)
		return []oci.Descriptor{{Digest: id, Platform: platform}}, err
	}
	for _, entry := range index.Manifests {
		if !isAttachment(entry) && entry.Digest.Validate() == nil {
			entries = append(entries, oci.Descriptor{MediaType: entry.MediaType, Digest: entry.Digest, Platform: entry.Platform})
		}
	}
	return entries, nil
}

// platformOf returns the platform that the configuration of a manifest's image names.
func (e *endpoint) platformOf(ctx context.Context, manifest []byte) (*oci.Platform, error) {
	var m oci.Manifest
	if err := readManifest(manifest, &m); err != nil {
		return nil, err
	}
	config, err := e.getMetadata(ctx, "blobs/"+m.Config.Digest.String(), m.Config.Digest)
	if err != nil {
		return nil, err
	}
	platform := new(oci.Platform)
	if err := json.Unmarshal(config, platform); err != nil {
		return nil, driver.Invalidf("the image configuration is not valid JSON: %w", err)
	}
	return platform, nil
}
