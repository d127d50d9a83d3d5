// This file implements the headers middleware, including CORS.

package ingress

import (
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster/route"
)

func headersMiddleware(m route.Headers, next http.Handler) (http.Handler, error) {
	var policy *corsPolicy
	if m.CORS != nil {
		policy = &corsPolicy{CORS: *m.CORS}
		for _, text := range m.CORS.OriginRegex {
			exp, err := regexp.Compile(text)
			if err != nil {
				return nil, err
			}
			policy.originRegexps = append(policy.originRegexps, exp)
		}
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		v := stateOf(r)
		if len(m.Response) > 0 {
			v.onResponseHeader(func(h http.Header) { setHeaders(h, m.Response) })
		}
		if policy != nil {
			origin := r.Header.Get("Origin")
			if r.Method == http.MethodOptions && origin != "" && r.Header.Get("Access-Control-Request-Method") != "" {
				policy.setPreflightHeaders(w.Header(), origin)
				w.WriteHeader(http.StatusOK)
				return
			}
			v.onResponseHeader(func(h http.Header) { policy.setResponseHeaders(h, origin) })
		}
		for name, value := range m.Request {
			if http.CanonicalHeaderKey(name) == "Host" && value != "" {
				r.Host = value
			}
		}
		setHeaders(r.Header, m.Request)
		next.ServeHTTP(w, r)
	}), nil
}

// setHeaders sets the headers in all. An empty value deletes the header.
func setHeaders(h http.Header, all map[string]string) {
	for name, value := range all {
		if value == "" {
			h.Del(name)
			continue
		}
		h.Set(name, value)
	}
}

// corsPolicy is a CORS configuration with compiled origin patterns.
type corsPolicy struct {
	route.CORS
	originRegexps []*regexp.Regexp
}

// allowedOrigin returns the Access-Control-Allow-Origin value for the origin, or "" if the origin
// is not allowed.
func (c *corsPolicy) allowedOrigin(origin string) string {
	switch {
	case slices.Contains(c.Origins, "*"):
		return "*"
	case slices.Contains(c.Origins, origin),
		slices.ContainsFunc(c.originRegexps, func(exp *regexp.Regexp) bool { return exp.MatchString(origin) }):
		return origin
	}
	return ""
}

// setPreflightHeaders sets the headers of a response to a CORS preflight request.
func (c *corsPolicy) setPreflightHeaders(h http.Header, origin string) {
	c.setResponseHeaders(h, origin)
	h.Del("Access-Control-Expose-Headers")
	for name, values := range map[string][]string{"Access-Control-Allow-Headers": c.Headers, "Access-Control-Allow-Methods": c.Methods} {
		if len(values) > 0 {
			h.Set(name, strings.Join(values, ","))
		}
	}
	if c.MaxAge > 0 {
		h.Set("Access-Control-Max-Age", strconv.Itoa(c.MaxAge))
	}
}

// setResponseHeaders adds the CORS headers to a response.
func (c *corsPolicy) setResponseHeaders(h http.Header, origin string) {
	if allowed := c.allowedOrigin(origin); origin != "" && allowed != "" {
		h.Set("Access-Control-Allow-Origin", allowed)
	}
	if c.Credentials {
		h.Set("Access-Control-Allow-Credentials", "true")
	}
	if len(c.Expose) > 0 {
		h.Set("Access-Control-Expose-Headers", strings.Join(c.Expose, ","))
	}
	if c.Vary && !slices.ContainsFunc(h.Values("Vary"), func(v string) bool { return strings.Contains(strings.ToLower(v), "origin") }) {
		h.Add("Vary", "Origin")
	}
}
