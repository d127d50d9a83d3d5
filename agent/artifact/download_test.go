package artifact

import (
	"crypto/sha256"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/cluster/cluster/cluster"
)

func TestChecksumFileIsFetched(t *testing.T) {
	w := newHarness(t)
	w.files["/a.txt"] = []byte("1")
	w.files["/SHA256SUMS"] = fmt.Appendf(nil, "%x  a.txt\n%x  b.txt\n", sha256.Sum256([]byte("1")), sha256.Sum256([]byte("2")))
	if err := w.fetch("/a.txt?checksum=file:"+w.server.URL+"/SHA256SUMS", "any", ""); err != nil {
		t.Error(err)
	}
	w.expectFiles("local/a.txt=1")
	for _, name := range []string{"renamed", "b.txt"} { // the checksum file lists the name from the URL
		if err := w.fetch("/a.txt", "any", "other", "filename="+name, "checksum=file:"+w.server.URL+"/SHA256SUMS"); err != nil {
			t.Error(err)
		}
	}
	w.expectFiles("local/a.txt=1", "other/b.txt=1", "other/renamed=1")
	if err := os.RemoveAll(filepath.Join(w.place.Root, "web/other")); err != nil {
		t.Fatal(err)
	}
	w.files["/b.txt"] = []byte("3")
	if err := w.fetch("/b.txt", "any", "", "checksum=file:"+w.server.URL+"/SHA256SUMS"); err == nil || !strings.Contains(err.Error(), "checksum mismatch") {
		t.Error(err)
	}
	if err := w.fetch("/b.txt", "any", "", "checksum=file:/etc/sums"); err == nil || !strings.Contains(err.Error(), "must be an HTTP URL") {
		t.Error(err)
	}
	w.expectFiles("local/a.txt=1")
}

// One test server redirects to another, which the filter allows in one case and blocks in the
// other. The second server must not see the headers, password or URL of the first.
func TestRedirectIsFilteredAndDropsCredentials(t *testing.T) {
	var seen http.Header
	second := httptest.NewServer(http.HandlerFunc(func(to http.ResponseWriter, r *http.Request) {
		seen = r.Header
		fmt.Fprint(to, "2")
	}))
	defer second.Close()
	first := httptest.NewServer(http.HandlerFunc(func(to http.ResponseWriter, r *http.Request) {
		if r.Header.Get("X-Token") != "open sesame" {
			t.Errorf("the first server got %v, want the X-Token header", r.Header)
		}
		http.Redirect(to, r, second.URL+"/elsewhere?signature=very+secret", http.StatusFound)
	}))
	defer first.Close()
	w := newHarness(t)
	a := cluster.Artifact{GetterSource: strings.Replace(first.URL, "//", "//me:open-sesame@", 1) + "/a?key=open-sesame", GetterHeaders: map[string]string{"X-Token": "open sesame"}}
	w.config.Allow = allowOnly(first)
	err := New(w.config).Fetch(t.Context(), a, w.place, nil)
	w.expectError(err, "access to 127.0.0.1 is blocked: "+second.Listener.Addr().String()+" is not the test's own")
	if regexp.MustCompile("sesame|secret").MatchString(err.Error()) {
		t.Errorf("%v shows a secret", err)
	}
	w.config.Allow = allowOnly(first, second)
	if err := New(w.config).Fetch(t.Context(), a, w.place, nil); err != nil {
		t.Fatal(err)
	}
	w.expectFiles("local/a=2")
	if seen.Get("X-Token")+seen.Get("Authorization")+seen.Get("Referer") != "" {
		t.Errorf("the second server got %v, want no credentials", seen)
	}
}

func TestLoginFollowsToSameServer(t *testing.T) {
	w := newHarness(t)
	w.files["/v1"], w.files["/SUMS"] = []byte("1"), fmt.Appendf(nil, "%x  latest\n", sha256.Sum256([]byte("1")))
	server := httptest.NewServer(http.HandlerFunc(func(to http.ResponseWriter, r *http.Request) {
		if _, password, _ := r.BasicAuth(); password != "open-sesame" {
			to.WriteHeader(http.StatusUnauthorized)
		} else if r.URL.Path == "/latest" {
			http.Redirect(to, r, "http://"+r.Host+"/v1", http.StatusFound)
		} else {
			w.ServeHTTP(to, r)
		}
	}))
	defer server.Close()
	w.config.Allow = allowOnly(server)
	a := cluster.Artifact{GetterSource: strings.Replace(server.URL, "//", "//me:open-sesame@", 1) + "/latest", GetterOptions: map[string]string{"checksum": "file:" + server.URL + "/SUMS"}}
	if err := New(w.config).Fetch(t.Context(), a, w.place, nil); err != nil {
		t.Error(err)
	}
	w.expectFiles("local/latest=1")
}

func TestRedirectLoopFails(t *testing.T) {
	w := newHarness(t)
	looping := httptest.NewServer(http.HandlerFunc(func(to http.ResponseWriter, r *http.Request) { http.Redirect(to, r, "/a", http.StatusFound) }))
	defer looping.Close()
	w.config.Allow = allowOnly(looping)
	w.expectError(New(w.config).Fetch(t.Context(), cluster.Artifact{GetterSource: looping.URL + "/a"}, w.place, nil), "too many redirects")
}

func TestTLSVerification(t *testing.T) {
	w := newHarness(t)
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(to http.ResponseWriter, r *http.Request) { fmt.Fprint(to, "1") }))
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	defer server.Close()
	w.config.Allow = allowOnly(server)
	a := cluster.Artifact{GetterSource: server.URL + "/a"}
	w.expectError(New(w.config).Fetch(t.Context(), a, w.place, nil), "127.0.0.1 is signed by an unknown CA", "insecure = true")
	a.GetterInsecure = true
	if err := New(w.config).Fetch(t.Context(), a, w.place, nil); err != nil {
		t.Error(err)
	}
	w.expectFiles("local/a=1")
}

func TestTruncatedDownloadFails(t *testing.T) {
	w := newHarness(t)
	half := httptest.NewServer(http.HandlerFunc(func(to http.ResponseWriter, r *http.Request) {
		to.Header().Set("Content-Length", "100")
		to.Write(make([]byte, 99))
	}))
	defer half.Close()
	half.Config.ErrorLog = log.New(io.Discard, "", 0)
	w.config.Allow = allowOnly(half)
	a := cluster.Artifact{GetterSource: half.URL + "/a"}
	w.expectError(New(w.config).Fetch(t.Context(), a, w.place, nil), "closed the connection before the end of the file")
}

// Downloading and unpacking stop while the disk still has space for the rest of the node.
func TestFetchStopsBeforeDiskIsFull(t *testing.T) {
	w := newHarness(t)
	large := make([]byte, 2*spaceCheckBytes)
	w.files["/a"], w.files["/b.gz"] = large, gzipped(large)
	for _, name := range []string{"/a", "/b.gz"} {
		f, requests := New(w.config), 0
		f.checkFreeSpace = func(*os.File) error {
			requests++
			return fmt.Errorf("1 MB are left: %w", syscall.ENOSPC)
		}
		err := f.Fetch(t.Context(), cluster.Artifact{GetterSource: w.server.URL + name}, w.place, nil)
		w.expectError(err, "not enough space on the node's disk", "1 MB are left")
		if requests != 1 {
			t.Errorf("%s: free space was checked %d times, want once", name, requests)
		}
	}
	w.expectFiles()
}

func TestProgress(t *testing.T) {
	w := newHarness(t)
	w.files["/a.tar"] = tarOf(t)
	var messages []string
	err := New(w.config).Fetch(t.Context(), cluster.Artifact{GetterSource: w.server.URL + "/a.tar"}, w.place, func(text string) { messages = append(messages, text) })
	if err != nil || len(messages) != 1 || !regexp.MustCompile(`^fetching a\.tar: \d+ of 1 KB$`).MatchString(messages[0]) {
		t.Errorf("%v: progress within a second = %q, want one message", err, messages)
	}
	for want, received := range map[string]string{
		"0 of 999 bytes": formatSize(0, 999), "120 of 400 MB": formatSize(120e6, 400e6), "1.5 of 12.0 GB": formatSize(15e8, 12e9), "3 KB": formatSize(3000, -1),
	} {
		if received != want {
			t.Errorf("%q, want %q", received, want)
		}
	}
}
