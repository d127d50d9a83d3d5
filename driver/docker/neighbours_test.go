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
)

// giver has images of registries for other nodes.
type giver interface {
	Shares(name string, layers []oci.Digest) (*image.Shared, []bool)
	WriteLayer(ctx context.Context, layer oci.Digest, to io.Writer) error
}

// neighbour is another node, which has images of registries and none that people pushed.
type neighbour struct {
	giver
	most  int // of the layers that it is asked for
	given atomic.Int32
	spoil bool
}

func (n *neighbour) Pushed(context.Context, string, string) (*cluster.PushedImage, error) {
	return nil, nil
}

func (n *neighbour) Alike(context.Context, string, string) []string { return nil }

func (n *neighbour) Part(context.Context, *cluster.PushedImage, cluster.ImagePart) (io.ReadCloser, error) {
	return nil, errors.New("nobody pushed anything")
}

func (n *neighbour) Look(ctx context.Context, name string, layers []oci.Digest) (s image.Sight) {
	found, has := n.Shares(name, layers)
	s.Image = found
	there := map[oci.Digest]bool{}
	for i, layer := range layers[:min(n.most, len(layers))] {
		if has[i] {
			there[layer] = true
		}
	}
	if len(there) == 0 {
		return s
	}
	s.Open = func(_ context.Context, layer oci.Digest) (io.ReadCloser, error) {
		if !there[layer] {
			return nil, fs.ErrNotExist
		}
		var packed bytes.Buffer
		if err := n.WriteLayer(ctx, layer, &packed); err != nil {
			return nil, err
		}
		n.given.Add(1)
		if n.spoil {
			packed.Truncate(packed.Len() / 2)
		}
		return io.NopCloser(&packed), nil
	}
	return s
}

// stored is a node without an engine that has pulled the registry's image.
func stored(t *testing.T, name string) *image.Store {
	t.Helper()
	needsRoot(t)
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

// forget has the engine lose an image.
func forget(t *testing.T, d *Driver, id string) {
	t.Helper()
	if _, err := d.engine.api().ImageRemove(t.Context(), id, client.ImageRemoveOptions{Force: true, PruneChildren: true}); err != nil {
		t.Fatal(err)
	}
}

// TestEnginesTakeLayersOfNeighbours: what another node has of an image is not asked of the registry, which gives the rest, or all that came damaged.
func TestEnginesTakeLayersOfNeighbours(t *testing.T) {
	endpoint := sharedEngine(t)
	r := newImageServerOf(t, 3)
	other := stored(t, r.host()+"/team/app:1")
	id := digest(r.config)
	for what, c := range map[string]struct {
		*neighbour
		pulls, given int32
	}{
		"all":         {&neighbour{giver: other, most: 9}, 0, 3},
		"some":        {&neighbour{giver: other, most: 2}, 1, 2},
		"none":        {&neighbour{giver: other}, 3, 0},
		"broken ones": {&neighbour{giver: other, most: 9, spoil: true}, 3, 3},
	} {
		r.pulls.Store(0)
		d := open(t, Config{Options: options(endpoint), Dir: t.TempDir(), Neighbours: c.neighbour})
		task := pulledTask(t, d, r, "1")
		runs(t, d, task, nil)
		if pulls, given := r.pulls.Load(), c.neighbour.given.Load(); pulls != c.pulls || given != c.given {
			t.Errorf("%s: the registry gave %d layers, and the neighbour %d", what, pulls, given)
		}
		if now, _ := d.engine.api().ImageInspect(t.Context(), r.host()+"/team/app:1"); now.ID != id {
			t.Errorf("%s: the image is %s, not %s", what, now.ID, id)
		}
		if left, err := os.ReadDir(d.config.Dir + "/carried"); err != nil && !errors.Is(err, fs.ErrNotExist) || len(left) > 0 {
			t.Errorf("%s: left %v, %v", what, left, err)
		}
		if err := d.Destroy(t.Context(), task.ID); err != nil {
			t.Error(err)
		}
		forget(t, d, id)
	}
}

// TestEnginesTakeOnlyWhatTheyLack: an engine with the lower layers of an image gets the others alone, also where nobody but the registry has them. It could not pull so: it
// does not know what the registry calls a layer that came from a neighbour.
func TestEnginesTakeOnlyWhatTheyLack(t *testing.T) {
	r := newImageServerOf(t, 2)
	from := &neighbour{giver: stored(t, r.host()+"/team/app:1"), most: 9}
	d := open(t, Config{Options: options(sharedEngine(t)), Dir: t.TempDir(), Neighbours: from})
	runs(t, d, pulledTask(t, d, r, "1"), nil)
	for _, c := range []struct {
		image        string
		most         int
		given, pulls int32
	}{{"/team/other:1", 9, 1, 0}, {"/team/another:1", 0, 0, 1}} {
		r.grow(t)
		from.giver, from.most = stored(t, r.host()+"/team/app:1"), c.most
		from.given.Store(0)
		r.pulls.Store(0)
		task := pulledTask(t, d, r, "1")
		task.Config["image"] = r.host() + c.image
		runs(t, d, task, nil)
		if given, pulls := from.given.Load(), r.pulls.Load(); given != c.given || pulls != c.pulls {
			t.Errorf("%s: %d layers came from the neighbour, and %d from the registry", c.image, given, pulls)
		}
	}
}

// TestWhatNeighboursGaveComesOnce, also where the registry is asked at each start and the image is named by its digest.
func TestWhatNeighboursGaveComesOnce(t *testing.T) {
	r := newImageServer(t)
	d := open(t, Config{Options: options(sharedEngine(t)), Dir: t.TempDir(), Neighbours: &neighbour{giver: stored(t, r.host()+"/team/app:1"), most: 9}})
	ref, err := image.Parse(r.host() + "/team/app@" + digest(r.manifest))
	if err != nil {
		t.Fatal(err)
	}
	var loaded [2]bool
	for i := range loaded {
		err := d.fetch(t.Context(), ref, "", true, func(text string) { loaded[i] = loaded[i] || strings.Contains(text, "unpacking") })
		if err != nil {
			t.Fatal(err)
		}
	}
	if loaded != [2]bool{true, false} {
		t.Errorf("the engine took an archive: %v", loaded)
	}
	forget(t, d, digest(r.config))
}

// cutShort is a neighbour that has nothing, and whoever looks gives up meanwhile.
type cutShort struct {
	neighbour
	end context.CancelCauseFunc
}

func (c *cutShort) Look(context.Context, string, []oci.Digest) image.Sight {
	c.end(errStopped)
	return image.Sight{}
}

var errStopped = errors.New("nothing moved")

// TestNothingIsWrittenForAnEngineThatHasGone: what waits for a layer gives up at once.
func TestNothingIsWrittenForAnEngineThatHasGone(t *testing.T) {
	d := open(t, Config{Options: options("unix://" + t.TempDir() + "/none"), Dir: t.TempDir()})
	err := d.loadWritten(t.Context(), func(ctx context.Context, _ io.Writer) error {
		<-ctx.Done()
		return ctx.Err()
	}, func(string) {})
	if !errors.Is(err, errAway) || errors.Is(err, context.Canceled) {
		t.Error(err)
	}
}

// TestAPullThatIsGivenUpBringsNothing, and says so, though nothing was wrong until then.
func TestAPullThatIsGivenUpBringsNothing(t *testing.T) {
	r := newImageServer(t)
	ref, err := image.Parse(r.host() + "/team/app:1")
	if err != nil {
		t.Fatal(err)
	}
	ctx, end := context.WithCancelCause(t.Context())
	d := open(t, Config{Options: options(sharedEngine(t)), Dir: t.TempDir(), Neighbours: &cutShort{end: end}})
	steps := 0
	if err := d.fetch(ctx, ref, "", false, func(string) { steps++ }); !errors.Is(err, errStopped) || steps < 2 {
		t.Errorf("it ended with %v after %d steps", err, steps)
	}
}

// TestEnginesStartWhatNeighboursHave without a registry: by a tag, and by a digest, which the engine does not know the image by.
func TestEnginesStartWhatNeighboursHave(t *testing.T) {
	r := newImageServer(t)
	name := r.host() + "/team/app"
	other := stored(t, name+":1")
	byDigest := name + "@" + digest(r.manifest)
	ref, err := image.Parse(byDigest)
	if err == nil {
		_, err = other.Pull(t.Context(), image.Request{Ref: ref}, nil)
	}
	if err != nil {
		t.Fatal(err)
	}
	r.Close()
	dir, from := t.TempDir(), &neighbour{giver: other, most: 9}
	config := Config{Options: options(sharedEngine(t)), Dir: dir, Neighbours: from}
	d := open(t, config)
	for option, value := range map[string]any{"force_pull": true, "auth": map[string]any{"username": "me", "password": "x"}} {
		task := pulledTask(t, d, r, "1")
		task.Config[option] = value
		if err := d.Start(t.Context(), task, nil); err == nil || errors.Is(err, driver.ErrInvalid) {
			t.Errorf("with %s: %v", option, err)
		}
	}
	for _, name := range []string{name + ":1", byDigest} { // the second has all layers when it comes
		task := pulledTask(t, d, r, "1")
		task.Config["image"] = name
		runs(t, d, task, nil)
		if err := d.Destroy(t.Context(), task.ID); err != nil {
			t.Error(err)
		}
	}
	forget(t, d, digest(r.config))

	task := pulledTask(t, d, r, "1")
	task.Config["image"] = byDigest
	if err := d.Prepare(t.Context(), task, nil); err != nil {
		t.Fatal(err)
	}
	runs(t, d, task, nil)
	d = open(t, config) // as after a restart of the agent
	d.config.Neighbours, d.carrier = nil, nil
	again := pulledTask(t, d, r, "1")
	again.Config["image"] = byDigest
	runs(t, d, again, func(text string) { t.Errorf("the image is there, but: %s", text) })
	for _, id := range []string{task.ID, again.ID} {
		if err := d.Destroy(t.Context(), id); err != nil {
			t.Error(err)
		}
	}
	if err := errors.Join(d.pulled.release(func(cluster.ID) bool { return false }), d.removeImages(t.Context(), time.Now().Add(time.Hour), time.Minute)); err != nil {
		t.Error(err)
	}
	if _, err := d.engine.api().ImageInspect(t.Context(), digest(r.config)); !isMissing(err) {
		t.Errorf("an image that nobody needs is still there: %v", err)
	}
}

// broken is a neighbour with an image that no engine takes.
type broken struct{ neighbour }

func (*broken) Look(context.Context, string, []oci.Digest) image.Sight {
	return image.Sight{Image: &image.Shared{Config: []byte("{}")}}
}

// TestOneMissLeavesNeighbours: a registry is taken for one that the engine alone reaches when it was silent twice in a row, and not when it is sick.
func TestOneMissLeavesNeighbours(t *testing.T) {
	d := open(t, Config{Options: options("unix://" + t.TempDir() + "/none"), Dir: t.TempDir(), Neighbours: &neighbour{}})
	sick := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) }))
	defer sick.Close()
	domain := strings.TrimPrefix(sick.URL, "http://")
	ref, err := image.Parse(domain + "/team/app:1")
	if err != nil {
		t.Fatal(err)
	}
	ask := func(what string, want bool) {
		t.Helper()
		if found, away, silent := d.ask(t.Context(), image.Registries{}, ref); found != nil || !away || silent != want {
			t.Errorf("%s: %v, away %v, silent %v", what, found, away, silent)
		}
	}
	began := time.Now()
	d.unheard(domain, began)
	ask("a registry that is sick", false)
	sick.Close()
	for range 2 { // two pulls at a time
		d.unheard(domain, began)
	}
	ask("a registry that is away", true)
	d.unheard(domain, time.Now())
	ask("a registry that the engine reaches again", false)
}

// TestNeighboursAreAskedAgain where the engine refuses what they gave: its disk may be full, and the registry may come back.
func TestNeighboursAreAskedAgain(t *testing.T) {
	r := newImageServer(t)
	r.Close()
	d := open(t, Config{Options: options(sharedEngine(t)), Dir: t.TempDir(), Neighbours: &broken{}})
	if err := d.Start(t.Context(), pulledTask(t, d, r, "1"), nil); err == nil || errors.Is(err, driver.ErrInvalid) || !strings.Contains(err.Error(), "another node has the image") {
		t.Error(err)
	}
}

// TestEnginesGiveWhatTheyPulled to nodes that reach no registry, also after a restart of the agent: what came without credentials, and as long as it is there.
func TestEnginesGiveWhatTheyPulled(t *testing.T) {
	r := newImageServerOf(t, 3)
	config := Config{Options: options(sharedEngine(t)), Dir: t.TempDir(), Neighbours: &neighbour{giver: stored(t, r.host()+"/team/app:1")}}
	runs(t, open(t, config), pulledTask(t, open(t, config), r, "1"), nil)
	r.password = "s3cr3t-77"
	secret := pulledTask(t, open(t, config), r, "1")
	secret.Config["image"], secret.Config["auth"] = r.host()+"/team/secret:1", map[string]any{"username": "me", "password": r.password}
	runs(t, open(t, config), secret, nil)
	r.Close()

	d := open(t, config)
	if found, _ := d.Exports().Shares(r.host()+"/team/secret:1", nil); found != nil {
		t.Error("an image that needs credentials is given to others")
	}
	other, err := image.Open(t.TempDir(), image.Settings{Neighbours: &neighbour{giver: d.Exports(), most: 9}})
	if err != nil {
		t.Fatal(err)
	}
	ref, err := image.Parse(r.host() + "/team/app:1")
	if err != nil {
		t.Fatal(err)
	}
	got, err := other.Pull(t.Context(), image.Request{Ref: ref}, nil)
	if err != nil || got.ID != digest(r.config) || len(got.Layers) != 3 {
		t.Errorf("it has %+v, %v", got, err)
	}

	forget(t, d, digest(r.config))
	layer := oci.Digest(r.contents[0])
	if err := d.Exports().WriteLayer(t.Context(), layer, io.Discard); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a layer that the engine has lost: %v", err)
	}
	if _, has := d.Exports().Shares("", []oci.Digest{layer}); has[0] {
		t.Error("it is still offered")
	}
}

// TestRegistriesAsTheEngineAsksThem reads what engines say of mirrors, and of registries without a certificate.
func TestRegistriesAsTheEngineAsksThem(t *testing.T) {
	c := &registry.ServiceConfig{Mirrors: []string{"https://mirror.example/"}, InsecureRegistryCIDRs: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")},
		IndexConfigs: map[string]*registry.IndexInfo{"docker.io": {Secure: true}, "registry.lan:5000": {}}}
	for domain, insecure := range map[string]bool{"docker.io": false, "registry.lan:5000": true, "10.1.2.3:5000": true, "11.1.2.3:5000": false, "ghcr.io": false} {
		got := registriesFor(domain, c)
		if (len(got.Insecure) > 0) != insecure || strings.Join(got.Mirrors[domain], " ") != map[string]string{"docker.io": "https://mirror.example/"}[domain] {
			t.Errorf("%s: %+v", domain, got)
		}
	}
}
