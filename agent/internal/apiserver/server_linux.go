// This file opens the API listeners and runs the HTTP servers.

package apiserver

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"time"

	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/agent/internal/ports"
	"github.com/cluster/cluster/internal/timeutil/hostclock"
	"github.com/cluster/cluster/server/web"
)

// Config configures a [Server].
type Config struct {
	Agent         *config.Agent
	Socket        string // path of the Unix socket
	Listen        ports.ListenFunc
	SupervisorPID int              // to recognize callers that run inside a task; 0 if there is no supervisor
	Clock         *hostclock.Clock // dates the API certificate
	Logger        *slog.Logger
}

// Server holds the listeners of the API. The caller runs Serve for each of them.
type Server struct {
	cfg           Config
	listeners     []net.Listener
	certs         *certSource // nil if HTTPS is disabled
	socketPending bool        // opening the Unix socket failed, but may succeed later
	holders       holderSearch
}

// Open listens on the configured HTTP addresses and on the Unix socket. A failure to open the
// socket is only logged; see [Server.SocketPending].
func Open(c Config) (*Server, error) {
	s := &Server{cfg: c}
	var tlsConfig *tls.Config
	if c.Agent.HTTPS() {
		s.certs, tlsConfig = newCertSource(c.Agent, c.Logger)
		s.certs.clock = c.Clock
	}
	for _, address := range c.Agent.HTTPAddresses() {
		listener, err := ports.ListenTCP(c.Listen, address, "HTTP", "http")
		if err != nil {
			s.Close()
			return nil, err
		}
		if tlsConfig != nil {
			listener = newAPIListener(listener, tlsConfig)
		}
		s.listeners = append(s.listeners, listener)
	}
	if listener, err := s.listenUnix(c.Socket); err != nil {
		c.Logger.Warn("cannot open the API's Unix socket", "err", err)
		s.socketPending = !errors.Is(err, errPathTooLong)
	} else {
		s.listeners = append(s.listeners, listener)
	}
	return s, nil
}

// Close closes the listeners of a server that will not run.
func (s *Server) Close() {
	for _, listener := range slices.Backward(s.listeners) {
		listener.Close()
	}
}

// Listeners returns the TCP listeners, followed by the Unix socket if it is open.
func (s *Server) Listeners() []net.Listener { return s.listeners }

// LocalURL returns the API's URL for local callers, preferably that of the Unix socket.
func (s *Server) LocalURL() string { return listenerURL(s.listeners[len(s.listeners)-1]) }

// LocalURLs returns the URLs of the Unix socket and of the listeners that accept loopback
// connections.
func (s *Server) LocalURLs() (urls []string) {
	for _, listener := range s.listeners {
		if ip := ipOf(listener.Addr()); !ip.IsValid() || ip.IsLoopback() || ip.IsUnspecified() {
			urls = append(urls, listenerURL(listener))
		}
	}
	return urls
}

// listenerURL returns the URL at which local callers reach a listener.
func listenerURL(listener net.Listener) string {
	if listener.Addr().Network() == "unix" {
		return "unix://" + listener.Addr().String()
	}
	if at, err := netip.ParseAddrPort(listener.Addr().String()); err == nil && at.Addr().IsUnspecified() {
		return fmt.Sprintf("http://127.0.0.1:%d", at.Port())
	}
	return "http://" + listener.Addr().String()
}

// Handler wraps api for users and tools. It adds the web UI and identifies the caller.
func (s *Server) Handler(api http.Handler) http.Handler {
	return web.WebSocketAuth(routeByOrigin(api, api, s.cfg.Logger))
}

// ShutdownTimeout is how long requests may take to finish after a stop before their connections are
// closed.
const ShutdownTimeout = time.Second

// Serve serves HTTP on any listener until ctx is done, and then shuts down gracefully.
func (s *Server) Serve(ctx context.Context, listener net.Listener, handler http.Handler) error {
	srv := web.HTTPServer(ctx, handler, s.cfg.Logger)
	srv.ConnContext = s.connContext
	served := make(chan error, 1)
	go func() { served <- srv.Serve(listener) }()
	select {
	case <-ctx.Done():
	case err := <-served:
		if ctx.Err() == nil { // otherwise the listener's owner closed it first
			srv.Close()
			return fmt.Errorf("serve on %s: %w", listener.Addr(), err)
		}
		served <- err
	}
	timeoutCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), ShutdownTimeout)
	defer cancel()
	if srv.Shutdown(timeoutCtx) != nil {
		srv.Close()
	}
	<-served
	return nil
}
