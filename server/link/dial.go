// This file dials other nodes by ID over mutual TLS, and forwards HTTP requests to them.

package link

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/pki"
)

// ErrUnsent means that no part of a request was sent, so it can be retried even if it is a write.
var ErrUnsent = errors.New("nothing was sent")

const (
	dialTimeout         = 3 * time.Second
	idleConnTimeout     = 90 * time.Second
	maxIdleConnsPerNode = 8
	maxMessageBytes     = 64 << 10 // limits an error message or JSON response
	// maxIdleForwardingConns replaces maxIdleConnsPerNode on servers. A follower forwards the
	// concurrent requests of many nodes to the leader, and each new connection costs a handshake.
	maxIdleForwardingConns = 512
	// nodesPerTimeoutStep is the number of nodes for which the timeouts of handshakes and
	// heartbeats grow by their base value; see [Dialer.scaled].
	nodesPerTimeoutStep = 500
)

// Dialer connects to other nodes by ID. It is safe for concurrent use.
type Dialer struct {
	identity     *Identity
	address      func(cluster.ID) (string, bool)
	dial         func(ctx context.Context, network, address string) (net.Conn, error)
	relayServers func(cluster.ID) []cluster.ID
	clusterSize  func() int // may be nil
	extension    func() time.Duration
	reverse      reverseConns
	backoff      handshakeBackoff
	http         *http.Transport
}

// DialerConfig configures a Dialer.
type DialerConfig struct {
	Identity *Identity
	// Address returns the latest known address of the node's port 4647. It is called for each dial.
	Address func(cluster.ID) (hostPort string, known bool)
	// Through returns the servers that can relay to a node behind NAT, and nothing for other nodes.
	// nil means that there are no such nodes.
	Through func(cluster.ID) []cluster.ID
	// Dial opens a connection. nil uses the host's network.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
	// ClusterSize returns the approximate number of nodes. nil means a small cluster.
	ClusterSize func() int
	// Extension returns how much longer than usual this node needs because it is short of CPU. nil means 0.
	// Without that time, the node would give up each handshake and start another, and so stay short of CPU.
	Extension func() time.Duration
}

// NewDialer returns a Dialer. It opens no connections.
func NewDialer(c DialerConfig) *Dialer {
	d := &Dialer{identity: c.Identity, address: c.Address, dial: c.Dial, relayServers: c.Through, clusterSize: c.ClusterSize, extension: c.Extension}
	if d.extension == nil {
		d.extension = func() time.Duration { return 0 }
	}
	if d.dial == nil {
		d.dial = (&net.Dialer{Timeout: dialTimeout, KeepAliveConfig: keepAlive, Control: setUserTimeout}).DialContext
	}
	d.http = d.Transport()
	if c.Identity != nil && c.Identity.Role() == pki.RoleServer {
		d.http.MaxIdleConnsPerHost = maxIdleForwardingConns
	}
	return d
}

// Address returns the latest known address of the node's port 4647.
func (d *Dialer) Address(id cluster.ID) (hostPort string, known bool) { return d.address(id) }

// scaled returns a timeout in proportion to the size of the cluster. Each attempt that times out is
// followed by a new handshake. If thousands of nodes gave up sooner than a server can serve them all,
// their handshakes would keep it overloaded indefinitely.
func (d *Dialer) scaled(timeout time.Duration) time.Duration {
	return timeout * time.Duration(max(1, d.size()/nodesPerTimeoutStep))
}

// size returns the approximate number of nodes, or 0 if it is unknown.
func (d *Dialer) size() int {
	if d.clusterSize == nil {
		return 0
	}
	return d.clusterSize()
}

// keepAlive detects a peer that vanished from an idle connection. Two probes fit into the TCP user
// timeout, because one may be lost.
var keepAlive = net.KeepAliveConfig{Enable: true, Idle: 3 * time.Second, Interval: time.Second, Count: 3}

// DialNode connects to the node's port 4647 and verifies the node's identity. A node behind NAT is
// reached through one of its reverse connections, to this node or to a server. A TLS handshake can
// outlast the deadline of ctx by [DialerConfig.Extension].
func (d *Dialer) DialNode(ctx context.Context, id cluster.ID, protocol string) (net.Conn, error) {
	conn, err := d.dialNode(ctx, id, protocol)
	if err != nil {
		return nil, cluster.Errorf(cluster.CodeUnavailable, "reach node %s: %w", id, err)
	}
	if peer, role := conn.Peer(); peer != id {
		defer conn.Close()
		return nil, cluster.Errorf(cluster.CodeUnavailable, "reach node %s at %s: that address belongs to node %s", id, conn.RemoteAddr(), peer)
	} else if protocol == ProtocolRaft && role != pki.RoleServer {
		defer conn.Close()
		return nil, cluster.Errorf(cluster.CodeUnavailable, "reach server %s at %s: that node is not a server", id, conn.RemoteAddr())
	}
	return conn, nil
}

func (d *Dialer) dialNode(ctx context.Context, id cluster.ID, protocol string) (Conn, error) {
	var servers []cluster.ID
	if d.relayServers != nil {
		servers = d.relayServers(id)
	}
	if len(servers) == 0 && !d.reverse.serves(id) {
		return d.dialDirect(ctx, id, protocol)
	}
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	type outcome struct {
		conn Conn
		err  error
	}
	outcomes := make(chan outcome, 2) // it may be in the same LAN, and reachable directly
	for _, try := range []func() (Conn, error){
		func() (Conn, error) {
			conn, err := d.dialDirect(ctx, id, protocol)
			if err == nil {
				if peer, _ := conn.Peer(); peer != id { // another node has that address in this network
					conn.Close()
					err = fmt.Errorf("that address belongs to node %s", peer)
				}
			}
			return conn, err
		},
		func() (Conn, error) { return d.dialReverse(ctx, id, protocol, servers) },
	} {
		go func() {
			conn, err := try()
			outcomes <- outcome{conn, err}
		}()
	}
	first := <-outcomes
	if first.err != nil {
		second := <-outcomes
		if second.err != nil {
			return Conn{}, errors.Join(first.err, second.err)
		}
		return second.conn, nil
	}
	go func() {
		if late := <-outcomes; late.err == nil {
			late.conn.Close()
		}
	}()
	return first.conn, nil
}

func (d *Dialer) dialDirect(ctx context.Context, id cluster.ID, protocol string) (Conn, error) {
	address, known := d.address(id)
	if !known {
		return Conn{}, errors.New("its address is unknown")
	}
	if protocol != ProtocolRaft && ctx.Value(failureProbe{}) == nil && d.backoff.holds(id, time.Now()) {
		return Conn{}, errOverloaded
	}
	return d.connect(ctx, address, protocol, func(err error) { d.backoff.record(id, err, d.size(), time.Now()) })
}

// Conn is a connection to a node of this cluster.
type Conn struct{ *tls.Conn }

// Peer returns the ID and role of the node at the other end.
func (c Conn) Peer() (cluster.ID, pki.Role) {
	id, role, _ := pki.Identity(c.ConnectionState().PeerCertificates[0]) // pki.TLS has verified that there is one
	return id, role
}

// DialAddress connects to whichever node of this cluster listens at the address.
func (d *Dialer) DialAddress(ctx context.Context, address, protocol string) (Conn, error) {
	return d.connect(ctx, address, protocol, func(error) {})
}

// connect dials the address, and passes the result of the handshake to report if it gets that far.
func (d *Dialer) connect(ctx context.Context, address, protocol string, report func(error)) (Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, d.scaled(dialTimeout))
	defer cancel()
	raw, err := d.dial(ctx, "tcp", address)
	if err != nil {
		return Conn{}, err
	}
	if ctx.Value(failureProbe{}) == nil {
		ctx, cancel = withLaterDeadline(ctx, d.extension())
		defer cancel()
	}
	conn, err := d.handshake(ctx, raw, protocol)
	report(err)
	return conn, err
}

// handshake performs the TLS handshake, which verifies that the peer belongs to this cluster. It
// closes the connection on failure.
func (d *Dialer) handshake(ctx context.Context, raw net.Conn, protocol string) (Conn, error) {
	conn := tls.Client(raw, d.identity.TLS(protocol))
	if err := conn.HandshakeContext(ctx); err != nil {
		raw.Close()
		return Conn{}, err
	}
	return Conn{conn}, nil
}

// Transport returns an http.RoundTripper with its own connection pool, for URLs of the form
// https://<node ID>/….
func (d *Dialer) Transport() *http.Transport {
	return &http.Transport{
		DialTLSContext: func(ctx context.Context, _, address string) (net.Conn, error) {
			host, _, err := net.SplitHostPort(address)
			if err != nil {
				return nil, err
			}
			id, err := cluster.ParseID(host)
			if err != nil {
				return nil, err
			}
			conn, err := d.DialNode(ctx, id, ProtocolHTTP1)
			if err != nil {
				return nil, fmt.Errorf("%w (%w)", err, ErrUnsent)
			}
			return newTimeoutConn(conn), nil
		},
		MaxIdleConnsPerHost: maxIdleConnsPerNode,
		IdleConnTimeout:     idleConnTimeout,
		DisableCompression:  true,
	}
}

// Close closes idle connections.
func (d *Dialer) Close() { d.http.CloseIdleConnections() }

// URL returns the base URL of a node, for use with Transport.
func URL(id cluster.ID) string { return "https://" + id.String() }

// Forward proxies the request to the node's API and streams the response. If it returns an error,
// nothing was written to w, and the node was unavailable or did not respond. If the error is
// ErrUnsent, nothing was sent either. It panics with http.ErrAbortHandler if the response is cut
// off, so that a partial response does not look complete.
func (d *Dialer) Forward(id cluster.ID, w http.ResponseWriter, r *http.Request) error {
	out := r.Clone(r.Context())
	out.URL.Scheme, out.URL.Host, out.Host, out.RequestURI = "https", id.String(), id.String(), ""
	for _, name := range []string{"Connection", "Keep-Alive", "Te", "Trailer", "Transfer-Encoding", "Upgrade"} {
		out.Header.Del(name)
	}
	if r.Header.Get("Upgrade") != "" {
		out.Header["Connection"], out.Header["Upgrade"] = []string{"Upgrade"}, r.Header["Upgrade"]
	}
	response, err := d.http.RoundTrip(out)
	if err != nil {
		return cluster.Errorf(cluster.CodeUnavailable, "request to node %s: %w", id, err)
	}
	defer response.Body.Close()
	if response.Header.Get(cluster.HeaderError) == string(cluster.CodeUnavailable) {
		text, err := io.ReadAll(io.LimitReader(response.Body, maxMessageBytes))
		if err != nil {
			return cluster.Errorf(cluster.CodeUnavailable, "request to node %s: %w", id, err)
		}
		if response.StatusCode == http.StatusNotImplemented {
			return cluster.NeedsUpgrade("%s", text)
		}
		return cluster.Errorf(cluster.CodeUnavailable, "%s", text)
	}
	if code := cluster.Code(response.Header.Get(cluster.HeaderError)); response.StatusCode == http.StatusInternalServerError {
		response.StatusCode = code.Status() // agents up to 0.2.0 send refusals with status 500
	}
	maps.Copy(w.Header(), response.Header)
	if response.StatusCode == http.StatusSwitchingProtocols {
		return proxyUpgrade(r.Context(), w, response)
	}
	w.WriteHeader(response.StatusCode)
	if err := copyAndFlush(w, response.Body); err != nil {
		panic(http.ErrAbortHandler)
	}
	return nil
}

// proxyUpgrade copies data between the caller and the node after a protocol upgrade, until either
// side closes or ctx is done.
func proxyUpgrade(ctx context.Context, w http.ResponseWriter, response *http.Response) error {
	upstream, ok := response.Body.(io.ReadWriteCloser)
	if !ok {
		return cluster.Errorf(cluster.CodeInternal, "upgrade to protocol %q: the connection to the node does not support it", response.Header.Get("Upgrade"))
	}
	downstream, buffered, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return cluster.Errorf(cluster.CodeInternal, "upgrade to protocol %q: %w", response.Header.Get("Upgrade"), err)
	}
	closeBoth := func() {
		downstream.Close()
		upstream.Close()
	}
	defer closeBoth()
	defer context.AfterFunc(ctx, closeBoth)()
	head := http.Response{StatusCode: response.StatusCode, ProtoMajor: 1, ProtoMinor: 1, Header: w.Header()}
	if err := errors.Join(head.Write(buffered), buffered.Flush()); err != nil {
		return nil // the caller has disconnected
	}
	done := make(chan struct{}, 2)
	go func() {
		io.Copy(upstream, buffered) // the reader may hold buffered data
		done <- struct{}{}
	}()
	go func() {
		io.Copy(downstream, upstream)
		done <- struct{}{}
	}()
	<-done
	closeBoth()
	<-done
	return nil
}

// GetJSON sends a GET request for the path to the node, and decodes the JSON response into value.
func (d *Dialer) GetJSON(ctx context.Context, id cluster.ID, path string, value any) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, URL(id)+path, nil)
	if err != nil {
		return fmt.Errorf("query node %s: %w", id, err)
	}
	response, err := d.http.RoundTrip(request)
	if err != nil {
		return fmt.Errorf("query node %s: %w", id, err)
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("query node %s: it returned %s", id, response.Status)
	}
	if err := json.NewDecoder(io.LimitReader(response.Body, maxMessageBytes)).Decode(value); err != nil {
		return fmt.Errorf("query node %s: %w", id, err)
	}
	return nil
}

// copyAndFlush copies a response and flushes after each read, because users follow streams live.
func copyAndFlush(w http.ResponseWriter, from io.Reader) error {
	control := http.NewResponseController(w)
	buffer := make([]byte, 32<<10)
	for {
		n, err := from.Read(buffer)
		if n > 0 {
			if _, err := w.Write(buffer[:n]); err != nil {
				return fmt.Errorf("forward response: %w", err)
			}
			if err := control.Flush(); err != nil {
				return fmt.Errorf("forward response: %w", err)
			}
		}
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
	}
}
