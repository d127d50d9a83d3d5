// Package joinport serves the unauthenticated port on which nodes join the cluster and renew
// expired certificates. It limits connections and requests, and leaves the decision to the leader.
package joinport

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/figure"
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/pki"
	"github.com/cluster/cluster/server/web/internal/ratelimit"
)

const (
	maxJoinRequest  = 16 << 10 // bytes of a body
	readTimeout     = 5 * time.Second
	shutdownTimeout = time.Second
	// WriteTimeout limits the time to respond to a request.
	WriteTimeout = 15 * time.Second
	// MaxConnsPerHost and maxConns limit unauthenticated connections after the TLS handshake.
	// Excess connections are closed immediately, and joining nodes retry. Many nodes may share one
	// address behind NAT.
	MaxConnsPerHost, maxConns = 32, 256
)

// Backend passes the requests to the leader. Its methods return the leader's JSON response.
type Backend interface {
	// Admit requests a certificate for a new node.
	Admit(ctx context.Context, admission server.Admission) ([]byte, error)
	// Renew requests a new certificate for a member.
	Renew(ctx context.Context, node cluster.ID, request api.SelfRenewRequest) ([]byte, error)
}

// Config configures [Server.Run].
type Config struct {
	Listener net.Listener // returns TLS connections
	Identity *link.Identity
	Backend  Backend
	Logger   *slog.Logger
}

// Server serves join and renewal requests.
type Server struct {
	// Limiter limits the requests of each host.
	Limiter ratelimit.HostLimiter

	config    Config
	conns     *link.ConnLimiter // open connections
	rejected  atomic.Uint64
	admitted  atomic.Uint64
	rejectLog ratelimit.LogLimiter
}

// New returns a Server. Its metrics can be read before Run is called.
func New() *Server {
	return &Server{conns: link.NewConnLimiter(maxConns, MaxConnsPerHost)}
}

// Metrics returns the counts of admitted and rejected requests.
func (s *Server) Metrics() []figure.Sample {
	return []figure.Sample{
		{Name: "cluster_join_admitted_total", Help: "Certificates that this server issued to unauthenticated peers: nodes that joined or renewed an expired certificate.", Total: true, Value: float64(s.admitted.Load())},
		{Name: "cluster_join_refused_total", Help: "Requests from unauthenticated peers that this server rejected: invalid tokens, rate-limited and malformed requests.", Total: true, Value: float64(s.rejected.Load())},
	}
}

// Run serves requests until ctx is canceled, and returns when the last one has finished.
func (s *Server) Run(ctx context.Context, config Config) error {
	s.config = config
	mux := http.NewServeMux()
	mux.HandleFunc("POST "+link.PathJoin, s.join)
	mux.HandleFunc("POST "+link.PathRenew, s.renew)
	server := &http.Server{
		Handler: mux, ReadTimeout: readTimeout, WriteTimeout: WriteTimeout, MaxHeaderBytes: 4 << 10,
		ErrorLog:    slog.NewLogLogger(s.config.Logger.Handler(), slog.LevelDebug),
		BaseContext: func(net.Listener) context.Context { return ctx },
		ConnContext: func(ctx context.Context, conn net.Conn) context.Context {
			return context.WithValue(ctx, connKey{}, conn)
		},
	}
	server.SetKeepAlivesEnabled(false)
	served := make(chan error, 1)
	go func() { served <- server.Serve(limitListener{s.config.Listener, s}) }()
	select {
	case <-ctx.Done():
	case err := <-served:
		if ctx.Err() == nil && !errors.Is(err, net.ErrClosed) {
			return fmt.Errorf("serve join requests: %w", err)
		}
		served <- err
	}
	limited, cancel := context.WithTimeout(context.WithoutCancel(ctx), shutdownTimeout)
	defer cancel()
	if server.Shutdown(limited) != nil {
		server.Close()
	}
	<-served
	return nil
}

// limitListener limits the number of open connections. It also hides from http.Server that they use
// TLS, because the server would expect its own ALPN protocols.
type limitListener struct {
	net.Listener
	port *Server
}

// Accept returns the next connection that is within the limits.
func (l limitListener) Accept() (net.Conn, error) {
	for {
		conn, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		host := link.HostOf(conn.RemoteAddr())
		if l.port.conns.Enter(host) {
			return &limitedConn{Conn: conn, release: func() { l.port.conns.Leave(host) }}, nil
		}
		l.port.rejected.Add(1)
		l.port.config.Logger.Debug("connection refused: too many join connections", "peer", host.String())
		conn.Close()
	}
}

// limitedConn is a connection that counts against the limits.
type limitedConn struct {
	net.Conn
	release func()
	once    sync.Once // calls release
}

// Close closes the connection and frees its slot.
func (c *limitedConn) Close() error {
	defer c.once.Do(c.release)
	return c.Conn.Close()
}

type connKey struct{}

// peerCertificate returns the caller's TLS certificate. The handshake proves only that the caller
// has its key; all other fields are unverified.
func peerCertificate(r *http.Request) (*x509.Certificate, error) {
	if conn, ok := r.Context().Value(connKey{}).(*limitedConn); ok {
		if t, ok := conn.Conn.(*tls.Conn); ok {
			if chain := t.ConnectionState().PeerCertificates; len(chain) > 0 {
				return chain[0], nil
			}
		}
	}
	return nil, cluster.Errorf(cluster.CodeForbidden, "the caller presented no key")
}

func (s *Server) join(w http.ResponseWriter, r *http.Request) {
	s.serve(w, r, func(certificate *x509.Certificate) (backendCall, error) {
		requested, err := decodeJoinRequest(http.MaxBytesReader(w, r.Body, maxJoinRequest))
		if err != nil {
			return nil, err
		}
		hash := sha256.Sum256(requested.Secret)
		admission := server.Admission{Node: requested.Node, Name: requested.Name, Role: requested.Role, Token: requested.Token, Hash: hash[:], Key: certificate.RawSubjectPublicKeyInfo}
		return func() ([]byte, error) { return s.config.Backend.Admit(r.Context(), admission) }, nil
	})
}

// decodeJoinRequest decodes a join request. It ignores unknown fields, which newer versions may
// send.
func decodeJoinRequest(body io.Reader) (link.JoinRequest, error) {
	var requested link.JoinRequest
	text, err := io.ReadAll(body)
	if err == nil {
		err = json.Unmarshal(text, &requested)
	}
	if err != nil {
		return link.JoinRequest{}, cluster.Errorf(cluster.CodeInvalid, "join: malformed request")
	}
	return requested, nil
}

// renew replaces a member's certificate, which may have expired. It checks only the issuer, and
// that the caller has the key.
func (s *Server) renew(w http.ResponseWriter, r *http.Request) {
	s.serve(w, r, func(certificate *x509.Certificate) (backendCall, error) {
		node, _, ok := pki.Identity(certificate)
		if !ok || certificate.CheckSignatureFrom(s.config.Identity.Authority()) != nil {
			return nil, cluster.Errorf(cluster.CodeForbidden, "the caller's certificate was not issued by this cluster")
		}
		request := api.SelfRenewRequest{Key: certificate.RawSubjectPublicKeyInfo, Certificate: certificate.Raw}
		return func() ([]byte, error) { return s.config.Backend.Renew(r.Context(), node, request) }, nil
	})
}

// backendCall sends a translated request to the Backend.
type backendCall func() ([]byte, error)

// serve applies the rate limit, translates the peer's request to a backend call, and returns the
// leader's response.
func (s *Server) serve(w http.ResponseWriter, r *http.Request, translate func(*x509.Certificate) (backendCall, error)) {
	from, _ := netip.ParseAddrPort(r.RemoteAddr)
	host := ratelimit.HostKey(from.Addr())
	if wait := s.Limiter.Reserve(host, time.Now()); wait > 0 {
		s.reject(w, host, cluster.Errorf(cluster.CodeUnavailable, "too many join requests from %s: retry in %s", host, wait.Round(time.Millisecond)))
		return
	}
	certificate, err := peerCertificate(r)
	if err != nil {
		s.reject(w, host, err)
		return
	}
	call, err := translate(certificate)
	if err != nil {
		s.reject(w, host, err)
		return
	}
	response, err := call()
	if err != nil {
		if cluster.CodeOf(err) == cluster.CodeForbidden {
			s.Limiter.RecordFailure(host, time.Now())
		}
		s.reject(w, host, err)
		return
	}
	s.Limiter.RecordSuccess(host)
	s.admitted.Add(1)
	w.Header().Set("Content-Type", "application/json")
	w.Write(response)
}

// reject sends the error to the caller, counts it, and logs it at a limited rate.
func (s *Server) reject(w http.ResponseWriter, host netip.Addr, err error) {
	s.rejected.Add(1)
	if suppressed, shouldLog := s.rejectLog.Allow(time.Now()); shouldLog {
		s.config.Logger.Warn("rejected a join or certificate renewal request", "peer", host.String(), "err", err, "dropped", suppressed)
	}
	code := cluster.CodeOf(err)
	if code != cluster.CodeInternal {
		w.Header().Set(cluster.HeaderError, string(code))
	}
	w.WriteHeader(code.Status())
	io.WriteString(w, err.Error())
}
