// This file polls a project's repository. It starts no process, and transfers no objects.

package artifact

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/cluster/cluster/server/api"
)

const (
	resolveTimeout = 20 * time.Second
	// maxRefListBytes limits a response. A server without protocol version 2 lists all its refs.
	maxRefListBytes = 64_000_000
)

// ResolveRef returns the commit that a repository's branch or tag refers to now. As in git, a tag
// takes precedence over a branch of the same name. A full hash resolves to itself once the repository
// has granted access. It blocks for at most 20 seconds. Failures are part of the result.
func (f *Fetcher) ResolveRef(ctx context.Context, remote api.GitRemote) (head api.GitHead) {
	ctx, cancel := context.WithTimeoutCause(ctx, resolveTimeout, errResolveTimeout)
	defer cancel()
	s, err := parseRemote(remote)
	if err != nil {
		return api.GitHead{Error: s.projectError(err).Error()}
	}
	search := newRefSearch(remote.Ref)
	if s.url.Scheme == "ssh" {
		err = f.searchOverSSH(ctx, s, search)
		head.HostKey = s.project.hostKey.accepted()
	} else {
		err = f.searchOverHTTP(ctx, s, search)
	}
	if err == nil {
		head.Commit, err = search.result()
	}
	if err != nil {
		head.Error = s.projectError(s.project.explain(causeOr(ctx, err))).Error()
	}
	if throttled, ok := errors.AsType[throttledError](err); ok {
		head.RetryAfter = throttled.retryAfter
	}
	return head
}

var errResolveTimeout = errors.New("the Git server did not respond in time")

func (f *Fetcher) searchOverHTTP(ctx context.Context, s source, search *refSearch) error {
	getter := f.newHTTPGetter(s)
	defer getter.close()
	repoURL := s.url
	call := func(method string, at *url.URL, body []byte, read func(*bufio.Reader) error) error {
		request, err := http.NewRequestWithContext(ctx, method, at.String(), bytes.NewReader(body))
		if err != nil {
			return explainURLError(err, at)
		}
		request.Header.Set("User-Agent", "git/2.0 (cluster)") // some hosts serve Git only to this prefix
		request.Header.Set("Git-Protocol", "version=2")
		if body != nil {
			request.Header.Set("Content-Type", "application/x-git-upload-pack-request")
			request.Header.Set("Accept", "application/x-git-upload-pack-result")
		}
		return getter.do(request, maxRefListBytes, func(_, _ int64) {}, func(resp *http.Response, body io.Reader) error {
			if err := checkRepositoryStatus(resp); err != nil {
				return err
			}
			repoURL = movedRepository(repoURL, resp.Request.URL)
			return read(bufio.NewReader(body))
		})
	}
	var listRequest, refsFile []byte
	err := call(http.MethodGet, repositoryEndpoint(repoURL, "/info/refs", "service=git-upload-pack"), nil, func(r *bufio.Reader) (err error) {
		if start, _ := r.Peek(2 * hashLength); isRefsFile(start) {
			refsFile, err = io.ReadAll(r)
		} else {
			listRequest, err = search.readAdvertisement(&packetReader{from: r})
		}
		return err
	})
	if err == nil && len(refsFile) > 0 && slices.Contains(search.names, "HEAD") {
		err = call(http.MethodGet, repositoryEndpoint(repoURL, "/HEAD", ""), nil, search.readHeadFile)
	}
	if err != nil || listRequest == nil {
		search.readRefsFile(refsFile)
		return err
	}
	return call(http.MethodPost, repositoryEndpoint(repoURL, "/git-upload-pack", ""), listRequest, func(r *bufio.Reader) error {
		return search.readRefs(&packetReader{from: r})
	})
}

func (f *Fetcher) searchOverSSH(ctx context.Context, s source, search *refSearch) error {
	remote, err := f.newSSHRemote(s)
	if err != nil {
		return err
	}
	process, err := remote.startUploadPack(ctx, "version=2")
	if err != nil {
		return err
	}
	limited := &io.LimitedReader{R: process.stdout, N: maxRefListBytes}
	r := &packetReader{from: bufio.NewReader(limited)}
	listRequest, err := search.readAdvertisement(r)
	if err == nil && listRequest != nil {
		process.stdin.Write(listRequest) // if this fails, so does the next read
		err = search.readRefs(r)
	}
	switch {
	case limited.N == 0:
		return tooLargeError(maxRefListBytes)
	case err == io.ErrUnexpectedEOF:
		process.stdin.Close()
		return cmp.Or(process.wait(), fmt.Errorf("%s closed the connection before the end of its response", remote.host))
	case err == nil:
		io.WriteString(process.stdin, flushPacket) // otherwise the server logs an aborted fetch
	}
	return err
}
