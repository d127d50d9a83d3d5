package imagedist

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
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
	"github.com/cluster/cluster/server/web"
)

var (
	webImage    = api.ServiceImage{Namespace: "default", JobID: "web", Group: "app", Task: "main", Image: "registry.test/web:1"}
	webLayer    = digest.FromString("layer")
	webConfig   = fmt.Appendf(nil, `{"os":"linux","architecture":%q,"rootfs":{"diff_ids":[%q]}}`, runtime.GOARCH, webLayer)
	webID       = digest.FromBytes(webConfig).String()
	webMetadata = image.Shared{Config: webConfig, Manifests: [][]byte{fmt.Appendf(nil, `{"schemaVersion":2,
		"config":{"mediaType":"application/vnd.oci.image.config.v1+json","digest":%q},
		"layers":[{"mediaType":"application/vnd.oci.image.layer.v1.tar+gzip","digest":%q,"size":%d}]}`, webID, webLayer, 1<<30)}}
)

// standbyNode is a node with a disk of 100 GiB, and a runtime that takes ten seconds for an import.
type standbyNode struct {
	*Standby
	running          []work.ServiceTask
	stored, broken   atomic.Bool
	imports, freeGiB atomic.Int64
}

func (n *standbyNode) ServiceTasks() []work.ServiceTask      { return n.running }
func (n *standbyNode) TaskStarted() <-chan struct{}          { return nil }
func (n *standbyNode) HasImage(context.Context, string) bool { return n.stored.Load() }

func (n *standbyNode) RegistryAccess(context.Context, string) (image.Access, error) {
	return image.Access{}, errors.New("no registry")
}

func (n *standbyNode) TaskImage(context.Context, driver.Task) (image.TaskImage, error) {
	ref, err := image.Parse(webImage.Image)
	return image.TaskImage{Ref: ref, ID: webID, Pulled: true, Public: true, Metadata: &webMetadata}, err
}

func (n *standbyNode) ImportImage(ctx context.Context, _ reference.Named, _ *image.RemoteImage, _ func(string)) (string, error) {
	if n.imports.Add(1); n.broken.Load() || !timeutil.Sleep(ctx, 10*time.Second) {
		return "", errors.New("interrupted")
	}
	n.stored.Store(true)
	return webID, nil
}

func (n *standbyNode) WriteImageLayer(_ context.Context, _ string, _ *image.Shared, _ digest.Digest, to io.Writer) error {
	_, err := io.WriteString(to, "layer")
	return err
}

func (n *standbyNode) ImageDirs(context.Context) (imports, exports []string, err error) {
	return []string{"/data"}, nil, nil
}

// standbyPair is a node that runs webImage, another node, and their server.
type standbyPair struct {
	source, target *standbyNode
	status         atomic.Pointer[api.ServiceImageStatus] // of target; nil if the server fails
}

func (p *standbyPair) RoundTrip(r *http.Request) (*http.Response, error) {
	w, err := httptest.NewRecorder(), errors.New("the server has failed")
	if r.URL.Path == standbyPath {
		err = p.source.servePeer(w, r, p.target.node.self)
	} else if status := p.status.Load(); status != nil {
		err = json.NewEncoder(w).Encode(status)
	}
	if err != nil {
		web.WriteError(w, err)
	}
	return w.Result(), nil
}

// assignFor renews the target's assignment for that long.
func (p *standbyPair) assignFor(d time.Duration) {
	for ; d > 0; d -= time.Minute {
		p.target.assign([]api.StandbyImage{{ServiceImage: webImage, Source: p.source.node.self}})
		time.Sleep(min(d, time.Minute))
	}
}

func withStandbyPair(t *testing.T, test func(*testing.T, *standbyPair)) {
	synctest.Test(t, func(t *testing.T) {
		p := &standbyPair{source: &standbyNode{}, target: &standbyNode{}}
		p.status.Store(&api.ServiceImageStatus{Allowed: true, Need: api.ImageRequired, Holders: []cluster.ID{{1}}})
		p.source.stored.Store(true)
		p.source.running = []work.ServiceTask{{ID: "1",
			Alloc:   &cluster.Allocation{Job: &cluster.Job{Namespace: "default", ID: "web"}, TaskGroup: "app"},
			Spec:    &cluster.Task{Name: "main", Config: map[string]any{"image": webImage.Image}},
			Inspect: func(_ context.Context, f func(driver.Task) error) error { return f(driver.Task{}) }}}
		var nodes sync.WaitGroup
		for i, n := range []*standbyNode{p.source, p.target} {
			client, err := api.New(api.Config{HTTP: &http.Client{Transport: p}})
			if err == nil {
				n.Standby, err = OpenStandby(t.TempDir(), &Distributor{})
			}
			if err == nil {
				err = n.node.Open(Config{Dir: t.TempDir(), Self: cluster.ID{byte(i + 1)}, API: client, Transport: p, Logger: slog.New(slog.DiscardHandler)})
			}
			if err != nil {
				t.Fatal(err)
			}
			n.SetRuntime(n)
			n.freeGiB.Store(50)
			n.diskUsage = func(string) (diskio.Usage, error) {
				return diskio.Usage{Free: uint64(n.freeGiB.Load()) << 30, Total: 100 << 30}, nil
			}
			nodes.Go(func() { n.Run(t.Context(), n) })
		}
		t.Cleanup(nodes.Wait)
		synctest.Wait()
		test(t, p)
	})
}

func TestStandbyImageNeverFillsTheDisk(t *testing.T) {
	withStandbyPair(t, func(t *testing.T, p *standbyPair) {
		n := p.target
		p.assignFor(time.Second)
		n.freeGiB.Store(5) // during the transfer
		p.assignFor(time.Minute)
		n.freeGiB.Store(13) // enough only without the image
		p.assignFor(time.Hour)
		if faults := n.Faults(t.Context(), nil); n.Keeps(webID) || n.imports.Load() != 1 || !strings.Contains(fmt.Sprint(faults), "disk space in /data") {
			t.Errorf("kept = %v after %d imports, with the faults %v", n.Keeps(webID), n.imports.Load(), faults)
		}
		n.freeGiB.Store(20)
		p.assignFor(2 * standbyBackoff.Max)
		if faults := n.Faults(t.Context(), nil); !n.Keeps(webID) || faults != nil {
			t.Errorf("with free space: kept = %v, with the faults %v", n.Keeps(webID), faults)
		}
	})
}

func TestRemovedStandbyImageIsFetchedAgainWithBackoff(t *testing.T) {
	withStandbyPair(t, func(t *testing.T, p *standbyPair) {
		if p.assignFor(time.Hour); p.target.imports.Load() != 1 {
			t.Errorf("%d imports, want 1", p.target.imports.Load())
		}
		p.target.broken.Store(true)
		p.target.stored.Store(false)
		p.assignFor(time.Hour)
		if got := p.target.imports.Load(); got < 10 || got > 20 {
			t.Errorf("%d attempts in an hour, want about 15", got)
		}
	})
}

func TestStandbyImageStaysUntilServersReleaseIt(t *testing.T) {
	for _, tc := range []struct {
		status *api.ServiceImageStatus
		after  time.Duration
		kept   bool
	}{
		{nil, time.Hour, true},
		{&api.ServiceImageStatus{Need: api.ImageRequired}, time.Hour, true},
		{&api.ServiceImageStatus{Need: api.ImageSpare}, spareTTL / 2, true},
		{&api.ServiceImageStatus{Need: api.ImageSpare}, 2 * spareTTL, false},
		{&api.ServiceImageStatus{Need: api.ImageUnused}, time.Minute, false},
	} {
		withStandbyPair(t, func(t *testing.T, p *standbyPair) {
			p.assignFor(time.Minute)
			p.status.Store(tc.status)
			p.target.assign(nil)
			time.Sleep(tc.after)
			reopened, err := openLedger(p.target.ledger.dir)
			if err != nil || p.target.Keeps(webID) != tc.kept || (len(reopened.all()) == 1) != tc.kept || !p.source.Keeps(webID) {
				t.Errorf("%+v after %v: records = %v, %v; want kept = %v", tc.status, tc.after, reopened.all(), err, tc.kept)
			}
		})
	}
}

func TestStoppedServiceFindsItsCopyUntilThatIsCollected(t *testing.T) {
	withStandbyPair(t, func(t *testing.T, p *standbyPair) {
		p.assignFor(time.Minute)
		p.status.Store(&api.ServiceImageStatus{Need: api.ImageStopped})
		p.target.assign(nil)
		time.Sleep(time.Hour)
		if _, found := p.target.find(t.Context(), webImage, ""); !found || p.target.Keeps(webID) {
			t.Errorf("found = %t, kept = %t; want a copy that can be collected", found, p.target.Keeps(webID))
		}
		p.target.stored.Store(false)
		time.Sleep(time.Minute)
		if left := p.target.ledger.all(); len(left) > 0 {
			t.Errorf("records after the collection = %v, want none", left)
		}
	})
}

func TestPeerSendsImageOnlyForItsJobAndNodes(t *testing.T) {
	withStandbyPair(t, func(t *testing.T, p *standbyPair) {
		other, allowed := webImage, p.status.Load()
		other.JobID = "other"
		for name, tc := range map[string]struct {
			status *api.ServiceImageStatus
			image  api.ServiceImage
			layer  digest.Digest
		}{
			"allowed":       {allowed, webImage, webLayer},
			"another node":  {&api.ServiceImageStatus{}, webImage, webLayer},
			"its metadata":  {&api.ServiceImageStatus{}, webImage, ""},
			"no server":     {nil, webImage, webLayer},
			"another job":   {allowed, other, webLayer},
			"another layer": {allowed, webImage, digest.FromString("other")},
		} {
			p.status.Store(tc.status)
			body, err := p.target.node.openOnPeer(t.Context(), p.source.node.self, standbyPath, standbyQuery{tc.image, webImage.Image}.params(tc.layer))
			if err == nil {
				body.Close()
			}
			if (err == nil) != (name == "allowed") {
				t.Errorf("%s: error = %v", name, err)
			}
		}
	})
}

func TestFailedPullFallsBackOnTheJobsCopy(t *testing.T) {
	withStandbyPair(t, func(t *testing.T, p *standbyPair) {
		ref, _ := image.Parse(webImage.Image)
		expect := func(job string, forced bool, want string) {
			t.Helper()
			pulled := false
			id, err := image.TaskPull{Task: driver.Task{Namespace: "default", JobID: job, Group: "app", Name: "main"}, Ref: ref, Forced: forced,
				Pull: func(context.Context) error { pulled = true; return driver.Invalidf("denied") }}.Run(t.Context(), p.target.Standby)
			if got := fmt.Sprintf("pull=%v copy=%v permanent=%v", pulled, id == webID, errors.Is(err, driver.ErrInvalid)); got != want {
				t.Errorf("got %s (%v), want %s", got, err, want)
			}
		}
		p.target.broken.Store(true)
		expect("web", false, "pull=true copy=false permanent=false")
		p.target.broken.Store(false)
		expect("web", false, "pull=true copy=true permanent=false")
		expect("web", false, "pull=false copy=true permanent=false")
		expect("web", true, "pull=true copy=false permanent=true")
		expect("other", false, "pull=true copy=false permanent=true")
	})
}

func TestDamagedStandbyRecordIsReplaced(t *testing.T) {
	l, _ := openLedger(t.TempDir())
	if err := os.WriteFile(l.path(webImage), []byte(`{"ID":`), 0o600); err != nil {
		t.Fatal(err)
	}
	l, err := openLedger(l.dir)
	if err == nil || len(l.all()) > 0 {
		t.Errorf("got %v, %v; want only an error", l.all(), err)
	}
	err = l.put(keptImage{ServiceImage: webImage, Name: webImage.Image, ID: webID, Metadata: &webMetadata})
	if _, ok := l.find(webImage, ""); err != nil || !ok {
		t.Errorf("the new record is missing: %v", err)
	}
}
