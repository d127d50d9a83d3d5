package network

import (
	"fmt"
	"io"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// BenchmarkJoinLeave measures the lifecycle of a network with two ports, next to twenty others.
// Between iterations it waits for the kernel to remove the interface. p50 is the median latency for
// the caller.
func BenchmarkJoinLeave(b *testing.B) {
	host := newTestHost(b)
	host.config.MTU, host.config.Services = 1280, netip.MustParsePrefix("169.254.64.0/18") // as in an agent
	host.reopen()
	host.run()
	for range 20 {
		host.join(Port{Port: 9000 + uint16(host.next), To: 80})
	}
	var joins, both []time.Duration
	for b.Loop() {
		start := time.Now()
		id, _ := host.join(Port{Port: 8080, To: 80}, Port{Port: 8443, To: 443})
		joined := time.Since(start)
		check(b, host.Leave(b.Context(), id))
		joins, both = append(joins, joined), append(both, time.Since(start))
		host.eventually("the interface is gone", func() bool { return readSysctl("ipv4/conf/"+linkName("cl-", id)+"/forwarding") == "" })
	}
	slices.Sort(joins)
	slices.Sort(both)
	b.ReportMetric(joins[len(joins)/2].Seconds()*1000, "p50-join-ms")
	b.ReportMetric(both[len(both)/2].Seconds()*1000, "p50-ms")
}

// BenchmarkServe changes one endpoint in each of 10 services, among 1,000 services with 10
// endpoints each.
//
// A quarter of the time compares the services with the kernel's state, a third finds the 130
// entries that differ, and the rest sends them to the kernel.
func BenchmarkServe(b *testing.B) {
	host := newTestHost(b)
	host.join()
	round := 0
	services := func() []ServiceVIP {
		all := make([]ServiceVIP, 1000)
		for i := range all {
			from := i * 10
			if i%100 == 0 {
				from += round
			}
			all[i] = ServiceVIP{Address: netip.AddrFrom4([4]byte{10, 99, byte(i >> 8), byte(i)}), Ports: []uint16{80}, Endpoints: endpoints(from, 10)}
		}
		return all
	}
	host.SetServices(services())
	if !host.services.isIntact() {
		b.Fatal("the service rules are missing")
	}
	var all []time.Duration
	for b.Loop() {
		round++
		next := services()
		start := time.Now()
		host.SetServices(next)
		all = append(all, time.Since(start))
		<-time.After(20 * time.Millisecond) // the kernel cleans up after each update
	}
	slices.Sort(all)
	b.ReportMetric(all[len(all)/2].Seconds()*1000, "p50-ms")
}

// BenchmarkPort sends requests from another host over 16 persistent connections. The server runs on
// the host, behind a published port, or in a CNI or Docker network.
func BenchmarkPort(b *testing.B) {
	host := newTestHost(b)
	_, made := host.join(Port{Port: 8080, To: 80})
	for _, c := range []struct {
		name   string
		server func(testing.TB) string // returns its namespace
		listen uint16
		port   uint16
	}{
		{"direct", func(testing.TB) string { return hostNamespace }, 81, 81},
		{"mapped", func(testing.TB) string { return made.Namespace }, 80, 8080},
		{"cni", func(t testing.TB) string {
			c := newCNI(&testHost{TB: t})
			namespace := filepath.Join(t.TempDir(), "namespace")
			check(t, ensureNamespace(namespace, nil))
			c.join(namespace, Port{Port: 8081, To: 80})
			t.Cleanup(func() {
				c.leave(namespace)
				check(t, removeNamespace(namespace))
				host.command("ip", "link", "del", "cni0")
			})
			return namespace
		}, 80, 8081},
		{"docker", func(t testing.TB) string {
			_, namespace := newDocker(&testHost{TB: t}).container("-p", "8082:80")
			return namespace
		}, 80, 8082},
	} {
		b.Run(c.name, func(b *testing.B) {
			server := c.server(b)
			var listener net.Listener
			check(b, inNamespace(server, func() (err error) { listener, err = net.Listen("tcp", fmt.Sprintf(":%d", c.listen)); return err }))
			defer listener.Close()
			go func() {
				for {
					conn, err := listener.Accept()
					if err != nil {
						return
					}
					go func() { _, _ = io.Copy(conn, conn) }()
				}
			}()
			var conns []net.Conn
			for range 16 {
				conn := host.dial(host.client, "tcp", node4, c.port)
				if conn == nil {
					b.Fatal("no connection")
				}
				defer conn.Close()
				conns = append(conns, conn)
			}
			// Use a fixed count, because each round of b.N would start another server.
			const requests = 30_000
			var all sync.WaitGroup
			var left atomic.Int64
			var took []time.Duration
			for b.Loop() {
				left.Store(requests)
				start := time.Now()
				for _, conn := range conns {
					all.Go(func() {
						buffer := make([]byte, 200)
						for left.Add(-1) >= 0 {
							if _, err := conn.Write(buffer); err != nil {
								return
							}
							if _, err := io.ReadFull(conn, buffer); err != nil {
								return
							}
						}
					})
				}
				all.Wait()
				took = append(took, time.Since(start))
			}
			slices.Sort(took)
			b.ReportMetric(requests/took[len(took)/2].Seconds(), "p50-responses/s")
		})
	}
}
