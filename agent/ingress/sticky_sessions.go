// This file implements sticky sessions (session affinity) with a cookie.

package ingress

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"net/http"
	"strings"

	"github.com/cluster/cluster/cluster/route"
)

// stickyCookieValue returns the cookie value for a backend. It is the same on every node and does
// not contain the address.
func stickyCookieValue(e route.Endpoint) string {
	sum := sha256.Sum256([]byte(e.ID + " " + e.Address.String()))
	return hex.EncodeToString(sum[:8])
}

// stickyBackend returns the backend that the client's cookie selects. It returns nil if there is no
// cookie, or the backend is removed or ejected.
func (s *backendSet) stickyBackend(r *http.Request) *backend {
	if s.Sticky == nil {
		return nil
	}
	cookie, err := r.Cookie(s.Sticky.Cookie)
	if err != nil {
		return nil
	}
	for _, e := range s.backends {
		if e.cookieValue == cookie.Value && !e.isEjected() {
			return e
		}
	}
	return nil
}

var sameSites = map[string]http.SameSite{"none": http.SameSiteNoneMode, "lax": http.SameSiteLaxMode, "strict": http.SameSiteStrictMode}

// setStickyCookie adds the cookie that pins the client to the backend.
func (s *backendSet) setStickyCookie(h http.Header, e *backend) {
	sticky := s.Sticky
	c := http.Cookie{Name: sticky.Cookie, Value: e.cookieValue, Path: sticky.Path, Domain: sticky.Domain, MaxAge: sticky.MaxAge, Secure: sticky.Secure, HttpOnly: sticky.HTTPOnly, SameSite: sameSites[strings.ToLower(sticky.SameSite)]}
	c.Path = cmp.Or(c.Path, "/")
	h.Add("Set-Cookie", c.String())
}
