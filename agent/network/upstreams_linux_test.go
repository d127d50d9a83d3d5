package network

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/cluster"
)

// joinWith creates a network from a full Spec.
func (h *testHost) joinWith(s Spec) (cluster.ID, Network) {
	h.Helper()
	s.Alloc = h.nextAllocID()
	made, err := h.Join(context.Background(), s)
	check(h, err)
	return s.Alloc, made
}

func upstream(at, to string) Upstream {
	return Upstream{LocalService: cluster.LocalService{At: netip.MustParseAddrPort(at)}, To: netip.MustParseAddrPort(to)}
}

func TestUpstreams(t *testing.T) {
	host := newTestHost(t)
	stop := host.run()
	service := netip.MustParseAddr("169.254.64.7")
	_, a := host.join()
	_, b := host.join()
	host.serveName(a.Namespace, "a", 9001)
	host.serveName(b.Namespace, "b", 9001)
	serve := func(of ...Network) {
		v := ServiceVIP{Address: service, Name: "api", Ports: []uint16{80}}
		for _, made := range of {
			v.Endpoints = append(v.Endpoints, addrPort(made.Addresses[0], 9001))
		}
		host.SetServices([]ServiceVIP{v})
	}
	serve(a)
	_, caller := host.joinWith(Spec{Upstreams: []Upstream{upstream("127.0.0.1:8080", "169.254.64.7:80"), upstream("127.0.0.2:5432", "169.254.64.7:80"), upstream("0.0.0.0:8081", "169.254.64.7:80")}})
	own := caller.Addresses[0]
	for _, to := range []netip.AddrPort{addrPort(netip.MustParseAddr("127.0.0.1"), 8080), addrPort(netip.MustParseAddr("127.0.0.2"), 5432), addrPort(netip.MustParseAddr("127.0.0.1"), 8081)} {
		host.expect(caller.Namespace, to.Addr(), to.Port(), "a "+own.String())
	}
	host.expect(caller.Namespace, netip.MustParseAddr("127.0.0.1"), 5432, "")
	host.expect(a.Namespace, own, 8081, "a "+own.String()) // this upstream is open to other allocations
	host.expect(a.Namespace, own, 8080, "")

	open := host.dial(caller.Namespace, "udp", netip.MustParseAddr("127.0.0.1"), 8080)
	defer open.Close()
	serve(b)
	host.eventually("the open UDP flow moves to the new backend", func() bool { return strings.HasPrefix(tryResponse(open), "b ") })
	host.expect(caller.Namespace, netip.MustParseAddr("127.0.0.1"), 8080, "b "+own.String())
	stop()
	host.expect(caller.Namespace, netip.MustParseAddr("127.0.0.1"), 8080, "b "+own.String())
	host.reopen() // a new agent that does not know the services yet
	host.expect(caller.Namespace, netip.MustParseAddr("127.0.0.1"), 8080, "b "+own.String())
	if got := host.Upstreams(); len(got) != 3 {
		t.Errorf("a new agent knows %d upstreams, want 3", len(got))
	}
	host.mustReconcile()
	serve()
	if c := host.dial(caller.Namespace, "tcp", netip.MustParseAddr("127.0.0.1"), 8080); c != nil {
		t.Error("a service without backends accepted a connection")
	}
}

// Upstreams work without nftables as long as an agent runs.
func TestUpstreamsWorkWithoutNftables(t *testing.T) {
	host := newTestHost(t)
	host.config.Services = netip.MustParsePrefix("169.254.64.0/18")
	host.reopen()
	host.nftablesErr = unix.EOPNOTSUPP
	stop := host.run()
	_, a := host.join()
	host.serveName(a.Namespace, "a", 9001)
	host.SetServices([]ServiceVIP{{Address: netip.MustParseAddr("169.254.64.7"), Name: "api", Ports: []uint16{80}, Endpoints: []netip.AddrPort{addrPort(a.Addresses[0], 9001)}}})
	id, caller := host.joinWith(Spec{Upstreams: []Upstream{upstream("127.0.0.1:8080", "169.254.64.7:80")}})
	check(t, InNamespace(caller.Namespace, func() error { // a kernel without nftables would not have this table
		r := nftTable{name: upstreamTableName}
		return r.remove()
	}))
	to := netip.MustParseAddr("127.0.0.1")
	for _, protocol := range []string{"tcp", "udp"} {
		if got := host.query(caller.Namespace, protocol, to, 8080); !strings.HasPrefix(got, "a ") {
			t.Errorf("over %s: got %q, want a response from a", protocol, got)
		}
	}
	check(t, host.Leave(context.Background(), id))
	if len(host.upstreamProxies) > 0 {
		t.Error("a proxy remains after its network was removed")
	}
	stop()
}

// serveLoopback listens on loopback only.
func (h *testHost) serveLoopback(namespace string, port uint16, serve func(net.Listener)) {
	h.Helper()
	var l net.Listener
	check(h, InNamespace(namespace, func() (err error) {
		l, err = net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port))
		return err
	}))
	h.Cleanup(func() { l.Close() })
	go serve(l)
}

func TestLoopbackServicesAreReachable(t *testing.T) {
	host := newTestHost(t)
	host.run()
	_, caller := host.join()
	to := netip.MustParseAddr("127.0.0.1")
	_, made := host.joinWith(Spec{Ports: []Port{{Port: 7000, To: 9001}}, Proxied: []cluster.Proxied{{Port: 9001, To: addrPort(to, 9001)}, {Port: 80, To: addrPort(to, 9001)}}})
	host.serveLoopback(made.Namespace, 9001, func(l net.Listener) {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			fmt.Fprint(c, "local ", addrOf(c.RemoteAddr()))
			c.Close()
		}
	})
	own, from := made.Addresses[0], caller.Addresses[0]
	for _, port := range []uint16{9001, 80} {
		if got := host.query(caller.Namespace, "tcp", own, port); got != "local "+from.String() {
			t.Errorf("port %d: %q, want \"local %s\"", port, got, from)
		}
	}
	if got := host.query(host.client, "tcp", node4, 7000); got != "local "+client4.String() {
		t.Errorf("through the published port: got %q, want \"local %s\"", got, client4)
	}
}

func TestExposedPaths(t *testing.T) {
	host := newTestHost(t)
	stop := host.run()
	defer func() { stop() }()
	_, caller := host.join()
	id, made := host.joinWith(Spec{Exposed: []cluster.ExposedPath{{Port: 9102, Path: "/metrics", To: 8080}, {Port: 9102, Path: "/rpc", To: 8081, HTTP2: true}}})
	host.serveLoopback(made.Namespace, 8080, func(l net.Listener) {
		_ = http.Serve(l, http.HandlerFunc(func(host http.ResponseWriter, r *http.Request) {
			fmt.Fprint(host, r.URL, " for ", r.Header.Get("X-Forwarded-For"))
		}))
	})
	host.serveLoopback(made.Namespace, 8081, func(l net.Listener) {
		s := http.Server{Protocols: httpProtocols(false, true), Handler: http.HandlerFunc(func(host http.ResponseWriter, r *http.Request) { fmt.Fprint(host, r.Proto) })}
		_ = s.Serve(l)
	})
	get := func(path string) string {
		client := http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, protocol, address string) (c net.Conn, err error) {
			opErr := InNamespace(caller.Namespace, func() error { c, err = (&net.Dialer{}).DialContext(ctx, protocol, address); return nil })
			check(t, opErr)
			return c, err
		}}}
		r, err := client.Get("http://" + addrPort(made.Addresses[0], 9102).String() + path)
		if err != nil {
			return err.Error()
		}
		defer r.Body.Close()
		text, _ := io.ReadAll(r.Body)
		return fmt.Sprint(r.StatusCode, " ", string(text))
	}
	for path, want := range map[string]string{
		"/metrics?all=1": "200 /metrics?all=1 for " + caller.Addresses[0].String(),
		"/rpc":           "200 HTTP/2.0",
		"/":              "404 404 page not found\n",
		"/metrics/":      "404 404 page not found\n",
		"/admin":         "404 404 page not found\n",
	} {
		if got := get(path); got != want {
			t.Errorf("%s: %q, want %q", path, got, want)
		}
	}
	_, err := host.Join(t.Context(), Spec{Alloc: id, Exposed: []cluster.ExposedPath{{Port: 9102, Path: "/healthy", To: 8080}, {Port: 9102, Path: "/metrics", To: 8080}}})
	check(t, err)
	for path, want := range map[string]string{"/healthy": "200 ", "/metrics": "200 ", "/rpc": "404 "} {
		if got := get(path); !strings.HasPrefix(got, want) {
			t.Errorf("after a change %s: %q, want %q", path, got, want)
		}
	}
	stop()
	if got := get("/metrics"); !strings.Contains(got, "refused") {
		t.Errorf("without an agent: %q, want a refused connection", got)
	}
	host.reopen()
	stop = host.run()
	host.eventually("the next agent serves the path", func() bool { return strings.HasPrefix(get("/metrics"), "200 ") })
}
