// This file implements the client side of joining a cluster with a join token.

package link

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/pki"
)

// The paths of protocol join/1, both POST. The caller proves possession of its key with the
// certificate in the TLS handshake.
const (
	PathJoin  = "/join"  // JoinRequest to [JoinResponse]; only the certificate's key matters
	PathRenew = "/renew" // no body to [RenewResponse]; the certificate is the node's, and may be expired
)

const (
	joinTimeout          = 20 * time.Second // for one request to one server, which may wait for a leader
	maxJoinResponseBytes = 256 << 10
	// clockTolerance is the clock skew that is accepted without a warning.
	clockTolerance = time.Minute
)

// joinBackoff is the delay between rounds over all servers.
var joinBackoff = timeutil.Backoff{Min: 500 * time.Millisecond, Max: 5 * time.Second}

// JoinRequest is a node's request to join the cluster.
type JoinRequest struct {
	Node   cluster.ID
	Name   string
	Role   pki.Role
	Token  string // Token.Name
	Secret []byte // the token's secret
}

// JoinResponse is the response that makes the node a member.
type JoinResponse struct {
	Certificate string // the node certificate, PEM
	Authority   string // the CA certificate, PEM
	Servers     []ServerAddress
	Keyring     cluster.Keyring
	Time        int64 // the server's clock, in Unix nanoseconds
}

// RenewResponse is the response with a node's new certificate.
type RenewResponse struct {
	Certificate string // PEM
	Time        int64  // the server's clock, in Unix nanoseconds
}

// DialFunc connects to an address.
type DialFunc func(ctx context.Context, network, address string) (net.Conn, error)

// JoinConfig configures Join.
type JoinConfig struct {
	Token  Token
	Node   cluster.ID
	Name   string
	Role   pki.Role
	Dir    string   // directory for the identity
	Dial   DialFunc // nil uses the host's network
	Logger *slog.Logger
}

// errWrongCluster means that the responding server belongs to another cluster.
var errWrongCluster = errors.New("that server belongs to a different cluster")

// Join makes this node a member of the token's cluster, and writes its identity, keyring and server
// list to the directory. It retries all servers until one accepts or rejects the node, or ctx is
// done. It is safe to call again after a failure: the node's key is kept, and the servers recognize
// the node by it.
func Join(ctx context.Context, c JoinConfig) (*Identity, error) {
	if c.Dial == nil {
		c.Dial = (&net.Dialer{Timeout: dialTimeout}).DialContext
	}
	if c.Role == pki.RoleServer && c.Token.Role == pki.RoleClient {
		return nil, cluster.Errorf(cluster.CodeInvalid, "join cluster: the token is for a client, but this node is configured as a server: "+
			"use one from `cluster join-token server`, or disable the server with `server { enabled = false }`")
	}
	if c.Role != c.Token.Role {
		return nil, cluster.Errorf(cluster.CodeInvalid, "join cluster: the token is for a server, but this node is configured as a client: use one from `cluster join-token client`")
	}
	key, err := c.loadOrCreateKey()
	if err != nil {
		return nil, fmt.Errorf("join cluster: %w", err)
	}
	selfSigned, err := pki.SelfSigned(key)
	if err != nil {
		return nil, fmt.Errorf("join cluster: %w", err)
	}
	request := JoinRequest{Node: c.Node, Name: c.Name, Role: c.Role, Token: c.Token.Name(), Secret: c.Token.Secret[:]}
	var response JoinResponse
	start := time.Now()
	client := joinClient{dial: c.Dial, fingerprint: c.Token.Authority, clientCert: &selfSigned}
	err = c.tryServers(ctx, func(address string) error {
		start = time.Now()
		return client.post(ctx, address, PathJoin, request, &response)
	})
	if err != nil {
		return nil, err
	}
	if warning := ClockSkewWarning(time.Unix(0, response.Time), start, time.Now()); warning != "" {
		c.Logger.Warn("joined the cluster, but " + warning)
	}
	return c.saveIdentity(response, key, selfSigned.Leaf)
}

// tryServers tries the token's servers in turn until one gives a definite response.
func (c *JoinConfig) tryServers(ctx context.Context, attempt func(address string) error) error {
	delay, warned := joinBackoff.Min, false
	for {
		var failures []string
		var last error
		foreign := 0
		for _, address := range c.Token.Addresses {
			last = attempt(address)
			switch {
			case last == nil:
				return nil
			case errors.Is(last, errWrongCluster):
				foreign++
			case cluster.CodeOf(last) != cluster.CodeUnavailable:
				return fmt.Errorf("join cluster: %w", last)
			}
			failures = append(failures, fmt.Sprintf("%s: %v", address, last))
		}
		all := strings.Join(failures, "; ")
		if foreign == len(c.Token.Addresses) {
			return cluster.Errorf(cluster.CodeRejected, "join cluster: %s: the token's cluster is no longer at that address, or was replaced by another: "+
				"create a new token on the current cluster", all)
		}
		if !warned {
			warned = true
			c.Logger.Warn("none of the token's servers has accepted this node yet, retrying", "err", all)
		}
		timeutil.Sleep(ctx, delay)
		if ctx.Err() != nil {
			return cluster.Errorf(cluster.CodeUnavailable, "join cluster: none of the token's servers responded: %s: check that one of them is running and that its port is reachable from this host", all)
		}
		delay = joinBackoff.Next(delay)
	}
}

// loadOrCreateKey returns the node's key, which is saved so that a retried join uses the same one.
func (c *JoinConfig) loadOrCreateKey() ([]byte, error) {
	path := filepath.Join(c.Dir, nodeKeyFile)
	key, err := os.ReadFile(path)
	if err == nil {
		if _, err = pki.SelfSigned(key); err == nil {
			return key, nil
		}
	} else if !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read node key: %w", err)
	}
	key, _, err = pki.NewKey()
	if err != nil {
		return nil, err
	}
	if err := os.MkdirAll(c.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("write node key: %w", err)
	}
	if err := WriteFile(path, key); err != nil {
		return nil, fmt.Errorf("write node key: %w", err)
	}
	return key, nil
}

// saveIdentity verifies a server's response and writes it to disk. The certificate is written last,
// because it marks the identity as complete.
func (c *JoinConfig) saveIdentity(response JoinResponse, key []byte, selfSigned *x509.Certificate) (*Identity, error) {
	authority, err := pki.ParseCertificate([]byte(response.Authority))
	if err != nil || pki.Fingerprint(authority) != c.Token.Authority || authority.CheckSignatureFrom(authority) != nil {
		return nil, fmt.Errorf("join cluster: the server's CA does not match the token")
	}
	leaf, err := pki.ParseCertificate([]byte(response.Certificate))
	if err != nil {
		return nil, fmt.Errorf("join cluster: %w", err)
	}
	id, role, ok := pki.Identity(leaf)
	if !ok || id != c.Node || role != c.Role || leaf.CheckSignatureFrom(authority) != nil || !bytes.Equal(leaf.RawSubjectPublicKeyInfo, selfSigned.RawSubjectPublicKeyInfo) {
		return nil, fmt.Errorf("join cluster: the server sent a certificate that is not for this node")
	}
	if !response.Keyring.Valid() {
		return nil, fmt.Errorf("join cluster: the server sent no usable gossip keys")
	}
	if err := errors.Join(WriteKeyring(c.Dir, response.Keyring), WriteServers(c.Dir, response.Servers)); err != nil {
		return nil, fmt.Errorf("join cluster: %w", err)
	}
	if err := WriteIdentity(c.Dir, pki.PEM(authority), key, pki.PEM(leaf)); err != nil {
		return nil, fmt.Errorf("join cluster: %w", err)
	}
	return OpenIdentity(c.Dir)
}

// ClockSkewWarning returns a warning about the skew between this host's clock and a server's, or ""
// if it is negligible. The server reported its time between sentAt and receivedAt.
func ClockSkewWarning(server, sentAt, receivedAt time.Time) string {
	middle := sentAt.Add(receivedAt.Sub(sentAt) / 2).Round(0)
	behind := server.Sub(middle)
	if behind.Abs() <= clockTolerance {
		return ""
	}
	direction := "behind"
	if behind < 0 {
		direction = "ahead of"
	}
	return fmt.Sprintf("this host's clock is %s %s the servers': synchronize it (NTP), or certificate checks and log timestamps will be wrong", formatLongDuration(behind.Abs()), direction)
}

// formatLongDuration formats a long duration with two units.
func formatLongDuration(d time.Duration) string {
	const day = 24 * time.Hour
	count := func(n time.Duration, unit string) string {
		if n != 1 {
			unit += "s"
		}
		return fmt.Sprintf("%d %s", n, unit)
	}
	switch {
	case d >= 365*day:
		return count(d/(365*day), "year") + " and " + count(d%(365*day)/day, "day")
	case d >= day:
		return count(d/day, "day") + " and " + count(d%day/time.Hour, "hour")
	}
	return d.Round(time.Second).String()
}

// joinClient sends requests to servers over join/1.
type joinClient struct {
	dial        DialFunc
	fingerprint [sha256.Size]byte // of the CA
	clientCert  *tls.Certificate
}

// post sends a request to the server at the address. The error has CodeUnavailable if the server
// cannot decide now, and is errWrongCluster if it belongs to another cluster. Any other error is
// the server's own.
func (c *joinClient) post(ctx context.Context, address, path string, in, out any) error {
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	conn, err := c.connect(ctx, address)
	if err != nil {
		return err
	}
	defer conn.Close()
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	defer stop()
	response, err := sendRequest(ctx, conn, path, in)
	if err != nil {
		return cluster.Errorf(cluster.CodeUnavailable, "%w", err)
	}
	defer response.Body.Close()
	text, err := io.ReadAll(io.LimitReader(response.Body, maxJoinResponseBytes))
	if err != nil {
		return cluster.Errorf(cluster.CodeUnavailable, "read response: %w", err)
	}
	if response.StatusCode != http.StatusOK {
		code := cluster.Code(response.Header.Get(cluster.HeaderError))
		if code == cluster.CodeInternal {
			code = cluster.CodeUnavailable
		}
		return cluster.Errorf(code, "%.1000s", strings.TrimSpace(string(text)))
	}
	if err := json.Unmarshal(text, out); err != nil {
		return cluster.Errorf(cluster.CodeUnavailable, "read response: %w", err)
	}
	return nil
}

// sendRequest sends one request and reads the response headers.
func sendRequest(ctx context.Context, conn net.Conn, path string, in any) (*http.Response, error) {
	text, err := json.Marshal(in)
	if err != nil {
		return nil, err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "https://cluster"+path, bytes.NewReader(text))
	if err != nil {
		return nil, err
	}
	request.Close = true
	if err := request.Write(conn); err != nil {
		return nil, fmt.Errorf("send request: %w", err)
	}
	response, err := http.ReadResponse(bufio.NewReader(io.LimitReader(conn, 2*maxJoinResponseBytes)), request)
	if err != nil {
		return nil, fmt.Errorf("read response: %w", err)
	}
	return response, nil
}

// connect performs the TLS handshake with the server at the address. Its chain must lead to the CA
// with the fingerprint, and it must have the server role, because a client could otherwise collect
// token secrets. No secret is sent before that check, so none reaches another cluster at a reused
// address. Validity periods are ignored, because this host's clock may be years off.
func (c *joinClient) connect(ctx context.Context, address string) (net.Conn, error) {
	raw, err := c.dial(ctx, "tcp", address)
	if err != nil {
		return nil, cluster.Errorf(cluster.CodeUnavailable, "%w", err)
	}
	conn := tls.Client(raw, &tls.Config{
		MinVersion:           tls.VersionTLS13,
		NextProtos:           []string{ProtocolJoin},
		InsecureSkipVerify:   true, // VerifyConnection checks the chain
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return c.clientCert, nil },
		VerifyConnection:     c.verify,
	})
	limited, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	if err := conn.HandshakeContext(limited); err != nil {
		raw.Close()
		if errors.Is(err, errWrongCluster) {
			return nil, errWrongCluster
		}
		return nil, cluster.Errorf(cluster.CodeUnavailable, "TLS handshake: %w", err)
	}
	return conn, nil
}

func (c *joinClient) verify(state tls.ConnectionState) error {
	chain := state.PeerCertificates
	if state.NegotiatedProtocol != ProtocolJoin || len(chain) != 2 {
		return errors.New("the peer is not a cluster server")
	}
	leaf, authority := chain[0], chain[1]
	if pki.Fingerprint(authority) != c.fingerprint {
		return errWrongCluster
	}
	if authority.CheckSignatureFrom(authority) != nil || leaf.CheckSignatureFrom(authority) != nil {
		return errors.New("its certificate is forged")
	}
	if _, role, ok := pki.Identity(leaf); !ok || role != pki.RoleServer {
		return errors.New("that node is not a server: nodes can only join through servers")
	}
	return nil
}
