package backendcheck

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/agent/work"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

var (
	self, alloc          = cluster.ID{1}, cluster.ID{2}
	nodeIP, allocationIP = netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("10.0.0.2")
)

// fakeNode runs an ingress, and one allocation whose route leads to port 8080 in its own network.
type fakeNode struct {
	member       cluster.Member
	networks     work.AllocNetworks
	sockets      string // separated by spaces
	listError    error
	dialError    error
	lists, dials int
}

func newFakeNode() *fakeNode {
	n := &fakeNode{dialError: syscall.ECONNREFUSED}
	n.networks.Isolated = []driver.TaskNetwork{{Namespace: "ns", Addresses: []netip.Addr{allocationIP}}}
	n.member.State = cluster.MemberAlive
	n.member.Record = cluster.Record{Node: self, Name: "a", Address: nodeIP, Ingress: nodeIP, Endpoints: []cluster.Endpoint{{
		Alloc: alloc, Namespace: "default", Service: "web", Tags: []string{"ingress.host=a.test"}, Address: nodeIP, Passing: true,
		Inner: netip.AddrPortFrom(allocationIP, 8080), Outside: &cluster.IngressTarget{Job: "web", Group: "web"}}}}
	return n
}

// checker returns a function that waits, checks and describes the faults. Its catalog changes each time.
func (n *fakeNode) checker(t *testing.T) func(wait time.Duration) string {
	c := New(Config{Self: self,
		Catalog:  func() *cluster.Catalog { return cluster.NewCatalog([]cluster.Member{n.member}) },
		Networks: func(context.Context, cluster.ID) (work.AllocNetworks, error) { return n.networks, nil },
		Dial:     func(context.Context, netip.AddrPort) error { n.dials++; return n.dialError },
		Listeners: func(string) (sockets []netip.AddrPort, _ error) {
			n.lists++
			for text := range strings.FieldsSeq(n.sockets) {
				sockets = append(sockets, netip.MustParseAddrPort(text))
			}
			return sockets, n.listError
		}})
	return func(wait time.Duration) (text string) {
		time.Sleep(wait) // on the fake clock
		for _, f := range c.Faults(t.Context(), nil) {
			text += fmt.Sprintf("%d: %s", f.Port, f.Text)
		}
		return text
	}
}

func TestRefusingBackendNamesItsPorts(t *testing.T) {
	tags := func(tags ...string) func(*fakeNode) { return func(n *fakeNode) { n.member.Endpoints[0].Tags = tags } }
	published := func(n *fakeNode) {
		n.member.Endpoints[0].Port, n.networks.Ports = 20000, []cluster.AllocatedPort{{Value: 20000, To: 8080}}
	}
	onHost := func(n *fakeNode) { n.member.Endpoints[0].Port, n.networks = 8080, work.AllocNetworks{Host: true} }
	for _, c := range []struct {
		name, sockets string
		edit          func(*fakeNode)
		want          string
	}{
		{"listening", "[::]:8080", nil, ""},
		{"other ports", "0.0.0.0:3000 [::]:3000 10.0.0.2:22", nil, "8080: it listens on ports 22, 3000"},
		{"loopback", "127.0.0.1:8080 127.0.0.11:53 0.0.0.0:22", nil, "8080: it listens on port 22, and on port 8080 only for localhost"},
		{"only an upstream", "127.0.0.1:6379", func(n *fakeNode) { n.networks.Upstreams = []uint16{6379} }, "8080: it listens on no TCP port"},
		{"published and listening", "0.0.0.0:8080", published, ""},
		{"published", "0.0.0.0:20000", published, "8080: it listens on port 20000"},
		{"on the host and listening", "192.0.2.1:8080", onHost, ""},
		{"on another address of the host", "192.0.2.9:8080 0.0.0.0:22", onHost, "8080: "},
		{"unknown sockets", "", func(n *fakeNode) { n.listError = os.ErrPermission }, "8080: "},
		{"invisible socket", "", func(n *fakeNode) { n.dialError = nil }, ""},
		{"timeout", "", func(n *fakeNode) { n.dialError = os.ErrDeadlineExceeded }, ""},
		{"failing its checks", "", func(n *fakeNode) { n.member.Endpoints[0].Passing = false }, ""},
		{"on another node", "", func(n *fakeNode) { n.member.Node = cluster.ID{9} }, ""},
		{"no ingress", "", func(n *fakeNode) { n.member.Ingress = netip.Addr{} }, ""},
		{"disabled", "", tags("traefik.enable=false"), ""},
		{"UDP", "", tags("traefik.enable=true", "traefik.udp.routers.a.entrypoints=dns"), ""},
		{"TCP", "", tags("traefik.enable=true", "traefik.tcp.routers.a.entrypoints=db", "traefik.tcp.routers.a.rule=HostSNI(`*`)"), "8080: it listens on no TCP port"},
	} {
		synctest.Test(t, func(t *testing.T) {
			n := newFakeNode()
			if n.sockets = c.sockets; c.edit != nil {
				c.edit(n)
			}
			check := n.checker(t)
			if first, later := check(0), check(startGrace); first != "" || later != c.want {
				t.Errorf("%s: the faults are %q at the start and then %q, want none and then %q", c.name, first, later, c.want)
			}
		})
	}
}

func TestFaultEndsAndAWorkingBackendIsRarelyChecked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newFakeNode()
		check := n.checker(t)
		if check(0); check(startGrace) == "" || check(5*time.Second) == "" {
			t.Fatal("no fault while the backend refuses")
		}
		n.sockets, n.lists, n.dials = "0.0.0.0:8080", 0, 0
		for range 30 {
			if fault := check(20 * time.Second); fault != "" {
				t.Fatalf("the backend listens, but has the fault %q", fault)
			}
		}
		if n.lists != 10 || n.dials != 0 {
			t.Errorf("in ten minutes, %d lists and %d connections; want 10 and none", n.lists, n.dials)
		}
		if n.sockets = ""; check(listeningInterval) == "" {
			t.Error("no fault after the socket was closed")
		}
	})
}
