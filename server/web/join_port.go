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
	// maxJoinConns and maxJoinConnsPerHost bound the connections of strangers after their handshakes. What comes beyond
	// is closed at once; who wants to join tries again. Many nodes may stand behind one address.
	maxJoinConns, maxJoinConnsPerHost = 256, 32
	logInterval                       = time.Minute // between two lines of the log about refusals
)

// JoinPort answers strangers: nodes that want to join, and members whose certificate has expired.
type JoinPort struct {
	JoinPortConfig
	limiter   joinLimiter
	conns     *link.Crowd // who is connected
	rejected  atomic.Uint64
	admitted  atomic.Uint64
	rejectLog logLimiter
}

// JoinPortConfig is what a JoinPort is made of.
type JoinPortConfig struct {
	Listener net.Listener // link.Port.Join
	Identity *link.Identity
	API      http.Handler // NewHandler's: it finds the leader
	Logger   *slog.Logger
}

// NewJoinPort makes a port that answers nothing before Run.
func NewJoinPort(c JoinPortConfig) *JoinPort {
	return &JoinPort{JoinPortConfig: c, conns: link.NewCrowd(maxJoinConns, maxJoinConnsPerHost)}
}

// Figures are for Config.Figures.
func (p *JoinPort) Figures() []figure.Figure {
	return []figure.Figure{
		{Name: "cluster_join_admitted_total", Help: "Certificates that this server issued to unauthenticated peers: nodes that joined or renewed an expired certificate.", Total: true, Value: float64(p.admitted.Load())},
		{Name: "cluster_join_refused_total", Help: "Requests from unauthenticated peers that this server rejected: invalid tokens, rate-limited and malformed requests.", Total: true, Value: float64(p.rejected.Load())},
	}
}

// Run answers until ctx ends, and returns when the last answer has ended.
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

// limitListener are the port's connections, as many as may be at once. They hide from http.Server that they are TLS: it would look
// for its own protocols in them.
type limitListener struct {
	net.Listener
	port *JoinPort
}

// Accept waits for the next connection for which there is room.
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

// limitedConn is a stranger's connection.
type limitedConn struct {
	net.Conn
	release func()
	once    sync.Once // calls leave
}

// Close ends the connection and makes room for another.
func (c *limitedConn) Close() error {
	defer c.once.Do(c.release)
	return c.Conn.Close()
}

type connKey struct{}

// peerCertificate is the certificate with which the caller shook hands; its key is the caller's, all else is what it says.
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

// internalContext is the context of a request that this process makes for the stranger: it came in at no address of people's.
func internalContext(r *http.Request) context.Context {
	return context.WithValue(r.Context(), http.LocalAddrContextKey, nil)
}

// decodeJoinRequest reads what a stranger sent. Unknown fields are for newer versions.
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

// renew gives a member a certificate in place of one that may have expired: of it only who issued it counts, and that the
// caller has its key.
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

// serve has the leader answer what the stranger's request comes to.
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

// reject tells the caller why, counts it, and tells the operator, though not too often.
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

// logLimiter lets one line through in logInterval.
type logLimiter struct {
	mu         sync.Mutex // guards what follows
	last       time.Time
	suppressed int
}

// allow counts a line and reports whether it should be said, and how many were not since the last.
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

// responseRecorder is an answer within the process.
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
