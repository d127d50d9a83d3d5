package binaries

import (
	"context"
	"crypto"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// releaseServer serves a signed release of version 1.2.3. Its binaries are shell scripts.
type releaseServer struct {
	url, publicKey string
	key            *rsa.PrivateKey
	files          map[string]string           // by name
	handlers       map[string]http.HandlerFunc // by name; they take precedence

	mu        sync.Mutex
	requested []string
}

var signingKeys = sync.OnceValue(func() (keys [2]*rsa.PrivateKey) {
	for i := range keys {
		var err error
		if keys[i], err = rsa.GenerateKey(rand.Reader, 2048); err != nil {
			panic(err)
		}
	}
	return keys
})

func fakeBinary(platform string) string {
	return "#!/bin/sh\n# Go buildinf: " + ModulePath + "\necho " + platform + "\n"
}

func newReleaseServer(t *testing.T) *releaseServer {
	s := &releaseServer{key: signingKeys()[0], files: map[string]string{}, handlers: map[string]http.HandlerFunc{}}
	der, err := x509.MarshalPKIXPublicKey(&s.key.PublicKey)
	if err != nil {
		t.Fatal(err)
	}
	s.publicKey = base64.StdEncoding.EncodeToString(der)
	s.publish(t, "1.2.3")
	server := httptest.NewServer(s)
	t.Cleanup(server.Close)
	s.url = server.URL + "/mirror"
	return s
}

// publish replaces the files with those of a version.
func (s *releaseServer) publish(t *testing.T, version string) {
	clear(s.files)
	for _, platform := range []string{"linux_amd64", "linux_arm64", "linux_armv7", "darwin_amd64", "darwin_arm64"} {
		s.files["cluster_"+version+"_"+platform] = fakeBinary(platform)
	}
	s.sign(t)
}

// sign writes the checksums of the current binaries, and their signature.
func (s *releaseServer) sign(t *testing.T) {
	var sums strings.Builder
	for _, name := range slices.Sorted(maps.Keys(s.files)) {
		if strings.HasPrefix(name, "cluster_") {
			fmt.Fprintf(&sums, "%x  %s\n", sha256.Sum256([]byte(s.files[name])), name)
		}
	}
	digest := sha256.Sum256([]byte(sums.String()))
	signature, err := rsa.SignPKCS1v15(nil, s.key, crypto.SHA256, digest[:])
	if err != nil {
		t.Fatal(err)
	}
	s.files[checksumsFile], s.files[signatureFile] = sums.String(), string(signature)
}

func (s *releaseServer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	name := strings.TrimPrefix(r.URL.Path, "/mirror/v1.2.3/")
	s.mu.Lock()
	s.requested = append(s.requested, name)
	s.mu.Unlock()
	if handler := s.handlers[name]; handler != nil {
		handler(w, r)
	} else if content, found := s.files[name]; found {
		io.WriteString(w, content)
	} else {
		http.NotFound(w, r)
	}
}

func (s *releaseServer) requests() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.requested)
}

const amd64Binary = "cluster_1.2.3_linux_amd64"

// badReleases are refused by both the CLI and install.sh, with these messages.
var badReleases = map[string]struct {
	alter       func(*testing.T, *releaseServer)
	cli, script string
}{
	"altered binary": {
		func(_ *testing.T, s *releaseServer) { s.files[amd64Binary] += "exit\n" },
		"does not match its signed checksum", "does not match its signed checksum"},
	"binary of another platform": {
		func(_ *testing.T, s *releaseServer) { s.files[amd64Binary] = fakeBinary("linux_arm64") },
		"does not match its signed checksum", "does not match its signed checksum"},
	"altered binary and checksums": {
		func(t *testing.T, s *releaseServer) {
			signature := s.files[signatureFile]
			s.files[amd64Binary] += "exit\n"
			s.sign(t)
			s.files[signatureFile] = signature
		}, "signature is not valid", "is not valid"},
	"signed with another key": {
		func(t *testing.T, s *releaseServer) { s.key = signingKeys()[1]; s.sign(t) },
		"signature is not valid", "is not valid"},
	"empty signature": {
		func(_ *testing.T, s *releaseServer) { s.files[signatureFile] = "" },
		"signature is not valid", "is not valid"},
	"missing signature": {
		func(_ *testing.T, s *releaseServer) { delete(s.files, signatureFile) },
		"SHA256SUMS.sig: the server does not have this file", "cannot download"},
	"an older release under the new name": {
		func(t *testing.T, s *releaseServer) {
			s.publish(t, "1.0.0")
			s.files[amd64Binary] = s.files["cluster_1.0.0_linux_amd64"]
		}, "belong to another version", "does not contain " + amd64Binary},
	"connection lost during the binary": {
		func(_ *testing.T, s *releaseServer) {
			s.handlers[amd64Binary] = func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set("Content-Length", "1000")
				io.WriteString(w, "#!/bin/sh\n")
			}
		}, "unexpected EOF", "cannot download"},
	"server error": {
		func(_ *testing.T, s *releaseServer) {
			s.handlers[checksumsFile] = func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusBadGateway) }
		}, "502 Bad Gateway", "cannot download"},
	"build without a key": {
		func(_ *testing.T, s *releaseServer) { s.publicKey = "" },
		"has no release key", "has no release key"},
}

func TestReleaseDownloadsOnlyWhatIsRequested(t *testing.T) {
	s := newReleaseServer(t)
	release, err := openRelease(t.Context(), s.url+"/", s.publicKey, "v1.2.3")
	if err != nil {
		t.Fatal(err)
	}
	defer release.Close()
	i := slices.IndexFunc(release.Files, func(f File) bool { return f.Arch == "arm" })
	if len(release.Files) != 3 || i < 0 {
		t.Fatalf("files = %v, want the three for Linux", release.Files)
	}
	received := 0
	if err := release.download(t.Context(), release.Files[i], func(n int) { received += n }); err != nil {
		t.Fatal(err)
	}
	got, err := os.ReadFile(release.Files[i].Path)
	if err != nil || string(got) != fakeBinary("linux_armv7") || received != len(got) {
		t.Errorf("got %q, %v, with %d bytes of progress; want the armv7 binary", got, err, received)
	}
	if got, want := s.requests(), []string{checksumsFile, signatureFile, "cluster_1.2.3_linux_armv7"}; !slices.Equal(got, want) {
		t.Errorf("requests = %v, want %v", got, want)
	}
	release.Close()
	if _, err := os.Stat(filepath.Dir(release.Files[i].Path)); err == nil {
		t.Error("Close left the downloads behind")
	}
}

// downloadAMD64 fails the test if an error leaves a file at the binary's path.
func downloadAMD64(ctx context.Context, t *testing.T, s *releaseServer) error {
	release, err := openRelease(ctx, s.url, s.publicKey, "1.2.3")
	if err != nil {
		return err
	}
	defer release.Close()
	err = release.download(ctx, release.Files[0], func(int) {})
	if _, missing := os.Stat(release.Files[0].Path); err != nil && missing == nil {
		t.Errorf("the binary exists after the error %v", err)
	}
	return err
}

func TestReleaseRefusesBadFiles(t *testing.T) {
	for name, c := range badReleases {
		t.Run(name, func(t *testing.T) {
			s := newReleaseServer(t)
			c.alter(t, s)
			if err := downloadAMD64(t.Context(), t, s); err == nil || !strings.Contains(err.Error(), c.cli) {
				t.Errorf("got %v, want an error with %q", err, c.cli)
			}
		})
	}
}

func TestReleaseRefusesOversizedFiles(t *testing.T) {
	s := newReleaseServer(t)
	s.handlers[amd64Binary] = func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Length", fmt.Sprint(maxBinarySize+1))
	}
	if err := downloadAMD64(t.Context(), t, s); err == nil || !strings.Contains(err.Error(), "larger than 1024 MiB") {
		t.Errorf("announced size: got %v, want an error with the limit", err)
	}
	s = newReleaseServer(t)
	s.handlers[checksumsFile] = func(w http.ResponseWriter, _ *http.Request) { io.Copy(w, rand.Reader) }
	if err := downloadAMD64(t.Context(), t, s); err == nil || !strings.Contains(err.Error(), "larger than 1 MiB") {
		t.Errorf("endless response: got %v, want an error with the limit", err)
	}
}

func TestDownloadTimesOutOnlyWhileTheServerSendsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := httptest.NewTestServer(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			for _, pause := range []time.Duration{stallTimeout - time.Second, stallTimeout - time.Second, stallTimeout + time.Second} {
				time.Sleep(pause) // on the fake clock
				io.WriteString(w, "x")
				w.(http.Flusher).Flush()
			}
		}))
		var received strings.Builder
		err := download(t.Context(), server.Client(), &url.URL{Scheme: "http", Host: "example.com"}, &received, 10)
		if received.String() != "xx" || err == nil || !strings.Contains(err.Error(), "sent nothing for 1m0s") {
			t.Errorf("got %q and %v, want two bytes and a timeout", &received, err)
		}
	})
}

func TestReleaseChecksItsInputBeforeAnyRequest(t *testing.T) {
	s := newReleaseServer(t)
	for _, c := range []struct{ url, key, version, want string }{
		{s.url, s.publicKey, "latest", "expected a version"},
		{s.url, s.publicKey, "1.2.3/../v1.0.0", "expected a version"},
		{s.url, s.publicKey, "", "expected a version"},
		{s.url, "", "1.2.3", "no release key"},
		{s.url, "bm90IGEga2V5", "1.2.3", "not an RSA public key"},
		{"mirror.example.com", s.publicKey, "1.2.3", "read CLUSTER_RELEASE_URL"},
	} {
		if _, err := openRelease(t.Context(), c.url, c.key, c.version); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("version %q at %s: got %v, want an error with %q", c.version, c.url, err, c.want)
		}
	}
	if got := s.requests(); len(got) > 0 {
		t.Errorf("requests = %v, want none", got)
	}
}

func TestReleaseErrorsOmitTheMirrorsPassword(t *testing.T) {
	s := newReleaseServer(t)
	_, err := openRelease(t.Context(), strings.Replace(s.url, "://", "://user:secret@", 1), s.publicKey, "9.9.9")
	if err == nil || strings.Contains(err.Error(), "secret") || !strings.Contains(err.Error(), "has been released") {
		t.Errorf("got %v, want an error about the version, without the password", err)
	}
}
