// This file implements login tokens, with which users connect to the API.

package link

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/pki"
)

// Login holds everything that a user's host needs to access a cluster: the API addresses, the CA
// fingerprint that authenticates the servers, and the ACL token that authenticates the user.
type Login struct {
	Authority [sha256.Size]byte // pki.Fingerprint of the cluster's CA
	Addresses []string          // host:port of the servers' HTTPS API
	Secret    string            // secret of the ACL token, or "" if there is none yet
	Namespace string            // default namespace for commands; "" is the default namespace
	// CertFile and KeyFile name the client certificate for servers that require one, or are "".
	// They are local paths, and not part of Text.
	CertFile, KeyFile string
}

// loginCodec encodes login tokens. The body is the fingerprint, the addresses, the secret and,
// after a NUL, the optional namespace.
var loginCodec = tokenCodec{prefix: "clusterlogin1_", name: "login token", source: "`cluster access add NAME` on a server"}

// String returns the cluster's addresses, without the secret.
func (l Login) String() string { return "login to " + strings.Join(l.Addresses, ", ") }

// Text returns the login token, a single word that users can copy. It contains the secret.
func (l Login) Text() string {
	body := append(appendAddresses(l.Authority[:], l.Addresses), l.Secret...)
	if l.Namespace != "" {
		body = append(append(body, 0), l.Namespace...)
	}
	return loginCodec.encode(body)
}

// ParseLogin parses the output of Text, as leniently as ParseToken.
func ParseLogin(text string) (Login, error) {
	body, err := loginCodec.decode(text, sha256.Size+1)
	if err != nil {
		return Login{}, err
	}
	l := Login{Authority: [sha256.Size]byte(body)}
	addresses, rest, ok := cutAddresses(body[sha256.Size:])
	if !ok {
		return Login{}, loginCodec.corruptError()
	}
	l.Addresses = addresses
	l.Secret, l.Namespace, _ = strings.Cut(string(rest), "\x00")
	return l, nil
}

// FileContent returns the login in the format of the user's login file: Text, CertFile and KeyFile,
// each on its own line.
func (l Login) FileContent() string { return l.Text() + "\n" + l.CertFile + "\n" + l.KeyFile + "\n" }

// ParseLoginFile parses the output of [Login.FileContent].
func ParseLoginFile(text string) (Login, error) {
	text, files, _ := strings.Cut(text, "\n")
	l, err := ParseLogin(text)
	if err == nil {
		l.CertFile, l.KeyFile, _ = strings.Cut(strings.TrimSuffix(files, "\n"), "\n")
	}
	return l, err
}

// clientCertificate returns the user's certificate, for a server that requests one.
func (l Login) clientCertificate(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
	if l.CertFile == "" {
		return &tls.Certificate{}, nil
	}
	pair, err := tls.LoadX509KeyPair(l.CertFile, cmp.Or(l.KeyFile, l.CertFile))
	if err != nil {
		return nil, fmt.Errorf("read client certificate: %w", err)
	}
	return &pair, nil
}

// loginDialTimeout limits the connection and TLS handshake with one server, before the next is
// tried.
const loginDialTimeout = 3 * time.Second

// Transport returns a transport that sends requests to the first responding server, regardless of
// the host in the URL.
func (l Login) Transport() *http.Transport {
	var last atomic.Int64 // the last server that responded, which is tried first
	return &http.Transport{MaxIdleConnsPerHost: 8, IdleConnTimeout: 90 * time.Second,
		DialTLSContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			var failures []string
			foreign := 0
			for i := range l.Addresses {
				at := (int(last.Load()) + i) % len(l.Addresses)
				conn, err := l.dial(ctx, l.Addresses[at])
				if err == nil {
					last.Store(int64(at))
					return conn, nil
				}
				if ctx.Err() != nil {
					return nil, context.Cause(ctx)
				}
				if errors.Is(err, pki.ErrForeign) {
					foreign++
				}
				failures = append(failures, fmt.Sprintf("%s: %v", l.Addresses[at], err))
			}
			all := strings.Join(failures, "; ")
			if foreign == len(l.Addresses) {
				return nil, cluster.Errorf(cluster.CodeRejected, "reach the cluster: %s: the cluster was replaced or recreated: ask its administrator for a new login token", all)
			}
			return nil, cluster.Errorf(cluster.CodeUnavailable, "reach the cluster: none of the login token's servers responded: %s", all)
		}}
}

func (l Login) dial(ctx context.Context, address string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, loginDialTimeout)
	defer cancel()
	config := pki.APIClientTLS(l.Authority)
	config.GetClientCertificate = l.clientCertificate
	conn, err := (&tls.Dialer{Config: config}).DialContext(ctx, "tcp", address)
	if err != nil && ctx.Err() != nil {
		return nil, errors.New("no response")
	}
	if failed, ok := errors.AsType[*net.OpError](err); ok {
		return nil, failed.Err // without the address
	}
	return conn, err
}
