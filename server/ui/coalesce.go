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

// renderGroup makes a page once for all who have it open with the same token: when something has happened, they ask for it at the same time. Nobody gets a
// page that was begun before he asked.
type renderGroup struct {
	mu      sync.Mutex
	pending map[[sha256.Size]byte]*sharedRender // by token and address: those that are being made, or are about to be
}

// sharedRender is one making of a page.
type sharedRender struct {
	started  bool          // who asks now gets the next one; together.mu guards it
	done     chan struct{} // closed when answer is whole
	response responseBuffer
}

// sharedPageHandler is h.visited for pages that many have open.
func (h *handler) sharedPageHandler(show func(*pageRequest) error) http.Handler {
	alone := h.pageHandler(show)
	return http.HandlerFunc(func(w http.ResponseWriter, hr *http.Request) {
		token := tokenFromCookie(hr)
		if token == "" || hr.Header.Get("Sec-Fetch-Dest") != "empty" || !h.isValidToken(hr, token) { // what others may see is told by who they are, which no key has
			alone.ServeHTTP(w, hr)
			return
		}
		h.renders.serve(w, hr, token, alone)
	})
}

// isValidToken reports whether the token is one of the cluster's: then it alone says what may be seen.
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
	if j.response.status == 0 { // it broke off
		http.Error(w, renderFailedText, http.StatusInternalServerError)
		return
	}
	maps.Copy(w.Header(), j.response.header)
	w.WriteHeader(j.response.status)
	_, _ = bytes.NewReader(j.response.body.Bytes()).WriteTo(w) // the browser has gone if this fails
}

// render makes the page once the one before is whole. It goes on if who asked first leaves: others wait for it.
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
		<-before.done // which takes no longer than pageTimeout
	}
	g.mu.Lock()
	j.started = true
	g.mu.Unlock()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(hr.Context()), pageTimeout)
	defer cancel()
	page.ServeHTTP(&j.response, hr.WithContext(ctx))
}
