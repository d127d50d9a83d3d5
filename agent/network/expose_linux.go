package network

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"strconv"
	"sync/atomic"
	"time"

	"golang.org/x/net/netutil"

	"github.com/cluster/cluster/cluster"
)

// exposedPort is a port of an allocation's network at which some paths of its services are served.
type exposedPort struct {
	Alloc cluster.ID
	Port  uint16
}

// exposeServer serves them. What is no such path is not found: the rest of the service may be nobody's business.
type exposeServer struct {
	listener   net.Listener
	server     *http.Server
	paths      atomic.Pointer[map[string]cluster.ExposedPath]
	transports []*http.Transport // by which services are called
	started    bool              // Run has started it; guarded by the lock of Networks
}

// syncExposedLocked brings the exposers to what the records want. Where a port is taken Run tries again: by an agent that is about to end, or by a task.
func (n *Networks) syncExposedLocked() {
	want := map[exposedPort]map[string]cluster.ExposedPath{}
	for id, r := range n.records {
		for _, e := range r.Exposed {
			at := exposedPort{id, e.Port}
			if want[at] == nil {
				want[at] = map[string]cluster.ExposedPath{}
			}
			want[at][e.Path] = e
		}
	}
	maps.DeleteFunc(n.exposeWarned, func(at exposedPort, _ bool) bool { return want[at] == nil })
	for at, e := range n.exposeServers {
		if _, ok := want[at]; !ok {
			e.close()
			delete(n.exposeServers, at)
		}
	}
	for at, paths := range want {
		if e := n.exposeServers[at]; e != nil {
			e.paths.Store(&paths)
			continue
		}
		if n.stopped {
			continue
		}
		e, err := newExposeServer(n.statePath(at.Alloc.String()), at.Port, paths)
		if err != nil {
			if !n.exposeWarned[at] {
				n.config.Log.Warn("a service's exposed paths are not reachable on their port yet", "alloc", at.Alloc, "err", err)
				n.exposeWarned[at] = true
			}
			n.listenPending = true
			continue
		}
		delete(n.exposeWarned, at)
		n.exposeServers[at] = e
	}
}

// maxExposedConns is how many connections may ask for exposed paths at a time; more wait.
const maxExposedConns = 256

func newExposeServer(namespace string, port uint16, paths map[string]cluster.ExposedPath) (*exposeServer, error) {
	e := &exposeServer{}
	e.paths.Store(&paths)
	err := Inside(namespace, func() (err error) {
		e.listener, err = net.Listen("tcp", fmt.Sprintf(":%d", port))
		return err
	})
	if err != nil {
		return nil, err
	}
	e.listener = netutil.LimitListener(e.listener, maxExposedConns)
	const timeout = 10 * time.Second // for the head of a question
	e.server = &http.Server{Handler: e.handler(namespace), ReadHeaderTimeout: timeout, IdleTimeout: time.Minute, Protocols: httpProtocols(true, true)}
	return e, nil
}

func httpProtocols(http1, http2 bool) *http.Protocols {
	p := new(http.Protocols)
	p.SetHTTP1(http1)
	p.SetUnencryptedHTTP2(http2)
	return p
}

// handler passes on what is asked of the paths. The service is called inside, as it may listen at loopback alone.
func (e *exposeServer) handler(namespace string) http.Handler {
	dial := func(ctx context.Context, protocol, address string) (c net.Conn, err error) {
		opErr := Inside(namespace, func() error {
			c, err = (&net.Dialer{}).DialContext(ctx, protocol, address)
			return nil
		})
		return c, errors.Join(opErr, err)
	}
	const idle = 30 * time.Second
	plain := &http.Transport{DialContext: dial, IdleConnTimeout: idle}
	http2 := &http.Transport{DialContext: dial, IdleConnTimeout: idle, Protocols: httpProtocols(false, true)}
	e.transports = []*http.Transport{plain, http2}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		path, ok := (*e.paths.Load())[r.URL.Path]
		if !ok {
			http.NotFound(w, r)
			return
		}
		to := &url.URL{Scheme: "http", Host: net.JoinHostPort("127.0.0.1", strconv.Itoa(int(path.To)))}
		p := &httputil.ReverseProxy{Transport: plain, Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(to)
			r.SetXForwarded()
			r.Out.Host = r.In.Host
		}}
		if path.HTTP2 {
			p.Transport = http2
		}
		p.ServeHTTP(w, r)
	})
}

func (e *exposeServer) serve() { _ = e.server.Serve(e.listener) }

// close ends it, with what is open.
func (e *exposeServer) close() {
	e.listener.Close()
	e.server.Close()
	for _, t := range e.transports {
		t.CloseIdleConnections()
	}
}
