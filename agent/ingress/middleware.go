// This file builds the middleware chain of a route, and implements the redirect, path rewriting and
// retry middlewares.

package ingress

import (
	"cmp"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"strings"

	"github.com/cluster/cluster/agent/internal/passthrough"
	"github.com/cluster/cluster/cluster/route"
)

// maxChainDepth limits the nesting of chains, because a chain can refer to itself.
const maxChainDepth = 8

// wrapMiddlewares wraps next in the named middlewares. A missing or invalid middleware rejects all
// requests (fails closed), because it may be what protects the service.
func (p *process) wrapMiddlewares(t route.Table, router string, names []string, next http.Handler, depth int) (http.Handler, error) {
	var first error
	for i := len(names) - 1; i >= 0; i-- {
		h, err := p.newMiddleware(t, router, names[i], next, depth)
		if err != nil {
			first, h = err, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				writeError(w, http.StatusServiceUnavailable, "a middleware of this route is misconfigured: all requests are rejected")
			})
		}
		next = h
	}
	return next, first
}

func (p *process) newMiddleware(t route.Table, router, name string, next http.Handler, depth int) (http.Handler, error) {
	m, ok := t.Middlewares[name]
	if !ok {
		return nil, fmt.Errorf("middleware %q does not exist", name)
	}
	var h http.Handler
	var err error
	key := router + "\n" + name
	switch {
	case m.Chain != nil:
		if depth == maxChainDepth {
			return nil, fmt.Errorf("chain %q refers to itself", name)
		}
		return p.wrapMiddlewares(t, router, m.Chain, next, depth+1)
	case m.RedirectScheme != nil:
		h = p.redirectScheme(*m.RedirectScheme, next)
	case m.RedirectRegex != nil:
		h, err = redirectRegex(*m.RedirectRegex, next)
	case m.StripPrefix != nil:
		h = stripPrefix(m.StripPrefix.All, next)
	case m.StripRegex != nil:
		h, err = stripRegex(m.StripRegex.All, next)
	case m.AddPrefix != nil:
		h = addPrefix(strings.Join(m.AddPrefix.All, ""), next)
	case m.ReplacePath != nil:
		h, err = replacePath(*m.ReplacePath, next)
	case m.BasicAuth != nil:
		h, err = p.basicAuth(*m.BasicAuth, next)
	case m.ForwardAuth != nil:
		h, err = p.forwardAuth(*m.ForwardAuth, next)
	case m.Headers != nil:
		h, err = headersMiddleware(*m.Headers, next)
	case m.AllowFrom != nil:
		h = allowFrom(*m.AllowFrom, next)
	case m.RateLimit != nil:
		h = p.rateLimit(key, *m.RateLimit, next)
	case m.InFlight != nil:
		h = p.inFlight(key, *m.InFlight, next)
	case m.Compress != nil:
		h, err = compress(*m.Compress, next)
	case m.Buffering != nil:
		h = buffering(*m.Buffering, next)
	case m.Retry != nil:
		h = retry(*m.Retry, next)
	default: // the middleware has no effect
		return next, nil
	}
	if err != nil {
		return nil, fmt.Errorf("middleware %q: %w", name, err)
	}
	return h, nil
}

// stateOf returns the proxy's state for the request.
func stateOf(r *http.Request) *requestState {
	return r.Context().Value(requestStateKey{}).(*requestState)
}

func (p *process) redirectScheme(m route.RedirectScheme, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		v := stateOf(r)
		if clientScheme(r) == httpScheme(m.Scheme) && (m.Port == "" || m.Port == requestedPort(r, v.conn)[0]) {
			next.ServeHTTP(w, r)
			return
		}
		port := m.Port
		if port == "" && m.Scheme == "https" {
			if httpsPort := p.httpsPortFor(r, v.conn); httpsPort != 0 {
				port = formatPort(httpsPort)
			}
		}
		redirectToScheme(w, r, m.Scheme, port, redirectStatus(r, m.Permanent))
	})
}

func redirectRegex(m route.Replacement, next http.Handler) (http.Handler, error) {
	exp, err := regexp.Compile(m.Regex)
	if err != nil {
		return nil, err
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		query := ""
		if r.URL.ForceQuery || r.URL.RawQuery != "" {
			query = "?" + r.URL.RawQuery
		}
		requestURL, ok := matchPath(exp, clientScheme(r)+"://"+r.Host, r.URL, query)
		to := exp.ReplaceAllString(requestURL, m.With)
		if _, err := url.Parse(to); !ok || err != nil || to == requestURL {
			next.ServeHTTP(w, r)
			return
		}
		writeRedirect(w, to, cmp.Or(m.Status, redirectStatus(r, m.Permanent)))
	}), nil
}

func stripPrefix(all []string, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		for _, prefix := range all {
			if prefix != "" && strings.HasPrefix(r.URL.Path, prefix) {
				trimPathPrefix(r.URL, len(prefix))
				r.Header.Add(forwardedPrefix, strings.TrimSuffix(prefix, "/"))
				break
			}
		}
		next.ServeHTTP(w, r)
	})
}

func stripRegex(all []string, next http.Handler) (http.Handler, error) {
	var exps []*regexp.Regexp
	for _, text := range all {
		exp, err := regexp.Compile(text)
		if err != nil {
			return nil, err
		}
		exps = append(exps, exp)
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		for _, exp := range exps {
			if at := exp.FindStringIndex(r.URL.Path); at != nil && at[0] == 0 && at[1] > 0 {
				r.Header.Add(forwardedPrefix, r.URL.Path[:at[1]])
				trimPathPrefix(r.URL, at[1])
				break
			}
		}
		next.ServeHTTP(w, r)
	}), nil
}

func addPrefix(prefix string, next http.Handler) http.Handler {
	prefix = "/" + passthrough.PercentEncode(strings.Trim(prefix, "/"), passthrough.IsInvalidInPath)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		setPath(r.URL, prefix+passthrough.RawPath(r.URL))
		next.ServeHTTP(w, r)
	})
}

func replacePath(m route.Replacement, next http.Handler) (http.Handler, error) {
	m.With = passthrough.PercentEncode(m.With, func(c byte) bool { return c != '{' && c != '}' && passthrough.IsInvalidInPath(c) }) // braces are in ${1}
	if m.Regex == "" {
		m.Regex = `\A[\s\S]*\z`
		m.With = strings.ReplaceAll(m.With, "$", "$$")
	}
	exp, err := regexp.Compile(m.Regex)
	if err != nil {
		return nil, err
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if before, ok := matchPath(exp, "", r.URL, ""); ok {
			r.Header.Set("X-Replaced-Path", before)
			setPath(r.URL, "/"+strings.TrimPrefix(exp.ReplaceAllString(before, m.With), "/"))
			if m.Query != "" {
				r.URL.RawQuery, r.URL.ForceQuery = replacedQuery(exp, before, m.Query, r.URL.RawQuery), false
			}
		}
		next.ServeHTTP(w, r)
	}), nil
}

// replacedQuery implements route.Replacement.Query. It encodes the captured text, so that a path cannot add
// parameters.
func replacedQuery(exp *regexp.Regexp, path, template, original string) string {
	var encoded string
	var bounds []int
	for _, group := range exp.FindStringSubmatch(path) {
		start := len(encoded)
		encoded += passthrough.PercentEncode(group, func(c byte) bool { return strings.IndexByte("&;+", c) >= 0 })
		bounds = append(bounds, start, len(encoded))
	}
	template, replaces := strings.CutSuffix(template, "?")
	query := passthrough.PercentEncode(string(exp.ExpandString(nil, template, encoded, bounds)), func(c byte) bool { return c <= ' ' || c == '#' || c >= 0x7f })
	if replaces || original == "" {
		return query
	}
	return query + "&" + original
}

func retry(m route.Retry, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		v := stateOf(r)
		v.retryAttempts, v.retryInterval = m.Attempts, m.Interval
		next.ServeHTTP(w, r)
	})
}
