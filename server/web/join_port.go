// This file implements the port on which nodes join and renew expired certificates.

package web

import (
	"bytes"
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
)

const (
	maxJoinRequest      = 16 << 10 // bytes of a body
	joinReadTimeout     = 5 * time.Second
	joinWriteTimeout    = 15 * time.Second
	joinShutdownTimeout = time.Second
	// maxJoinConns and maxJoinConnsPerHost limit unauthenticated connections after the TLS
	// handshake. Excess connections are closed immediately, and joining nodes retry. Many nodes may
	// share one address behind NAT.
	maxJoinConns, maxJoinConnsPerHost = 256, 32
	logInterval                       = time.Minute // between log lines about rejected requests
)

// JoinPort serves unauthenticated peers: nodes that want to join, and members whose certificate has
// expired.
type JoinPort struct {
	JoinPortConfig
	limiter   joinLimiter
	conns     *link.Crowd // open connections
	rejected  atomic.Uint64
	admitted  atomic.Uint64
	rejectLog logLimiter
}

// JoinPortConfig configures a JoinPort.
type JoinPortConfig struct {
	Listener net.Listener // link.Port.Join
	Identity *link.Identity
	API      http.Handler // from NewHandler; forwards to the leader
	Logger   *slog.Logger
}

// NewJoinPort returns a JoinPort. It accepts connections once Run is called.
func NewJoinPort(c JoinPortConfig) *JoinPort {
	return &JoinPort{JoinPortConfig: c, conns: link.NewCrowd(maxJoinConns, maxJoinConnsPerHost)}
}

// Figures returns the port's metrics, for Config.Figures.
func (p *JoinPort) Figures() []figure.Figure {
	return []figure.Figure{
		{Name: "cluster_join_admitted_total", Help: "Certificates that this server issued to unauthenticated peers: nodes that joined or renewed an expired certificate.", Total: true, Value: float64(p.admitted.Load())},
		{Name: "cluster_join_refused_total", Help: "Requests from unauthenticated peers that this server rejected: invalid tokens, rate-limited and malformed requests.", Total: true, Value: float64(p.rejected.Load())},
	}
}

// Run serves requests until ctx is canceled, and returns when the last one has finished.
func (p *JoinPort) Run(ctx context.Context) error {
	mux := http.NewServeMux()
	mux.HandleFunc("POST "+link.PathJoin, p.join)
	mux.HandleFunc("POST "+link.PathRenew, p.renew)
	server := &http.Server{
		Handler: mux, ReadTimeout: joinReadTimeout, WriteTimeout: joinWriteTimeout, MaxHeaderBytes: 4 << 10,
		ErrorLog:    slog.NewLogLogger(p.Logger.Handler(), slog.LevelDebug),
		BaseContext: baseContext(ctx),
		ConnContext: func(ctx context.Context, conn net.Conn) context.Context {
			return context.WithValue(ctx, connKey{}, conn)
		},
	}
	server.SetKeepAlivesEnabled(false)
	served := make(chan error, 1)
	go func() { served <- server.Serve(limitListener{p.Listener, p}) }()
	select {
	case <-ctx.Done():
	case err := <-served:
		if ctx.Err() == nil && !errors.Is(err, net.ErrClosed) {
			return fmt.Errorf("serve join requests: %w", err)
		}
		served <- err
	}
	limited, cancel := context.WithTimeout(context.WithoutCancel(ctx), joinShutdownTimeout)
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
	port *JoinPort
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
		l.port.Logger.Debug("connection refused: too many join connections", "peer", host.String())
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

func (p *JoinPort) join(w http.ResponseWriter, r *http.Request) {
	p.serve(w, r, func(certificate *x509.Certificate) (*http.Request, error) {
		requested, err := decodeJoinRequest(http.MaxBytesReader(w, r.Body, maxJoinRequest))
		if err != nil {
			return nil, err
		}
		hash := sha256.Sum256(requested.Secret)
		text, err := json.Marshal(server.Admission{Node: requested.Node, Name: requested.Name, Role: requested.Role, Token: requested.Token, Hash: hash[:], Key: certificate.RawSubjectPublicKeyInfo})
		if err != nil {
			return nil, err
		}
		return http.NewRequestWithContext(asServer(internalContext(r), p.Identity.ID()), http.MethodPut, api.NodeAdmit.Path, bytes.NewReader(text))
	})
}

// internalContext returns the context for an in-process request on behalf of the peer. It has no
// local address, so the loopback checks do not apply.
func internalContext(r *http.Request) context.Context {
	return context.WithValue(r.Context(), http.LocalAddrContextKey, nil)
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
func (p *JoinPort) renew(w http.ResponseWriter, r *http.Request) {
	p.serve(w, r, func(certificate *x509.Certificate) (*http.Request, error) {
		node, _, ok := pki.Identity(certificate)
		if !ok || certificate.CheckSignatureFrom(p.Identity.Authority()) != nil {
			return nil, cluster.Errorf(cluster.CodeForbidden, "the caller's certificate was not issued by this cluster")
		}
		text, err := json.Marshal(api.SelfRenewRequest{Key: certificate.RawSubjectPublicKeyInfo, Certificate: certificate.Raw})
		if err != nil {
			return nil, err
		}
		return http.NewRequestWithContext(AsNode(internalContext(r), node), http.MethodPut, api.SelfRenew.URL(node.String()), bytes.NewReader(text))
	})
}

// serve applies the rate limit, translates the peer's request to an API request, and returns the
// leader's response.
func (p *JoinPort) serve(w http.ResponseWriter, r *http.Request, translate func(*x509.Certificate) (*http.Request, error)) {
	from, _ := netip.ParseAddrPort(r.RemoteAddr)
	host := hostKey(from.Addr())
	if wait := p.limiter.reserve(host, time.Now()); wait > 0 {
		p.reject(w, host, cluster.Errorf(cluster.CodeUnavailable, "too many join requests from %s: retry in %s", host, wait.Round(time.Millisecond)))
		return
	}
	certificate, err := peerCertificate(r)
	if err != nil {
		p.reject(w, host, err)
		return
	}
	inner, err := translate(certificate)
	if err != nil {
		p.reject(w, host, err)
		return
	}
	out := newRecorder()
	p.API.ServeHTTP(out, inner)
	if out.status != http.StatusOK {
		code := cluster.Code(out.header.Get(cluster.HeaderError))
		if code == cluster.CodeForbidden {
			p.limiter.recordFailure(host, time.Now())
		}
		p.reject(w, host, cluster.Errorf(code, "%s", out.body.String()))
		return
	}
	p.limiter.recordSuccess(host)
	p.admitted.Add(1)
	w.Header().Set("Content-Type", "application/json")
	w.Write(out.body.Bytes())
}

// reject sends the error to the caller, counts it, and logs it at a limited rate.
func (p *JoinPort) reject(w http.ResponseWriter, host netip.Addr, err error) {
	p.rejected.Add(1)
	if suppressed, shouldLog := p.rejectLog.allow(time.Now()); shouldLog {
		p.Logger.Warn("rejected a join or certificate renewal request", "peer", host.String(), "err", err, "dropped", suppressed)
	}
	code := cluster.CodeOf(err)
	if code != cluster.CodeInternal {
		w.Header().Set(cluster.HeaderError, string(code))
	}
	w.WriteHeader(code.Status())
	io.WriteString(w, err.Error())
}

// logLimiter allows one log line per logInterval.
type logLimiter struct {
	mu         sync.Mutex // guards what follows
	last       time.Time
	suppressed int
}

// allow reports whether a line should be logged, and if so how many were suppressed since the last
// one.
func (l *logLimiter) allow(now time.Time) (suppressed int, shouldLog bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.last.IsZero() && now.Sub(l.last) < logInterval {
		l.suppressed++
		return 0, false
	}
	suppressed, l.suppressed, l.last = l.suppressed, 0, now
	return suppressed, true
}

// responseRecorder buffers the response to an in-process request.
type responseRecorder struct {
	header http.Header
	status int
	body   bytes.Buffer
}

func newRecorder() *responseRecorder {
	return &responseRecorder{header: http.Header{}, status: http.StatusOK}
}

func (r *responseRecorder) Header() http.Header         { return r.header }
func (r *responseRecorder) WriteHeader(status int)      { r.status = status }
func (r *responseRecorder) Write(p []byte) (int, error) { return r.body.Write(p) }
func (r *responseRecorder) Flush()                      {}
