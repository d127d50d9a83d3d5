package ingress

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster/route"
)

// roleEnv makes the test binary run as one of the benchmark's helper processes.
const roleEnv = "INGRESS_BENCH_ROLE"

func TestMain(m *testing.M) {
	switch role, dir, _ := strings.Cut(os.Getenv(roleEnv), " "); role {
	case "ingress":
		if err := Serve(context.Background(), Config{Dir: dir, Log: slog.New(slog.DiscardHandler)}); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
	case "service":
		runFastBackend()
	default:
		os.Exit(m.Run())
	}
}

const fastResponse = "HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nDate: Mon, 21 Dec 2026 17:00:00 GMT\r\nContent-Length: 60\r\n\r\n" +
	"0123456789012345678901234567890123456789012345678901234567\r\n"

// runFastBackend runs a backend that uses almost no CPU. It prints its address.
func runFastBackend() {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		panic(err)
	}
	fmt.Println(l.Addr())
	for {
		c, err := l.Accept()
		if err != nil {
			return
		}
		go func() {
			defer c.Close()
			b := make([]byte, 4096)
			for n := 0; ; {
				more, err := c.Read(b[n:])
				if err != nil {
					return
				}
				if n += more; bytes.HasSuffix(b[:n], []byte("\r\n\r\n")) {
					n = 0
					if _, err := io.WriteString(c, fastResponse); err != nil {
						return
					}
				}
			}
		}()
	}
}

// benchProxy is a proxy under measurement.
type benchProxy struct {
	name, addr string
	pid        int
	tls        bool
	cpuTime    time.Duration
	elapsed    time.Duration
	latencies  []time.Duration
}

// run sends requests for the duration d. Each client sends one request at a time.
func (p *benchProxy) run(b *testing.B, clients int, d time.Duration) {
	before, start := cpuTime(b, p.pid), time.Now()
	var all sync.WaitGroup
	var mu sync.Mutex
	for range clients {
		all.Go(func() {
			c, err := net.Dial("tcp", p.addr)
			if err != nil {
				b.Error(err)
				return
			}
			if p.tls {
				c = tls.Client(c, &tls.Config{ServerName: "shop.example.org", InsecureSkipVerify: true})
			}
			defer c.Close()
			in := bufio.NewReader(c)
			var times []time.Duration
			for now := time.Now(); now.Sub(start) < d; {
				if _, err := io.WriteString(c, "GET /a/path?with=query HTTP/1.1\r\nHost: shop.example.org\r\nUser-Agent: bench\r\nAccept: */*\r\n\r\n"); err != nil {
					b.Error(p.name, err)
					return
				}
				for first := true; ; first = false {
					line, err := in.ReadSlice('\n')
					if err != nil || first && !bytes.Contains(line, []byte(" 200 ")) {
						b.Error(p.name, string(line), err)
						return
					}
					if len(line) == 2 {
						break
					}
				}
				if _, err := in.Discard(60); err != nil {
					b.Error(p.name, err)
					return
				}
				next := time.Now()
				times, now = append(times, next.Sub(now)), next
			}
			mu.Lock()
			defer mu.Unlock()
			p.latencies = append(p.latencies, times...)
		})
	}
	all.Wait()
	p.elapsed += time.Since(start)
	p.cpuTime += cpuTime(b, p.pid) - before
}

// cpuTime returns the CPU time of a process and its threads.
func cpuTime(b *testing.B, pid int) time.Duration {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		b.Fatal(err)
	}
	fields := strings.Fields(string(text[bytes.LastIndexByte(text, ')')+1:]))
	user, _ := strconv.Atoi(fields[11])
	system, _ := strconv.Atoi(fields[12])
	return time.Duration(user+system) * 10 * time.Millisecond
}

// BenchmarkCompareProxies measures the ingress and any other installed proxies in turn, in front of
// the same backend, with 64 connections:
//
//	go test -run - -bench CompareProxies -benchtime 5x ./agent/ingress
//
// Each turn lasts one second. All processes share the host's CPUs.
//
// System calls take 45 % of a request's CPU time, which is nearly all that HAProxy needs. net/http's server takes
// 20 %, parsing the response 5 %, and the runtime 12 %.
func BenchmarkCompareProxies(b *testing.B) {
	start := func(env string, command string, args ...string) (*exec.Cmd, *bufio.Reader) {
		c := exec.CommandContext(b.Context(), command, args...)
		c.Env = append(os.Environ(), "XDG_DATA_HOME="+b.TempDir(), "XDG_CONFIG_HOME="+b.TempDir(), env)
		out, err := c.StdoutPipe()
		if err == nil {
			err = c.Start()
		}
		if err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { c.Process.Kill(); c.Wait() })
		return c, bufio.NewReader(out)
	}
	self, err := os.Executable()
	if err != nil {
		b.Fatal(err)
	}
	_, output := start(roleEnv+"=service", self)
	service, err := output.ReadString('\n')
	if err != nil {
		b.Fatal(err)
	}
	service = strings.TrimSpace(service)

	client := Client{Dir: b.TempDir()}
	opened, _ := start(roleEnv+"=ingress "+client.Dir, self)
	feed := RoutingConfig{Entries: []Listener{{Name: "http", Protocol: route.HTTP, Addresses: loopback}, {Name: "https", Protocol: route.HTTP, Addresses: loopback, TLS: true}}}
	feed.Table.Routers = []route.Router{{Name: "shop", Protocol: route.HTTP, Rule: "Host(`shop.example.org`)", Priority: 1, Service: "shop"}}
	feed.Table.Services = map[string]route.Service{"shop": serviceOf(endpointOf(tcpAddr(service)))}
	retryUntil(b, func() error { return client.Configure(b.Context(), feed) })
	state, err := client.State(b.Context())
	if err != nil {
		b.Fatal(err)
	}
	rivals := []*benchProxy{{name: "ingress", addr: state.Entries[0].Address, pid: opened.Process.Pid},
		{name: "ingress-tls", addr: state.Entries[1].Address, pid: opened.Process.Pid, tls: true}}

	for name, config := range map[string]string{
		"caddy": "{\n admin off\n auto_https off\n}\nhttp://127.0.0.1:PORT, http://shop.example.org:PORT {\n bind 127.0.0.1\n reverse_proxy " + service + "\n}\n",
		"haproxy": "global\n maxconn 4000\ndefaults\n mode http\n timeout connect 5s\n timeout client 60s\n timeout server 60s\n option forwardfor\n" +
			"frontend in\n bind 127.0.0.1:PORT\n bind 127.0.0.1:TLS ssl crt " + writeSelfSigned(b) + "\n use_backend shop if { hdr(host) -i shop.example.org }\nbackend shop\n server one " + service + "\n",
	} {
		path, err := exec.LookPath(name)
		if err != nil {
			b.Logf("%s is not installed", name)
			continue
		}
		port, tlsPort := freePort(b), freePort(b)
		file := filepath.Join(b.TempDir(), name)
		if err := os.WriteFile(file, []byte(strings.NewReplacer(":PORT", ":"+port, ":TLS", ":"+tlsPort).Replace(config)), 0o600); err != nil {
			b.Fatal(err)
		}
		args := map[string][]string{"caddy": {"run", "--adapter", "caddyfile", "--config", file}, "haproxy": {"-db", "-f", file}}[name]
		c, _ := start("", path, args...)
		r := &benchProxy{name: name, addr: "127.0.0.1:" + port, pid: c.Process.Pid}
		retryUntil(b, func() error {
			c, err := net.Dial("tcp", r.addr)
			if err == nil {
				c.Close()
			}
			return err
		})
		if rivals = append(rivals, r); name == "haproxy" {
			rivals = append(rivals, &benchProxy{name: name + "-tls", addr: "127.0.0.1:" + tlsPort, pid: r.pid, tls: true})
		}
	}
	for _, r := range rivals {
		r.run(b, 64, 200*time.Millisecond)
		*r = benchProxy{name: r.name, addr: r.addr, pid: r.pid, tls: r.tls}
	}
	for b.Loop() {
		for _, r := range rivals {
			r.run(b, 64, time.Second)
		}
	}
	slices.SortFunc(rivals, func(a, b *benchProxy) int { return cmp.Compare(a.name, b.name) })
	for _, r := range rivals {
		slices.Sort(r.latencies)
		b.ReportMetric(float64(len(r.latencies))/r.elapsed.Seconds(), r.name+"/s")
		b.ReportMetric(float64(r.cpuTime.Microseconds())/float64(len(r.latencies)), r.name+"-µs")
		b.ReportMetric(float64(r.latencies[len(r.latencies)*99/100].Microseconds())/1000, r.name+"-p99-ms")
	}
	b.ReportMetric(0, "ns/op")
}

// writeSelfSigned returns the path of a file with a certificate and its key.
func writeSelfSigned(b *testing.B) string {
	certificate, err := newFallbackCert()
	if err != nil {
		b.Fatal(err)
	}
	key, err := x509.MarshalPKCS8PrivateKey(certificate.PrivateKey)
	if err != nil {
		b.Fatal(err)
	}
	file := filepath.Join(b.TempDir(), "certificate.pem")
	text := append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate.Certificate[0]}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})...)
	if err := os.WriteFile(file, text, 0o600); err != nil {
		b.Fatal(err)
	}
	return file
}

// retryUntil calls try until it succeeds, for at most ten seconds.
func retryUntil(b *testing.B, try func() error) {
	b.Helper()
	deadline := time.After(10 * time.Second)
	ticker := time.NewTicker(10 * time.Millisecond)
	defer ticker.Stop()
	for {
		err := try()
		if err == nil {
			return
		}
		select {
		case <-ticker.C:
		case <-deadline:
			b.Fatal(err)
		}
	}
}

func tcpAddr(text string) net.Addr {
	a, err := net.ResolveTCPAddr("tcp", text)
	if err != nil {
		panic(err)
	}
	return a
}

// freePort returns a port that was free a moment ago.
func freePort(b *testing.B) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		b.Fatal(err)
	}
	defer l.Close()
	_, port, _ := net.SplitHostPort(l.Addr().String())
	return port
}
