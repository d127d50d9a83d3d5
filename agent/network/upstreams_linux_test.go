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

// joinWith makes a network with more than ports.
func (w *world) joinWith(s Spec) (cluster.ID, Made) {
	w.Helper()
	s.Alloc = w.alloc()
	made, err := w.Join(context.Background(), s)
	check(w, err)
	return s.Alloc, made
}

func upstream(at, to string) Upstream {
	return Upstream{LocalService: cluster.LocalService{At: netip.MustParseAddrPort(at)}, To: netip.MustParseAddrPort(to)}
}

func TestUpstreams(t *testing.T) {
	w := newWorld(t)
	stop := w.run()
	service := netip.MustParseAddr("169.254.64.7")
	_, a := w.join()
	_, b := w.join()
	w.answer(a.Namespace, "a", 9001)
	w.answer(b.Namespace, "b", 9001)
	serve := func(of ...Made) {
		v := Virtual{Address: service, Name: "api", Ports: []uint16{80}}
		for _, made := range of {
			v.Endpoints = append(v.Endpoints, at(made.Addresses[0], 9001))
		}
		w.Serve([]Virtual{v})
	}
	serve(a)
	_, caller := w.joinWith(Spec{Upstreams: []Upstream{upstream("127.0.0.1:8080", "169.254.64.7:80"), upstream("127.0.0.2:5432", "169.254.64.7:80"), upstream("0.0.0.0:8081", "169.254.64.7:80")}})
	own := caller.Addresses[0]
	for _, to := range []netip.AddrPort{at(netip.MustParseAddr("127.0.0.1"), 8080), at(netip.MustParseAddr("127.0.0.2"), 5432), at(netip.MustParseAddr("127.0.0.1"), 8081)} {
		w.expect(caller.Namespace, to.Addr(), to.Port(), "a "+own.String())
	}
	w.expect(caller.Namespace, netip.MustParseAddr("127.0.0.1"), 5432, "")
	w.expect(a.Namespace, own, 8081, "a "+own.String()) // which is open to others
	w.expect(a.Namespace, own, 8080, "")

	open := w.dial(caller.Namespace, "udp", netip.MustParseAddr("127.0.0.1"), 8080)
	defer open.Close()
	serve(b)
	w.eventually("who goes on sending comes to the new instance", func() bool { return strings.HasPrefix(told(open), "b ") })
	w.expect(caller.Namespace, netip.MustParseAddr("127.0.0.1"), 8080, "b "+own.String())
	stop()
	w.expect(caller.Namespace, netip.MustParseAddr("127.0.0.1"), 8080, "b "+own.String())
	w.open() // an agent that does not know the services yet
	w.expect(caller.Namespace, netip.MustParseAddr("127.0.0.1"), 8080, "b "+own.String())
	if got := w.Upstreams(); len(got) != 3 {
		t.Errorf("a new agent knows %d upstreams", len(got))
	}
	w.mended()
	serve()
	if c := w.dial(caller.Namespace, "tcp", netip.MustParseAddr("127.0.0.1"), 8080); c != nil {
		t.Error("a service without instances accepts")
	}
}

// A kernel without nftables leads to upstreams, too, as long as an agent runs.
func TestUpstreamsWithoutPacketRules(t *testing.T) {
	w := newWorld(t)
	w.config.Services = netip.MustParsePrefix("169.254.64.0/18")
	w.open()
	w.noTable = unix.EOPNOTSUPP
	stop := w.run()
	_, a := w.join()
	w.answer(a.Namespace, "a", 9001)
	w.Serve([]Virtual{{Address: netip.MustParseAddr("169.254.64.7"), Name: "api", Ports: []uint16{80}, Endpoints: []netip.AddrPort{at(a.Addresses[0], 9001)}}})
	id, caller := w.joinWith(Spec{Upstreams: []Upstream{upstream("127.0.0.1:8080", "169.254.64.7:80")}})
	check(t, Inside(caller.Namespace, func() error { // what a kernel without them has not
		r := ruleset{name: innerTable}
		return r.remove()
	}))
	to := netip.MustParseAddr("127.0.0.1")
	for _, protocol := range []string{"tcp", "udp"} {
		if got := w.query(caller.Namespace, protocol, to, 8080); !strings.HasPrefix(got, "a ") {
			t.Errorf("by %s: %q", protocol, got)
		}
	}
	check(t, w.Leave(context.Background(), id))
	if len(w.relays) > 0 {
		t.Error("a relay is left of a network that is gone")
	}
	stop()
}

// local answers at loopback alone.
func (w *world) local(namespace string, port uint16, serve func(net.Listener)) {
	w.Helper()
	var l net.Listener
	check(w, Inside(namespace, func() (err error) {
		l, err = net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port))
		return err
	}))
	w.Cleanup(func() { l.Close() })
	go serve(l)
}

func TestServicesAtLoopbackAreReached(t *testing.T) {
	w := newWorld(t)
	w.run()
	_, caller := w.join()
	to := netip.MustParseAddr("127.0.0.1")
	_, made := w.joinWith(Spec{Ports: []Port{{Port: 7000, To: 9001}}, Proxied: []cluster.Proxied{{Port: 9001, To: at(to, 9001)}, {Port: 80, To: at(to, 9001)}}})
	w.local(made.Namespace, 9001, func(l net.Listener) {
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
		if got := w.query(caller.Namespace, "tcp", own, port); got != "local "+from.String() {
			t.Errorf("port %d: %q", port, got)
		}
	}
	if got := w.query(w.client, "tcp", node4, 7000); got != "local "+client4.String() {
		t.Errorf("by the node's port: %q", got)
	}
}

func TestExposedPaths(t *testing.T) {
	w := newWorld(t)
	stop := w.run()
	defer func() { stop() }()
	_, caller := w.join()
	id, made := w.joinWith(Spec{Exposed: []cluster.ExposedPath{{Port: 9102, Path: "/metrics", To: 8080}, {Port: 9102, Path: "/rpc", To: 8081, HTTP2: true}}})
	w.local(made.Namespace, 8080, func(l net.Listener) {
		_ = http.Serve(l, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			fmt.Fprint(w, r.URL, " for ", r.Header.Get("X-Forwarded-For"))
		}))
	})
	w.local(made.Namespace, 8081, func(l net.Listener) {
		s := http.Server{Protocols: protocols(false, true), Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.Proto) })}
		_ = s.Serve(l)
	})
	get := func(path string) string {
		client := http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, protocol, address string) (c net.Conn, err error) {
			failed := Inside(caller.Namespace, func() error { c, err = (&net.Dialer{}).DialContext(ctx, protocol, address); return nil })
			check(t, failed)
			return c, err
		}}}
		r, err := client.Get("http://" + at(made.Addresses[0], 9102).String() + path)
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
	_, err := w.Join(t.Context(), Spec{Alloc: id, Exposed: []cluster.ExposedPath{{Port: 9102, Path: "/healthy", To: 8080}, {Port: 9102, Path: "/metrics", To: 8080}}})
	check(t, err)
	for path, want := range map[string]string{"/healthy": "200 ", "/metrics": "200 ", "/rpc": "404 "} {
		if got := get(path); !strings.HasPrefix(got, want) {
			t.Errorf("after a change %s: %q, want %q", path, got, want)
		}
	}
	stop()
	if got := get("/metrics"); !strings.Contains(got, "refused") {
		t.Errorf("without an agent: %q", got)
	}
	w.open()
	stop = w.run()
	w.eventually("another agent serves it", func() bool { return strings.HasPrefix(get("/metrics"), "200 ") })
}
