// This file implements the access control middlewares: basic auth, IP allowlists, rate limiting
// and in-flight request limits.

package ingress

import (
	"cmp"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"maps"
	"net/http"
	"net/netip"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/tg123/go-htpasswd"

	"github.com/cluster/cluster/cluster/route"
)

// authCache caches successful password checks, because password hashes are slow by design.
type authCache struct {
	salt     [16]byte
	slots    chan struct{} // limits concurrent hashing, so that guessing cannot use every CPU
	mu       sync.Mutex
	verified map[[32]byte]bool
}

const maxAuthCacheEntries = 10_000

func newAuthCache() *authCache {
	p := &authCache{slots: make(chan struct{}, max(1, runtime.GOMAXPROCS(0)/2)), verified: map[[32]byte]bool{}}
	rand.Read(p.salt[:])
	return p
}

func (c *authCache) match(users *htpasswd.File, userList, name, password string) bool {
	key := sha256.Sum256([]byte(fmt.Sprintf("%s%q%q%q", c.salt, userList, name, password)))
	c.mu.Lock()
	verified := c.verified[key]
	c.mu.Unlock()
	if verified {
		return true
	}
	c.slots <- struct{}{}
	verified = users.Match(name, password)
	<-c.slots
	if verified {
		c.mu.Lock()
		if len(c.verified) >= maxAuthCacheEntries {
			clear(c.verified)
		}
		c.verified[key] = true
		c.mu.Unlock()
	}
	return verified
}

// passwordHashParsers are the supported password hash formats. Plain text is not accepted, because
// anyone who can read the service's tags would know the password.
var passwordHashParsers = []htpasswd.PasswdParser{htpasswd.AcceptMd5, htpasswd.AcceptSha, htpasswd.AcceptBcrypt, htpasswd.AcceptSsha, htpasswd.AcceptCryptSha}

func (p *process) basicAuth(m route.BasicAuth, next http.Handler) (http.Handler, error) {
	text := strings.Join(m.Users, "\n")
	var parseErr error
	users, err := htpasswd.NewFromReader(strings.NewReader(text), passwordHashParsers, func(err error) { parseErr = err })
	if err != nil {
		return nil, err
	}
	if parseErr != nil {
		p.Log.Warn("basicauth user rejected: the password is not in a supported hash format") // err is not logged, because it contains the password
	}
	m.Realm = cmp.Or(m.Realm, "cluster")
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		name, password, ok := r.BasicAuth()
		if !ok || !p.authCache.match(users, text, name, password) {
			w.Header().Set("WWW-Authenticate", fmt.Sprintf("Basic realm=%q", m.Realm))
			writeError(w, http.StatusUnauthorized, "user name and password required")
			return
		}
		stateOf(r).user = name
		if m.HeaderField != "" {
			r.Header.Set(m.HeaderField, name)
		}
		if m.RemoveHeader {
			r.Header.Del("Authorization")
		}
		next.ServeHTTP(w, r)
	}), nil
}

// hopHeaders are the hop-by-hop headers, which a proxy must not forward.
var hopHeaders = []string{"Connection", "Keep-Alive", "Proxy-Authenticate", "Proxy-Authorization", "Proxy-Connection", "Te", "Trailer", "Transfer-Encoding", "Upgrade"}

// isAllowed reports whether the allowlist contains the client.
func isAllowed(m route.AllowFrom, client netip.Addr) bool { return containsAddr(m.Ranges, client) }

func allowFrom(m route.AllowFrom, next http.Handler) http.Handler {
	m.Status = cmp.Or(m.Status, http.StatusForbidden)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		client := stateOf(r).client
		if m.Depth > 0 { // the last address is the direct peer
			all := strings.Split(strings.Join(r.Header[forwardedFor], ","), ",")
			client = netip.Addr{}
			if i := len(all) - 1 - m.Depth; i >= 0 {
				client = forwardedAddr(all[i])
			}
		}
		if !isAllowed(m, client) {
			writeError(w, m.Status, http.StatusText(m.Status))
			return
		}
		next.ServeHTTP(w, r)
	})
}

// clientKey returns the key that identifies a client for limits: a header value, the requested
// host, or the client's address. An IPv6 /64 network counts as one client.
func clientKey(r *http.Request, header string, byHost bool) string {
	switch {
	case header != "":
		return shortenKey(r.Header.Get(header))
	case byHost:
		return shortenKey(r.Host)
	}
	return clientKeyForAddr(stateOf(r).client)
}

// shortenKey returns text, or its hash if text is longer than a hash.
func shortenKey(text string) string {
	if len(text) <= sha256.Size {
		return text
	}
	sum := sha256.Sum256([]byte(text))
	return string(sum[:])
}

func clientKeyForAddr(a netip.Addr) string {
	if a.Is6() {
		p, _ := a.Prefix(64)
		return p.Addr().String()
	}
	return a.String()
}

// rateLimiter is a token bucket rate limiter per client. It survives configuration updates.
type rateLimiter struct {
	route.RateLimit
	mu         sync.Mutex
	refilledAt map[string]time.Time // by client: when its bucket is full again
}

const maxRateLimitClients = 100_000 // clients tracked per rate limiter

// take consumes one of the client's tokens and returns 0, or returns the time until a token is
// available.
func (l *rateLimiter) take(source string, now time.Time) (wait time.Duration) {
	period := cmp.Or(l.Period, time.Second)
	interval := period / time.Duration(l.Average)
	l.mu.Lock()
	defer l.mu.Unlock()
	full := l.refilledAt[source]
	if full.Before(now) {
		full = now
	}
	if wait := full.Sub(now) - interval*time.Duration(max(l.Burst, 1)-1); wait > 0 {
		return wait
	}
	if len(l.refilledAt) >= maxRateLimitClients {
		maps.DeleteFunc(l.refilledAt, func(_ string, at time.Time) bool { return at.Before(now) })
		if len(l.refilledAt) >= maxRateLimitClients {
			clear(l.refilledAt)
		}
	}
	l.refilledAt[source] = full.Add(interval)
	return 0
}

func (p *process) rateLimit(key string, m route.RateLimit, next http.Handler) http.Handler {
	if m.Average <= 0 {
		return next
	}
	l := p.rateLimiters[key]
	if l == nil || l.RateLimit != m {
		l = &rateLimiter{RateLimit: m, refilledAt: map[string]time.Time{}}
		p.rateLimiters[key] = l
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if wait := l.take(clientKey(r, m.Header, m.ByHost), time.Now()); wait > 0 {
			w.Header().Set("Retry-After", strconv.Itoa(int((wait+time.Second-1)/time.Second)))
			writeError(w, http.StatusTooManyRequests, http.StatusText(http.StatusTooManyRequests))
			return
		}
		next.ServeHTTP(w, r)
	})
}

// inflightLimiter counts the open requests or connections of each client. It survives configuration
// updates.
type inflightLimiter struct {
	mu     sync.Mutex
	counts map[string]int
}

func (l *inflightLimiter) acquire(source string, limit int) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.counts[source] >= limit {
		return false
	}
	l.counts[source]++
	return true
}

func (l *inflightLimiter) release(source string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.counts[source]--; l.counts[source] == 0 {
		delete(l.counts, source)
	}
}

func (p *process) inflightLimiterFor(key string) *inflightLimiter {
	if p.inflightLimiters[key] == nil {
		p.inflightLimiters[key] = &inflightLimiter{counts: map[string]int{}}
	}
	return p.inflightLimiters[key]
}

func (p *process) inFlight(key string, m route.InFlight, next http.Handler) http.Handler {
	if m.Amount <= 0 {
		return next
	}
	c := p.inflightLimiterFor(key)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		source := clientKey(r, m.Header, m.ByHost)
		if !c.acquire(source, m.Amount) {
			writeError(w, http.StatusTooManyRequests, http.StatusText(http.StatusTooManyRequests))
			return
		}
		defer c.release(source)
		next.ServeHTTP(w, r)
	})
}
