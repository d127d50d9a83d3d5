// This file implements the registry client: mirrors, manifests and resumable layer downloads.

package image

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/distribution/reference"
	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/remote/transport"
	"github.com/opencontainers/go-digest"
	oci "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/cluster/cluster/driver"
)

// Registries configures a node's access to registries.
type Registries struct {
	Keys AuthConfig // credentials for mirrors, and for tasks that have none
	// Mirrors lists, by registry, the mirrors to try first, such as "https://mirror.example:5000"
	// for "docker.io".
	Mirrors map[string][]string
	// Insecure lists the registries and mirrors that may be accessed over plain HTTP. Loopback
	// addresses are always allowed.
	Insecure []string
}

// maxManifestSize limits manifests and image configurations.
const maxManifestSize = 4 << 20

// The media types of indexes and manifests.
var (
	indexTypes    = []string{oci.MediaTypeImageIndex, "application/vnd.docker.distribution.manifest.list.v2+json"}
	manifestTypes = []string{oci.MediaTypeImageManifest, "application/vnd.docker.distribution.manifest.v2+json"}
)

// endpoint is a repository at a registry or mirror.
type endpoint struct {
	repo name.Repository
	auth *Credentials

	mu     sync.Mutex
	client *http.Client // nil until connect succeeds
}

// endpoints returns the sources of an image, mirrors first.
func (r Registries) endpoints(ctx context.Context, ref reference.Named, own *Credentials) ([]*endpoint, error) {
	domain := reference.Domain(ref)
	var all []*endpoint
	add := func(address string, auth *Credentials) error {
		at := registryHost(address)
		options := []name.Option{name.StrictValidation}
		if slices.Contains(r.Insecure, at) || strings.HasPrefix(address, "http://") {
			options = append(options, name.Insecure)
		}
		repo, err := name.NewRepository(at+"/"+reference.Path(ref), options...)
		if err != nil {
			return fmt.Errorf("registry %q: %w", address, err)
		}
		all = append(all, &endpoint{repo: repo, auth: auth})
		return nil
	}
	for _, mirror := range r.Mirrors[domain] {
		auth, err := r.Keys.For(ctx, registryHost(mirror))
		if err == nil {
			err = add(mirror, auth)
		}
		if err != nil {
			return nil, err
		}
	}
	return all, add(domain, own)
}

// authorization returns the authenticator for the credentials. It is anonymous if c is nil.
func (c *Credentials) authorization() authn.Authenticator {
	if c == nil {
		return authn.Anonymous
	}
	return authn.FromConfig(authn.AuthConfig{Username: c.Username, Password: c.Password, IdentityToken: c.IdentityToken})
}

// httpsOnlyTransport rejects plain HTTP, except to loopback and to the hosts in insecure.
type httpsOnlyTransport struct {
	insecure []string
	inner    http.RoundTripper
}

func (t httpsOnlyTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	if req.URL.Scheme != "https" && !slices.Contains(t.insecure, req.URL.Host) && !isLoopback(req.URL.Hostname()) {
		return nil, fmt.Errorf("%s would be accessed over plain HTTP: give it a TLS certificate, or add it to insecure_registries in the node's docker plugin config", req.URL.Host)
	}
	return t.inner.RoundTrip(req)
}

func isLoopback(host string) bool {
	address, err := netip.ParseAddr(host)
	return host == "localhost" || err == nil && address.IsLoopback()
}

// registryTimeout is how long a registry may send nothing before the request is retried.
const registryTimeout = 20 * time.Second

// connect authenticates to the endpoint, unless it is already connected.
func (e *endpoint) connect(ctx context.Context, r Registries) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.client != nil {
		return nil
	}
	base := http.DefaultTransport.(*http.Transport).Clone()
	base.DialContext = (&net.Dialer{Timeout: 10 * time.Second}).DialContext
	base.ResponseHeaderTimeout = registryTimeout
	insecure := slices.Clone(r.Insecure)
	for _, mirrors := range r.Mirrors {
		for _, mirror := range mirrors {
			if strings.HasPrefix(mirror, "http://") {
				insecure = append(insecure, registryHost(mirror))
			}
		}
	}
	authorized, err := transport.NewWithContext(ctx, e.repo.Registry, e.auth.authorization(), httpsOnlyTransport{insecure, base}, []string{e.repo.Scope(transport.PullScope)})
	if err != nil {
		base.CloseIdleConnections()
		return err
	}
	e.client = &http.Client{Transport: authorized}
	return nil
}

func (e *endpoint) close() {
	if e.client != nil {
		e.client.CloseIdleConnections()
	}
}

// get requests a path in the repository. If from is positive, it requests the byte range [from,
// to).
func (e *endpoint) get(ctx context.Context, part string, from, to int64, accept ...string) (*http.Response, error) {
	url := fmt.Sprintf("%s://%s/v2/%s/%s", e.repo.Scheme(), e.repo.RegistryStr(), e.repo.RepositoryStr(), part)
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	if len(accept) > 0 {
		req.Header.Set("Accept", strings.Join(accept, ","))
	}
	if from > 0 {
		req.Header.Set("Range", fmt.Sprintf("bytes=%d-%d", from, to-1))
	}
	resp, err := e.client.Do(req)
	if err != nil {
		return nil, err
	}
	if err := transport.CheckError(resp, http.StatusOK, http.StatusPartialContent); err != nil {
		resp.Body.Close()
		return nil, err
	}
	return resp, nil
}

// getMetadata reads a manifest or configuration, and verifies its digest unless want is empty.
func (e *endpoint) getMetadata(ctx context.Context, part string, want digest.Digest, accept ...string) ([]byte, error) {
	resp, err := e.get(ctx, part, 0, 0, accept...)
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

// manifest returns the image's manifest for this platform, and the raw indexes and manifest that
// lead to it.
func (e *endpoint) manifest(ctx context.Context, ref reference.Named) (m oci.Manifest, texts [][]byte, err error) {
	id, want := "latest", digest.Digest("")
	if tagged, ok := ref.(reference.Tagged); ok {
		id = tagged.Tag()
	}
	if digested, ok := ref.(reference.Digested); ok {
		want = digested.Digest()
		id = want.String()
	}
	for range 3 { // indexes can be nested
		content, err := e.getMetadata(ctx, "manifests/"+id, want, slices.Concat(manifestTypes, indexTypes)...)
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
		one, err := choosePlatform(index.Manifests, runtime.GOOS, runtime.GOARCH)
		if err != nil {
			return m, nil, err
		}
		want, id = one.Digest, one.Digest.String()
	}
	return m, nil, driver.Invalidf("the image index refers only to other indexes")
}

// RemoteImage is a remote image whose manifest was resolved by its registry or by a peer.
type RemoteImage struct {
	Shared
	registries Registries
	manifest   oci.Manifest
	endpoints  []*endpoint // layer sources, starting with the one that responded; empty if resolved by a peer
	peerLayers PeerImages  // set by [PeerPuller.FindLayers]
}

// resolve resolves an image name at its mirrors and then its registry. unreachable reports that
// none of them could be reached.
func (r Registries) resolve(ctx context.Context, ref reference.Named, own *Credentials) (found *RemoteImage, unreachable bool, err error) {
	endpoints, err := r.endpoints(ctx, ref, own)
	if err != nil {
		return nil, false, err
	}
	found = &RemoteImage{registries: r, endpoints: endpoints}
	var errs []error
	for i, p := range endpoints {
		own, cancel := splitDeadline(ctx, len(endpoints)-i)
		err = p.connect(own, r)
		if err == nil {
			found.manifest, found.Manifests, err = p.manifest(own, ref)
		}
		if err == nil {
			of := found.manifest.Config.Digest
			found.Config, err = p.getMetadata(own, "blobs/"+of.String(), of)
		}
		cancel()
		if err == nil {
			found.endpoints = append(endpoints[i:], endpoints[:i]...)
			return found, false, nil
		}
		errs = append(errs, err)
	}
	found.Close()
	last := len(errs) - 1
	return nil, !slices.ContainsFunc(errs, func(err error) bool { return !isUnreachable(err) }), errors.Join(errs[last], errors.Join(errs[:last]...))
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

// isPublic reports whether the image was resolved without credentials, so that it may be shared.
func (o *RemoteImage) isPublic() bool { return o.endpoints[0].auth == nil }

// Close closes the connections to the registry.
func (o *RemoteImage) Close() {
	for _, p := range o.endpoints {
		p.close()
	}
}

func readManifest(content []byte, m *oci.Manifest) error {
	if err := json.Unmarshal(content, m); err != nil {
		return driver.Invalidf("the image manifest is not valid JSON: %w", err)
	}
	if m.SchemaVersion == 1 {
		return driver.Invalidf("the image uses manifest schema 1, which was deprecated in 2019: rebuild and push it")
	}
	if m.Config.Digest.Validate() != nil || m.Config.Size > maxManifestSize || !isImage(m.Config.MediaType) {
		return driver.Invalidf("not a container image: its type is %q", cmp.Or(m.ArtifactType, m.Config.MediaType, "unknown"))
	}
	for _, l := range m.Layers {
		if l.Digest.Validate() != nil || l.Size < 0 {
			return driver.Invalidf("the image has a layer without a digest")
		}
	}
	return nil
}

func isImage(mediaType string) bool {
	return slices.Contains([]string{"", oci.MediaTypeImageConfig, "application/vnd.docker.container.image.v1+json", "application/octet-stream"}, mediaType)
}

// choosePlatform selects the image for a platform from an index.
func choosePlatform(all []oci.Descriptor, goos, arch string) (oci.Descriptor, error) {
	best, variant := -1, ""
	var platforms []string
	for i, one := range all {
		p := one.Platform
		if p == nil {
			p = &oci.Platform{OS: goos, Architecture: arch} // only single-platform images omit it
		}
		if p.OS == "unknown" { // an attestation of another image
			continue
		}
		platforms = append(platforms, strings.TrimSuffix(p.OS+"/"+p.Architecture+"/"+p.Variant, "/"))
		if p.OS == goos && p.Architecture == arch && !isVariantTooNew(arch, p.Variant) && (best < 0 || p.Variant > variant) {
			best, variant = i, p.Variant
		}
	}
	if best < 0 {
		return oci.Descriptor{}, driver.Invalidf("the image is not available for %s/%s, only for %s: build it for this architecture too, or exclude such nodes with a constraint on ${attr.cpu.arch}",
			goos, arch, strings.Join(platforms, ", "))
	}
	return all[best], nil
}

// isVariantTooNew reports whether a variant needs features that some CPUs of the architecture lack.
func isVariantTooNew(arch, variant string) bool {
	switch arch {
	case "amd64":
		return variant > "v1"
	case "arm64":
		return variant > "v8"
	case "arm":
		return variant > "v7"
	}
	return false
}

// blobDownloader downloads layers from registries into a directory.
type blobDownloader struct {
	dir          string
	registries   Registries
	stallTimeout time.Duration
	locks        Locks // by digest: images with different base layers can share a blob
}

// open downloads a layer and returns its compressed content. progress receives the number of bytes
// downloaded.
func (d *blobDownloader) open(ctx context.Context, endpoints []*endpoint, l oci.Descriptor, progress func(current, total int64)) (io.ReadCloser, error) {
	release, err := d.locks.Acquire(ctx, l.Digest.String())
	if err != nil {
		return nil, err
	}
	file, err := d.fetch(ctx, endpoints, l, func(have int64) { progress(have, l.Size) })
	if err != nil {
		release()
		return nil, err
	}
	return &tempBlob{File: file, release: release}, nil
}

// tempBlob is a file that is removed on Close, unless keep is set so that a later pull can resume.
type tempBlob struct {
	*os.File
	release func()
	keep    bool
}

func (b *tempBlob) Close() error {
	defer b.release()
	err := b.File.Close()
	if !b.keep {
		err = errors.Join(err, os.Remove(b.Name()))
	}
	return err
}

// fetch downloads a layer to a file, resuming any partial download. After an interruption, it
// continues at the next endpoint. onProgress receives the number of bytes downloaded.
func (d *blobDownloader) fetch(ctx context.Context, endpoints []*endpoint, l oci.Descriptor, onProgress func(int64)) (_ *os.File, err error) {
	path := filepath.Join(d.dir, l.Digest.Encoded())
	file, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, file.Close())
		}
	}()
	sum := l.Digest.Algorithm().Hash()
	have, err := io.Copy(sum, file)
	if err != nil {
		return nil, err
	}
	restart := func() error {
		sum.Reset()
		have = 0
		_, err := file.Seek(0, io.SeekStart)
		return errors.Join(err, file.Truncate(0))
	}
	if have > l.Size {
		err = restart()
	}
	retries := 0
	for have < l.Size && err == nil {
		onProgress(have)
		before := have
		err = d.downloadFrom(ctx, endpoints[retries%len(endpoints)], l, have, restart, func(part []byte) error {
			if have+int64(len(part)) > l.Size {
				return fmt.Errorf("the registry sent more than the layer's %d bytes", l.Size)
			}
			_, err := file.Write(part)
			sum.Write(part)
			have += int64(len(part))
			onProgress(have)
			return err
		})
		if full := diskFullError(err, d.dir); full != nil {
			return nil, errors.Join(full, os.Remove(path))
		}
		if have > before {
			retries = 0
		}
		if err == nil && have < l.Size {
			err = fmt.Errorf("%s closed the connection in the middle of a layer", endpoints[retries%len(endpoints)].repo.RegistryStr())
		}
		if err != nil && ctx.Err() == nil && retries < maxRetriesWithoutProgress && !isFinal(err, len(endpoints)-retries) {
			err = sleepJitter(ctx, 100*time.Millisecond<<retries)
			retries++
		}
	}
	if err != nil {
		return nil, err
	}
	if got := digest.NewDigest(l.Digest.Algorithm(), sum); got != l.Digest {
		return nil, errors.Join(fmt.Errorf("layer digest mismatch, got %s: the registry or a proxy corrupted it", got), os.Remove(path))
	}
	_, err = file.Seek(0, io.SeekStart)
	return file, err
}

// maxRetriesWithoutProgress limits consecutive layer requests that yield no data.
const maxRetriesWithoutProgress = 5

// isFinal reports whether a registry rejected the request and no other endpoint is left to try.
func isFinal(err error, others int) bool {
	regErr, ok := errors.AsType[*transport.Error](err)
	return ok && others <= 1 && regErr.StatusCode < http.StatusInternalServerError && regErr.StatusCode != http.StatusTooManyRequests
}

// downloadFrom requests the rest of a layer from one endpoint, and passes the data to take.
func (d *blobDownloader) downloadFrom(ctx context.Context, p *endpoint, l oci.Descriptor, from int64, restart func() error, take func([]byte) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stallTimer := time.AfterFunc(d.stallTimeout, func() { cancel(fmt.Errorf("%s stalled in the middle of a layer", p.repo.RegistryStr())) })
	defer stallTimer.Stop()
	explain := func(err error) error {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		return err
	}
	if err := p.connect(ctx, d.registries); err != nil {
		return explain(err)
	}
	resp, err := p.get(ctx, "blobs/"+l.Digest.String(), from, l.Size)
	if err != nil {
		return explain(err)
	}
	defer resp.Body.Close()
	if from > 0 && resp.StatusCode != http.StatusPartialContent { // the endpoint does not support ranges
		if err := restart(); err != nil {
			return err
		}
	}
	buffer := make([]byte, 256<<10)
	for {
		n, err := resp.Body.Read(buffer)
		stallTimer.Reset(d.stallTimeout)
		if n > 0 {
			if err := take(buffer[:n]); err != nil {
				return err
			}
		}
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return explain(err)
		}
	}
}

// sleepJitter sleeps for d ± 50%, or until ctx is canceled.
func sleepJitter(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d/2 + rand.N(d))
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
