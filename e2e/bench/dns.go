package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/server/api"
)

// dnsServer is a DNS server under measurement.
type dnsServer struct {
	what      string
	address   string
	processes processGroup // for measuring its CPU
}

const (
	dnsNames     = 100
	dnsInstances = 3
	dnsGroup     = 50 // services per task group
	dnsRounds    = 5
)

// dnsName returns the nth name that every server knows.
func dnsName(n int) string { return fmt.Sprintf("service%d.cluster.internal", n) }

// dns compares DNS servers: their maximum throughput, and their latency at half of the slowest
// one's throughput. dnsmasq and unbound are included if installed. The servers alternate in each
// round, so that background load affects all alike. With few CPUs the load generator competes with
// the server: pin the servers with BENCH_CPU=1, and this program with "taskset -c 0".
//
// For all three servers, about 90 % of the CPU is the kernel's socket handling.
func (b *bench) dns(ctx context.Context) error {
	var servers []*dnsServer
	for _, start := range []func(context.Context, string) (*dnsServer, func(), error){b.startClusterDNS, startDnsmasq, startUnbound(1), startUnbound(2)} {
		s, stop, err := start(ctx, b.dir)
		if errors.Is(err, exec.ErrNotFound) {
			fmt.Printf("dns: skipped: %v\n", err)
			continue
		}
		if err != nil {
			return err
		}
		defer stop()
		servers = append(servers, s)
	}
	var all []string
	for n := range dnsNames {
		all = append(all, dnsName(n))
	}
	highest := map[*dnsServer]float64{}
	for range dnsRounds {
		for _, s := range servers {
			load := &dnsLoad{address: s.address, names: all, sockets: 4, window: 32, length: 2 * time.Second}
			r, cpu, err := s.measure(ctx, load)
			if err != nil {
				return err
			}
			highest[s] = max(highest[s], r.perSecond())
			fmt.Printf("dns: %s: %.0f responses/s, %.0f per CPU second; %d queries, %d answered, %d wrong\n", s.what, r.perSecond(), float64(r.answered)/cpu.Seconds(), r.sent, r.answered, r.wrong)
		}
	}
	slowest := slices.Min(slices.Collect(maps.Values(highest)))
	for range dnsRounds {
		for _, s := range servers {
			load := &dnsLoad{address: s.address, names: all, sockets: 4, rate: int(slowest / 2), length: 2 * time.Second}
			r, _, err := s.measure(ctx, load)
			if err != nil {
				return err
			}
			fmt.Printf("dns: %s at half the slowest server's rate, %.0f/s: median %v, p99 %v, p99.9 %v; %d of %d answered\n", s.what, r.perSecond(), r.quantile(0.5), r.quantile(0.99), r.quantile(0.999), r.answered, r.sent)
		}
	}
	return nil
}

// measure runs the load, and also returns the CPU time that the server used.
func (s *dnsServer) measure(ctx context.Context, load *dnsLoad) (*dnsResult, time.Duration, error) {
	before, err := s.processes.usage()
	if err != nil {
		return nil, 0, err
	}
	r, err := load.run(ctx)
	if err != nil {
		return nil, 0, fmt.Errorf("%s: %w", s.what, err)
	}
	after, err := s.processes.usage()
	return r, max(after.ticks-before.ticks, 10*time.Millisecond), err
}

// startClusterDNS starts an agent with a service for each name.
func (b *bench) startClusterDNS(ctx context.Context, dir string) (s *dnsServer, stop func(), err error) {
	address, port, err := freePort()
	if err != nil {
		return nil, nil, err
	}
	config := filepath.Join(dir, "dns.hcl")
	if err := os.WriteFile(config, fmt.Appendf(nil, "ports {\n  dns = %s\n}\n", port), 0o644); err != nil {
		return nil, nil, err
	}
	a, err := b.launch(ctx, "-dev", "-config", config)
	if err != nil {
		return nil, nil, err
	}
	if err = a.awaitReady(ctx); err == nil {
		err = a.registerServices(ctx)
	}
	if err == nil {
		s = &dnsServer{what: "cluster", address: address}
		s.processes, err = findProcesses(a.cmd.Process.Pid)
	}
	if err == nil {
		err = s.awaitRecords(ctx)
	}
	if err != nil {
		a.stop()
		return nil, nil, err
	}
	return s, a.stop, nil
}

// registerServices registers the services. It uses one job per service instance, because each sets
// a different address.
func (a *agent) registerServices(ctx context.Context) error {
	for i := range dnsInstances {
		var groups []any
		for g := range dnsNames / dnsGroup {
			var services []any
			for n := range dnsGroup {
				name, _, _ := strings.Cut(dnsName(g*dnsGroup+n), ".")
				services = append(services, map[string]any{"Name": name, "Provider": "nomad", "Address": fmt.Sprintf("10.0.0.%d", i+1)})
			}
			groups = append(groups, map[string]any{"Name": fmt.Sprint("group", g), "Services": services, "EphemeralDisk": map[string]any{"SizeMB": 10},
				"Tasks": []any{task("sleep", "3600")}})
		}
		job := map[string]any{"ID": fmt.Sprint("names", i), "Type": "service", "TaskGroups": groups}
		if _, err := a.api.Put(ctx, "/v1/jobs", api.Query{}, map[string]any{"Job": job}, nil); err != nil {
			return err
		}
	}
	return nil
}

// awaitRecords waits until every name has all its addresses.
func (s *dnsServer) awaitRecords(ctx context.Context) error {
	resolver := &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return (&net.Dialer{}).DialContext(ctx, network, s.address)
	}}
	for n := range dnsNames {
		err := until(ctx, dnsName(n)+" is known", func(ctx context.Context) error {
			found, err := resolver.LookupHost(ctx, dnsName(n)+".")
			if err == nil && len(found) != dnsInstances {
				err = fmt.Errorf("%d of %d addresses: %w", len(found), dnsInstances, errNotYet)
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// startDnsmasq starts dnsmasq with Debian's defaults, and the names in an additional hosts file.
func startDnsmasq(ctx context.Context, dir string) (*dnsServer, func(), error) {
	hosts := filepath.Join(dir, "hosts")
	var text strings.Builder
	for n := range dnsNames {
		for i := range dnsInstances {
			fmt.Fprintf(&text, "10.0.0.%d %s\n", i+1, dnsName(n))
		}
	}
	if err := os.WriteFile(hosts, []byte(text.String()), 0o644); err != nil {
		return nil, nil, err
	}
	return startDNSServer(ctx, "dnsmasq", func(port string) []string {
		return []string{"--keep-in-foreground", "--port=" + port, "--no-resolv", "--no-hosts", "--addn-hosts=" + hosts, "--listen-address=127.0.0.1",
			"--bind-interfaces", "--conf-file=/dev/null", "--pid-file", "--user=" + user(), "--local-ttl=1"}
	})
}

func user() string {
	if os.Geteuid() == 0 {
		return "root"
	}
	return os.Getenv("USER")
}

// startUnbound starts unbound with the given number of threads. Debian's default is one.
func startUnbound(threads int) func(context.Context, string) (*dnsServer, func(), error) {
	return func(ctx context.Context, dir string) (*dnsServer, func(), error) {
		config := filepath.Join(dir, fmt.Sprintf("unbound%d.conf", threads))
		s, stop, err := startDNSServer(ctx, "unbound", func(port string) []string {
			var text strings.Builder
			fmt.Fprintf(&text, "server:\n interface: 127.0.0.1\n port: %s\n num-threads: %d\n chroot: \"\"\n username: \"\"\n pidfile: \"\"\n use-syslog: no\n do-daemonize: no\n module-config: \"iterator\"\n directory: %q\n so-reuseport: yes\n", port, threads, dir)
			text.WriteString(" local-zone: \"cluster.internal.\" static\n")
			for n := range dnsNames {
				for i := range dnsInstances {
					fmt.Fprintf(&text, " local-data: \"%s. 1 IN A 10.0.0.%d\"\n", dnsName(n), i+1)
				}
			}
			text.WriteString("remote-control:\n control-enable: no\n")
			if err := os.WriteFile(config, []byte(text.String()), 0o644); err != nil {
				return []string{"-h"} // unbound then exits, which is reported
			}
			return []string{"-d", "-c", config}
		})
		if s != nil {
			s.what = fmt.Sprintf("unbound with %d threads", threads)
		}
		return s, stop, err
	}
}

// freePort returns a loopback address whose UDP port is currently unused.
func freePort() (address, port string, err error) {
	free, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		return "", "", err
	}
	defer free.Close()
	address = free.LocalAddr().String()
	_, port, err = net.SplitHostPort(address)
	return address, port, err
}

// startDNSServer starts a program on a free port and waits until it responds.
func startDNSServer(ctx context.Context, program string, args func(port string) []string) (*dnsServer, func(), error) {
	path, err := exec.LookPath(program)
	if err != nil {
		if path, err = exec.LookPath("/usr/sbin/" + program); err != nil {
			return nil, nil, err
		}
	}
	address, port, err := freePort()
	if err != nil {
		return nil, nil, err
	}
	command := measuredCommand(ctx, path, args(port)...)
	command.Stderr = os.Stderr
	if err := command.Start(); err != nil {
		return nil, nil, err
	}
	stop := func() { command.Process.Kill(); command.Wait() }
	s := &dnsServer{program, address, processGroup{process(command.Process.Pid)}}
	err = until(ctx, program+" answers", func(ctx context.Context) error {
		r, err := (&dnsLoad{address: address, names: []string{dnsName(0)}, sockets: 1, window: 1, length: 20 * time.Millisecond}).run(ctx)
		if err == nil && r.answered == 0 {
			err = errors.New("no answer")
		}
		return err
	})
	if err != nil {
		stop()
		return nil, nil, err
	}
	return s, stop, nil
}
