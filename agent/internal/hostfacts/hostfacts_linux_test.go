package hostfacts

import (
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/dns/dnsmessage"

	"github.com/cluster/cluster/agent/internal/datadir"
	"github.com/cluster/cluster/agent/tunnel"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func TestEveryNodeIsProbedByFewPeers(t *testing.T) {
	for _, size := range []int{1, 2, 5, 200} {
		var members []cluster.Member
		for i := range size {
			record := cluster.Record{Node: cluster.ID{byte(i * 37), 1}, RPC: "192.0.2.1:4647", Server: i%10 == 0}
			members = append(members, cluster.Member{Record: record, State: cluster.MemberAlive})
		}
		dead := cluster.Member{Record: cluster.Record{Node: cluster.ID{9, 9}, RPC: "192.0.2.1:4647"}, State: cluster.MemberDead}
		probers := map[cluster.ID]int{}
		for _, self := range members {
			chosen := choosePeers(self.Node, append(members[:size:size], dead))
			if len(chosen) > maxRingPeers+maxServerPeers {
				t.Errorf("%d nodes: a node probes %d peers, want at most %d", size, len(chosen), maxRingPeers+maxServerPeers)
			}
			for _, peer := range chosen {
				if probers[peer.Node]++; peer.Node == self.Node || peer.Node == dead.Node {
					t.Errorf("%d nodes: %s probes itself or a dead node", size, self.Node)
				}
			}
		}
		for _, m := range members {
			if want := min(size-1, maxRingPeers); probers[m.Node] < want {
				t.Errorf("%d nodes: %s is probed by %d, want at least %d", size, m.Node, probers[m.Node], want)
			}
		}
	}
}

func TestProbeWaitsOnlyForAStartingTunnel(t *testing.T) {
	for _, c := range []struct {
		name       string
		err        error // of the probe, until readyAfter
		readyAfter time.Duration
		hasSubnet  bool
		wantTested bool
		wantWait   time.Duration
	}{
		{"the tunnel is up", errPortInUse, 0, true, true, 0},
		{"the tunnel is starting", errPortInUse, time.Second, true, true, time.Second},
		{"the tunnel does not start", errPortInUse, time.Hour, true, false, tunnelStartTimeout},
		{"this node needs no tunnel", errPortInUse, time.Second, false, false, 0},
		{"the peer has no tunnel port", errNoEcho, time.Second, true, false, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				start, result := time.Now(), wireGuardFacts(4649, 0, 0, errNoResponse)
				facts, tested := probeAfterTunnelStart(t.Context(), func() (api.PortFacts, error) {
					if time.Since(start) < c.readyAfter {
						return api.PortFacts{}, c.err
					}
					return result, nil
				}, func() bool { return c.hasSubnet })
				if wait := time.Since(start); tested != c.wantTested || wait != c.wantWait || tested && facts != result {
					t.Errorf("tested %v after %s, with %+v; want %v after %s", tested, wait, facts, c.wantTested, c.wantWait)
				}
			})
		})
	}
}

func TestEchoAcknowledgesOnlyCurrentTokens(t *testing.T) {
	t.Parallel()
	var server echoServer
	first, releaseFirst, err := server.acquire(0)
	if err != nil {
		t.Fatal(err)
	}
	second, releaseSecond, err := server.acquire(0)
	if err != nil || second.Port != first.Port {
		t.Fatalf("the second request got port %d, not %d: %v", second.Port, first.Port, err)
	}
	releaseFirst()
	at := netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), first.Port)
	if size, err := largestEcho(t.Context(), at, second.Token); size != tunnel.MTU || err != nil {
		t.Errorf("a current token: %d bytes, %v; want %d bytes", size, err, tunnel.MTU)
	}
	if size, err := largestEcho(t.Context(), at, first.Token); err != errNoResponse {
		t.Errorf("a released token: %d bytes, %v; want errNoResponse", size, err)
	}
	if releaseSecond(); server.conn != nil {
		t.Error("the port is still open")
	}
}

func TestResolverResponses(t *testing.T) {
	for code, want := range map[dnsmessage.RCode]string{
		dnsmessage.RCodeSuccess: "", dnsmessage.RCodeNameError: "", dnsmessage.RCodeServerFailure: "SERVFAIL", dnsmessage.RCodeRefused: "REFUSED",
	} {
		conn, err := net.ListenPacket("udp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		var server sync.WaitGroup
		server.Go(func() {
			for packet := make([]byte, 512); ; {
				n, from, err := conn.ReadFrom(packet)
				if err != nil {
					return
				}
				packet[2], packet[3] = packet[2]|0x80, byte(code)
				conn.WriteTo(packet[:n], from)
			}
		})
		if got := probeResolvers(t.Context(), []string{conn.LocalAddr().String()}); len(got) != 1 || got[0].Error != want {
			t.Errorf("%v: got %+v, want the error %q", code, got, want)
		}
		conn.Close()
		server.Wait()
	}
	if got := probeResolvers(t.Context(), nil); got == nil {
		t.Error("a host without resolvers looks like a skipped probe")
	}
}

func TestEmptyAnswerIsAnErrorOnlyFromResolved(t *testing.T) {
	root := dnsmessage.MustNewName(".")
	answer := []dnsmessage.Resource{{Header: dnsmessage.ResourceHeader{Name: root}, Body: &dnsmessage.NSResource{NS: dnsmessage.MustNewName("a.example.")}}}
	for _, test := range []struct {
		address string
		answers []dnsmessage.Resource
		works   bool
	}{{resolvedStub, answer, true}, {resolvedStub, nil, false}, {"192.0.2.53:53", nil, true}} {
		response, err := (&dnsmessage.Message{
			Header:    dnsmessage.Header{ID: 7, Response: true},
			Questions: []dnsmessage.Question{{Name: root, Type: dnsmessage.TypeNS}}, Answers: test.answers,
		}).Pack()
		if err != nil {
			t.Fatal(err)
		}
		if err := checkRootResponse(test.address, 7, response); (err == nil) != test.works {
			t.Errorf("%s with %d answers: %v, want success = %v", test.address, len(test.answers), err, test.works)
		}
	}
}

func TestDiskProbesLeaveNoFile(t *testing.T) {
	dir := t.TempDir()
	if disks := new(Collector).statDisks(dir, dir, filepath.Join(dir, "missing")); len(disks) != 1 || disks[0].TotalBytes < disks[0].FreeBytes || disks[0].TotalBytes == 0 {
		t.Errorf("disks: %+v, want one disk with plausible sizes", disks)
	}
	if took, err := medianFsync(dir); took <= 0 || err != nil {
		t.Errorf("fsync: %v, %v; want a positive duration", took, err)
	}
	if left, _ := os.ReadDir(dir); len(left) > 0 {
		t.Errorf("files are left: %v", left)
	}
	if _, err := New(Config{Dir: datadir.Dir(filepath.Join(dir, "missing"))}).timeFsync(t.Context()); err == nil {
		t.Error("timeFsync succeeded in a missing directory")
	}
}
