// This file downloads artifacts over HTTP, with size limits, stall detection and address filtering.

package artifact

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"syscall"
	"time"

	"github.com/cluster/cluster/agent/bucket"
)

// maxRedirects limits the redirects of one request.
const maxRedirects = 10

// httpGetter makes the HTTP requests for one artifact. It ignores the environment, including .netrc.
type httpGetter struct {
	client       *http.Client
	stallTimeout time.Duration
	keys         *bucket.Keys // nil except for S3
}

func (f *Fetcher) newHTTPGetter(s source) *httpGetter {
	g := &httpGetter{stallTimeout: f.config.Stall, keys: s3Keys(s)}
	g.client = &http.Client{Transport: f.newProxyRouter(s), CheckRedirect: g.checkRedirect}
	return g
}

// dialer returns a dialer that checks each IP address as it connects, so that neither DNS nor a
// redirect can bypass the filter.
func (f *Fetcher) dialer() *net.Dialer {
	return &net.Dialer{Control: func(_, address string, _ syscall.RawConn) error { return f.checkAddress(address) }}
}

// checkAddress returns a blockedError if the address must not be dialed.
func (f *Fetcher) checkAddress(address string) error {
	a, err := netip.ParseAddrPort(address)
	if err == nil {
		err = f.config.Allow(netip.AddrPortFrom(a.Addr().Unmap(), a.Port()))
	}
	if err != nil {
		return blockedError{err}
	}
	return nil
}

// blockedError is the reason why the address filter rejected an address.
type blockedError struct{ error }

// checkRedirect implements http.Client.CheckRedirect. It sends the artifact's headers and
// credentials to the original server only, and removes the Referer, which would leak the URL and
// its query.
func (g *httpGetter) checkRedirect(to *http.Request, before []*http.Request) error {
	if len(before) > maxRedirects {
		return errors.New("too many redirects")
	}
	to.Header.Del("Referer")
	first := before[0].URL
	if !sameOrigin(to.URL, first) {
		to.Header = http.Header{"User-Agent": to.Header["User-Agent"]}
		return nil
	}
	to.URL.User = cmp.Or(to.URL.User, first.User)
	g.keys.SignNow(to) // the signature includes the path
	return nil
}

// hostPort returns the host and port of an HTTP URL, including a default port.
func hostPort(u *url.URL) string {
	return net.JoinHostPort(strings.ToLower(u.Hostname()), cmp.Or(u.Port(), map[string]string{"http": "80", "https": "443"}[u.Scheme]))
}

// sameOrigin reports whether two URLs have the same scheme, host and port. Credentials for one may
// be sent to the other.
func sameOrigin(a, b *url.URL) bool { return a.Scheme == b.Scheme && hostPort(a) == hostPort(b) }

func (g *httpGetter) close() { g.client.CloseIdleConnections() }

// get downloads u to a writer and reports progress.
func (g *httpGetter) get(ctx context.Context, u *url.URL, headers map[string]string, to io.Writer, limit int64, report func(received, all int64)) error {
	return g.stream(ctx, u, headers, limit, report, func(body io.Reader) error {
		_, err := io.Copy(to, body)
		return err
	})
}

// stream requests u and passes the response body to use.
func (g *httpGetter) stream(ctx context.Context, u *url.URL, headers map[string]string, limit int64, report func(received, all int64), use func(body io.Reader) error) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, u.String(), nil)
	if err != nil {
		return explainURLError(err, u)
	}
	addHeaders(request, headers)
	g.keys.SignNow(request)
	return g.do(request, limit, report, func(resp *http.Response, body io.Reader) error {
		if err := checkStatus(resp); err != nil {
			return err
		}
		return use(body)
	})
}

// addHeaders adds the User-Agent and the artifact's headers to a request.
func addHeaders(request *http.Request, headers map[string]string) {
	request.Header.Set("User-Agent", "cluster")
	for name, value := range headers {
		if http.CanonicalHeaderKey(name) == "Host" {
			request.Host = value
		}
		request.Header.Set(name, value)
	}
}

// do sends a request and passes the response to use, which must read the body from the given
// reader. It fails if the request's context is done, the server stalls, or the body exceeds limit
// bytes.
func (g *httpGetter) do(request *http.Request, limit int64, report func(received, all int64), use func(resp *http.Response, body io.Reader) error) error {
	ctx, cancel := context.WithCancelCause(request.Context())
	defer cancel(nil)
	body := &meteredBody{total: -1, limit: limit, progress: report, stallTimeout: g.stallTimeout}
	body.timer = time.AfterFunc(g.stallTimeout, func() { cancel(errStalled) })
	defer body.timer.Stop()
	resp, err := g.client.Do(request.WithContext(ctx))
	if err == nil {
		defer resp.Body.Close()
		body.Reader, body.total = resp.Body, resp.ContentLength
		if err = use(resp, body); err == nil {
			return nil
		}
	}
	if context.Cause(ctx) == errStalled {
		return body.stallError()
	}
	return explainURLError(causeOr(ctx, err), request.URL)
}

var errStalled = errors.New("the server stopped responding")

// tooLargeError is the limit, in bytes, that a download has exceeded.
type tooLargeError int64

func (e tooLargeError) Error() string {
	return "it exceeds this node's artifact size limit of " + formatSize(int64(e), -1)
}

// notFoundError means that the server does not have the file.
type notFoundError struct{ text string }

func (e notFoundError) Error() string { return e.text }

// checkStatus returns nil for status 200, and otherwise an error with a remedy.
func checkStatus(r *http.Response) error {
	from := r.Request.URL.Host
	switch r.StatusCode {
	case http.StatusOK:
		return nil
	case http.StatusNotFound, http.StatusGone:
		return notFoundError{fmt.Sprintf("file not found on %s (%s): check the URL and whether the version still exists", from, r.Status)}
	case http.StatusUnauthorized, http.StatusForbidden:
		if region := r.Header.Get("X-Amz-Bucket-Region"); region != "" {
			return fmt.Errorf(`%s denied access (%s): set credentials that may read the file: options { aws_access_key_id = "…", aws_access_key_secret = "…", region = %q }`, from, r.Status, region)
		}
		return fmt.Errorf("%s denied access (%s): add credentials to the artifact's headers", from, r.Status)
	}
	if region := r.Header.Get("X-Amz-Bucket-Region"); region != "" {
		return fmt.Errorf("%s returned %s: the bucket is in region %s: put the region in the URL, as in s3.%[3]s.amazonaws.com, and in options { region = … }", from, r.Status, region)
	}
	return fmt.Errorf("%s returned %s", from, r.Status)
}

// explainURLError rewrites a request error with a remedy and without the URL.
func explainURLError(err error, u *url.URL) error {
	host := u.Hostname()
	if e, ok := errors.AsType[proxyError](err); ok {
		return e.error
	}
	if e, ok := errors.AsType[*url.Error](err); ok {
		err = e.Err
		if to, parseErr := url.Parse(e.URL); parseErr == nil && to.Host != "" {
			host = to.Hostname() // may differ after a redirect
		}
	}
	if e, ok := errors.AsType[*net.OpError](err); ok && e.Op == "dial" && !errors.As(err, new(blockedError)) {
		return fmt.Errorf("%w; if the node needs a proxy, set client.artifact.proxy", explainHostError(err, host))
	}
	return explainHostError(err, host)
}

// explainHostError rewrites a connection error with a remedy.
func explainHostError(err error, host string) error {
	if r, ok := errors.AsType[blockedError](err); ok {
		return fmt.Errorf("access to %s is blocked: %w", host, r.error)
	}
	if e, ok := errors.AsType[*net.DNSError](err); ok {
		if e.IsNotFound {
			return fmt.Errorf("host %s not found: check the URL", host)
		}
		return fmt.Errorf("cannot resolve %s: %s", host, e.Err)
	}
	if e, ok := errors.AsType[x509.UnknownAuthorityError](err); ok {
		return fmt.Errorf("the certificate of %s is signed by an unknown CA (%w): add the CA certificate to the host's trust store, or set insecure = true in the artifact, preferably with a checksum", host, e)
	}
	if e, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return fmt.Errorf("the certificate of %s is invalid: %w", host, e.Err)
	}
	if errors.Is(err, io.ErrUnexpectedEOF) {
		return fmt.Errorf("%s closed the connection before the end of the file", host)
	}
	return err
}

// meteredBody is a response body that reports progress, enforces a size limit and detects stalls.
type meteredBody struct {
	io.Reader
	received, total, limit int64 // total is -1 if unknown
	progress               func(received, all int64)
	timer                  *time.Timer // cancels a stalled transfer
	stallTimeout           time.Duration
}

// stallError returns the error for a transfer that the timer canceled.
func (b *meteredBody) stallError() error {
	return fmt.Errorf("no data from the server for %s, after %s: it may be overloaded, or a proxy may be cutting off long responses", b.stallTimeout, formatSize(b.received, b.total))
}

// Read fails if the announced or received size exceeds the limit.
func (b *meteredBody) Read(to []byte) (int, error) {
	if b.total > b.limit {
		return 0, tooLargeError(b.limit)
	}
	n, err := b.Reader.Read(to)
	if n > 0 {
		b.timer.Reset(b.stallTimeout)
	}
	if b.received += int64(n); b.received > b.limit {
		return 0, tooLargeError(b.limit)
	}
	b.progress(b.received, b.total)
	return n, err
}
