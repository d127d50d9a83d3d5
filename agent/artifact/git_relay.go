// This file implements the local relay between git and a remote repository, and its HTTP transport.

package artifact

import (
	"context"
	"crypto/rand"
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

// gitRelay is the only server that git connects to. It listens on loopback, requires a random token
// in the path, and forwards to the repository. The address filter, limits and TLS settings of other
// artifacts therefore apply to git too, and git never sees credentials.
type gitRelay struct {
	address  string // the repository URL that git is given
	limit    int64
	progress func(received, all int64)
	stop     func() // cancels transfers in progress
	running  sync.WaitGroup

	mu    sync.Mutex // guards the fields below
	bytes int64      // received from the repository
	err   error      // the first error from the repository
}

func (f *Fetcher) newRelay(ctx context.Context, s source, limit int64, report func(received, all int64)) (*gitRelay, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, fmt.Errorf("listen for git: %w", err)
	}
	token := "/" + rand.Text()
	r := &gitRelay{limit: limit, progress: report}
	if s.url.Scheme == "ssh" {
		r.address = "git://" + listener.Addr().String() + token
		err = f.startSSHRelay(ctx, r, s, token, listener)
	} else {
		r.address = "http://" + listener.Addr().String() + token
		f.startHTTPRelay(ctx, r, s, token, listener)
	}
	if err != nil {
		listener.Close()
	}
	return r, err
}

// close cancels transfers in progress and waits for them.
func (r *gitRelay) close() {
	r.stop()
	r.running.Wait()
}

// firstError returns the first error from the repository, or nil.
func (r *gitRelay) firstError() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.err
}

// fail records err if it is the first error.
func (r *gitRelay) fail(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.err == nil {
		r.err = err
	}
}

// received returns the number of bytes received from the repository.
func (r *gitRelay) received() int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.bytes
}

// meter returns the progress callback and the size limit for the next response.
func (r *gitRelay) meter() (report func(received, all int64), limit int64) {
	before := r.received()
	return func(received, _ int64) {
		r.mu.Lock()
		r.bytes = before + received
		r.mu.Unlock()
		r.progress(before+received, -1)
	}, r.limit - before
}

// httpRelay forwards git's requests to a repository over HTTP.
type httpRelay struct {
	*gitRelay
	getter *httpGetter

	mu      sync.Mutex // guards the fields below
	repoURL *url.URL   // updated by redirects
	headers map[string]string
}

func (f *Fetcher) startHTTPRelay(ctx context.Context, r *gitRelay, s source, token string, listener net.Listener) {
	w := &httpRelay{gitRelay: r, getter: f.newHTTPGetter(s), repoURL: s.url, headers: s.headers}
	server := &http.Server{Handler: http.StripPrefix(token, http.HandlerFunc(w.forward)), BaseContext: func(net.Listener) context.Context { return ctx }}
	r.stop = func() {
		server.Close()
		w.getter.close()
	}
	r.running.Go(func() { server.Serve(listener) }) // returns on Close; git reports any other failure
}

// forward proxies one request from git to the repository.
func (r *httpRelay) forward(to http.ResponseWriter, req *http.Request) {
	r.running.Add(1)
	defer r.running.Done()
	r.mu.Lock()
	at, headers := repositoryEndpoint(r.repoURL, req.URL.Path, req.URL.RawQuery), r.headers
	r.mu.Unlock()
	request, err := http.NewRequestWithContext(req.Context(), req.Method, at.String(), req.Body)
	if err != nil {
		r.fail(explainURLError(err, at))
		to.WriteHeader(http.StatusBadGateway)
		return
	}
	request.ContentLength = req.ContentLength
	addHeaders(request, headers)
	for _, name := range []string{"Accept", "Accept-Encoding", "Content-Encoding", "Content-Type", "Git-Protocol", "User-Agent"} {
		if value := req.Header.Get(name); value != "" {
			request.Header.Set(name, value)
		}
	}
	report, limit := r.meter()
	started := false
	err = r.getter.do(request, limit, report, func(resp *http.Response, body io.Reader) error {
		required := req.Method == http.MethodPost || req.URL.Path == "/info/refs"
		if resp.StatusCode != http.StatusOK && required {
			return checkRepositoryStatus(resp)
		}
		r.followRedirect(resp.Request.URL)
		for _, name := range []string{"Content-Type", "Content-Encoding"} {
			if value := resp.Header.Get(name); value != "" {
				to.Header().Set(name, value)
			}
		}
		to.WriteHeader(resp.StatusCode)
		started = true
		_, err := io.Copy(to, body)
		return err
	})
	if err == nil {
		return
	}
	r.fail(err)
	if started {
		panic(http.ErrAbortHandler) // otherwise git would take the truncated response as complete
	}
	to.WriteHeader(http.StatusBadGateway)
}

// followRedirect records where the initial request was redirected, because Git sends later requests
// there. Headers and credentials are dropped if the server differs.
func (r *httpRelay) followRedirect(finalURL *url.URL) {
	r.mu.Lock()
	defer r.mu.Unlock()
	moved := movedRepository(r.repoURL, finalURL)
	if !sameOrigin(moved, r.repoURL) {
		r.headers = nil
	}
	r.repoURL = moved
}

// movedRepository returns a repository's URL after a request that ended at finalURL. It has
// credentials only if the server is the same.
func movedRepository(repoURL, finalURL *url.URL) *url.URL {
	path, first := strings.CutSuffix(finalURL.Path, "/info/refs")
	if !first {
		return repoURL
	}
	moved := &url.URL{Scheme: finalURL.Scheme, Host: finalURL.Host, Path: path}
	if sameOrigin(moved, repoURL) {
		moved.User = repoURL.User
	}
	return moved
}

// repositoryEndpoint returns the URL of a path and a query below a repository.
func repositoryEndpoint(repoURL *url.URL, path, query string) *url.URL {
	at := *repoURL
	at.Path, at.RawPath, at.RawQuery = strings.TrimSuffix(at.Path, "/")+path, "", query
	return &at
}

// deniedError means that an HTTP server does not have a repository, or denies access to it.
type deniedError struct{ host, status string }

func (e deniedError) Error() string {
	return fmt.Sprintf("repository not found on %s, or it is private (%s): check the URL; for a private repository, add a user and a token, as in https://USER:TOKEN@%[1]s/…", e.host, e.status)
}

// throttledError is a response that asks the client to wait.
type throttledError struct {
	error
	retryAfter time.Duration // 0 if the server did not specify it
}

// checkRepositoryStatus converts a repository's error response to an error with a remedy.
func checkRepositoryStatus(resp *http.Response) error {
	host, delay := resp.Request.URL.Host, timeutil.RetryAfter(resp.Header.Get("Retry-After"), time.Now())
	switch status := resp.StatusCode; {
	case status == http.StatusOK:
		return nil
	case status == http.StatusTooManyRequests, delay > 0: // GitHub also throttles with status 403
		return throttledError{fmt.Errorf("%s is overloaded or limits requests (%s)", host, resp.Status), delay}
	case status == http.StatusUnauthorized, status == http.StatusForbidden, status == http.StatusNotFound:
		return deniedError{host, resp.Status}
	}
	return checkStatus(resp)
}
