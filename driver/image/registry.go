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

// Registries say how a node asks for images.
type Registries struct {
	Keys Keys // for mirrors, and where a task brings no credentials
	// Mirrors are asked before a registry, such as "https://mirror.example:5000" for "docker.io".
	Mirrors map[string][]string
	// Insecure registries and mirrors may be asked without encryption. Those of this machine always may.
	Insecure []string
}

// maxManifestSize is how large a registry's answer about an image may be.
const maxManifestSize = 4 << 20

// The kinds of what registries say of an image.
var (
	indexTypes    = []string{oci.MediaTypeImageIndex, "application/vnd.docker.distribution.manifest.list.v2+json"}
	manifestTypes = []string{oci.MediaTypeImageManifest, "application/vnd.docker.distribution.manifest.v2+json"}
)

// endpoint is a repository at a registry or at a mirror of it.
type endpoint struct {
	repo name.Repository
	auth *Credentials

	mu     sync.Mutex
	client *http.Client // nil before it was asked
}

// endpoints are where an image may be had, mirrors first.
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

// authorization is what a registry is shown.
func (c *Credentials) authorization() authn.Authenticator {
	if c == nil {
		return authn.Anonymous
	}
	return authn.FromConfig(authn.AuthConfig{Username: c.Username, Password: c.Password, IdentityToken: c.IdentityToken})
}

// httpsOnlyTransport refuses to speak without encryption to other machines, unless it is allowed for that one.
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

// registryTimeout is how long a registry may say nothing before it is asked again.
const registryTimeout = 20 * time.Second

// connect signs in.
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

// get asks for a part of the repository, from a byte on, up to another if there is a beginning.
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

// getMetadata reads a manifest or a configuration, which must be what its digest says where there is one.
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

// manifest finds what an image consists of, for this machine, and the texts that say so.
func (e *endpoint) manifest(ctx context.Context, ref reference.Named) (m oci.Manifest, texts [][]byte, err error) {
	id, want := "latest", digest.Digest("")
	if tagged, ok := ref.(reference.Tagged); ok {
		id = tagged.Tag()
	}
	if digested, ok := ref.(reference.Digested); ok {
		want = digested.Digest()
		id = want.String()
	}
	for range 3 { // an index may name another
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

// Offer is an image as its registry has it, or as a neighbour took it from there.
type Offer struct {
	Shared
	registries Registries
	manifest   oci.Manifest
	endpoints  []*endpoint // that have its layers, the one that answered first; none: a neighbour told of the image
	peerLayers Sight       // of its layers, see [Carrier.Look]
}

// resolve asks an image's registry, and mirrors of it before, what a name means. away says that none of them could be reached.
func (r Registries) resolve(ctx context.Context, ref reference.Named, own *Credentials) (found *Offer, unreachable bool, err error) {
	endpoints, err := r.endpoints(ctx, ref, own)
	if err != nil {
		return nil, false, err
	}
	found = &Offer{registries: r, endpoints: endpoints}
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

// splitDeadline is a context with one's part of the time that there is for so many: a mirror that hangs leaves the registry the other half.
func splitDeadline(ctx context.Context, n int) (context.Context, context.CancelFunc) {
	until, limited := ctx.Deadline()
	if !limited {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, time.Until(until)/time.Duration(n))
}

// isPublic reports whether who answered asked for no credentials: then anybody may have the image.
func (o *Offer) isPublic() bool { return o.endpoints[0].auth == nil }

// Close lets go of the registry.
func (o *Offer) Close() {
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

// choosePlatform finds the image for a machine among those for several.
func choosePlatform(all []oci.Descriptor, goos, arch string) (oci.Descriptor, error) {
	best, variant := -1, ""
	var platforms []string
	for i, one := range all {
		p := one.Platform
		if p == nil {
			p = &oci.Platform{OS: goos, Architecture: arch} // which only images for one kind of machine leave out
		}
		if p.OS == "unknown" { // what is said of another image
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

// isVariantTooNew reports whether not every processor of an architecture has what a variant needs.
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

// blobDownloader are layers on their way from registries, in a folder.
type blobDownloader struct {
	dir          string
	registries   Registries
	stallTimeout time.Duration
	locks        Locks // by digest: another image may have the layer upon other ones
}

// open reads a layer from a registry, packed as it is there. progress is told how much is here.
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

// tempBlob is a file that goes when it was read, unless it stays for a pull that may have to go on later.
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

// fetch has a layer's bytes in a file, which may have some from before. Where the registry stops in the middle it goes on there, at the next place if
// there are several. moved is told how much is here.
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

// maxRetriesWithoutProgress is how often a layer is asked for without getting any more of it.
const maxRetriesWithoutProgress = 5

// isFinal reports whether a registry has refused, and no other is left to ask.
func isFinal(err error, others int) bool {
	regErr, ok := errors.AsType[*transport.Error](err)
	return ok && others <= 1 && regErr.StatusCode < http.StatusInternalServerError && regErr.StatusCode != http.StatusTooManyRequests
}

// downloadFrom asks one place for the rest of a layer, and takes what comes.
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
	if from > 0 && resp.StatusCode != http.StatusPartialContent { // it only knows whole ones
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

// sleepJitter waits, about so long.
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
