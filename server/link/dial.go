package link

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/pki"
)

// ErrUnsent says that of a request nothing was sent: it can be sent again, even if it writes.
var ErrUnsent = errors.New("nothing was sent")

const (
	dialTimeout         = 3 * time.Second
	idleConnTimeout     = 90 * time.Second
	maxIdleConnsPerNode = 8
	maxMessageBytes     = 64 << 10 // bytes of an error's text
)

// Dialer is the way to other nodes by their IDs. It may be used concurrently.
type Dialer struct {
	identity     *Identity
	address      func(cluster.ID) (string, bool)
	dial         func(ctx context.Context, network, address string) (net.Conn, error)
	relayServers func(cluster.ID) []cluster.ID
	reverse      reverseConns
	http         *http.Transport
}

// DialerConfig is what a Dialer is made of.
type DialerConfig struct {
	Identity *Identity
	// Address is where the node's port 4647 is, by the newest that is known; it is asked at each dial.
	Address func(cluster.ID) (hostPort string, known bool)
	// Through are the servers by which a node is reached to which nobody connects; none for others. nil: there are no such nodes.
	Through func(cluster.ID) []cluster.ID
	// Dial connects; nil is the machine's network.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
}

// NewDialer makes one; it does not connect.
func NewDialer(c DialerConfig) *Dialer {
	d := &Dialer{identity: c.Identity, address: c.Address, dial: c.Dial, relayServers: c.Through}
	if d.dial == nil {
		d.dial = (&net.Dialer{Timeout: dialTimeout, KeepAliveConfig: keepAlive, Control: setUserTimeout}).DialContext
	}
	d.http = d.Transport()
	return d
}

// Address is where the node's port 4647 is, by the newest that is known.
func (d *Dialer) Address(id cluster.ID) (hostPort string, known bool) { return d.address(id) }

// keepAlive finds out about a peer that vanished while nothing was being sent. Within the time that the kernel waits there are two questions, as one may be lost.
var keepAlive = net.KeepAliveConfig{Enable: true, Idle: 3 * time.Second, Interval: time.Second, Count: 3}

// DialNode connects to the node's port 4647 and makes sure that it is that node which answers. One to which nobody connects is reached by a connection of
// its own, here or at a server.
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
	if len(servers) == 0 && !d.reverse.hasIdle(id) {
		return d.dialDirect(ctx, id, protocol)
	}
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	type outcome struct {
		conn Conn
		err  error
	}
	outcomes := make(chan outcome, 2) // it may be in the same LAN, and then be reached at its address
	for _, try := range []func() (Conn, error){
		func() (Conn, error) {
			conn, err := d.dialDirect(ctx, id, protocol)
			if err == nil {
				if peer, _ := conn.Peer(); peer != id { // who has that address here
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
	return d.DialAddress(ctx, address, protocol)
}

// Conn is a connection to a node of this cluster.
type Conn struct{ *tls.Conn }

// Peer is the node at the other end.
func (c Conn) Peer() (cluster.ID, pki.Role) {
	id, role, _ := pki.Identity(c.ConnectionState().PeerCertificates[0]) // pki.TLS has verified that there is one
	return id, role
}

// DialAddress connects to whichever node of this cluster has its port 4647 at the address.
func (d *Dialer) DialAddress(ctx context.Context, address, protocol string) (Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	raw, err := d.dial(ctx, "tcp", address)
	if err != nil {
		return Conn{}, err
	}
	return d.handshake(ctx, raw, protocol)
}

// handshake makes sure that who is at the other end is of this cluster; if not, it closes the connection.
func (d *Dialer) handshake(ctx context.Context, raw net.Conn, protocol string) (Conn, error) {
	conn := tls.Client(raw, d.identity.TLS(protocol))
	if err := conn.HandshakeContext(ctx); err != nil {
		raw.Close()
		return Conn{}, err
	}
	return Conn{conn}, nil
}

// Transport is an http.RoundTripper with connections of its own, for URLs https://<node ID>/….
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

// Close ends connections that nobody uses.
func (d *Dialer) Close() { d.http.CloseIdleConnections() }

// URL is the beginning of a node's URLs for Transport.
func URL(id cluster.ID) string { return "https://" + id.String() }

// Carry sends the request to the node's API and copies the answer as it comes. If it returns an error, nothing was
// written to w, and the node answered that it cannot answer now, or not at all; with errors.Is(err, ErrUnsent) nothing was
// sent either. It panics with http.ErrAbortHandler when the answer is
// cut off in the middle, so that half an answer does not look like a whole one.
func (d *Dialer) Carry(id cluster.ID, w http.ResponseWriter, r *http.Request) error {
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
		return cluster.Errorf(cluster.CodeUnavailable, "%s", text)
	}
	for name, values := range response.Header {
		w.Header()[name] = values
	}
	if response.StatusCode == http.StatusSwitchingProtocols {
		return proxyUpgrade(r.Context(), w, response)
	}
	w.WriteHeader(response.StatusCode)
	if err := copyAndFlush(w, response.Body); err != nil {
		panic(http.ErrAbortHandler)
	}
	return nil
}

// proxyUpgrade connects who asked to the node that answered, in the protocol that they agreed on, until either has ended or ctx has.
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
		return nil // who asked has gone
	}
	done := make(chan struct{}, 2)
	go func() {
		io.Copy(upstream, buffered) // which may have read ahead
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

// Ask reads what the node has at the path, which is JSON, into value.
func (d *Dialer) Ask(ctx context.Context, id cluster.ID, path string, value any) error {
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

// copyAndFlush copies and passes on at once what has come: streams are read by people.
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
