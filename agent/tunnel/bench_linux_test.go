package tunnel

import (
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// BenchmarkBetweenNodes sends from one host to an allocation on another, with and without the
// tunnel. It uses a dedicated veth pair, because the test LAN is too slow. The CPU time of the
// WireGuard processes on both sides shows the possible throughput when other work shares the cores.
//
// With both ends on two CPUs, a Gbit costs one CPU second. wireguard-go takes 44 % of the time
// (encryption 13, copies and checksums 8, garbage collection 2), the kernel 25 % on its behalf, and
// sender and receiver 7 %. A CPU is idle for 24 %, because each packet passes between goroutines.
// More than its 128 MB of memory does not help.
func BenchmarkBetweenNodes(b *testing.B) {
	tc := newTestCluster(b)
	from, to := tc.add("a"), tc.add("b") // introduce them only after the veth exists, because peers keep their first working endpoint
	for i, args := range []string{"link add cable type veth peer name cable netns " + strconv.Itoa(to.Processes()[0]), "addr add 192.0.2.1/24 dev cable", "link set cable up",
		"addr add 192.0.2.2/24 dev cable", "link set cable up"} {
		n := from
		if i > 2 {
			n = to
		}
		if out, err := n.Command(b.Context(), "ip", strings.Fields(args)...).CombinedOutput(); err != nil {
			b.Fatalf("ip %s: %v: %s", args, err, out)
		}
	}
	from.at, to.at = netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("192.0.2.2")
	tc.publishMembers()
	inside := to.addAllocation(5, false)
	eventually(b, "an answer", 10*time.Second, func() bool { _, err := from.reaches(inside, "hello"); return err == nil })
	if at := from.command("state").Peers[0].Endpoint; at.Addr() != to.at {
		b.Fatalf("endpoint = %s, want the direct link", at)
	}
	for _, c := range []struct{ name, address string }{{"tunnel", strings.TrimSuffix(inside, ":80")}, {"plain", to.at.String()}} {
		b.Run(c.name, func(b *testing.B) {
			const size = 256 << 20
			listener, err := to.Listen(b.Context(), "tcp", net.JoinHostPort(c.address, "81"))
			check(b, err)
			defer listener.Close()
			go func() {
				conn, err := listener.Accept()
				if err != nil {
					return
				}
				defer conn.Close()
				for {
					if _, err := io.CopyN(io.Discard, conn, size); err != nil {
						return
					}
					if _, err := conn.Write([]byte{0}); err != nil {
						return
					}
				}
			}()
			conn, err := from.DialContext(b.Context(), "tcp", listener.Addr().String())
			check(b, err)
			defer conn.Close()
			piece := make([]byte, 1<<20)
			var all []time.Duration
			before := cpuTime(from) + cpuTime(to)
			for b.Loop() {
				start := time.Now()
				for range size / len(piece) {
					_, err := conn.Write(piece)
					check(b, err)
				}
				_, err := io.ReadFull(conn, make([]byte, 1))
				check(b, err)
				all = append(all, time.Since(start))
			}
			b.ReportMetric((cpuTime(from)+cpuTime(to)-before).Seconds()/float64(len(all))/(size*8/1e9), "core-s/Gbit")
			slices.Sort(all)
			b.ReportMetric(size*8/1e9/all[len(all)/2].Seconds(), "p50-Gbit/s")
		})
	}
}

// cpuTime returns the CPU time used by a host's processes.
func cpuTime(n *node) (all time.Duration) {
	for _, pid := range n.Processes() {
		text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
		_, rest, _ := strings.Cut(string(text), ") ")
		if fields := strings.Fields(rest); len(fields) > 12 {
			user, _ := strconv.Atoi(fields[11])
			system, _ := strconv.Atoi(fields[12])
			all += time.Duration(user+system) * 10 * time.Millisecond
		}
	}
	return all
}
