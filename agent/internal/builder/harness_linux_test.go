package builder

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/cluster/cluster/agent/artifact"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/docker"
	"github.com/cluster/cluster/driver/image"
	"github.com/cluster/cluster/driver/rawexec"
	"github.com/cluster/cluster/internal/build/buildcontext"
	"github.com/cluster/cluster/internal/build/buildsession"
	"github.com/cluster/cluster/internal/build/dockerfile"
	"github.com/cluster/cluster/internal/testhost"
)

// fakeProcesses is a supervisor whose only command is "cat SOURCE... > TARGET". It skips missing
// sources, and copies a word that is not an absolute path as it is. The end-to-end tests run real
// containers.
type fakeProcesses struct {
	rawexec.Processes
	beforeRun func() // may be nil
	runs      int
	last      rawexec.Process
	exited    []rawexec.Status
}

func (*fakeProcesses) Boxes() error                                     { return nil }
func (*fakeProcesses) Kill(context.Context, string) error               { return nil }
func (f *fakeProcesses) Forget(context.Context, string) error           { f.exited = nil; return nil }
func (f *fakeProcesses) List(context.Context) ([]rawexec.Status, error) { return f.exited, nil }

func (f *fakeProcesses) Start(_ context.Context, p rawexec.Process) error {
	f.last = p
	if f.runs++; f.beforeRun != nil {
		f.beforeRun()
	}
	hostPath := func(name string) string {
		for _, m := range p.Mounts {
			if rest, ok := strings.CutPrefix(name+"/", m.Target+"/"); ok {
				return filepath.Join(m.Source, rest)
			}
		}
		return filepath.Join(p.Box.Root, name)
	}
	sources, target, _ := strings.Cut(p.Args[len(p.Args)-1], " > ")
	var output []byte
	for _, word := range strings.Fields(sources)[1:] {
		content := []byte(word)
		if filepath.IsAbs(word) {
			content, _ = os.ReadFile(hostPath(word))
		}
		output = append(output, content...)
	}
	exit := &driver.Exit{}
	if os.WriteFile(hostPath(target), output, 0o644) != nil {
		exit.Code = 1
	}
	f.exited = []rawexec.Status{{ID: p.ID, Exit: exit}}
	return nil
}

// testNode runs builds with real overlays.
type testNode struct {
	t         *testing.T
	driver    *Driver
	processes *fakeProcesses
	blobs     *image.BlobStore
	context   string // the directory of the build context
	builds    byte
}

func newTestNode(t *testing.T) *testNode {
	testhost.NeedsOverlay(t)
	t.Parallel()
	return newTestNodeIn(t, t.TempDir())
}

func newTestNodeIn(t *testing.T, dir string) *testNode {
	blobs, err := image.OpenBlobStore(filepath.Join(dir, "images"))
	if err != nil {
		t.Fatal(err)
	}
	allowLoopback := func(a netip.AddrPort) error {
		if a.Addr() != netip.MustParseAddr("127.0.0.1") {
			return errors.New("it is blocked in this test")
		}
		return nil
	}
	processes := &fakeProcesses{}
	var n *testNode
	n = &testNode{t: t, processes: processes, blobs: blobs, context: t.TempDir(), driver: New(Config{
		Dir: filepath.Join(dir, "builds"), Processes: processes, Options: docker.DefaultOptions(), Disabled: func() error { return nil },
		Blobs: func() *image.BlobStore { return blobs }, Fetcher: artifact.New(artifact.Config{Allow: allowLoopback}), Logger: slog.New(slog.DiscardHandler),
		ReclaimSpace: func(ctx context.Context, need int64) {
			if disk := diskSpaceOf(dir); disk.free-need < disk.total/50 {
				n.driver.ShrinkCache(ctx, need)
			}
		},
	})}
	return n
}

func (n *testNode) check(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

// write creates a file in the context. Content that starts with "-> " makes it a symbolic link.
func (n *testNode) write(name, content string) {
	n.t.Helper()
	name = filepath.Join(n.context, name)
	n.check(os.MkdirAll(filepath.Dir(name), 0o755))
	if target, isLink := strings.CutPrefix(content, "-> "); isLink {
		n.check(os.Symlink(target, name))
	} else {
		n.check(os.WriteFile(name, []byte(content), 0o644))
	}
}

// testBuild is the input of a build. Its zero values are the defaults.
type testBuild struct {
	buildsession.Request
	namespace string
	config    map[string]any
}

// outcome is what a build has reported.
type outcome struct {
	image    *cluster.PushedImage
	err      error
	steps    string // a letter for each step: "r" if it ran, and "c" if it was cached
	sent     int    // files
	warnings string
}

func (n *testNode) build(text string, b testBuild) (o outcome) {
	n.t.Helper()
	n.builds++
	ctx, alloc := n.t.Context(), cluster.ID{n.builds}
	if b.Dockerfile = []byte(text); b.namespace == "" {
		b.namespace = cluster.DefaultNamespace
	}
	task := driver.Task{ID: alloc.String() + "/build/0", AllocID: alloc, Name: "build", Namespace: b.namespace, Config: b.config}
	cli, node := net.Pipe()
	var served sync.WaitGroup
	served.Go(func() { n.driver.Serve(ctx, alloc, node) })
	n.check(n.driver.Start(ctx, task, nil))
	tree, err := buildcontext.OpenContext(n.context, strings.NewReader(""), nil)
	n.check(err)
	defer tree.Close()
	client := &buildsession.Client{Request: b.Request, Contexts: map[string]*buildcontext.Tree{dockerfile.MainContext: tree},
		OnEvent: func(e buildsession.Event) {
			o.steps += map[buildsession.EventType]string{buildsession.EventDone: "r", buildsession.EventCached: "c"}[e.Type]
			if e.Type == buildsession.EventWarning {
				o.warnings += e.Text
			}
		},
		OnUpload: func(_ int, endOfFile bool) {
			if endOfFile {
				o.sent++
			}
		}}
	o.image, o.err = client.Run(ctx, cli)
	served.Wait()
	n.check(n.driver.Destroy(ctx, task.ID))
	if _, err := os.Stat(n.driver.workDir(alloc)); err == nil {
		n.t.Error("the work directory was not removed after the build")
	}
	if o.err == nil {
		o.steps = strings.TrimSuffix(o.steps, "r") // storing the image
	}
	return o
}

func (n *testNode) mustBuild(text string, b testBuild) outcome {
	n.t.Helper()
	o := n.build(text, b)
	n.check(o.err)
	return o
}

// files returns the content of the regular files in an image of the default namespace, by path.
func (n *testNode) files(built *cluster.PushedImage) string {
	n.t.Helper()
	all := map[string]string{}
	for _, part := range built.Parts[1:] {
		file, err := n.blobs.Open(cluster.DefaultNamespace, part.Digest)
		n.check(err)
		defer file.Close()
		plain, err := image.Decompress(file)
		n.check(err)
		defer plain.Close()
		for archive := tar.NewReader(plain); ; {
			h, err := archive.Next()
			if err == io.EOF {
				break
			}
			n.check(err)
			if content, _ := io.ReadAll(archive); h.Typeflag == tar.TypeReg {
				all["/"+h.Name] = string(content)
			}
		}
	}
	return fmt.Sprint(all)
}
