package artifact

import (
	"bufio"
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"golang.org/x/crypto/ssh"

	"github.com/cluster/cluster/server/api"
)

func remoteOf(url, ref string) api.GitRemote {
	return api.GitRemote{GitSource: api.GitSource{URL: url, Ref: ref}}
}

func expectResolveError(t *testing.T, head api.GitHead, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if head.Commit != "" || !strings.Contains(head.Error, part) {
			t.Errorf("got %+v, want an error with %q", head, part)
		}
	}
}

// wrapServer starts a server that passes a request on to another's handler, unless intercept has
// responded.
func wrapServer(t *testing.T, inner *httptest.Server, intercept func(http.ResponseWriter, *http.Request) bool) *httptest.Server {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !intercept(w, r) {
			inner.Config.Handler.ServeHTTP(w, r)
		}
	}))
	t.Cleanup(server.Close)
	return server
}

func TestResolveRef(t *testing.T) {
	t.Parallel()
	r := newTestRepo(t)
	bare := filepath.Join(r.dir, "shop.git")
	second := r.git(t, bare, "rev-parse", "main")
	r.git(t, bare, "branch", "v1", "main")
	r.git(t, bare, "branch", "main-old", r.first)
	r.git(t, r.dir, "init", "--quiet", "--bare", "empty.git")
	r.git(t, r.dir, "init", "--quiet", "--bare", "--object-format=sha256", "sha256.git")
	current := r.serve(t, "")
	old := wrapServer(t, current, func(_ http.ResponseWriter, r *http.Request) bool {
		r.Header.Del("Git-Protocol")
		return false
	})
	f := New(Config{Allow: allowOnly(current, old)})
	for _, server := range []*httptest.Server{current, old} {
		for ref, want := range map[string]string{"": second, "main": second, "main-old": r.first, "v1": r.first, "refs/heads/v1": second, r.first: r.first} {
			if head := f.ResolveRef(t.Context(), remoteOf(server.URL+"/old/shop.git", ref)); head != (api.GitHead{Commit: want}) {
				t.Errorf("ref %q: got %+v, want %s", ref, head, want)
			}
		}
		for _, c := range [][3]string{
			{"/shop.git", "mai", "no branch, tag or commit mai"},
			{"/shop.git", r.first[:8], "give its full hash"},
			{"/shop.git", "a\n0000", "not a valid branch"},
			{"/none.git", r.first, "check the project's URL"},
			{"/empty.git", "", "is empty"},
		} {
			expectResolveError(t, f.ResolveRef(t.Context(), remoteOf(server.URL+c[0], c[1])), c[2])
		}
	}
	expectResolveError(t, f.ResolveRef(t.Context(), remoteOf(current.URL+"/sha256.git", "")), "SHA-256")
	expectResolveError(t, New(Config{}).ResolveRef(t.Context(), remoteOf(current.URL+"/shop.git", "")), "is blocked")
}

func TestResolveRefReportsBadResponses(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch strings.Split(r.URL.Path, "/")[1] {
		case "busy":
			w.Header().Set("Retry-After", "120")
			w.WriteHeader(http.StatusTooManyRequests)
		case "page":
			io.WriteString(w, "<!doctype html>")
		case "cut":
			io.WriteString(w, "003f")
		case "echo":
			_, password, _ := r.BasicAuth()
			w.Write(appendPacket(nil, "ERR bad\x1b[2J\npassword "+password))
		}
	}))
	defer server.Close()
	resolve := func(path string) api.GitHead {
		remote := remoteOf(server.URL+path, "")
		remote.Password = "open sesame"
		return New(Config{Allow: allowOnly(server)}).ResolveRef(t.Context(), remote)
	}
	if head := resolve("/busy"); head.RetryAfter != 2*time.Minute || head.Error == "" {
		t.Errorf("got %+v, want an error with Retry-After", head)
	}
	expectResolveError(t, resolve("/page"), "not in the Git protocol")
	expectResolveError(t, resolve("/cut"), "closed the connection")
	expectResolveError(t, resolve("/echo"), "the server reported: bad [2J password …")
}

func TestProjectCredentialsStayWithTheirHost(t *testing.T) {
	t.Parallel()
	r := newTestRepo(t)
	private := r.serve(t, "open sesame")
	public := wrapServer(t, r.serve(t, ""), func(_ http.ResponseWriter, r *http.Request) bool {
		if r.Header.Get("Authorization") != "" {
			t.Errorf("%s has credentials", r.URL)
		}
		return false
	})
	front := wrapServer(t, private, func(w http.ResponseWriter, r *http.Request) bool {
		rest, moved := strings.CutPrefix(r.URL.RequestURI(), "/moved")
		if moved {
			http.Redirect(w, r, public.URL+rest, http.StatusFound)
		}
		return moved
	})
	r.pushSubmodules(t, map[string]string{"other": public.URL + "/shop.git", "same": "../shop.git"})
	w := newGitHarness(t, front, public)
	for _, remote := range []api.GitRemote{remoteOf(front.URL+"/moved/shop.git", ""), remoteOf(front.URL+"/old/shop.git", ""), remoteOf(front.URL+"/shop.git", "parts")} {
		remote.Password = "open sesame"
		head := New(w.config).ResolveRef(t.Context(), remote)
		if checkout, _, err := w.checkOut(remote); err != nil || checkout.Commit.Hash != head.Commit {
			t.Errorf("%s: resolved %+v, and checked out %+v: %v", remote.URL, head, checkout, err)
		}
	}
}

func TestProjectCACertificate(t *testing.T) {
	t.Parallel()
	server := httptest.NewUnstartedServer(newTestRepo(t).serve(t, "").Config.Handler)
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	defer server.Close()
	w, remote := newGitHarness(t, server), remoteOf(server.URL+"/shop.git", "")
	expectResolveError(t, New(w.config).ResolveRef(t.Context(), remote), "add the CA certificate to the project's settings")
	_, _, err := w.checkOut(remote)
	w.expectError(err, "add the CA certificate to the project's settings")
	remote.CACert = string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))
	head := New(w.config).ResolveRef(t.Context(), remote)
	if _, _, err := w.checkOut(remote); err != nil || head.Error != "" {
		t.Error(head, err)
	}
}

func TestProjectHostKey(t *testing.T) {
	t.Parallel()
	r := newTestRepo(t)
	host, _ := newKey(t)
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	secondHost, err := ssh.NewSignerFromKey(private)
	if err != nil {
		t.Fatal(err)
	}
	key, keyText := newKey(t)
	other, otherText := newKey(t)
	address := r.serveSSH(t, key.PublicKey(), host, secondHost)
	w := newGitHarness(t)
	w.config.Allow = func(a netip.AddrPort) error {
		if a.String() != address {
			return fmt.Errorf("%s is not the test's own", a)
		}
		return nil
	}
	line := func(s ssh.Signer) string { return strings.TrimSpace(string(ssh.MarshalAuthorizedKey(s.PublicKey()))) }
	fingerprint := func(s ssh.Signer) string { return ssh.FingerprintSHA256(s.PublicKey()) }
	remote := func(path, pin, key string) api.GitRemote {
		return api.GitRemote{GitSource: api.GitSource{URL: "ssh://" + address + path, Ref: "v1", HostKey: pin}, GitCredentials: api.GitCredentials{SSHKey: key}}
	}
	resolve := func(path, pin, key string) api.GitHead {
		return New(w.config).ResolveRef(t.Context(), remote(path, pin, key))
	}
	for pin, want := range map[string]ssh.Signer{"": host, line(host): host, fingerprint(host): host, line(secondHost): secondHost, fingerprint(secondHost): secondHost} {
		if head := resolve("/~/shop.git", pin, keyText); head != (api.GitHead{Commit: r.first, HostKey: line(want)}) {
			t.Errorf("pin %q: got %+v", pin, head)
		}
	}
	for _, pin := range []string{line(other), fingerprint(other)} {
		head := resolve("/~/shop.git", pin, keyText)
		expectResolveError(t, head, "from "+fingerprint(other)+" to "+fingerprint(host), "cluster project update NAME -host-key")
		if head.HostKey != "" {
			t.Errorf("the changed key was returned: %s", head.HostKey)
		}
	}
	head := resolve("/~/shop.git", "", otherText)
	if expectResolveError(t, head, "add the project's deploy key to the repository"); head.HostKey != line(host) {
		t.Errorf("host key = %q after a failed authentication", head.HostKey)
	}
	expectResolveError(t, resolve("/~/none.git", "", keyText), "does not appear to be a git repository")

	_, _, err = w.checkOut(remote("/~/shop.git", line(other), keyText))
	w.expectError(err, "has changed from")
	if checkout, _, err := w.checkOut(remote("/~/shop.git", fingerprint(secondHost), keyText)); err != nil || checkout.Commit.Hash != r.first {
		t.Error(checkout, err)
	}
}

// checkOut checks out a repository into a new directory, which it returns.
func (h *harness) checkOut(remote api.GitRemote) (Checkout, string, error) {
	dir := filepath.Join(h.place.Root, rand.Text())
	checkout, err := New(h.config).CheckOut(h.t.Context(), remote, dir, nil)
	if _, err := os.Lstat(dir + ".git"); err == nil {
		h.t.Error("the checkout has kept its repository")
	}
	return checkout, dir, err
}

func TestCheckOutKeepsLinksWithoutFollowingThem(t *testing.T) {
	t.Parallel()
	r, outside := newTestRepo(t), t.TempDir()
	work := filepath.Join(r.dir, "work")
	links := map[string]string{"absolute": outside, "up": "../..", "inside": "conf"}
	for name, target := range links {
		if err := os.Symlink(target, filepath.Join(work, name)); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.WriteFile(filepath.Join(work, "run"), nil, 0o700); err != nil {
		t.Fatal(err)
	}
	r.git(t, work, "add", ".")
	r.git(t, work, "commit", "--quiet", "--message=<b>\x1b[2J\u202e"+strings.Repeat("é", 500))
	r.git(t, work, "push", "--quiet", "../shop.git", "main")
	server := r.serve(t, "")
	w := newGitHarness(t, server)
	checkout, dir, err := w.checkOut(remoteOf(server.URL+"/shop.git", ""))
	if err != nil {
		t.Fatal(err)
	}
	commit := checkout.Commit
	if !strings.HasPrefix(commit.Subject, "<b> [2J "+strings.Repeat("é", 150)) ||
		utf8.RuneCountInString(commit.Subject) > maxSubjectLength || commit.Author != "a" {
		t.Errorf("commit = %+v", commit)
	}
	for name, want := range links {
		if target, err := os.Readlink(filepath.Join(dir, name)); target != want {
			t.Errorf("%s links to %q, want %q: %v", name, target, want, err)
		}
	}
	for name, want := range map[string]os.FileMode{"run": 0o755, "conf/app.yml": 0o644} {
		if info, err := os.Stat(filepath.Join(dir, name)); err != nil || info.Mode() != want || !info.ModTime().Equal(commit.Time) {
			t.Errorf("%s: %+v, %v; want mode %v and the commit's time", name, info, err, want)
		}
	}

	// Only a crafted tree has a link and a directory of the same name.
	entry := func(mode, name, object string) string {
		var raw []byte
		fmt.Sscanf(r.git(t, work, "rev-parse", object), "%x", &raw)
		return mode + " " + name + "\x00" + string(raw)
	}
	treeFile := filepath.Join(r.dir, "tree")
	if err := os.WriteFile(treeFile, []byte(entry("120000", "a", "HEAD:absolute")+entry("40000", "a", "HEAD:conf")), 0o644); err != nil {
		t.Fatal(err)
	}
	bare := filepath.Join(r.dir, "shop.git")
	crafted := r.git(t, bare, "commit-tree", "-m", "crafted", r.git(t, bare, "hash-object", "-w", "--literally", "-t", "tree", treeFile))
	r.git(t, bare, "branch", "crafted", crafted)
	_, _, err = w.checkOut(remoteOf(server.URL+"/shop.git", "crafted"))
	if written, _ := os.ReadDir(outside); err == nil || len(written) > 0 {
		t.Errorf("error = %v, and the link's target has %v", err, written)
	}
}

func TestCheckOutAfterForcePush(t *testing.T) {
	t.Parallel()
	r := newTestRepo(t)
	server := r.serve(t, "")
	w, remote, work := newGitHarness(t, server), remoteOf(server.URL+"/shop.git", "main"), filepath.Join(r.dir, "work")
	if _, _, err := w.checkOut(remote); err != nil {
		t.Fatal(err)
	}
	unrelated := r.git(t, work, "commit-tree", "-m", "unrelated", "v1^{tree}")
	r.git(t, work, "push", "--quiet", "--force", "../shop.git", unrelated+":refs/heads/main")
	checkout, dir, err := w.checkOut(remote)
	if files, _ := os.ReadDir(dir); err != nil || checkout.Commit.Hash != unrelated || len(files) != 1 {
		t.Errorf("got %+v with %v: %v", checkout, files, err)
	}
	w.config.MaxBytes = 100
	_, _, err = w.checkOut(remote)
	w.expectError(err, "the download exceeds the limit of")
}

func TestCheckOutMakesFailedSubmodulesUnreadable(t *testing.T) {
	t.Parallel()
	r := newTestRepo(t)
	server := r.serve(t, "")
	r.pushSubmodules(t, map[string]string{"app": "../shop.git", "tools/private": "../private.git"})
	failing := wrapServer(t, server, func(w http.ResponseWriter, r *http.Request) bool {
		down := strings.HasPrefix(r.URL.Path, "/private.git")
		if down {
			w.WriteHeader(http.StatusBadGateway)
		}
		return down
	})
	w := newGitHarness(t, server, failing)
	for from, want := range map[*httptest.Server]string{server: "repository not found", failing: "502"} {
		checkout, dir, err := w.checkOut(remoteOf(from.URL+"/shop.git", "parts"))
		if err != nil || len(checkout.Missing) != 1 || len(checkout.Warnings) != 1 || checkout.Commit.Subject != "parts" {
			t.Fatal(checkout, err)
		}
		if m := checkout.Missing[0]; m.Path != "tools/private" || m.Temporary != (from == failing) ||
			!strings.Contains(m.Error, "submodule tools/private") || !strings.Contains(m.Error, want) {
			t.Errorf("got %+v, want %q", m, want)
		}
		_, appErr := os.Stat(filepath.Join(dir, "app/README"))
		if info, err := os.Stat(filepath.Join(dir, "tools/private")); appErr != nil || err != nil || info.Mode() != os.ModeDir {
			t.Errorf("app: %v; private: %+v, %v", appErr, info, err)
		}
	}
}

func TestRepositoryOnAStaticWebServer(t *testing.T) {
	t.Parallel()
	r := newTestRepo(t)
	bare := filepath.Join(r.dir, "shop.git")
	second := r.git(t, bare, "rev-parse", "main")
	r.git(t, bare, "tag", "--message=release", "annotated", r.first)
	r.git(t, bare, "update-server-info")
	r.git(t, r.dir, "init", "--quiet", "--bare", "empty.git")
	r.git(t, filepath.Join(r.dir, "empty.git"), "update-server-info")
	server := httptest.NewServer(http.FileServer(http.Dir(r.dir)))
	defer server.Close()
	w := newGitHarness(t, server)
	for ref, want := range map[string]string{"": second, "main": second, "annotated": r.first, r.first: r.first} {
		remote := remoteOf(server.URL+"/shop.git", ref)
		head := New(w.config).ResolveRef(t.Context(), remote)
		if checkout, _, err := w.checkOut(remote); head != (api.GitHead{Commit: want}) || checkout.Commit.Hash != want {
			t.Errorf("ref %q: resolved %+v, and checked out %+v, want %s: %v", ref, head, checkout, want, err)
		}
	}
	expectResolveError(t, New(w.config).ResolveRef(t.Context(), remoteOf(server.URL+"/shop.git", "mai")), "no branch, tag or commit mai")
	expectResolveError(t, New(w.config).ResolveRef(t.Context(), remoteOf(server.URL+"/empty.git", "")), "is empty")
}

func FuzzRefSearch(f *testing.F) {
	hash := strings.Repeat("a", hashLength)
	message := func(lines ...string) (all []byte) {
		for _, line := range lines {
			all = appendPacket(all, line)
		}
		return append(all, flushPacket...)
	}
	f.Add("v1", append(message("# service=git-upload-pack"), message(hash+" HEAD\x00agent=x", hash+" refs/tags/v1", hash+" refs/tags/v1^{}")...))
	f.Add("v1", append(message("version 2", "ls-refs"), message(hash+" refs/tags/v1 peeled:"+hash)...))
	f.Add("", []byte("00040003ffff"))
	f.Add("v1", []byte(hash+"\trefs/tags/v1\n"))
	f.Add("", []byte("ref: refs/heads/a\n"+hash+"\trefs/heads/a\n"))
	f.Fuzz(func(t *testing.T, ref string, response []byte) {
		search, r := newRefSearch(ref), &packetReader{from: bytes.NewReader(response)}
		request, err := search.readAdvertisement(r)
		if err == nil && request != nil {
			search.readRefs(r)
		} else if err != nil {
			if slices.Contains(search.names, "HEAD") {
				search.readHeadFile(bufio.NewReader(bytes.NewReader(response)))
			}
			search.readRefsFile(response)
		}
		if commit, err := search.result(); err == nil && (!isFullHash(commit) || commit != ref && !bytes.Contains(response, []byte(commit))) {
			t.Errorf("commit = %q", commit)
		}
	})
}
