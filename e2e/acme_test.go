package e2e

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/internal/testhost"
)

// startACMEServer builds and starts e2e/acmeserver, which validates challenges at the given ports.
// It returns the server's directory and its ACME directory URL.
func startACMEServer(t *testing.T, w *testEnv, httpPort, tlsPort int) (dir, url string) {
	t.Helper()
	dir = filepath.Join(w.dir, "acmeserver")
	if err := os.Mkdir(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	program := filepath.Join(dir, "acmeserver")
	build := exec.Command("go", "build", "-ldflags=-s -w", "-o", program, ".")
	build.Dir = "acmeserver"
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build the ACME server: %v\n%s", err, out)
	}
	log, err := os.Create(w.logPath("acmeserver"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	run := exec.Command(program, "-dir", dir, "-http", fmt.Sprint(httpPort), "-tls", fmt.Sprint(tlsPort))
	run.Stdout, run.Stderr = log, log
	input, err := run.StdinPipe() // the server exits when this closes
	if err == nil {
		err = run.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { input.Close(); run.Wait() })
	err = w.wait("the authority", func() bool {
		text, err := os.ReadFile(filepath.Join(dir, "directory"))
		url = string(text)
		return err == nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return dir, url
}

// acmeServerFile returns the content of a file in the ACME server's directory.
func acmeServerFile(t *testing.T, dir, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(dir, name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

const shopJob = `job "shop" {
  group "web" {
    network {
      port "http" {}
    }
    service {
      name     = "shop"
      provider = "nomad"
      port     = "http"
      tags     = ["ingress.host=shop.example.org"]
    }
    service {
      name     = "grafana"
      provider = "nomad"
      port     = "http"
      tags     = ["ingress.host=grafana.cluster.internal"]
    }
    task "web" {
      driver = "raw_exec"
      config {
        command = "%s"
      }
    }
  }
}
`

// getHTTPS requests the host name at a loopback port, trusting only the given CA certificates.
func getHTTPS(port int, name, caPEM string) (string, error) {
	return getHTTPSAt(fmt.Sprintf("127.0.0.1:%d", port), name, caPEM)
}

func getHTTPSAt(address, name, caPEM string) (string, error) {
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM([]byte(caPEM))
	client := &http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{RootCAs: pool, ServerName: name}}}
	request, err := http.NewRequest(http.MethodGet, "https://"+address+"/", nil)
	if err != nil {
		return "", err
	}
	request.Host = name
	response, err := client.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	return fmt.Sprintf("%d %s", response.StatusCode, text), err
}

// awaitListeners waits until the addresses accept connections. A failed ACME validation would not
// be retried for a minute.
func (e *testEnv) awaitListeners(addresses ...string) error {
	for _, address := range addresses {
		if err := e.wait("an ingress at "+address, func() bool {
			conn, err := net.DialTimeout("tcp", address, time.Second)
			if err == nil {
				conn.Close()
			}
			return err == nil
		}); err != nil {
			return err
		}
	}
	return nil
}

// TestACMECertificates checks that a job with a host name is served over HTTPS with a certificate
// from a real ACME server, for each challenge type.
func TestACMECertificates(t *testing.T) {
	testhost.Slow(t)
	endToEnd(t)
	for _, challenge := range []string{"http-01", "tls-alpn-01", "dns-01"} {
		t.Run(challenge, func(t *testing.T) {
			w := tempEnv(t)
			plain, secure := freePort(t), freePort(t)
			dir, url := startACMEServer(t, w, plain, secure)
			hook := filepath.Join(dir, "hook")
			if err := os.WriteFile(hook, []byte("#!/bin/sh\n[ $1 = cleanup ] || echo \"$2 $3\" >>"+dir+"/txt\n"), 0o700); err != nil {
				t.Fatal(err)
			}
			config := fmt.Sprintf("ingress {\n  http = %d\n  https = %d\n  acme {\n    authority = %q\n    authority_ca = %q\n    challenge = %q\n    hook = %q\n    resolvers = %q\n  }\n}\n", plain, secure, url, filepath.Join(dir, "ca.pem"), challenge, hook, acmeServerFile(t, dir, "dns"))
			for name, text := range map[string]string{"one.hcl": config, "shop.hcl": fmt.Sprintf(shopJob, binaries.hello)} {
				if err := os.WriteFile(filepath.Join(w.dir, name), []byte(text), 0o644); err != nil {
					t.Fatal(err)
				}
			}
			if err := w.launch("one"); err != nil {
				t.Fatal(err)
			}
			if err := w.awaitReady(); err != nil {
				t.Fatal(err)
			}
			if err := w.awaitListeners(fmt.Sprintf("127.0.0.1:%d", plain), fmt.Sprintf("127.0.0.1:%d", secure)); err != nil {
				t.Fatal(err)
			}
			start := time.Now()
			if out, errs, err := w.run("job", "run", "-detach", "shop.hcl"); err != nil {
				t.Fatal(out, errs, err)
			}
			root, err := os.ReadFile(filepath.Join(dir, "root.pem"))
			if err != nil {
				t.Fatal(err)
			}
			output := ""
			err = w.wait("HTTPS for shop.example.org", func() bool {
				text, err := getHTTPS(secure, "shop.example.org", string(root))
				output = fmt.Sprint(text, err)
				return err == nil && strings.HasPrefix(text, "200 ")
			})
			list, _, _ := w.run("ingress", "certificate", "list")
			if err != nil {
				t.Fatal(err, output, "\n", list)
			}
			t.Logf("HTTPS %v after the job was submitted\n%s", time.Since(start), list)

			if err := w.crash("one", "agent"); err != nil {
				t.Fatal(err)
			}
			for until := time.Now().Add(4 * time.Second); time.Now().Before(until); <-time.After(30 * time.Millisecond) { // while another one starts
				if text, err := getHTTPS(secure, "shop.example.org", string(root)); err != nil || !strings.HasPrefix(text, "200 ") {
					t.Fatal("want status 200 after the agent was killed, got: ", text, err)
				}
			}
			if err := w.awaitReady(); err != nil {
				t.Fatal(err)
			}

			own, advice, err := w.run("ingress", "certificate", "trust")
			if err != nil || !strings.Contains(advice, "can sign only for cluster.internal") {
				t.Fatal(own, advice, err)
			}
			if text, err := getHTTPS(secure, "grafana.cluster.internal", own); err != nil || !strings.HasPrefix(text, "200 ") {
				t.Error("want status 200 for an internal name, got: ", text, err)
			}
			if _, err := getHTTPS(secure, "shop.example.org", own); err == nil {
				t.Error("the internal CA also verifies a public name")
			}
		})
	}
}

// TestACMECertificatesOnThreeIngresses points one name at each of three ingresses. Whichever node
// places the order, the one that is validated answers the challenge, and all serve the certificate.
func TestACMECertificatesOnThreeIngresses(t *testing.T) {
	endToEnd(t)
	w := tempEnv(t)
	plain, secure := freePort(t), freePort(t)
	dir, url := startACMEServer(t, w, plain, secure)
	config := fmt.Sprintf("ingress {\n  http = %d\n  https = %d\n  acme {\n    authority = %q\n    authority_ca = %q\n  }\n}\n", plain, secure, url, filepath.Join(dir, "ca.pem"))
	names := []string{"at1.example.org", "at2.example.org", "at3.example.org"}
	job := strings.Replace(fmt.Sprintf(shopJob, binaries.hello), "shop.example.org", strings.Join(names, ","), 1)
	for name, text := range map[string]string{"one.hcl": config, "two.hcl": config, "three.hcl": config, "shop.hcl": job} {
		if err := os.WriteFile(filepath.Join(w.dir, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	for i, name := range []string{"one", "two", "three"} {
		flags := []string{"-bind", fmt.Sprintf("127.0.0.%d", i+1)}
		if i > 0 {
			token, errs, err := w.run("join-token", "server")
			if err != nil {
				t.Fatal(errs, err)
			}
			flags = append(flags, "-join", strings.TrimSpace(token))
		}
		if err := w.launch(name, flags...); err != nil {
			t.Fatal(err)
		}
		if err := w.awaitReady(); err != nil {
			t.Fatal(err)
		}
		if err := w.awaitListeners(fmt.Sprintf("127.0.0.%d:%d", i+1, plain), fmt.Sprintf("127.0.0.%d:%d", i+1, secure)); err != nil {
			t.Fatal(err)
		}
	}
	if out, errs, err := w.run("job", "run", "-detach", "shop.hcl"); err != nil {
		t.Fatal(out, errs, err)
	}
	root, err := os.ReadFile(filepath.Join(dir, "root.pem"))
	if err != nil {
		t.Fatal(err)
	}
	for i := range names {
		for _, name := range names {
			output := ""
			err := w.wait("HTTPS for "+name, func() bool {
				text, err := getHTTPSAt(fmt.Sprintf("127.0.0.%d:%d", i+1, secure), name, string(root))
				output = fmt.Sprint(text, err)
				return err == nil && strings.HasPrefix(text, "200 ")
			})
			if err != nil {
				list, _, _ := w.run("ingress", "certificate", "list")
				t.Fatal(err, output, "\n", list)
			}
		}
	}
	orders, err := os.ReadFile(w.logPath("acmeserver"))
	if err != nil {
		t.Fatal(err)
	}
	if n := strings.Count(string(orders), "Issued certificate"); n != len(names) {
		t.Errorf("the CA issued %d certificates, want %d", n, len(names))
	}
}

// TestACMEExtensions checks, with a real ACME server, a name beside its wildcard and a delegated name
// with a hook that keeps one value per record, an IP address, a profile, and an early renewal by ARI.
func TestACMEExtensions(t *testing.T) {
	testhost.Slow(t)
	endToEnd(t)
	w := tempEnv(t)
	plain, secure := freePort(t), freePort(t)
	dir, url := startACMEServer(t, w, plain, secure)
	hook := filepath.Join(dir, "hook")
	for path, text := range map[string]string{
		hook:                        "#!/bin/sh\n[ $1 = cleanup ] || echo \"$2 $3\" >>" + dir + "/txt\n",
		filepath.Join(dir, "cname"): "_acme-challenge.cn.example.com. cn.acme.example.org.\n",
		filepath.Join(w.dir, "one.hcl"): fmt.Sprintf("ingress {\n  http = %d\n  https = %d\n  acme {\n    authority = %q\n    authority_ca = %q\n    hook = %q\n    resolvers = %q\n    profile = \"default\"\n  }\n}\n",
			plain, secure, url, filepath.Join(dir, "ca.pem"), hook, acmeServerFile(t, dir, "dns")),
		filepath.Join(w.dir, "shop.hcl"): strings.Replace(fmt.Sprintf(shopJob, binaries.hello), `shop.example.org"`,
			`example.net,*.example.net,cn.example.com", "traefik.enable=true", "traefik.http.routers.ip.tls=true", `+"\"traefik.http.routers.ip.rule=Host(`127.0.0.1`)\"", 1),
	} {
		if err := os.WriteFile(path, []byte(text), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	address := fmt.Sprintf("127.0.0.1:%d", secure)
	if err := errors.Join(w.launch("one"), w.awaitReady(), w.awaitListeners(fmt.Sprintf("127.0.0.1:%d", plain), address)); err != nil {
		t.Fatal(err)
	}
	if out, errs, err := w.run("job", "run", "-detach", "shop.hcl"); err != nil {
		t.Fatal(out, errs, err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(acmeServerFile(t, dir, "root.pem") + acmeServerFile(t, dir, "ca.pem")))
	awaitCertificate := func(name string, other *x509.Certificate) (leaf *x509.Certificate) {
		t.Helper()
		if err := w.wait("a new certificate for "+name, func() bool {
			conn, err := tls.Dial("tcp", address, &tls.Config{RootCAs: roots, ServerName: name})
			if err != nil {
				return false
			}
			defer conn.Close()
			leaf = conn.ConnectionState().PeerCertificates[0]
			return !leaf.Equal(other)
		}); err != nil {
			list, _, _ := w.run("ingress", "certificate", "list")
			t.Fatal(err, "\n", list)
		}
		return leaf
	}
	for name, days := range map[string]int{"example.net": 89, "www.example.net": 89, "cn.example.com": 89, "127.0.0.1": 6} {
		if leaf := awaitCertificate(name, nil); int(time.Until(leaf.NotAfter).Hours())/24 != days {
			t.Errorf("the certificate for %s expires at %v, want %d days", name, leaf.NotAfter, days)
		}
	}

	first := awaitCertificate("example.net", nil)
	override, _ := json.Marshal(map[string]string{"Certificate": string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: first.Raw})),
		"ARIResponse": `{"suggestedWindow": {"start": "2020-01-01T00:00:00Z", "end": "2020-01-02T00:00:00Z"}}`})
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{RootCAs: roots}}}
	response, err := client.Post(url[:strings.LastIndex(url, "/")]+"/set-renewal-info/", "application/json", bytes.NewReader(override))
	if err != nil || response.StatusCode != http.StatusOK {
		t.Fatal(response, err)
	}
	response.Body.Close()
	if err := w.crash("one", "agent"); err != nil { // a new agent queries the CA at once
		t.Fatal(err)
	}
	awaitCertificate("example.net", first)
	log, err := os.ReadFile(w.logPath("acmeserver"))
	if orders := strings.Count(string(log), "Added order"); err != nil || orders != 5 || !strings.Contains(string(log), "is a replacement of") {
		t.Errorf("%d orders, want four and a replacement (%v):\n%s", orders, err, log)
	}
}
