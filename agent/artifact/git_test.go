package artifact

import (
	"io"
	"net/http"
	"net/http/cgi"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/testhost"
)

// testRepo is a Git repository with two commits. The first has the tag v1, the second is on the
// branch main, and next is another branch.
type testRepo struct {
	dir     string // contains the repository as shop.git
	program string
	first   string // the first commit
}

func newTestRepo(t *testing.T) *testRepo {
	binary, err := exec.LookPath("git")
	if err != nil {
		t.Skip("needs git")
	}
	r := &testRepo{dir: t.TempDir(), program: binary}
	work := filepath.Join(r.dir, "work")
	write := func(name, text string) {
		t.Helper()
		name = filepath.Join(work, name)
		if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	write("README", "one")
	r.git(t, work, "init", "--quiet", "--initial-branch=main")
	r.git(t, work, "add", ".")
	r.git(t, work, "commit", "--quiet", "--message=one")
	r.git(t, work, "tag", "--annotate", "--message=v1", "v1")
	r.first = r.git(t, work, "rev-parse", "HEAD")
	write("README", "two")
	write("conf/app.yml", "a: 1")
	write("left/out", "not at all")
	write(".gitattributes", "left export-ignore\n")
	r.git(t, work, "add", ".")
	r.git(t, work, "commit", "--quiet", "--message=two")
	r.git(t, work, "branch", "next")
	r.git(t, r.dir, "clone", "--quiet", "--bare", "work", "shop.git")
	return r
}

func (r *testRepo) git(t *testing.T, dir string, args ...string) string {
	t.Helper()
	c := exec.Command(r.program, args...)
	c.Dir = dir
	c.Env = []string{"PATH=" + os.Getenv("PATH"), "GIT_CONFIG_NOSYSTEM=1", "HOME=" + r.dir, "GIT_AUTHOR_NAME=a", "GIT_AUTHOR_EMAIL=a@example.org", "GIT_COMMITTER_NAME=a", "GIT_COMMITTER_EMAIL=a@example.org"}
	out, err := c.CombinedOutput()
	if err != nil {
		t.Fatalf("git %q: %v: %s", args, err, out)
	}
	return strings.TrimSpace(string(out))
}

// serve serves the repository over HTTP. It requires the password unless that is empty.
func (r *testRepo) serve(t *testing.T, password string) *httptest.Server {
	backend := &cgi.Handler{
		Stderr: io.Discard,
		Path:   filepath.Join(r.git(t, r.dir, "--exec-path"), "git-http-backend"),
		Env:    []string{"GIT_PROJECT_ROOT=" + r.dir, "GIT_HTTP_EXPORT_ALL=1", "HOME=" + r.dir, "GIT_CONFIG_NOSYSTEM=1", "GIT_CONFIG_COUNT=1", "GIT_CONFIG_KEY_0=safe.directory", "GIT_CONFIG_VALUE_0=*"},
	}
	if _, err := os.Stat(backend.Path); err != nil {
		t.Skip("needs git-http-backend")
	}
	server := httptest.NewServer(http.HandlerFunc(func(to http.ResponseWriter, ask *http.Request) {
		if _, given, _ := ask.BasicAuth(); given != password {
			http.Error(to, "who are you?", http.StatusUnauthorized)
			return
		}
		if rest, moved := strings.CutPrefix(ask.URL.Path, "/old/"); moved {
			http.Redirect(to, ask, "/"+rest+"?"+ask.URL.RawQuery, http.StatusMovedPermanently)
			return
		}
		backend.ServeHTTP(to, ask)
	}))
	t.Cleanup(server.Close)
	return server
}

// newGitHarness returns a harness whose directory other users can traverse, as on a real node.
func newGitHarness(t *testing.T, servers ...*httptest.Server) *harness {
	w := newHarness(t)
	w.config.Allow = allowOnly(servers...)
	mode := os.FileMode(0o711)
	if testhost.CheckNamespaces() == nil {
		mode = 0o700 // as for a container, whose directory git's user cannot traverse
	}
	for _, dir := range []string{w.place.Root, filepath.Dir(w.place.Root)} {
		if err := os.Chmod(dir, mode); err != nil {
			t.Fatal(err)
		}
	}
	return w
}

func TestGitFetch(t *testing.T) {
	r := newTestRepo(t)
	server := r.serve(t, "")
	head := []string{"local/README=two", "local/conf/app.yml=a: 1", "local/left/out=not at all", "local/.gitattributes=left export-ignore\n"}
	for name, c := range map[string]struct {
		source string
		ref    string
		want   []string
	}{
		"default branch":        {"git::URL/shop.git", "", head},
		"detected from the URL": {"URL/shop.git", "", head},
		"a branch":              {"git::URL/shop.git?ref=next&depth=1", "", head},
		"a tag":                 {"git::URL/shop.git", "v1", []string{"local/README=one"}},
		"a commit":              {"git::URL/shop.git", r.first, []string{"local/README=one"}},
		"abbreviated commit":    {"git::URL/shop.git", r.first[:9], []string{"local/README=one"}},
		"a folder":              {"git::URL/shop.git//conf/", "", []string{"local/app.yml=a: 1"}},
		"a file":                {"git::URL/shop.git//conf/app.yml", "", []string{"local/app.yml=a: 1"}},
		"moved repository":      {"git::URL/old/shop.git", "", head},
	} {
		t.Run(name, func(t *testing.T) {
			w := newGitHarness(t, server)
			a := cluster.Artifact{GetterSource: strings.ReplaceAll(c.source, "URL", server.URL), GetterOptions: map[string]string{}}
			if c.ref != "" {
				a.GetterOptions["ref"] = c.ref
			}
			if err := New(w.config).Fetch(t.Context(), a, w.place, nil); err != nil {
				t.Fatal(err)
			}
			w.expectFiles(c.want...)
		})
	}
}

func TestGitFetchErrors(t *testing.T) {
	r := newTestRepo(t)
	server, private := r.serve(t, ""), r.serve(t, "open sesame")
	w := newGitHarness(t, server, private)
	fetch := func(source string, options ...string) error {
		a := cluster.Artifact{GetterSource: source, GetterOptions: map[string]string{}}
		for _, o := range options {
			key, value, _ := strings.Cut(o, "=")
			a.GetterOptions[key] = value
		}
		return New(w.config).Fetch(t.Context(), a, w.place, nil)
	}
	w.expectError(fetch("git::"+server.URL+"/none.git"), "repository not found")
	w.expectError(fetch("git::"+server.URL+"/shop.git", "ref=none"), "the repository has no branch, tag or commit none")
	w.expectError(fetch("git::"+server.URL+"/shop.git", "ref=abcdef"), "the repository has no branch, tag or commit abcdef")
	w.expectError(fetch("git::"+server.URL+"/shop.git", "ref=--upload-pack=x"), "is not a valid branch")
	w.expectError(fetch("git::"+server.URL+"/shop.git", "checksum=md5:0"), "set ref to a commit")
	w.expectError(fetch("git::"+private.URL+"/shop.git"), "repository not found", "or it is private (401", "USER:TOKEN@")
	with := strings.Replace(private.URL, "://", "://me:open%20sesame@", 1)
	if err := fetch("git::" + with + "/shop.git//conf"); err != nil {
		t.Error(err)
	}
	w.expectFiles("local/app.yml=a: 1")
	if err := fetch("git::" + with + "/none.git"); err == nil || strings.Contains(err.Error(), "sesame") {
		t.Errorf("%v: want an error without the password", err)
	}
	w.config.MaxBytes = 100
	if err := fetch("git::" + server.URL + "/shop.git"); err == nil || !strings.Contains(err.Error(), "artifact size limit") {
		t.Errorf("error = %v, want a size limit error", err)
	}
}

// pushSubmodules creates the branch "parts" with submodules, given as URLs by path.
func (r *testRepo) pushSubmodules(t *testing.T, urls map[string]string) {
	work := filepath.Join(r.dir, "work")
	r.git(t, work, "checkout", "--quiet", "-b", "parts", "v1")
	list := ""
	for path, url := range urls {
		list += "[submodule \"" + path + "\"]\n\tpath = " + path + "\n\turl = " + url + "\n"
		r.git(t, work, "update-index", "--add", "--cacheinfo", "160000,"+r.first+","+path)
	}
	if err := os.WriteFile(filepath.Join(work, ".gitmodules"), []byte(list), 0o644); err != nil {
		t.Fatal(err)
	}
	r.git(t, work, "add", ".gitmodules")
	r.git(t, work, "commit", "--quiet", "--message=parts")
	r.git(t, work, "push", "--quiet", "../shop.git", "parts")
}

// The branch "parts" has one valid submodule and one missing one, which matters only if its path is
// requested.
func TestSubmodules(t *testing.T) {
	r := newTestRepo(t)
	r.pushSubmodules(t, map[string]string{"deps/shop": "../shop.git", "gone": "../gone.git"})
	server := r.serve(t, "open sesame")
	w := newGitHarness(t, server)
	fetch := func(subpath string) error {
		address := strings.Replace(server.URL, "//", "//me:open%20sesame@", 1)
		return New(w.config).Fetch(t.Context(), cluster.Artifact{GetterSource: "git::" + address + "/shop.git" + subpath + "?ref=parts"}, w.place, nil)
	}
	w.expectError(fetch(""), "submodule gone, "+server.URL+"/gone.git: ", "repository not found")
	if err := fetch("//deps"); err != nil {
		t.Fatal(err)
	}
	w.expectFiles("local/shop/README=one")
}
