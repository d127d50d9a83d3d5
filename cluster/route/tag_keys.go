package route

import (
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
)

// tagKey is one Traefik option of a router, service or middleware. The reference page is generated
// from these.
type tagKey struct {
	// without the user-chosen name; [n] is an index, and a final * matches any further elements
	name      string
	protocols string                      // protocols other than HTTP that support it
	doc       string                      // its effect or, if it has none, the alternative
	set       func(*tagTarget, tag) error // nil if it has no effect
}

// tagTarget is the object that a tag configures. Exactly one of the last three fields is set.
type tagTarget struct {
	*tagParser
	router     *routerDef
	service    *serviceDef
	middleware *middlewarePart
}

// traefikKeys holds the options of Traefik 2 and 3, by name.
var traefikKeys = byName(routerKeys, serviceKeys, middlewareKeys)

func byName(lists ...[]tagKey) map[string]tagKey {
	all := map[string]tagKey{}
	for _, w := range slices.Concat(lists...) {
		all[w.name] = w
	}
	return all
}

// findKey returns the key for an option such as headers.customrequestheaders.x-a, and the
// user-chosen name in it.
func findKey(kind, option string) (w tagKey, name string, found bool) {
	option = kind + "." + numbered(option)
	if w, found = traefikKeys[option]; found {
		return w, "", true
	}
	for at := strings.LastIndexByte(option, '.'); at > len(kind); at = strings.LastIndexByte(option[:at], '.') {
		if w, found = traefikKeys[option[:at]+".*"]; found {
			return w, option[at+1:], true
		}
	}
	return tagKey{}, "", false
}

// numbered replaces a number in brackets with [n].
func numbered(option string) string {
	before, rest, _ := strings.Cut(option, "[")
	number, after, found := strings.Cut(rest, "]")
	if _, err := strconv.ParseUint(number, 10, 16); !found || err != nil {
		return option
	}
	return before + "[n]" + after
}

var routerKeys = []tagKey{
	{"routers.rule", TCP, "which requests are routed to the service", func(s *tagTarget, t tag) error {
		s.router.Rule = t.value
		return nil
	}},
	{"routers.rulesyntax", TCP, "not needed: both Traefik 2 and Traefik 3 syntax work", noop},
	{"routers.priority", TCP, "the matching rule with the highest priority wins; by default, the longest rule", func(s *tagTarget, t tag) error {
		err := storeNumber(t.value, &s.router.Priority)
		s.router.explicitPriority = s.router.Priority != 0
		return err
	}},
	{"routers.entrypoints", TCP + UDP, "entry points: `web` or `http`, `websecure` or `https`, or one defined in the ingress configuration", func(s *tagTarget, t tag) error {
		s.router.Entries = splitList(strings.ToLower(t.value))
		return nil
	}},
	{"routers.middlewares", TCP, "middlewares to apply, in order; provider suffixes such as `@file` are ignored", func(s *tagTarget, t tag) error {
		s.router.Middlewares = splitList(strings.ToLower(t.value))
		return nil
	}},
	{"routers.service", TCP + UDP, "the target service; default the service with this tag", func(s *tagTarget, t tag) error {
		s.router.Service = strings.ToLower(t.value)
		return nil
	}},
	{"routers.tls", TCP, "serves HTTPS and redirects HTTP to it", func(s *tagTarget, t tag) error {
		on, err := parseBool(t.value)
		if on {
			s.router.enableTLS()
		} else {
			s.router.TLS = nil
		}
		return err
	}},
	{"routers.tls.certresolver", TCP, "same as `tls=true`, for any resolver name; the ingress configuration determines where certificates come from", func(s *tagTarget, t tag) error {
		s.router.enableTLS()
		return nil
	}},
	{"routers.tls.domains[n].main", TCP, "a domain to obtain a certificate for", addDomains},
	{"routers.tls.domains[n].sans", TCP, "additional domains to obtain a certificate for", addDomains},
	{"routers.tls.options", TCP, "same as `tls=true`; a name that contains `mtls` or `client` denies all requests, because client certificates are not supported", setTLSOptions},
	{"routers.tls.redirectstatus", "", "the status of the redirect to HTTPS; default 302, or 307 for methods other than GET and HEAD", func(s *tagTarget, t tag) error {
		return storeRedirectStatus(t.value, &s.router.enableTLS().RedirectStatus)
	}},
	{"routers.tls.passthrough", TCP, "TLS passthrough: the backend terminates TLS with its own certificate", func(s *tagTarget, t tag) error {
		return storeBool(t.value, &s.router.enableTLS().Passthrough)
	}},
	{"routers.observability.*", "", "all routes appear in the access log and the metrics", nil},
	{"routers.parentrefs.*", "", "put the complete rule in each router", nil},
}

func (d *routerDef) enableTLS() *TLS {
	if d.TLS == nil {
		d.TLS = &TLS{}
	}
	return d.TLS
}

func addDomains(s *tagTarget, t tag) error {
	tls := s.router.enableTLS()
	for _, name := range splitList(strings.ToLower(t.value)) {
		if !slices.Contains(tls.Names, name) {
			tls.Names = append(tls.Names, name)
		}
	}
	return nil
}

func setTLSOptions(s *tagTarget, t tag) error {
	s.router.enableTLS()
	name, _, _ := strings.Cut(strings.ToLower(t.value), "@")
	if strings.Contains(name, "mtls") || strings.Contains(name, "client") || strings.Contains(name, "mutual") {
		s.router.denyAll = true
		return errors.New("client certificates are not supported, so all requests are denied: use a middleware such as basicauth instead")
	}
	if name != "default" && name != "" {
		s.warn(t, "has no effect: all routes share the same TLS settings")
	}
	return nil
}

var serviceKeys = []tagKey{
	{"services.loadbalancer.server.port", TCP + UDP, "the backend port, which may be a container port; default the service's port", func(s *tagTarget, t tag) error {
		port, err := strconv.ParseUint(t.value, 10, 16)
		if err != nil || port == 0 {
			return fmt.Errorf("%.60q is not a valid port: requests go to the service's port", t.value)
		}
		s.service.port = uint16(port)
		return nil
	}},
	{"services.loadbalancer.server.scheme", "", "backend protocol: `http`, `https` (certificate not verified) or `h2c` (gRPC without TLS)", func(s *tagTarget, t tag) error {
		return s.service.setScheme(t.value)
	}},
	{"services.loadbalancer.server.url", "", "a fixed backend instead of the allocations, such as `http://192.168.1.20:8080`", func(s *tagTarget, t tag) error {
		return s.service.setURL(t.value)
	}},
	{"services.loadbalancer.server.weight", "", "relative load balancing weight of a backend", func(s *tagTarget, t tag) error {
		return storeNumber(t.value, &s.service.weight)
	}},
	{"services.loadbalancer.server.tls", TCP, "TCP only: connects to backends with TLS, without verifying their certificates", func(s *tagTarget, t tag) error {
		on, err := parseBool(t.value)
		if s.service.Scheme = ""; on {
			s.service.Scheme = "https"
		}
		return err
	}},
	{"services.loadbalancer.server.preservepath", "", "paths are forwarded unchanged", nil},
	{"services.loadbalancer.passhostheader", "", "`false` sets the `Host` header to the backend's address instead of the requested host", func(s *tagTarget, t tag) error {
		on, err := parseBool(t.value)
		s.service.OwnHost = !on && err == nil
		return err
	}},
	{"services.loadbalancer.sticky", "", "sticky sessions, using a cookie", setSticky},
	{"services.loadbalancer.sticky.cookie", "", "same as `sticky`", setSticky},
	{"services.loadbalancer.sticky.cookie.name", "", "the cookie name", setCookie(func(c *Sticky, value string) error { c.Cookie = value; return nil })},
	{"services.loadbalancer.sticky.cookie.secure", "", "sends the cookie only over HTTPS", setCookie(func(c *Sticky, value string) error { return storeBool(value, &c.Secure) })},
	{"services.loadbalancer.sticky.cookie.httponly", "", "hides the cookie from scripts", setCookie(func(c *Sticky, value string) error { return storeBool(value, &c.HTTPOnly) })},
	{"services.loadbalancer.sticky.cookie.samesite", "", "the cookie's `SameSite` attribute: `none`, `lax` or `strict`", setCookie(func(c *Sticky, value string) error {
		c.SameSite = strings.ToLower(value)
		if !slices.Contains([]string{"none", "lax", "strict", ""}, c.SameSite) {
			c.SameSite = ""
			return fmt.Errorf("%.40q must be none, lax or strict", value)
		}
		return nil
	})},
	{"services.loadbalancer.sticky.cookie.maxage", "", "cookie lifetime in seconds; default a session cookie", setCookie(func(c *Sticky, value string) error { return storeNumber(value, &c.MaxAge) })},
	{"services.loadbalancer.sticky.cookie.path", "", "the cookie path", setCookie(func(c *Sticky, value string) error { c.Path = value; return nil })},
	{"services.loadbalancer.sticky.cookie.domain", "", "the cookie domain", setCookie(func(c *Sticky, value string) error { c.Domain = value; return nil })},
	{"services.loadbalancer.healthcheck.path", "", "path of an ingress health check, in addition to the job's checks; failing backends are skipped", setHealth(func(h *Health, t tag) error { h.Path = t.value; return nil })},
	{"services.loadbalancer.healthcheck.method", "", "HTTP method of the health check", setHealth(func(h *Health, t tag) error { h.Method = strings.ToUpper(t.value); return nil })},
	{"services.loadbalancer.healthcheck.scheme", "", "`http` or `https`", setHealth(func(h *Health, t tag) error { h.Scheme = strings.ToLower(t.value); return nil })},
	{"services.loadbalancer.healthcheck.hostname", "", "`Host` header of the health check", setHealth(func(h *Health, t tag) error { h.Hostname = t.value; return nil })},
	{"services.loadbalancer.healthcheck.port", "", "port of the health check", setHealth(func(h *Health, t tag) error {
		port, err := strconv.ParseUint(t.value, 10, 16)
		h.Port = uint16(port)
		return numberError(t.value, err)
	})},
	{"services.loadbalancer.healthcheck.interval", "", "time between health checks; default `30s`", setHealth(func(h *Health, t tag) error { return storeDuration(t.value, &h.Interval) })},
	{"services.loadbalancer.healthcheck.timeout", "", "health check timeout; default `5s`", setHealth(func(h *Health, t tag) error { return storeDuration(t.value, &h.Timeout) })},
	{"services.loadbalancer.healthcheck.status", "", "expected status code; default 200 to 399", setHealth(func(h *Health, t tag) error { return storeNumber(t.value, &h.Status) })},
	{"services.loadbalancer.healthcheck.headers.*", "", "a request header of the health check", setHealth(func(h *Health, t tag) error {
		if h.Headers == nil {
			h.Headers = map[string]string{}
		}
		h.Headers[http.CanonicalHeaderKey(t.name)] = t.value
		return nil
	})},
	{"services.loadbalancer.healthcheck.mode", "", "`grpc` has no effect: add a `check` with `type = \"grpc\"` to the service block", func(s *tagTarget, t tag) error {
		if s.service.grpcHealth = strings.EqualFold(t.value, "grpc"); s.service.grpcHealth {
			return errors.New("has no effect: add a check of type \"grpc\" to the service block")
		}
		return nil
	}},
	{"services.loadbalancer.healthcheck.unhealthyinterval", "", "the interval is the same for all backends", nil},
	{"services.loadbalancer.healthcheck.followredirects", "", "a redirect counts as healthy", nil},
	{"services.loadbalancer.passivehealthcheck.*", "", "unreachable backends are always skipped", nil},
	{"services.loadbalancer.responseforwarding.flushinterval", "", "not needed: responses are flushed immediately", noop},
	{"services.loadbalancer.serverstransport", TCP, "backend certificates are never verified, which suits transports named `insecure` or `skip`; others have no effect", func(s *tagTarget, t tag) error {
		if name := strings.ToLower(t.value); !strings.Contains(name, "insecure") && !strings.Contains(name, "skip") {
			s.warn(t, "has no effect: backend certificates are not verified, and other transport settings are ignored")
		}
		return nil
	}},
	{"services.loadbalancer.strategy", "", "the load balancing strategy is not configurable", nil},
	{"services.loadbalancer.proxyprotocol", TCP, "TCP only: sends the client address to backends with PROXY protocol version 2", func(s *tagTarget, t tag) error {
		on, err := parseBool(t.value)
		if s.service.ProxyProtocol = 0; on {
			s.service.ProxyProtocol = 2
		}
		return err
	}},
	{"services.loadbalancer.proxyprotocol.version", TCP, "1 or 2", func(s *tagTarget, t tag) error {
		if err := storeNumber(t.value, &s.service.ProxyProtocol); err != nil || s.service.ProxyProtocol < 1 || s.service.ProxyProtocol > 2 {
			s.service.ProxyProtocol = 2
			return fmt.Errorf("%.40q must be 1 or 2: using 2", t.value)
		}
		return nil
	}},
	{"services.loadbalancer.terminationdelay", TCP, "half-closed connections stay open", nil},
	{"services.weighted.*", "", "give each service its own router", nil},
	{"services.mirroring.*", "", "requests go to one service", nil},
	{"services.failover.*", "", "requests go to one service", nil},
}

func setSticky(s *tagTarget, t tag) error {
	on, err := parseBool(t.value)
	switch {
	case !on:
		s.service.Sticky = nil
	case s.service.Sticky == nil:
		s.service.Sticky = &Sticky{}
	}
	return err
}

func setCookie(set func(*Sticky, string) error) func(*tagTarget, tag) error {
	return func(s *tagTarget, t tag) error {
		if s.service.Sticky == nil {
			s.service.Sticky = &Sticky{}
		}
		return set(s.service.Sticky, t.value)
	}
}

func setHealth(set func(*Health, tag) error) func(*tagTarget, tag) error {
	return func(s *tagTarget, t tag) error {
		if s.service.Health == nil {
			s.service.Health = &Health{Interval: 30 * time.Second, Timeout: 5 * time.Second}
		}
		return set(s.service.Health, t)
	}
}

// setScheme sets the protocol for connections to the backends.
func (s *serviceDef) setScheme(scheme string) error {
	switch scheme := strings.ToLower(scheme); scheme {
	case "http", "":
		s.Scheme = ""
	case "https", "h2c":
		s.Scheme = scheme
	case "grpc":
		s.Scheme = "h2c"
	case "grpcs":
		s.Scheme = "https"
	default:
		return fmt.Errorf("%.40q must be http, https or h2c", scheme)
	}
	return nil
}

// setURL replaces the allocations with a fixed backend.
func (s *serviceDef) setURL(text string) error {
	u, err := url.Parse(text)
	if err != nil || u.Host == "" {
		return fmt.Errorf("%.100q is not a URL such as http://192.168.1.20:8080", text)
	}
	port := u.Port()
	if port == "" {
		port = "80"
		if u.Scheme == "https" {
			port = "443"
		}
	}
	at, err := netip.ParseAddrPort(netJoin(u.Hostname(), port))
	if err != nil {
		return fmt.Errorf("%.100q must use an IP address, not a host name, as in http://192.168.1.20:8080", text)
	}
	s.fixedEndpoint = Endpoint{Address: at}
	return s.setScheme(u.Scheme)
}

func netJoin(host, port string) string {
	if strings.Contains(host, ":") {
		host = "[" + host + "]"
	}
	return host + ":" + port
}

// noop accepts an option whose effect always applies.
func noop(*tagTarget, tag) error { return nil }

// parseBool parses a boolean tag value. An empty value is true.
func parseBool(text string) (bool, error) {
	switch strings.ToLower(text) {
	case "", "true", "yes", "on", "1", "t", "y":
		return true, nil
	case "false", "no", "off", "0", "f", "n":
		return false, nil
	}
	return false, fmt.Errorf("%.40q must be true or false", text)
}

func storeBool(text string, to *bool) (err error) {
	*to, err = parseBool(text)
	return err
}

func storeNumber[T int | int64](text string, to *T) error {
	n, err := strconv.ParseInt(text, 10, strconv.IntSize)
	*to = T(n)
	return numberError(text, err)
}

func storeRedirectStatus(text string, to *int) error {
	if !slices.Contains([]string{"301", "302", "303", "307", "308"}, text) {
		return fmt.Errorf("%.40q must be 301, 302, 303, 307 or 308", text)
	}
	return storeNumber(text, to)
}

func numberError(text string, err error) error {
	if err != nil {
		return fmt.Errorf("%.40q is not a number in the allowed range", text)
	}
	return nil
}

// storeDuration parses a duration such as 10s. A bare number is in seconds.
func storeDuration(text string, to *time.Duration) error {
	if _, err := strconv.Atoi(text); err == nil {
		text += "s"
	}
	d, err := time.ParseDuration(text)
	if err != nil {
		return fmt.Errorf("%.40q is not a duration such as 10s", text)
	}
	*to = d
	return nil
}

// splitList splits a comma-separated list.
func splitList(text string) []string {
	var all []string
	for _, one := range strings.Split(text, ",") {
		if one = strings.TrimSpace(one); one != "" {
			all = append(all, one)
		}
	}
	return all
}
