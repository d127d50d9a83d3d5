//go:build linux

package docker

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/client"
	oci "github.com/opencontainers/go-digest"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/image"
	"github.com/cluster/cluster/internal/testhost"
)

// layerProvider serves registry images to other nodes.
type layerProvider interface {
	Shares(name string, layers []oci.Digest) (*image.Shared, []bool)
	WriteLayer(ctx context.Context, layer oci.Digest, to io.Writer) error
}

// fakePeer is another node with registry images and no pushed images.
type fakePeer struct {
	layerProvider
	maxLayers int // how many of the requested layers it has
	served    atomic.Int32
	corrupt   bool
}

func (p *fakePeer) Pushed(context.Context, string, string) (*cluster.PushedImage, error) {
	return nil, nil
}

func (p *fakePeer) Alike(context.Context, string, string) []string { return nil }

func (p *fakePeer) Part(context.Context, *cluster.PushedImage, cluster.ImagePart) (io.ReadCloser, error) {
	return nil, errors.New("nobody pushed anything")
}

func (p *fakePeer) Look(ctx context.Context, name string, layers []oci.Digest) (s image.PeerImages) {
	found, has := p.Shares(name, layers)
	s.Image = found
	exists := map[oci.Digest]bool{}
	for i, layer := range layers[:min(p.maxLayers, len(layers))] {
		if has[i] {
			exists[layer] = true
		}
	}
	if len(exists) == 0 {
		return s
	}
	s.Open = func(_ context.Context, layer oci.Digest) (io.ReadCloser, error) {
		if !exists[layer] {
			return nil, fs.ErrNotExist
		}
		var packed bytes.Buffer
		if err := p.WriteLayer(ctx, layer, &packed); err != nil {
			return nil, err
		}
		p.served.Add(1)
		if p.corrupt {
			packed.Truncate(packed.Len() / 2)
		}
		return io.NopCloser(&packed), nil
	}
	return s
}

// storeWithImage returns a built-in runtime image store that has pulled the image.
func storeWithImage(t *testing.T, name string) *image.Store {
	t.Helper()
	testhost.NeedsRoot(t)
	s, err := image.Open(t.TempDir(), image.Settings{})
	if err != nil {
		t.Fatal(err)
	}
	ref, err := image.Parse(name)
	if err == nil {
		_, err = s.Pull(t.Context(), image.Request{Ref: ref}, nil)
	}
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func forceRemoveImage(t *testing.T, d *Driver, id string) {
	t.Helper()
	if _, err := d.engine.api().ImageRemove(t.Context(), id, client.ImageRemoveOptions{Force: true, PruneChildren: true}); err != nil {
		t.Fatal(err)
	}
}

// TestPullUsesPeerLayers checks that only missing or corrupt layers come from the registry.
func TestPullUsesPeerLayers(t *testing.T) {
	endpoint := sharedEngine(t)
	r := newImageServerOf(t, 3)
	other := storeWithImage(t, r.host()+"/team/app:1")
	id := digest(r.config)
	for what, c := range map[string]struct {
		*fakePeer
		pulls, given int32
	}{
		"all":         {&fakePeer{layerProvider: other, maxLayers: 9}, 0, 3},
		"some":        {&fakePeer{layerProvider: other, maxLayers: 2}, 1, 2},
		"none":        {&fakePeer{layerProvider: other}, 3, 0},
		"broken ones": {&fakePeer{layerProvider: other, maxLayers: 9, corrupt: true}, 3, 3},
	} {
		r.pulls.Store(0)
		d := newTestDriver(t, Config{Options: testOptions(endpoint), Dir: t.TempDir(), Neighbours: c.fakePeer})
		task := pulledTask(t, d, r, "1")
		runTask(t, d, task, nil)
		if pulls, given := r.pulls.Load(), c.fakePeer.served.Load(); pulls != c.pulls || given != c.given {
			t.Errorf("%s: %d layers from the registry and %d from the peer, want %d and %d", what, pulls, given, c.pulls, c.given)
		}
		if now, _ := d.engine.api().ImageInspect(t.Context(), r.host()+"/team/app:1"); now.ID != id {
			t.Errorf("%s: image ID = %s, want %s", what, now.ID, id)
		}
		if left, err := os.ReadDir(d.config.Dir + "/carried"); err != nil && !errors.Is(err, fs.ErrNotExist) || len(left) > 0 {
			t.Errorf("%s: left %v, %v; want no files", what, left, err)
		}
		if err := d.Destroy(t.Context(), task.ID); err != nil {
			t.Error(err)
		}
		forceRemoveImage(t, d, id)
	}
}

// TestPullFetchesOnlyMissingLayers checks that an engine with an image's lower layers gets only the
// others, even if they come from the registry. A plain pull could not do that, because the engine
// does not know the registry digests of layers from peers.
func TestPullFetchesOnlyMissingLayers(t *testing.T) {
	testhost.Slow(t)
	r := newImageServerOf(t, 2)
	from := &fakePeer{layerProvider: storeWithImage(t, r.host()+"/team/app:1"), maxLayers: 9}
	d := newTestDriver(t, Config{Options: testOptions(sharedEngine(t)), Dir: t.TempDir(), Neighbours: from})
	runTask(t, d, pulledTask(t, d, r, "1"), nil)
	for _, c := range []struct {
		image        string
		most         int
		given, pulls int32
	}{{"/team/other:1", 9, 1, 0}, {"/team/another:1", 0, 0, 1}} {
		r.addRandomLayer(t)
		from.layerProvider, from.maxLayers = storeWithImage(t, r.host()+"/team/app:1"), c.most
		from.served.Store(0)
		r.pulls.Store(0)
		task := pulledTask(t, d, r, "1")
		task.Config["image"] = r.host() + c.image
		runTask(t, d, task, nil)
		if given, pulls := from.served.Load(), r.pulls.Load(); given != c.given || pulls != c.pulls {
			t.Errorf("%s: %d layers came from the peer, and %d from the registry; want %d and %d", c.image, given, pulls, c.given, c.pulls)
		}
	}
}

// TestPeerImageIsLoadedOnce uses an image that is referenced by digest and resolved at every start.
func TestPeerImageIsLoadedOnce(t *testing.T) {
	r := newImageServer(t)
	d := newTestDriver(t, Config{Options: testOptions(sharedEngine(t)), Dir: t.TempDir(), Neighbours: &fakePeer{layerProvider: storeWithImage(t, r.host()+"/team/app:1"), maxLayers: 9}})
	ref, err := image.Parse(r.host() + "/team/app@" + digest(r.manifest))
	if err != nil {
		t.Fatal(err)
	}
	var loaded [2]bool
	for i := range loaded {
		err := d.fetchImage(t.Context(), ref, "", true, func(text string) { loaded[i] = loaded[i] || strings.Contains(text, "unpacking") })
		if err != nil {
			t.Fatal(err)
		}
	}
	if loaded != [2]bool{true, false} {
		t.Errorf("archive loaded = %v, want only the first time", loaded)
	}
	forceRemoveImage(t, d, digest(r.config))
}

// cancelingPeer is a peer without layers that cancels the pull during the lookup.
type cancelingPeer struct {
	fakePeer
	cancel context.CancelCauseFunc
}

func (c *cancelingPeer) Look(_ context.Context, _ string, layers []oci.Digest) image.PeerImages {
	if len(layers) > 0 {
		c.cancel(errStopped)
	}
	return image.PeerImages{}
}

var errStopped = errors.New("nothing moved")

// TestLoadStreamStopsWhenEngineIsGone checks that a writer waiting for a layer is canceled
// immediately.
func TestLoadStreamStopsWhenEngineIsGone(t *testing.T) {
	d := newTestDriver(t, Config{Options: testOptions("unix://" + t.TempDir() + "/none"), Dir: t.TempDir()})
	err := d.loadStream(t.Context(), func(ctx context.Context, _ io.Writer) error {
		<-ctx.Done()
		return ctx.Err()
	}, func(string) {})
	if !errors.Is(err, errUnavailable) || errors.Is(err, context.Canceled) {
		t.Error(err)
	}
}

// TestCanceledPullFails checks that cancellation is reported although no step failed.
func TestCanceledPullFails(t *testing.T) {
	r := newImageServer(t)
	ref, err := image.Parse(r.host() + "/team/app:1")
	if err != nil {
		t.Fatal(err)
	}
	ctx, end := context.WithCancelCause(t.Context())
	d := newTestDriver(t, Config{Options: testOptions(sharedEngine(t)), Dir: t.TempDir(), Neighbours: &cancelingPeer{cancel: end}})
	steps := 0
	if err := d.fetchImage(ctx, ref, "", false, func(string) { steps++ }); !errors.Is(err, errStopped) || steps < 2 {
		t.Errorf("error = %v after %d steps, want errStopped", err, steps)
	}
}

// TestStartFromPeersWithoutRegistry references the image by tag, and by a digest that the engine
// does not know.
func TestStartFromPeersWithoutRegistry(t *testing.T) {
	testhost.Slow(t)
	r := newImageServer(t)
	name := r.host() + "/team/app"
	other := storeWithImage(t, name+":1")
	byDigest := name + "@" + digest(r.manifest)
	ref, err := image.Parse(byDigest)
	if err == nil {
		_, err = other.Pull(t.Context(), image.Request{Ref: ref}, nil)
	}
	if err != nil {
		t.Fatal(err)
	}
	r.Close()
	dir, from := t.TempDir(), &fakePeer{layerProvider: other, maxLayers: 9}
	config := Config{Options: testOptions(sharedEngine(t)), Dir: dir, Neighbours: from}
	d := newTestDriver(t, config)
	for option, value := range map[string]any{"force_pull": true, "auth": map[string]any{"username": "me", "password": "x"}} {
		task := pulledTask(t, d, r, "1")
		task.Config[option] = value
		if err := d.Start(t.Context(), task, nil); err == nil || errors.Is(err, driver.ErrInvalid) {
			t.Errorf("with %s: %v, want a retryable error", option, err)
		}
	}
	for _, name := range []string{name + ":1", byDigest} { // the second start already has all layers
		task := pulledTask(t, d, r, "1")
		task.Config["image"] = name
		runTask(t, d, task, nil)
		if err := d.Destroy(t.Context(), task.ID); err != nil {
			t.Error(err)
		}
	}
	forceRemoveImage(t, d, digest(r.config))

	task := pulledTask(t, d, r, "1")
	task.Config["image"] = byDigest
	if err := d.Prepare(t.Context(), task, nil); err != nil {
		t.Fatal(err)
	}
	runTask(t, d, task, nil)
	d = newTestDriver(t, config) // simulate an agent restart
	d.config.Neighbours, d.peerPuller = nil, nil
	again := pulledTask(t, d, r, "1")
	again.Config["image"] = byDigest
	runTask(t, d, again, func(text string) { t.Errorf("unexpected notice for a cached image: %s", text) })
	for _, id := range []string{task.ID, again.ID} {
		if err := d.Destroy(t.Context(), id); err != nil {
			t.Error(err)
		}
	}
	if err := errors.Join(d.pulled.releaseUnknown(func(cluster.ID) bool { return false }), d.removeImages(t.Context(), time.Now().Add(time.Hour), time.Minute)); err != nil {
		t.Error(err)
	}
	if _, err := d.engine.api().ImageInspect(t.Context(), digest(r.config)); !isNotFound(err) {
		t.Errorf("an unused image was not removed: %v", err)
	}
}

// brokenPeer is a peer with an image that the engine rejects.
type brokenPeer struct{ fakePeer }

func (*brokenPeer) Look(context.Context, string, []oci.Digest) image.PeerImages {
	return image.PeerImages{Image: &image.Shared{Config: []byte("{}")}}
}

// TestRegistryIsUnreachableAfterTwoMisses checks that the agent skips a registry after two
// consecutive misses, but not after error responses.
func TestRegistryIsUnreachableAfterTwoMisses(t *testing.T) {
	d := newTestDriver(t, Config{Options: testOptions("unix://" + t.TempDir() + "/none"), Dir: t.TempDir(), Neighbours: &fakePeer{}})
	sick := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) }))
	defer sick.Close()
	domain := strings.TrimPrefix(sick.URL, "http://")
	ref, err := image.Parse(domain + "/team/app:1")
	if err != nil {
		t.Fatal(err)
	}
	ask := func(what string, want bool) {
		t.Helper()
		found, outage := d.resolveImage(t.Context(), image.Registries{}, ref)
		if noResponse := !image.IsRegistryResponse(outage) && !errors.Is(outage, errRegistrySkipped); found != nil || outage == nil || noResponse != want {
			t.Errorf("%s: got %v, %v; want unreachable = %v", what, found, outage, want)
		}
	}
	start := time.Now()
	d.recordMiss(domain, start)
	ask("a failing registry", false)
	sick.Close()
	for range 2 { // two concurrent pulls
		d.recordMiss(domain, start)
	}
	ask("an unreachable registry", true)
	d.recordMiss(domain, time.Now())
	ask("a registry that the engine reaches again", false)
}

// TestRejectedPeerImageIsRetryable expects a temporary error: the engine's disk may be full, and
// the registry may come back.
func TestRejectedPeerImageIsRetryable(t *testing.T) {
	r := newImageServer(t)
	r.Close()
	d := newTestDriver(t, Config{Options: testOptions(sharedEngine(t)), Dir: t.TempDir(), Neighbours: &brokenPeer{}})
	if err := d.Start(t.Context(), pulledTask(t, d, r, "1"), nil); err == nil || errors.Is(err, driver.ErrInvalid) || !strings.Contains(err.Error(), "another node has the image") {
		t.Error(err)
	}
}

// TestPulledImagesAreSharedWithPeers checks that images pulled without credentials are shared while
// the engine has them, also after an agent restart.
func TestPulledImagesAreSharedWithPeers(t *testing.T) {
	r := newImageServerOf(t, 3)
	config := Config{Options: testOptions(sharedEngine(t)), Dir: t.TempDir(), Neighbours: &fakePeer{layerProvider: storeWithImage(t, r.host()+"/team/app:1")}}
	runTask(t, newTestDriver(t, config), pulledTask(t, newTestDriver(t, config), r, "1"), nil)
	r.password = "s3cr3t-77"
	secret := pulledTask(t, newTestDriver(t, config), r, "1")
	secret.Config["image"], secret.Config["auth"] = r.host()+"/team/secret:1", map[string]any{"username": "me", "password": r.password}
	runTask(t, newTestDriver(t, config), secret, nil)
	r.Close()

	d := newTestDriver(t, config)
	if found, _ := d.Exports().Shares(r.host()+"/team/secret:1", nil); found != nil {
		t.Error("an image that needs credentials is shared with peers")
	}
	other, err := image.Open(t.TempDir(), image.Settings{Neighbours: &fakePeer{layerProvider: d.Exports(), maxLayers: 9}})
	if err != nil {
		t.Fatal(err)
	}
	ref, err := image.Parse(r.host() + "/team/app:1")
	if err != nil {
		t.Fatal(err)
	}
	got, err := other.Pull(t.Context(), image.Request{Ref: ref}, nil)
	if err != nil || got.ID != digest(r.config) || len(got.Layers) != 3 {
		t.Errorf("image = %+v, %v; want the registry's, with 3 layers", got, err)
	}

	forceRemoveImage(t, d, digest(r.config))
	layer := oci.Digest(r.contents[0])
	if err := d.Exports().WriteLayer(t.Context(), layer, io.Discard); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a layer that the engine has lost: %v, want ErrNotExist", err)
	}
	if _, has := d.Exports().Shares("", []oci.Digest{layer}); has[0] {
		t.Error("the lost layer is still offered")
	}
}

// TestRegistriesForEngineConfig covers the engine's mirrors and insecure registries.
func TestRegistriesForEngineConfig(t *testing.T) {
	c := &registry.ServiceConfig{Mirrors: []string{"https://mirror.example/"}, InsecureRegistryCIDRs: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")},
		IndexConfigs: map[string]*registry.IndexInfo{"docker.io": {Secure: true}, "registry.lan:5000": {}}}
	for domain, insecure := range map[string]bool{"docker.io": false, "registry.lan:5000": true, "10.1.2.3:5000": true, "11.1.2.3:5000": false, "ghcr.io": false} {
		got := registriesFor(domain, c)
		if (len(got.Insecure) > 0) != insecure || strings.Join(got.Mirrors[domain], " ") != map[string]string{"docker.io": "https://mirror.example/"}[domain] {
			t.Errorf("%s: %+v, want insecure = %v, and a mirror only for docker.io", domain, got, insecure)
		}
	}
}

// TestEngineNodeSavesRegistryPulls checks that an unchanged tag costs no GET of its manifest, and
// that a rate-limited node gets the image from a peer.
func TestEngineNodeSavesRegistryPulls(t *testing.T) {
	r := newImageServer(t)
	var gets atomic.Int32
	var limited atomic.Bool
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if strings.Contains(req.URL.Path, "/manifests/") && req.Method == http.MethodGet {
			gets.Add(1)
		}
		if strings.Contains(req.URL.Path, "/manifests/") && limited.Load() {
			w.Header().Set("Retry-After", "3600")
			http.Error(w, "quota not found", http.StatusTooManyRequests)
			return
		}
		r.ServeHTTP(w, req)
	}))
	defer front.Close()
	name := strings.TrimPrefix(front.URL, "http://") + "/team/app:1"
	ref, err := image.Parse(name)
	if err != nil {
		t.Fatal(err)
	}
	peer := &fakePeer{layerProvider: storeWithImage(t, name), maxLayers: 9}
	d := newTestDriver(t, Config{Options: testOptions(sharedEngine(t)), Dir: t.TempDir(), Neighbours: peer})
	defer forceRemoveImage(t, d, digest(r.config))
	limited.Store(true)
	if err := d.pull(t.Context(), ref, "", true, nil); err == nil || errors.Is(err, driver.ErrInvalid) || !strings.Contains(err.Error(), "rate limited") {
		t.Errorf("with force_pull: %v, want a retryable rate limit error", err)
	}
	if err := d.pull(t.Context(), ref, "", false, nil); err != nil {
		t.Fatal(err)
	}
	limited.Store(false)
	gets.Store(0)
	if peer.layerProvider, err = image.Open(t.TempDir(), image.Settings{}); err != nil { // only this node has the image
		t.Fatal(err)
	}
	if err := d.pull(t.Context(), ref, "", true, nil); err != nil || gets.Load() != 0 {
		t.Errorf("an unchanged image took %d GET requests: %v, want none", gets.Load(), err)
	}
}
