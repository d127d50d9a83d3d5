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

// Login is all that a person's machine needs to use a cluster: where its API is, by what its servers are recognised, and the token by which
// they recognise the person.
type Login struct {
	Authority [sha256.Size]byte // pki.Fingerprint of the cluster's authority
	Addresses []string          // host:port of the API of servers, by HTTPS
	Secret    string            // of the token; "": none yet
	Namespace string            // that commands are about unless they choose one; "": the default
	// CertFile and KeyFile hold the certificate that is shown to servers that want one of their callers; "": there is none. They are of this
	// machine, and not in Text.
	CertFile, KeyFile string
}

// loginCodec is how logins are written. The body is the fingerprint, the addresses, the secret, and behind a NUL the namespace, if there is one.
var loginCodec = tokenCodec{prefix: "clusterlogin1_", name: "login token", source: "`cluster access add NAME` on a server"}

// String names the cluster's addresses and keeps the secret.
func (l Login) String() string { return "login to " + strings.Join(l.Addresses, ", ") }

// Text is the login as one word for people to carry. It holds the secret.
func (l Login) Text() string {
	body := append(appendAddresses(l.Authority[:], l.Addresses), l.Secret...)
	if l.Namespace != "" {
		body = append(append(body, 0), l.Namespace...)
	}
	return loginCodec.encode(body)
}

// ParseLogin reads what Text wrote, as ParseToken does.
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

// Kept is the login as a file of the user has it: Text, and the files of his certificate, each in a line.
func (l Login) Kept() string { return l.Text() + "\n" + l.CertFile + "\n" + l.KeyFile + "\n" }

// ParseKept reads what Kept wrote.
func ParseKept(text string) (Login, error) {
	text, files, _ := strings.Cut(text, "\n")
	l, err := ParseLogin(text)
	if err == nil {
		l.CertFile, l.KeyFile, _ = strings.Cut(strings.TrimSuffix(files, "\n"), "\n")
	}
	return l, err
}

// clientCertificate is the user's certificate, for a server that asks for one.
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

// loginDialTimeout is how long one server may take to be connected and to say who it is, before the next is tried.
const loginDialTimeout = 3 * time.Second

// Transport carries requests to the first of the servers that answers, whatever host they name.
func (l Login) Transport() *http.Transport {
	var last atomic.Int64 // the one that answered; others are asked behind it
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
	config := pki.SiteTLS(l.Authority)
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
