// This file provides the hosts of TestProjectFromGit: a cluster, and a Git and registry server.

package e2e

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/cgi"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cluster/cluster/e2e/fleet"
)

const gitPassword = "open-sesame"

// privateRegistryPort has the registry of port 5000, for clients with gitPassword.
const privateRegistryPort = "5001"

// gitHost serves repositories over HTTPS and SSH, a registry, and a gate that containers can wait at.
type gitHost struct {
	*fleet.Node
	caCert  string
	hostKey string // as "TYPE BASE64"

	polls    atomic.Int64 // requests for a list of refs over HTTPS
	gateOpen atomic.Bool
	gateHits atomic.Int64
}

func mustSucceed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// waitUntil fails the test unless done succeeds within two minutes.
func waitUntil(t *testing.T, what string, done func(context.Context) error) {
	t.Helper()
	mustSucceed(t, fleet.Wait(t.Context(), 2*time.Minute, what, done))
}

func writeTree(t *testing.T, dir string, files map[string]string) {
	t.Helper()
	for name, content := range files {
		name = filepath.Join(dir, name)
		mustSucceed(t, os.MkdirAll(filepath.Dir(name), 0o755))
		if target, isLink := strings.CutPrefix(content, "-> "); isLink {
			mustSucceed(t, os.Symlink(target, name))
		} else {
			mustSucceed(t, os.WriteFile(name, []byte(content), 0o644))
		}
	}
}

func startGitHost(t *testing.T, f *fleet.Fleet) *gitHost {
	n, err := f.Node("git")
	mustSucceed(t, err)
	h := &gitHost{Node: n}
	h.serveHTTP(t)
	h.serveSSH(t)
	writeTree(t, h.Dir, map[string]string{"registry.yml": fmt.Sprintf(
		"version: 0.1\nlog: {level: error, accesslog: {disabled: true}}\nstorage: {filesystem: {rootdirectory: %q}}\nhttp: {addr: ':5000'}\n", filepath.Join(h.Dir, "registry"))})
	h.startServer(t, "5000", "docker-registry", "serve", filepath.Join(h.Dir, "registry.yml"))
	h.servePrivateRegistry(t)
	return h
}

func (h *gitHost) servePrivateRegistry(t *testing.T) {
	registry := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: h.at("5000")})
	registry.Transport = h.HTTP().Transport
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, password, _ := r.BasicAuth(); password == gitPassword {
			registry.ServeHTTP(w, r)
			return
		}
		w.Header().Set("WWW-Authenticate", `Basic realm="registry"`)
		w.WriteHeader(http.StatusUnauthorized)
	})}
	listener, err := h.Listen(t.Context(), "tcp", h.at(privateRegistryPort))
	mustSucceed(t, err)
	go server.Serve(listener) // it returns on Close
	t.Cleanup(func() { server.Close() })
}

// startServer runs a program until the test ends, and waits until it listens on the port.
func (h *gitHost) startServer(t *testing.T, port, program string, args ...string) {
	var server sync.WaitGroup
	t.Cleanup(server.Wait)
	cmd := h.Any(t.Context(), program, args...)
	cmd.WaitDelay = 5 * time.Second // its children can keep the output open
	server.Go(func() {
		if output, err := cmd.CombinedOutput(); t.Context().Err() == nil { // h.Run has the time limit of a CLI command
			t.Errorf("the server on port %s has exited: %v: %s", port, err, output)
		}
	})
	waitUntil(t, "a server on port "+port, func(ctx context.Context) error {
		conn, err := h.DialContext(ctx, "tcp", h.at(port))
		if err == nil {
			conn.Close()
		}
		return err
	})
}

func (h *gitHost) at(port string) string { return net.JoinHostPort(h.Address().String(), port) }

// serveHTTP serves git-http-backend on port 443, and the gate on port 80.
func (h *gitHost) serveHTTP(t *testing.T) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	mustSucceed(t, err)
	template := &x509.Certificate{NotAfter: time.Now().Add(time.Hour), IsCA: true, BasicConstraintsValid: true, IPAddresses: []net.IP{h.Address().AsSlice()}}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	mustSucceed(t, err)
	h.caCert = string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
	git, err := exec.LookPath("git")
	mustSucceed(t, err)
	backend := &cgi.Handler{Path: git, Args: []string{"http-backend"}, Stderr: io.Discard, Env: []string{"GIT_PROJECT_ROOT=" + h.Dir, "GIT_HTTP_EXPORT_ALL=1"}}
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, password, _ := r.BasicAuth()
		switch {
		case r.TLS == nil:
			if h.gateHits.Add(1); !h.gateOpen.Load() {
				w.WriteHeader(http.StatusServiceUnavailable)
			}
		case password != gitPassword:
			w.WriteHeader(http.StatusUnauthorized)
		default:
			if strings.HasSuffix(r.URL.Path, "/info/refs") {
				h.polls.Add(1)
			}
			backend.ServeHTTP(w, r)
		}
	})}
	plain, err := h.Listen(t.Context(), "tcp", h.at("80"))
	mustSucceed(t, err)
	secure, err := h.Listen(t.Context(), "tcp", h.at("443"))
	mustSucceed(t, err)
	go server.Serve(plain) // both return on Close
	go server.Serve(tls.NewListener(secure, &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}}))
	t.Cleanup(func() { server.Close() })
}

// serveSSH starts OpenSSH on port 22, for the user git. It gets its own /etc/passwd and /run, so that
// it needs no accounts of this host.
func (h *gitHost) serveSSH(t *testing.T) {
	key := filepath.Join(h.Dir, "host_key")
	mustSucceed(t, exec.Command("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", "", "-f", key).Run())
	public, err := os.ReadFile(key + ".pub")
	mustSucceed(t, err)
	h.hostKey = strings.TrimSpace(string(public))
	shell, err := exec.LookPath("git-shell")
	mustSucceed(t, err)
	writeTree(t, h.Dir, map[string]string{
		"passwd": "git:*:0:0::" + h.Dir + ":" + shell + "\nsshd:*:65534:65534::/run/sshd:/bin/false\n",
		"sshd_config": "ListenAddress " + h.at("22") + "\nHostKey " + key + "\nAuthorizedKeysFile authorized_keys\nAuthenticationMethods publickey\n" +
			"StrictModes no\nPidFile none\nAcceptEnv GIT_PROTOCOL\n",
	})
	h.startServer(t, "22", "unshare", "--mount", "sh", "-ec", `mount --bind "$0/passwd" /etc/passwd; mount -t tmpfs tmpfs /run; mkdir /run/sshd
		exec "$(command -v sshd)" -D -e -f "$0/sshd_config"`, h.Dir)
}

// pushImage pushes an image with BusyBox and the file /version as base:TAG, and returns its digest.
func (h *gitHost) pushImage(t *testing.T, tag, version string) string {
	t.Helper()
	return h.pushImageTo(t, "http://"+h.at("5000")+"/v2/base/", tag, version)
}

// pushImageTo is pushImage for the URL of any repository, which can have credentials.
func (h *gitHost) pushImageTo(t *testing.T, repository, tag, version string) string {
	t.Helper()
	base, err := url.Parse(repository)
	mustSucceed(t, err)
	path, err := exec.LookPath("busybox")
	mustSucceed(t, err)
	busybox, err := os.ReadFile(path)
	mustSucceed(t, err)
	var layer bytes.Buffer
	archive := tar.NewWriter(&layer)
	for name, content := range map[string][]byte{"bin/busybox": busybox, "version": []byte(version)} {
		mustSucceed(t, archive.WriteHeader(&tar.Header{Name: name, Mode: 0o755, Size: int64(len(content))}))
		archive.Write(content)
	}
	for _, applet := range []string{"sh", "httpd", "wget", "sleep", "cat"} {
		mustSucceed(t, archive.WriteHeader(&tar.Header{Name: "bin/" + applet, Typeflag: tar.TypeSymlink, Linkname: "busybox"}))
	}
	mustSucceed(t, archive.Close())

	send := func(method, url, mediaType string, body []byte) http.Header {
		request, err := http.NewRequestWithContext(t.Context(), method, url, bytes.NewReader(body))
		mustSucceed(t, err)
		request.Header.Set("Content-Type", mediaType)
		response, err := h.HTTP().Do(request)
		mustSucceed(t, err)
		defer response.Body.Close()
		if text, _ := io.ReadAll(response.Body); response.StatusCode/100 != 2 {
			t.Fatalf("%s %s: %s: %s", method, url, response.Status, text)
		}
		return response.Header
	}
	digestOf := func(content []byte) string { return fmt.Sprintf("sha256:%x", sha256.Sum256(content)) }
	upload := func(mediaType string, content []byte) (descriptor string) {
		location, err := base.Parse(send(http.MethodPost, repository+"blobs/uploads/", "", nil).Get("Location"))
		mustSucceed(t, err)
		location.RawQuery += "&digest=" + digestOf(content)
		send(http.MethodPut, location.String(), "application/octet-stream", content)
		return fmt.Sprintf(`{"mediaType": "application/vnd.oci.image.%s", "digest": %q, "size": %d}`, mediaType, digestOf(content), len(content))
	}
	config := fmt.Appendf(nil, `{"os": "linux", "architecture": %q, "config": {"Env": ["PATH=/bin"], "StopSignal": "SIGKILL"}, "rootfs": {"type": "layers", "diff_ids": [%q]}}`,
		runtime.GOARCH, digestOf(layer.Bytes()))
	manifest := fmt.Appendf(nil, `{"schemaVersion": 2, "mediaType": "application/vnd.oci.image.manifest.v1+json", "config": %s, "layers": [%s]}`, upload("config.v1+json", config), upload("layer.v1.tar", layer.Bytes()))
	send(http.MethodPut, repository+"manifests/"+tag, "application/vnd.oci.image.manifest.v1+json", manifest)
	return digestOf(manifest)
}

// gitRepository is a developer's clone of a repository on a gitHost.
type gitRepository struct {
	address, remote, dir string // of the host, the bare repository and the clone
}

func (h *gitHost) newRepository(t *testing.T, name string) *gitRepository {
	r := &gitRepository{h.Address().String(), filepath.Join(h.Dir, name+".git"), filepath.Join(h.Dir, name)}
	mustSucceed(t, os.Mkdir(r.dir, 0o755))
	r.git(t, "init", "--initial-branch=main")
	r.git(t, "init", "--initial-branch=main", "--bare", r.remote)
	return r
}

func (r *gitRepository) git(t *testing.T, args ...string) string {
	t.Helper()
	command := exec.Command("git", append([]string{"-c", "user.name=Dev", "-c", "user.email=dev@example.org"}, args...)...)
	command.Dir, command.Env = r.dir, []string{"PATH=" + os.Getenv("PATH"), "GIT_CONFIG_NOSYSTEM=1"}
	output, err := command.CombinedOutput()
	if err != nil {
		t.Fatalf("git %q: %v: %s", args, err, output)
	}
	return strings.TrimSpace(string(output))
}

// push commits and pushes files, and returns the commit. In their content, GITHOST is the host's
// address, and "-> TARGET" makes a symbolic link.
func (r *gitRepository) push(t *testing.T, subject string, files map[string]string) string {
	t.Helper()
	for name, content := range files {
		writeTree(t, r.dir, map[string]string{name: strings.ReplaceAll(content, "GITHOST", r.address)})
	}
	r.git(t, "add", "--all")
	r.git(t, "commit", "--message="+subject)
	r.git(t, "push", "--force", r.remote, "HEAD:refs/heads/main")
	return r.git(t, "rev-parse", "HEAD")
}
