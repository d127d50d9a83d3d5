// This file implements the HTTP client for providers, with its limits.

package signin

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/internal/timeutil"
)

// Limits on requests to a provider.
const (
	requestTimeout  = 10 * time.Second // per request
	maxResponseSize = 1 << 20          // bytes
	maxRedirects    = 3
	refetchInterval = time.Second // between fetches of the same keys, however many unknown key IDs tokens name
)

// newClient returns an HTTP client that trusts the given CAs, or the system's if there are none.
func newClient(caPEMs []string) (*http.Client, error) {
	transport := http.DefaultTransport.(*http.Transport).Clone()
	if len(caPEMs) > 0 {
		pool := x509.NewCertPool()
		for _, text := range caPEMs {
			if !pool.AppendCertsFromPEM([]byte(text)) {
				return nil, errors.New("a CA certificate is not valid PEM")
			}
		}
		transport.TLSClientConfig = &tls.Config{RootCAs: pool, MinVersion: tls.VersionTLS12}
	}
	return &http.Client{
		Timeout:   requestTimeout,
		Transport: &limitedTransport{next: transport, lastFetch: map[string]time.Time{}},
		CheckRedirect: func(to *http.Request, before []*http.Request) error {
			if first := before[0].URL; to.URL.Host != first.Host || to.URL.Scheme != first.Scheme {
				return fmt.Errorf("it redirects to %s://%s, and redirects to other hosts are not followed", to.URL.Scheme, to.URL.Host)
			}
			if len(before) > maxRedirects {
				return errors.New("too many redirects")
			}
			return nil
		},
	}, nil
}

// CheckURL rejects an invalid URL, and plain HTTP except on loopback.
func CheckURL(text string) error {
	u, err := url.Parse(text)
	if err != nil {
		return err
	}
	return checkURL(u)
}

func checkURL(u *url.URL) error {
	switch {
	case u.Host == "", u.Scheme != "https" && u.Scheme != "http":
		return fmt.Errorf("%.200q is not a valid URL: expected https://…", u)
	case u.Scheme == "http" && !isLoopback(u.Hostname()):
		return fmt.Errorf("%.200q is not encrypted, so anyone on the network path could log in as any user: use https://…", u)
	}
	return nil
}

func isLoopback(host string) bool {
	ip := net.ParseIP(host)
	return strings.EqualFold(host, "localhost") || ip != nil && ip.IsLoopback()
}

// limitedTransport restricts the URLs, rate and response size of requests to a provider.
type limitedTransport struct {
	next http.RoundTripper

	mu        sync.Mutex // guards lastFetch
	lastFetch map[string]time.Time
}

// RoundTrip delays unauthenticated GET requests, such as for keys, to one per URL and
// refetchInterval.
func (t *limitedTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if err := checkURL(r.URL); err != nil {
		return nil, err
	}
	public := r.Method == http.MethodGet && r.Header.Get("Authorization") == ""
	for wait := t.reserve(r, public); wait > 0; wait = t.reserve(r, public) {
		if !timeutil.Sleep(r.Context(), wait) {
			return nil, r.Context().Err()
		}
	}
	response, err := t.next.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	if public && response.StatusCode >= http.StatusBadRequest {
		response.Body.Close()
		return nil, fmt.Errorf("it returned %s", response.Status)
	}
	response.Body = &limitedBody{ReadCloser: response.Body, left: maxResponseSize}
	return response, nil
}

// reserve returns 0 if the request may be sent now, or else how long to wait before trying again.
// Waiters hold no slot, because they may be canceled.
func (t *limitedTransport) reserve(r *http.Request, public bool) time.Duration {
	if !public {
		return 0
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	address, now := r.URL.String(), time.Now()
	if last, ok := t.lastFetch[address]; ok && last.Add(refetchInterval).After(now) {
		return last.Add(refetchInterval).Sub(now)
	}
	t.lastFetch[address] = now
	return 0
}

// limitedBody is a response body with a size limit.
type limitedBody struct {
	io.ReadCloser
	left int
}

// Read fails once the limit is exceeded.
func (b *limitedBody) Read(to []byte) (int, error) {
	n, err := b.ReadCloser.Read(to)
	if b.left -= n; b.left < 0 {
		return 0, fmt.Errorf("the response exceeds the limit of %d bytes", maxResponseSize)
	}
	return n, err
}
