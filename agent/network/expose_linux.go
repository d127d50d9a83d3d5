// This file implements exposed paths: an HTTP proxy for selected paths of a service, such as
// /metrics.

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

// exposedPort is a port in an allocation's network that serves exposed paths.
type exposedPort struct {
	Alloc cluster.ID
	Port  uint16
}

// exposeServer serves the exposed paths of one port. All other paths return 404, because the rest
// of the service may be private.
type exposeServer struct {
	listener   net.Listener
	server     *http.Server
	paths      atomic.Pointer[map[string]cluster.ExposedPath]
	transports []*http.Transport // for requests to the services
	started    bool              // Run has started it; guarded by Networks.mu
}

// syncExposedLocked starts and stops expose servers to match the records. If a port is in use, by
// an exiting agent or by a task, Run retries.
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

// maxExposedConns limits concurrent connections to an exposed port. Further connections wait.
const maxExposedConns = 256

func newExposeServer(namespace string, port uint16, paths map[string]cluster.ExposedPath) (*exposeServer, error) {
	e := &exposeServer{}
	e.paths.Store(&paths)
	err := InNamespace(namespace, func() (err error) {
		e.listener, err = net.Listen("tcp", fmt.Sprintf(":%d", port))
		return err
	})
	if err != nil {
		return nil, err
	}
	e.listener = netutil.LimitListener(e.listener, maxExposedConns)
	const timeout = 10 * time.Second // for request headers
	e.server = &http.Server{Handler: e.handler(namespace), ReadHeaderTimeout: timeout, IdleTimeout: time.Minute, Protocols: httpProtocols(true, true)}
	return e, nil
}

func httpProtocols(http1, http2 bool) *http.Protocols {
	p := new(http.Protocols)
	p.SetHTTP1(http1)
	p.SetUnencryptedHTTP2(http2)
	return p
}

// handler proxies requests for the exposed paths. It dials from inside the namespace, because the
// service may listen only on loopback.
func (e *exposeServer) handler(namespace string) http.Handler {
	dial := func(ctx context.Context, protocol, address string) (c net.Conn, err error) {
		opErr := InNamespace(namespace, func() error {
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

// close stops the server and closes its connections.
func (e *exposeServer) close() {
	e.listener.Close()
	e.server.Close()
	for _, t := range e.transports {
		t.CloseIdleConnections()
	}
}
