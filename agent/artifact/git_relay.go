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
)

// gitRelay is the only server that git reaches: it listens on this machine for who knows its address, and speaks with the repository. So the rules,
// bounds and certificates of all artifacts hold for git too, and it learns no password.
type gitRelay struct {
	address  string // of the repository, as git is told
	limit    int64
	progress func(have, all int64)
	stop     func() // ends what is under way
	running  sync.WaitGroup

	mu    sync.Mutex // guards what follows
	bytes int64      // bytes that came from the repository
	err   error      // why the repository did not answer, at first
}

func (f *Fetcher) newRelay(ctx context.Context, s source, limit int64, report func(have, all int64)) (*gitRelay, error) {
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

// close ends what is under way, and waits for it.
func (r *gitRelay) close() {
	r.stop()
	r.running.Wait()
}

// firstError is why the repository did not answer, if that is so.
func (r *gitRelay) firstError() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.err
}

// fail keeps the first reason.
func (r *gitRelay) fail(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.err == nil {
		r.err = err
	}
}

// received is how much came from the repository.
func (r *gitRelay) received() int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.bytes
}

// meter is what the next answer tells its bytes to, and how many it may have.
func (r *gitRelay) meter() (report func(have, all int64), limit int64) {
	before := r.received()
	return func(have, _ int64) {
		r.mu.Lock()
		r.bytes = before + have
		r.mu.Unlock()
		r.progress(before+have, -1)
	}, r.limit - before
}

// httpRelay speaks with a repository on a web server.
type httpRelay struct {
	*gitRelay
	getter *httpGetter

	mu      sync.Mutex // guards what follows
	repoURL *url.URL   // the repository
	headers map[string]string
}

func (f *Fetcher) startHTTPRelay(ctx context.Context, r *gitRelay, s source, token string, listener net.Listener) {
	w := &httpRelay{gitRelay: r, getter: f.newHTTPGetter(s), repoURL: s.url, headers: s.headers}
	server := &http.Server{Handler: http.StripPrefix(token, http.HandlerFunc(w.forward)), BaseContext: func(net.Listener) context.Context { return ctx }}
	r.stop = func() {
		server.Close()
		w.getter.close()
	}
	r.running.Go(func() { server.Serve(listener) }) // until it is closed, or git fails and says so
}

// forward brings one question of git's to the repository, and the answer back.
func (r *httpRelay) forward(to http.ResponseWriter, req *http.Request) {
	r.running.Add(1)
	defer r.running.Done()
	r.mu.Lock()
	at, headers := *r.repoURL, r.headers
	r.mu.Unlock()
	at.Path = strings.TrimSuffix(at.Path, "/") + req.URL.Path
	at.RawPath, at.RawQuery = "", req.URL.RawQuery
	request, err := http.NewRequestWithContext(req.Context(), req.Method, at.String(), req.Body)
	if err != nil {
		r.fail(explainURLError(err, &at))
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
		panic(http.ErrAbortHandler) // or git would take the end for the whole
	}
	to.WriteHeader(http.StatusBadGateway)
}

// followRedirect remembers that the repository is elsewhere: git asks on where it was sent at first.
func (r *httpRelay) followRedirect(finalURL *url.URL) {
	path, first := strings.CutSuffix(finalURL.Path, "/info/refs")
	if !first {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if finalURL.Host == r.repoURL.Host && finalURL.Scheme == r.repoURL.Scheme {
		moved := *r.repoURL
		moved.Path = path
		r.repoURL = &moved
		return
	}
	r.repoURL, r.headers = &url.URL{Scheme: finalURL.Scheme, Host: finalURL.Host, Path: path}, nil
}

// checkRepositoryStatus says what a person can do about a repository that is not given.
func checkRepositoryStatus(resp *http.Response) error {
	switch resp.StatusCode {
	case http.StatusUnauthorized, http.StatusForbidden, http.StatusNotFound:
		return fmt.Errorf("repository not found on %s, or it is private (%s): check the URL; for a private repository, add a user and a token, as in https://USER:TOKEN@%[1]s/…", resp.Request.URL.Host, resp.Status)
	}
	return checkStatus(resp)
}
