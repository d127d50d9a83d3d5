package builder

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/build/buildcontext"
	"github.com/cluster/cluster/internal/build/buildsession"
)

func wantSteps(t *testing.T, what string, o outcome, steps string, sent int) {
	t.Helper()
	if o.steps != steps || o.sent != sent {
		t.Errorf("%s: the steps were %q and %d files were sent, want %q and %d", what, o.steps, o.sent, steps, sent)
	}
}

func wantError(t *testing.T, o outcome, want string) {
	t.Helper()
	if o.err == nil || !strings.Contains(o.err.Error(), want) {
		t.Errorf("got the error %v, want %q", o.err, want)
	}
}

func TestUnchangedStepsAndFilesAreReused(t *testing.T) {
	n := newTestNode(t)
	const text = "FROM scratch\nCOPY deps /deps\nCOPY src /src\nWORKDIR /work\n"
	for _, name := range []string{"deps/lock", "src/a", "src/b", "unused"} {
		n.write(name, name)
	}
	first := n.mustBuild(text, testBuild{})
	wantSteps(t, "first build", first, "rrr", 3)

	n.check(os.Chtimes(filepath.Join(n.context, "src/a"), time.Time{}, time.Unix(1, 0)))
	n.write("unused", "changed")
	second := n.mustBuild(text, testBuild{})
	if wantSteps(t, "no change", second, "ccc", 0); second.image.ID != first.image.ID {
		t.Error("the image ID has changed")
	}

	n.write("src/b", "changed")
	edited := n.mustBuild(text, testBuild{})
	wantSteps(t, "one edit", edited, "crr", 1)
	if got, want := n.files(edited.image), "map[/deps/lock:deps/lock /src/a:src/a /src/b:changed]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}

	n.check(os.Chmod(filepath.Join(n.context, "deps/lock"), 0o755))
	wantSteps(t, "another mode", n.mustBuild(text, testBuild{}), "rrr", 0)
	wantSteps(t, "no cache", n.mustBuild(text, testBuild{Request: buildsession.Request{NoCache: true}}), "rrr", 0)
	wantSteps(t, "another namespace", n.mustBuild(text, testBuild{namespace: "other"}), "rrr", 3)

	n.driver.cache.collect(t.Context(), time.Now().Add(maxUnusedAge+time.Hour), 0)
	wantSteps(t, "after garbage collection", n.mustBuild(text, testBuild{}), "rrr", 3)
}

func TestCopyFromAStageDependsOnlyOnTheCopiedFiles(t *testing.T) {
	n := newTestNode(t)
	const text = "FROM scratch AS build\nCOPY . /\nFROM scratch\nCOPY --from=build /program /\n"
	n.write("program", "1")
	n.mustBuild(text, testBuild{})
	n.write("readme", "new")
	wantSteps(t, "another file", n.mustBuild(text, testBuild{}), "rc", 1)
	n.write("program", "2")
	wantSteps(t, "the copied file", n.mustBuild(text, testBuild{}), "rr", 1)
	wantSteps(t, "no cache for one stage", n.mustBuild(text, testBuild{Request: buildsession.Request{NoCacheStages: []string{"build"}}}), "rc", 0)
}

// archiveOf returns a compressed archive. Its regular files contain "evil".
func archiveOf(t *testing.T, headers ...tar.Header) string {
	var out bytes.Buffer
	compressor := gzip.NewWriter(&out)
	archive := tar.NewWriter(compressor)
	for _, h := range headers {
		content := []byte("evil")
		if h.Mode = 0o644; h.Linkname != "" {
			content = nil
		} else if h.Size > 0 {
			content = make([]byte, h.Size)
		}
		h.Size = int64(len(content))
		if err := archive.WriteHeader(&h); err != nil {
			t.Fatal(err)
		}
		archive.Write(content)
	}
	if err := errors.Join(archive.Close(), compressor.Close()); err != nil {
		t.Fatal(err)
	}
	return out.String()
}

// hostDir returns a directory outside the image with the file "victim", and checks after the test
// that nothing has changed there.
func hostDir(t *testing.T) string {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "victim"), []byte("host"), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		entries, _ := os.ReadDir(dir)
		content, _ := os.ReadFile(filepath.Join(dir, "victim"))
		if info, err := os.Stat(filepath.Join(dir, "victim")); err != nil || len(entries) != 1 || string(content) != "host" || info.Mode() != 0o600 {
			t.Errorf("the host's directory has changed: %v, %q, %v", entries, content, err)
		}
	})
	return dir
}

const climb = "../../../../../../../../../../../../.."

func TestWritesStayInsideTheImage(t *testing.T) {
	n := newTestNode(t)
	host := hostDir(t)
	n.write("file", "evil")
	n.write("links/absolute", "-> "+host)
	n.write("links/relative", "-> "+climb+host)
	n.write("links/victim", "-> "+host+"/victim")
	n.write("dots.tgz", archiveOf(t, tar.Header{Name: climb + host + "/victim"}))
	n.write("link.tgz", archiveOf(t, tar.Header{Typeflag: tar.TypeSymlink, Name: "out", Linkname: host}, tar.Header{Name: "out/victim"}))
	for _, steps := range []string{
		"COPY file " + climb + host + "/victim",
		"COPY file /absolute/victim",
		"COPY file /relative/victim",
		"COPY --chmod=777 file /victim",
		"WORKDIR /relative\nCOPY file victim",
		"ADD dots.tgz /",
		"ADD link.tgz /",
		"ADD link.tgz /absolute/../",
	} {
		o := n.mustBuild("FROM scratch\nCOPY links /\n"+steps, testBuild{})
		if got, want := n.files(o.image), "map["+host+"/victim:evil]"; got != want {
			t.Errorf("%s: the image has %s, want %s", steps, got, want)
		}
	}
}

func TestReadsStayInsideTheirSource(t *testing.T) {
	n := newTestNode(t)
	host := hostDir(t)
	n.write("links/absolute", "-> "+host)
	n.write("links/relative", "-> "+climb+host+"/victim")
	n.write("hard.tgz", archiveOf(t, tar.Header{Typeflag: tar.TypeLink, Name: "stolen", Linkname: climb + host + "/victim"}))
	for steps, want := range map[string]string{
		"COPY " + climb + host + "/victim /":              "is outside the build context",
		"COPY links/absolute/victim /":                    "does not exist in the build context",
		"COPY links/relative /":                           "which is not in the build context",
		"COPY --from=links " + climb + host + "/victim /": "does not exist in the source",
		"COPY --from=links /absolute/victim /":            "does not exist in the source",
		"COPY --from=links /relative /":                   "does not exist in the source",
		"ADD hard.tgz /":                                  "no such file or directory",
	} {
		wantError(t, n.build("FROM scratch AS links\nCOPY links /\nFROM scratch\n"+steps, testBuild{}), want)
	}
}

// The files of a bind mount are those that the CLI describes, and a CLI can describe anything.
func TestSourceOfABindMountIsNeverALink(t *testing.T) {
	newTestNode(t)
	set := fileSet{files: []buildcontext.File{{Path: ".", Mode: fs.ModeNamedPipe}, {Path: ".", Mode: fs.ModeSymlink, Link: hostDir(t)}}}
	if _, err := materialize(t.Context(), set, t.TempDir()); err == nil || !strings.Contains(err.Error(), "neither a directory nor a regular file") {
		t.Errorf("got %v, want an error about the file type", err)
	}
}

func TestFailureNamesItsLineAndStep(t *testing.T) {
	o := newTestNode(t).build("FROM scratch\n\nWORKDIR /app\nCOPY missing .\n", testBuild{})
	failure, ok := errors.AsType[*buildsession.Failure](o.err)
	if !ok || failure.Line != 4 || failure.Step != "[2/2] COPY missing ." || failure.Message != `"missing" does not exist in the build context` {
		t.Errorf("got %#v, want a missing source at line 4, step 2/2", o.err)
	}
}

func TestDiskLimitEndsTheBuild(t *testing.T) {
	n := newTestNode(t)
	n.write("bomb.tgz", archiveOf(t, tar.Header{Name: "zeros", Size: 8 << 20}))
	n.write("large", strings.Repeat("x", 5<<20))
	limited := testBuild{config: map[string]any{"disk_limit": 4.0}}
	wantError(t, n.build("FROM scratch\nADD bomb.tgz /", limited), "exceeded its disk limit of 4 MB")
	o := n.build("FROM scratch\nCOPY large /", limited)
	if wantError(t, o, "exceeded its disk limit of 4 MB"); o.sent != 0 {
		t.Error("the file was sent although it exceeds the limit")
	}
}

func TestDownloadsAreVerifiedAndCached(t *testing.T) {
	n := newTestNode(t)
	var content atomic.Value
	var requests, transfers atomic.Int32
	content.Store("v1")
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		text := content.Load().(string)
		switch w.Header().Set("ETag", `"`+text+`"`); {
		case r.URL.Path == "/redirect":
			http.Redirect(w, r, "http://"+strings.Replace(r.Host, "127.0.0.1", "127.0.0.2", 1), http.StatusFound)
		case r.Header.Get("If-None-Match") == `"`+text+`"`:
			w.WriteHeader(http.StatusNotModified)
		default:
			transfers.Add(1)
			w.Write([]byte(text))
		}
	}))
	defer server.Close()
	text := "FROM scratch\nADD " + server.URL + "/dir/tool?archive=zip /bin/\n"
	n.mustBuild(text, testBuild{})
	if wantSteps(t, "same ETag", n.mustBuild(text, testBuild{}), "c", 0); transfers.Load() != 1 {
		t.Errorf("the file was transferred %d times, want 1", transfers.Load())
	}
	content.Store("v2")
	if got := n.files(n.mustBuild(text, testBuild{}).image); got != "map[/bin/tool:v2]" {
		t.Errorf("after a change on the server, the image has %s; want v2", got)
	}

	withChecksum := func(of string) string {
		return fmt.Sprintf("FROM scratch\nADD --checksum=sha256:%x %s/tool /\n", sha256.Sum256([]byte(of)), server.URL)
	}
	for range 2 { // a wrong download must not be cached as correct
		wantError(t, n.build(withChecksum("v1"), testBuild{}), "checksum mismatch")
	}
	n.mustBuild(withChecksum("v2"), testBuild{})
	before := requests.Load()
	if n.mustBuild(withChecksum("v2"), testBuild{}); requests.Load() != before {
		t.Error("a cached file with a checksum was requested again")
	}
	wantError(t, n.build("FROM scratch\nADD "+server.URL+"/redirect /", testBuild{}), "access to 127.0.0.2 is blocked")
}

func TestCacheOfAnUnsyncedBootIsDiscarded(t *testing.T) {
	n := newTestNode(t)
	const text = "FROM scratch\nWORKDIR /app\n"
	restart := func() { n.driver = New(n.driver.config) }
	n.mustBuild(text, testBuild{})
	restart()
	wantSteps(t, "after a restart of the agent", n.mustBuild(text, testBuild{}), "c", 0)
	n.check(os.WriteFile(n.driver.cache.marker(), []byte("another boot"), 0o600))
	restart()
	wantSteps(t, "after a power loss", n.mustBuild(text, testBuild{}), "r", 0)
	n.driver.cache.maintain(t.Context(), time.Now())
	if _, err := os.Stat(n.driver.cache.marker()); err == nil {
		t.Error("the cache is still marked as unsynced")
	}
}

func TestMountsOfAPreviousAgentAreRemoved(t *testing.T) {
	n := newTestNode(t)
	left := &workDir{path: n.driver.workDir(cluster.ID{9})}
	n.check(os.MkdirAll(left.path, 0o700))
	t.Cleanup(func() { removeWorkDir(left.path) })
	root, err := left.mount(nil)
	n.check(err)
	root.tree.Close()
	_, err = left.newMemoryDir()
	n.check(err)
	n.driver.removeAbandoned()
	mounts, err := os.ReadFile("/proc/thread-self/mountinfo")
	n.check(err)
	if _, err := os.Stat(left.path); err == nil || bytes.Contains(mounts, []byte(left.path)) {
		t.Error("the work directory or one of its mounts remains")
	}
}
