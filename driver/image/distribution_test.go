//go:build linux

// This file tests the registry client against the CNCF Distribution registry (docker-registry).

package image

import (
	"bufio"
	"crypto"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"github.com/cluster/cluster/driver"
)

// unverifiedHost reaches loopback on Linux, but is not a loopback address, so the client treats it
// like a remote registry.
const unverifiedHost = "0.0.0.0"

// startDistribution starts a registry that stores its data in dir, and returns its port. extra is
// YAML that continues the "http" section.
func startDistribution(t *testing.T, dir, extra string) string {
	t.Helper()
	config := filepath.Join(t.TempDir(), "config.yml")
	writeFile(t, config, fmt.Appendf(nil, "version: 0.1\nstorage: {filesystem: {rootdirectory: %q}}\nhttp:\n  addr: 127.0.0.1:0\n%s\n", dir, extra))
	command := exec.Command("docker-registry", "serve", config)
	command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	stderr, err := command.StderrPipe()
	if err == nil {
		err = command.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		command.Process.Kill()
		command.Wait()
	})
	var output []string
	listening := regexp.MustCompile(`listening on 127\.0\.0\.1:(\d+)`)
	for lines := bufio.NewScanner(stderr); lines.Scan(); output = append(output, lines.Text()) {
		if match := listening.FindStringSubmatch(lines.Text()); match != nil {
			go io.Copy(io.Discard, stderr) // ends with the process
			return match[1]
		}
	}
	t.Fatalf("the registry exited:\n%s", strings.Join(output, "\n"))
	return ""
}

func writeFile(t *testing.T, path string, content []byte) {
	t.Helper()
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, content, 0o600)); err != nil {
		t.Fatal(err)
	}
}

// selfSigned is a certificate that is its own CA, for servers, clients and tokens.
type selfSigned struct {
	key             *rsa.PrivateKey
	der             []byte
	certPEM, keyPEM []byte
	certFile        string
	keyFile         string
}

func newSelfSigned(t *testing.T) selfSigned {
	t.Helper()
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{Subject: pkix.Name{CommonName: "test"}, NotAfter: time.Now().Add(time.Hour), IsCA: true, BasicConstraintsValid: true,
		KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageDigitalSignature, IPAddresses: []net.IP{net.ParseIP(unverifiedHost)}}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	c := selfSigned{key: key, der: der, certFile: filepath.Join(dir, "cert.pem"), keyFile: filepath.Join(dir, "key.pem"),
		certPEM: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}),
		keyPEM:  pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)})}
	writeFile(t, c.certFile, c.certPEM)
	writeFile(t, c.keyFile, c.keyPEM)
	return c
}

// startTokenServer starts a token server that grants the requested scopes to the password "secret",
// and returns its port.
func startTokenServer(t *testing.T, c selfSigned) string {
	t.Helper()
	encode := func(value any) string {
		content, _ := json.Marshal(value) // maps of strings and numbers always encode
		return base64.RawURLEncoding.EncodeToString(content)
	}
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		access := []any{}
		for _, scope := range req.URL.Query()["scope"] {
			if _, password, _ := req.BasicAuth(); password == "secret" {
				part := strings.Split(scope, ":")
				access = append(access, map[string]any{"type": part[0], "name": part[1], "actions": strings.Split(part[2], ",")})
			}
		}
		signed := encode(map[string]any{"typ": "JWT", "alg": "RS256", "x5c": [][]byte{c.der}}) + "." +
			encode(map[string]any{"iss": "test", "aud": req.URL.Query().Get("service"), "exp": time.Now().Add(time.Hour).Unix(), "access": access})
		sum := sha256.Sum256([]byte(signed))
		signature, err := rsa.SignPKCS1v15(nil, c.key, crypto.SHA256, sum[:])
		if err != nil {
			t.Error(err)
		}
		fmt.Fprintf(w, `{"token":"%s.%s"}`, signed, base64.RawURLEncoding.EncodeToString(signature))
	}))
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.TLS = &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{c.der}, PrivateKey: c.key}}}
	server.StartTLS()
	t.Cleanup(server.Close)
	return fmt.Sprint(server.Listener.Addr().(*net.TCPAddr).Port)
}

func TestDistributionRegistry(t *testing.T) {
	t.Parallel()
	openStore(t, t.TempDir(), Settings{}) // skips the test without root
	if _, err := exec.LookPath("docker-registry"); err != nil {
		t.Skip("needs docker-registry: run .ci/setup")
	}
	if usesProxy(&url.URL{Scheme: "https", Host: unverifiedHost}) || usesProxy(&url.URL{Scheme: "http", Host: unverifiedHost}) {
		t.Skip("add " + unverifiedHost + " to NO_PROXY")
	}
	data, cert := t.TempDir(), newSelfSigned(t)
	plainPort := startDistribution(t, data, "")
	target, err := name.ParseReference("127.0.0.1:" + plainPort + "/team/app:1")
	if err == nil {
		err = remote.Write(target, imageOf(t, layerOf(t, fileEntry("a", "a"))))
	}
	if err != nil {
		t.Fatal(err)
	}
	tlsConfig := fmt.Sprintf("  tls:\n    certificate: %q\n    key: %q\n", cert.certFile, cert.keyFile)
	plain := unverifiedHost + ":" + plainPort
	withToken := unverifiedHost + ":" + startDistribution(t, data, tlsConfig+
		fmt.Sprintf("auth: {token: {realm: 'https://%s:%s/token', service: test, issuer: test, rootcertbundle: %q}}", unverifiedHost, startTokenServer(t, cert), cert.certFile))
	withClientCert := unverifiedHost + ":" + startDistribution(t, data, tlsConfig+fmt.Sprintf("    clientcas: [%q]", cert.certFile))
	cache := unverifiedHost + ":" + startDistribution(t, t.TempDir(), "proxy: {remoteurl: 'http://127.0.0.1:"+plainPort+"'}")

	certsDir := t.TempDir()
	writeFile(t, filepath.Join(certsDir, withToken, "ca.crt"), cert.certPEM)
	for file, content := range map[string][]byte{"ca.crt": cert.certPEM, "client.cert": cert.certPEM, "client.key": cert.keyPEM} {
		writeFile(t, filepath.Join(certsDir, withClientCert, file), content)
	}
	caFile := func(host, file string) Registries { return Registries{CAFiles: map[string][]string{host: {file}}} }
	for _, c := range []struct {
		name, host, password string
		settings             Registries
		want                 string // part of the error; "" for success
		permanent            bool
	}{
		{name: "plain HTTP", host: plain, want: "add it to insecure_registries"},
		{name: "plain HTTP, insecure", host: plain, settings: Registries{Insecure: []string{plain}}},
		{name: "unknown CA", host: withToken, password: "secret", want: "/etc/docker/certs.d/" + withToken + "/ca.crt"},
		{name: "unknown CA, insecure", host: withToken, password: "secret", settings: Registries{Insecure: []string{withToken}}},
		{name: "CA file", host: withToken, password: "secret", settings: caFile(withToken, cert.certFile)},
		{name: "CA file of another registry", host: withToken, password: "secret", settings: caFile(plain, cert.certFile), want: "unknown authority"},
		{name: "CA file without certificate", host: withToken, password: "secret", settings: caFile(withToken, cert.keyFile), want: "contains no certificate"},
		{name: "certs.d", host: withToken, password: "secret", settings: Registries{CertsDir: certsDir}},
		{name: "wrong password", host: withToken, password: "wrong", settings: Registries{CertsDir: certsDir}, want: "denied access", permanent: true},
		{name: "client certificate", host: withClientCert, settings: Registries{CertsDir: certsDir}},
		{name: "no client certificate", host: withClientCert, settings: caFile(withClientCert, cert.certFile), want: withClientCert},
		{name: "pull-through cache", host: plain, settings: Registries{Keys: AuthConfig{File: emptyDockerConfig(t)}, Mirrors: map[string][]string{plain: {"http://" + cache}}}},
	} {
		t.Run(c.name, func(t *testing.T) {
			request := Request{Ref: mustParse(t, c.host+"/team/app:1"), Fresh: true}
			if c.password != "" {
				request.Auth = &Credentials{Username: "u", Password: c.password}
			}
			s := openStore(t, t.TempDir(), Settings{Registries: c.settings})
			for range 2 { // the second pull uses the cached manifest
				_, err := s.Pull(t.Context(), request, nil)
				if (err == nil) != (c.want == "") || err != nil && (!strings.Contains(err.Error(), c.want) || errors.Is(err, driver.ErrInvalid) != c.permanent) {
					t.Fatalf("got %v, want %q", err, c.want)
				}
			}
			if shared, _ := s.Shares(request.Ref.String(), nil); (shared != nil) != (c.want == "" && c.host == plain) {
				t.Errorf("shared with peers: %v, want %v", shared != nil, shared == nil)
			}
		})
	}
}
