package e2e

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"time"

	"github.com/cluster/cluster/e2e/fleet"
	"github.com/cluster/cluster/server/api"
)

// browseFrom requests a page from the node, like a browser that trusts the cluster's CA for
// internal names.
func browseFrom(ctx context.Context, n *fleet.Node, page, address string) (string, error) {
	to, err := url.Parse(page)
	if err != nil {
		return "", err
	}
	port := to.Port()
	if port == "" {
		port = map[string]string{"http": "80", "https": "443"}[to.Scheme]
	}
	if address == "" {
		found, err := n.Resolve(ctx, to.Hostname())
		if err != nil {
			return "", err
		}
		if len(found) == 0 {
			return "", fmt.Errorf("%s has no address", to.Hostname())
		}
		address = found[0].String()
	}
	client := &http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{DisableKeepAlives: true, ForceAttemptHTTP2: true, TLSClientConfig: &tls.Config{RootCAs: trustedRoots(ctx, n)},
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			ctx, cancel := context.WithTimeout(ctx, 2*time.Second) // an unassigned address may be assigned soon
			defer cancel()
			return n.DialContext(ctx, network, net.JoinHostPort(address, port))
		}}, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, page, nil)
	if err != nil {
		return "", err
	}
	response, err := client.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	return fmt.Sprintf("%s %s %s\n%s", response.Proto, response.Status, response.Header.Get("Location"), text), err
}

// trustedRoots returns a pool with the cluster's CA for internal names.
func trustedRoots(ctx context.Context, n *fleet.Node) *x509.CertPool {
	roots := x509.NewCertPool()
	if authority, err := n.API().CertificateAuthority(ctx, api.Query{Stale: true}); err == nil {
		roots.AppendCertsFromPEM([]byte(authority.Certificate))
	}
	return roots
}
