package artifact

import (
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
	"syscall"
	"time"

	"github.com/cluster/cluster/agent/bucket"
)

// maxRedirects is how often a server may send on.
const maxRedirects = 10

// httpGetter asks web servers for one artifact. It reads nothing of the environment: no proxy, no password file.
type httpGetter struct {
	client       *http.Client
	transport    *http.Transport
	stallTimeout time.Duration
	keys         *bucket.Keys // of S3; nil elsewhere
}

func (f *Fetcher) newHTTPGetter(s source) *httpGetter {
	transport := &http.Transport{
		DialContext:        f.dialer().DialContext,
		DisableCompression: true, // a checksum is of the file as it is kept there
		TLSClientConfig:    &tls.Config{MinVersion: tls.VersionTLS12, InsecureSkipVerify: s.insecure},
	}
	return &httpGetter{stallTimeout: f.config.Stall, keys: s3Keys(s), transport: transport, client: &http.Client{Transport: transport, CheckRedirect: checkRedirect}}
}

// dialer judges each address when it is dialled: neither a name nor a redirect gets around that.
func (f *Fetcher) dialer() *net.Dialer {
	return &net.Dialer{Control: func(_, address string, _ syscall.RawConn) error { return f.checkAddress(address) }}
}

// checkAddress refuses an address that must not be dialled.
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

// blockedError is why an address was not dialled.
type blockedError struct{ error }

// checkRedirect follows a server that sends on. What the headers say is for the first one alone, and so is the address with its query.
func checkRedirect(to *http.Request, before []*http.Request) error {
	if len(before) > maxRedirects {
		return errors.New("too many redirects")
	}
	to.Header.Del("Referer")
	if first := before[0].URL; to.URL.Host != first.Host || to.URL.Scheme != first.Scheme {
		to.Header = http.Header{"User-Agent": to.Header["User-Agent"]}
	}
	return nil
}

func (g *httpGetter) close() { g.transport.CloseIdleConnections() }

// get writes the file at an address to a writer, and tells how much has come.
func (g *httpGetter) get(ctx context.Context, u *url.URL, headers map[string]string, to io.Writer, limit int64, report func(have, all int64)) error {
	return g.stream(ctx, u, headers, limit, report, func(body io.Reader) error {
		_, err := io.Copy(to, body)
		return err
	})
}

// stream has the file at an address used as it comes.
func (g *httpGetter) stream(ctx context.Context, u *url.URL, headers map[string]string, limit int64, report func(have, all int64), use func(body io.Reader) error) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, u.String(), nil)
	if err != nil {
		return explainURLError(err, u)
	}
	addHeaders(request, headers)
	g.keys.Sign(request, time.Now())
	return g.do(request, limit, report, func(resp *http.Response, body io.Reader) error {
		if err := checkStatus(resp); err != nil {
			return err
		}
		return use(body)
	})
}

// addHeaders gives a request what the artifact says of it.
func addHeaders(request *http.Request, headers map[string]string) {
	request.Header.Set("User-Agent", "cluster")
	for name, value := range headers {
		if http.CanonicalHeaderKey(name) == "Host" {
			request.Host = value
		}
		request.Header.Set(name, value)
	}
}

// do sends a request and has its answer used, whose body is read from the given reader. It ends when the request's context does, when the
// server says nothing for too long, and when there is more than most.
func (g *httpGetter) do(request *http.Request, limit int64, report func(have, all int64), use func(resp *http.Response, body io.Reader) error) error {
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

func tooLargeError(limit int64) error {
	return fmt.Errorf("it exceeds this node's artifact size limit of %s", formatSize(limit, -1))
}

// notFoundError is what a server says that has no such file.
type notFoundError struct{ text string }

func (e notFoundError) Error() string { return e.text }

// checkStatus says what a person can do about an answer that is no file.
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

// explainURLError says what happened on the way to a server, without its address, and what to do about it.
func explainURLError(err error, u *url.URL) error {
	host := u.Hostname()
	if e, ok := errors.AsType[*url.Error](err); ok {
		err = e.Err
		if to, parseErr := url.Parse(e.URL); parseErr == nil && to.Host != "" {
			host = to.Hostname() // maybe another, after a redirect
		}
	}
	return explainHostError(err, host)
}

// explainHostError says what happened on the way to a host, and what to do about it.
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

// meteredBody is an answer on its way.
type meteredBody struct {
	io.Reader
	received, total, limit int64 // all is -1 while it is unknown
	progress               func(have, all int64)
	timer                  *time.Timer // ends what stalls
	stallTimeout           time.Duration
}

// stallError is what a person reads when the timer has ended it.
func (b *meteredBody) stallError() error {
	return fmt.Errorf("no data from the server for %s, after %s: it may be overloaded, or a proxy may be cutting off long responses", b.stallTimeout, formatSize(b.received, b.total))
}

// Read reads on, and fails where the file is too large, or says that it will be.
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
