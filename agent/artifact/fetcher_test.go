package artifact

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"compress/gzip"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
)

// harness is a file server and an allocation directory with a task named web.
type harness struct {
	t        *testing.T
	server   *httptest.Server
	files    map[string][]byte // by path
	requests atomic.Int32
	config   Config
	place    Destination
}

func newHarness(t *testing.T) *harness {
	w := &harness{t: t, files: map[string][]byte{}, place: Destination{Root: t.TempDir(), Task: "web", UID: os.Getuid(), GID: os.Getgid()}}
	w.server = httptest.NewServer(w)
	t.Cleanup(w.server.Close)
	w.config.Allow = allowOnly(w.server)
	return w
}

// allowOnly returns an address filter that allows only the given test servers.
func allowOnly(servers ...*httptest.Server) func(netip.AddrPort) error {
	return func(a netip.AddrPort) error {
		for _, s := range servers {
			if s.Listener.Addr().String() == a.String() {
				return nil
			}
		}
		return fmt.Errorf("%s is not the test's own", a)
	}
}

func (h *harness) ServeHTTP(to http.ResponseWriter, r *http.Request) {
	h.requests.Add(1)
	if file, there := h.files[r.URL.Path]; there {
		to.Write(file)
		return
	}
	http.NotFound(to, r)
}

// fetch fetches a path from the server. Options have the form "checksum=…".
func (h *harness) fetch(path, mode, destination string, options ...string) error {
	h.t.Helper()
	a := cluster.Artifact{GetterSource: h.server.URL + path, GetterMode: mode, RelativeDest: destination, GetterOptions: map[string]string{}}
	for _, o := range options {
		key, value, _ := strings.Cut(o, "=")
		a.GetterOptions[key] = value
	}
	return New(h.config).Fetch(h.t.Context(), a, h.place, nil)
}

// expectFiles checks the task's files against entries of the form "local/a=content". It ignores
// empty directories.
func (h *harness) expectFiles(want ...string) {
	h.t.Helper()
	var received []string
	err := filepath.WalkDir(h.place.Root, func(name string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		name, _ = filepath.Rel(h.place.Root, name)
		if strings.HasPrefix(name, "web/private/") && strings.HasSuffix(name, ".json") {
			return nil
		}
		if e.Type() == fs.ModeSymlink {
			target, _ := os.Readlink(filepath.Join(h.place.Root, name))
			received = append(received, strings.TrimPrefix(name, "web/")+"->"+target)
			return nil
		}
		text, err := os.ReadFile(filepath.Join(h.place.Root, name))
		received = append(received, strings.TrimPrefix(name, "web/")+"="+string(text))
		return err
	})
	if err != nil {
		h.t.Fatal(err)
	}
	slices.Sort(want)
	slices.Sort(received)
	if !slices.Equal(received, want) {
		h.t.Errorf("there is\n%q, want\n%q", received, want)
	}
}

// expectError checks that err is not nil and contains each of the texts.
func (h *harness) expectError(err error, texts ...string) {
	h.t.Helper()
	if err == nil {
		h.t.Fatalf("no error, want one with %q", texts)
	}
	for _, text := range texts {
		if !strings.Contains(err.Error(), text) {
			h.t.Errorf("error = %v\nwant it to contain %q", err, text)
		}
	}
	if left, _ := filepath.Glob(filepath.Join(h.place.Root, "web/private/*")); len(left) > 0 {
		h.t.Errorf("the attempt left %q, want no files", left)
	}
}

func tarOf(t testing.TB, entries ...tar.Header) []byte {
	var b bytes.Buffer
	archive := tar.NewWriter(&b)
	for _, h := range entries {
		content := h.Uname // tests put the content in Uname
		h.Uname, h.Size = "", int64(len(content))
		if h.Typeflag == 0 {
			h.Typeflag = tar.TypeReg
		}
		if h.Mode == 0 {
			h.Mode = 0o644
		}
		if err := archive.WriteHeader(&h); err != nil {
			t.Fatal(err)
		}
		io.WriteString(archive, content)
	}
	if err := archive.Close(); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

func zipOf(t testing.TB, files map[string]string) []byte {
	var b bytes.Buffer
	archive := zip.NewWriter(&b)
	for _, name := range slices.Sorted(maps.Keys(files)) {
		file, err := archive.Create(name)
		if err != nil {
			t.Fatal(err)
		}
		io.WriteString(file, files[name])
	}
	if err := archive.Close(); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

func gzipped(text []byte) []byte {
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	w.Write(text)
	w.Close()
	return b.Bytes()
}

func TestFetchInstallsAtDestination(t *testing.T) {
	files := map[string][]byte{
		"/":               []byte("page"),
		"/conf.yml":       []byte("a: 1"),
		"/tool-1.2.tgz":   gzipped(tarOf(t, tar.Header{Name: "tool-1.2/bin/tool", Uname: "#!", Mode: 0o755}, tar.Header{Name: "tool-1.2/README", Uname: "read"})),
		"/one.zip":        zipOf(t, map[string]string{"one": "1"}),
		"/two.zip":        zipOf(t, map[string]string{"one": "1", `dir\two`: "2"}),
		"/data.csv.gz":    gzipped([]byte("x,y")),
		"/a b/c%d.txt":    []byte("odd"),
		"/double//it.txt": []byte("twice"),
	}
	for name, c := range map[string]struct {
		path, mode, destination, options string
		want                             []string
	}{
		"a file into local":                      {"/conf.yml", "any", "", "", []string{"local/conf.yml=a: 1"}},
		"a URL without a name, as a file":        {"", "any", "local/page", "", []string{"local/page=page"}},
		"a URL without a name, into a directory": {"", "any", "local/", "", []string{"local/index.html=page"}},
		"the root of a site, as a file":          {"/", "file", "local/page", "", []string{"local/page=page"}},
		"a file into a directory":                {"/conf.yml", "any", "local/etc", "", []string{"local/etc/conf.yml=a: 1"}},
		"a file with its own name":               {"/conf.yml", "file", "local/etc/my.yml", "", []string{"local/etc/my.yml=a: 1"}},
		"a file in directory mode":               {"/conf.yml", "file", "local/etc/", "", []string{"local/etc/conf.yml=a: 1"}},
		"renamed by an option":                   {"/conf.yml?filename=x.yml", "any", "/local", "", []string{"local/x.yml=a: 1"}},
		"the allocation directory":               {"/conf.yml", "any", "../alloc/data", "", []string{"alloc/data/conf.yml=a: 1"}},
		"an archive":                             {"/tool-1.2.tgz", "any", "", "", []string{"local/tool-1.2/README=read", "local/tool-1.2/bin/tool=#!"}},
		"archive subdirectory":                   {"/tool-1.2.tgz//tool-1.2/bin", "dir", "local/bin", "", []string{"local/bin/tool=#!"}},
		"archive subdirectory by pattern":        {"/tool-1.2.tgz//tool-*", "any", "local", "", []string{"local/README=read", "local/bin/tool=#!"}},
		"single file of an archive":              {"/tool-1.2.tgz//tool-1.2/bin/tool", "file", "local/t", "", []string{"local/t=#!"}},
		"the only file of a zip":                 {"/one.zip", "file", "local/1", "", []string{"local/1=1"}},
		"a zip made by Windows":                  {"/two.zip", "any", "", "", []string{"local/one=1", "local/dir/two=2"}},
		"a compressed file":                      {"/data.csv.gz", "any", "", "", []string{"local/data.csv=x,y"}},
		"a compressed file without unpacking":    {"/data.csv.gz?archive=false", "any", "", "", []string{"local/data.csv.gz=" + string(files["/data.csv.gz"])}},
		"an unusual name":                        {"/a%20b/c%25d.txt", "any", "", "", []string{"local/c%d.txt=odd"}},
		"two slashes in a file's name":           {"/double//it.txt", "any", "", "", []string{"local/it.txt=twice"}},
		"a checksum in the URL":                  {"/conf.yml?checksum=" + fmt.Sprintf("sha256:%x", sha256.Sum256([]byte("a: 1"))), "any", "", "", []string{"local/conf.yml=a: 1"}},
		"a checksum without an algorithm":        {"/conf.yml", "any", "", fmt.Sprintf("checksum=%x", sha256.Sum256([]byte("a: 1"))), []string{"local/conf.yml=a: 1"}},
	} {
		t.Run(name, func(t *testing.T) {
			w := newHarness(t)
			w.files = files
			var options []string
			if c.options != "" {
				options = []string{c.options}
			}
			if err := w.fetch(c.path, c.mode, c.destination, options...); err != nil {
				t.Fatal(err)
			}
			w.expectFiles(c.want...)
		})
	}
}

func TestInstalledArtifactIsNotFetchedAgain(t *testing.T) {
	w := newHarness(t)
	w.files["/a"] = []byte("1")
	fetch := func(requests int32, options ...string) {
		t.Helper()
		if err := w.fetch("/a", "any", "", options...); err != nil {
			t.Fatal(err)
		}
		if n := w.requests.Load(); n != requests {
			t.Errorf("the server received %d requests, want %d", n, requests)
		}
	}
	fetch(1)
	file := filepath.Join(w.place.Root, "web/local/a")
	if err := os.WriteFile(file, []byte("the task's"), 0o644); err != nil {
		t.Fatal(err)
	}
	fetch(1)
	w.expectFiles("local/a=the task's")
	fetch(2, "archive=false")
	w.expectFiles("local/a=1")
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	fetch(3, "archive=false")
	w.expectFiles("local/a=1")
}

// Each artifact is fetched once, even if they share a destination.
func TestSameURLWithDifferentQueriesIsTrackedSeparately(t *testing.T) {
	w := newHarness(t)
	w.files["/a"] = []byte("1")
	for range 2 {
		for _, query := range []string{"id=1", "id=2"} {
			if err := w.fetch("/a?"+query, "any", "", "filename="+query); err != nil {
				t.Fatal(err)
			}
		}
	}
	w.expectFiles("local/id=1=1", "local/id=2=1")
	if n := w.requests.Load(); n != 2 {
		t.Errorf("the server received %d requests, want 2", n)
	}

	// Older agents wrote one manifest for both, keyed by the URL without its query.
	records, err := filepath.Glob(filepath.Join(w.place.Root, "web/private/artifact-*.json"))
	if err != nil || len(records) != 2 {
		t.Fatal(records, err)
	}
	sum := sha256.Sum256([]byte("web\nweb/local\n" + w.server.URL + "/a"))
	if err := os.Rename(records[0], filepath.Join(w.place.Root, fmt.Sprintf("web/private/artifact-%x.json", sum[:8]))); err != nil {
		t.Fatal(err)
	}
	for _, query := range []string{"id=1", "id=2"} {
		if err := w.fetch("/a?"+query, "any", "", "filename="+query); err != nil {
			t.Fatal(err)
		}
	}
	if n := w.requests.Load(); n != 2 {
		t.Errorf("after an upgrade the server received %d requests, want 2", n)
	}
}

func TestInvalidArtifactsAreRejected(t *testing.T) {
	w := newHarness(t)
	w.files["/a"] = []byte("1")
	w.expectError(w.fetch("/b", "any", ""), "(404 Not Found): check the URL")
	w.expectError(w.fetch("/a", "any", "", "checksum=sha256:"+strings.Repeat("0", 64)), fmt.Sprintf("%x", sha256.Sum256([]byte("1"))), strings.Repeat("0", 64))
	w.expectError(w.fetch("/a", "any", "../../x"), "escapes the allocation directory")
	for _, err := range []error{w.fetch("/", "any", ""), w.fetch("/a?checksum=x", "any", ""), w.fetch("/a", "any", "../../x")} {
		if !errors.Is(err, ErrInvalid) {
			t.Errorf("error = %v, want ErrInvalid", err)
		}
	}
	if err := w.fetch("/b", "any", ""); errors.Is(err, ErrInvalid) {
		t.Errorf("error = %v, want a retryable one", err)
	}
	w.config.MaxBytes = 3
	w.files["/large"] = []byte("1234")
	w.expectError(w.fetch("/large", "any", ""), "artifact size limit")
	w.expectFiles()
}

func TestStalledServerTimesOut(t *testing.T) {
	w := newHarness(t)
	slow := httptest.NewServer(http.HandlerFunc(func(to http.ResponseWriter, r *http.Request) {
		to.Header().Set("Content-Length", "100")
		to.Write(make([]byte, 99))
		to.(http.Flusher).Flush()
		<-r.Context().Done()
	}))
	defer slow.Close()
	w.config.Allow, w.config.Stall = allowOnly(slow), 5*time.Second // the first 99 bytes must arrive within it
	err := New(w.config).Fetch(t.Context(), cluster.Artifact{GetterSource: slow.URL + "/a"}, w.place, nil)
	w.expectError(err, "no data from the server for 5s, after 99 of 100 bytes")
	w.config.Stall, w.config.Timeout = time.Minute, 50*time.Millisecond
	err = New(w.config).Fetch(t.Context(), cluster.Artifact{GetterSource: slow.URL + "/a"}, w.place, nil)
	w.expectError(err, "timed out after 50ms")
}

func TestFetchStopsOnContextCancel(t *testing.T) {
	w := newHarness(t)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	err := New(w.config).Fetch(ctx, cluster.Artifact{GetterSource: w.server.URL + "/a"}, w.place, nil)
	w.expectError(err, "context canceled")
}
