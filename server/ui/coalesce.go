// This file implements coalescing concurrent refreshes of a page.

package ui

import (
	"bytes"
	"context"
	"crypto/sha256"
	"maps"
	"net/http"
	"sync"

	"github.com/cluster/cluster/server/api"
)

// renderGroup coalesces concurrent renders of one page for one token, like singleflight. Open pages
// all refresh at once after a change. No request gets a render that started before it arrived.
type renderGroup struct {
	mu      sync.Mutex
	pending map[[sha256.Size]byte]*sharedRender // the latest running or queued render, by token and URL
}

// sharedRender is one render and its response.
type sharedRender struct {
	started  bool          // later requests must join the next render; guarded by renderGroup.mu
	done     chan struct{} // closed when response is complete
	response responseBuffer
}

// sharedPageHandler is like pageHandler, but coalesces refreshes.
func (h *handler) sharedPageHandler(show func(*pageRequest) error) http.Handler {
	alone := h.pageHandler(show)
	return http.HandlerFunc(func(w http.ResponseWriter, hr *http.Request) {
		token := tokenFromCookie(hr)
		if token == "" || hr.Header.Get("Sec-Fetch-Dest") != "empty" || !h.isValidToken(hr, token) { // without a valid token, permissions depend on the connection, which the key does not cover
			alone.ServeHTTP(w, hr)
			return
		}
		h.renders.serve(w, hr, token, alone)
	})
}

// isValidToken reports whether the token belongs to the cluster, and so alone determines the
// permissions.
func (h *handler) isValidToken(hr *http.Request, token string) bool {
	client, err := newLocalClient(h.API, hr, token)
	if err == nil {
		_, _, err = client.Token(hr.Context(), "self", api.Query{Stale: true})
	}
	return err == nil
}

const renderFailedText = "Cannot render this page (this is a bug)."

func (g *renderGroup) serve(w http.ResponseWriter, hr *http.Request, token string, page http.Handler) {
	key := sha256.Sum256([]byte(token + "\x00" + hr.Host + "\x00" + hr.Header.Get("Accept-Encoding") + "\x00" + hr.URL.RequestURI()))
	g.mu.Lock()
	j, before := g.pending[key], (*sharedRender)(nil)
	first := j == nil || j.started
	if first {
		j, before = &sharedRender{done: make(chan struct{}), response: responseBuffer{header: http.Header{}}}, j
		g.pending[key] = j
	}
	g.mu.Unlock()
	if first {
		g.render(key, j, before, hr, page)
	}
	select {
	case <-j.done:
	case <-hr.Context().Done():
		return
	}
	if j.response.status == 0 { // the render was aborted
		http.Error(w, renderFailedText, http.StatusInternalServerError)
		return
	}
	maps.Copy(w.Header(), j.response.header)
	w.WriteHeader(j.response.status)
	_, _ = bytes.NewReader(j.response.body.Bytes()).WriteTo(w) // fails only if the browser has disconnected
}

// render renders the page once the previous render is done. It continues if the first requester
// leaves, because others may be waiting.
func (g *renderGroup) render(key [sha256.Size]byte, j, before *sharedRender, hr *http.Request, page http.Handler) {
	defer func() {
		g.mu.Lock()
		if g.pending[key] == j {
			delete(g.pending, key)
		}
		g.mu.Unlock()
		close(j.done)
	}()
	if before != nil {
		<-before.done // takes at most pageTimeout
	}
	g.mu.Lock()
	j.started = true
	g.mu.Unlock()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(hr.Context()), pageTimeout)
	defer cancel()
	page.ServeHTTP(&j.response, hr.WithContext(ctx))
}
