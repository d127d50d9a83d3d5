// This file parses the tags that define Traefik middlewares.

package route

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// middlewareDef is a middleware as tags define it. With several kinds, it becomes a chain.
type middlewareDef struct {
	protocol, name string
	parts          []*middlewarePart
}

// middlewarePart is the part of a definition for one middleware kind.
type middlewarePart struct {
	Middleware
	kind     string
	first    tag  // the first tag that named it
	denyAll  bool // it should control access but is invalid, so it denies all requests
	reported bool // a problem was reported for it
	isAlias  bool // its address is from forwardauth.aliasaddress
	secure   struct {
		seconds                                  int // HSTS max-age
		subdomains, preload, redirect, temporary bool
	}
}

// middlewareKinds returns the defaults of each supported middleware kind.
var middlewareKinds = map[string]func() Middleware{
	"addprefix": func() Middleware { return Middleware{AddPrefix: &Prefixes{}} },
	"authrequest": func() Middleware {
		return Middleware{ForwardAuth: &ForwardAuth{AuthRequest: &AuthRequest{}, InsecureSkipVerify: true}}
	},
	"basicauth":        func() Middleware { return Middleware{BasicAuth: &BasicAuth{}} },
	"buffering":        func() Middleware { return Middleware{Buffering: &Buffering{MemRequest: 1 << 20, MemResponse: 1 << 20}} },
	"chain":            func() Middleware { return Middleware{Chain: []string{}} },
	"compress":         func() Middleware { return Middleware{Compress: &Compress{MinBytes: 1024}} },
	"forwardauth":      func() Middleware { return Middleware{ForwardAuth: &ForwardAuth{}} },
	"headers":          func() Middleware { return Middleware{Headers: &Headers{}} },
	"inflightconn":     func() Middleware { return Middleware{InFlight: &InFlight{}} },
	"inflightreq":      func() Middleware { return Middleware{InFlight: &InFlight{}} },
	"ipallowlist":      func() Middleware { return Middleware{AllowFrom: &AllowFrom{}} },
	"ipwhitelist":      func() Middleware { return Middleware{AllowFrom: &AllowFrom{}} },
	"ratelimit":        func() Middleware { return Middleware{RateLimit: &RateLimit{Burst: 1}} },
	"redirectregex":    func() Middleware { return Middleware{RedirectRegex: &Replacement{}} },
	"redirectscheme":   func() Middleware { return Middleware{RedirectScheme: &RedirectScheme{}} },
	"replacepath":      func() Middleware { return Middleware{ReplacePath: &Replacement{}} },
	"replacepathregex": func() Middleware { return Middleware{ReplacePath: &Replacement{}} },
	"retry":            func() Middleware { return Middleware{Retry: &Retry{}} },
	"stripprefix":      func() Middleware { return Middleware{StripPrefix: &Prefixes{}} },
	"stripprefixregex": func() Middleware { return Middleware{StripRegex: &Prefixes{}} },
}

// accessControlKinds control access, or can contain a middleware that does.
var accessControlKinds = []string{"authrequest", "basicauth", "chain", "forwardauth", "ipallowlist", "ipwhitelist"}

// ControlsAccess reports whether a kind of middleware, in lowercase, can deny a client's requests.
func ControlsAccess(kind string) bool { return slices.Contains(accessControlKinds, kind) }

// part returns the part for a kind, creating it if necessary.
func (m *middlewareDef) part(kind string, t tag) *middlewarePart {
	for _, p := range m.parts {
		if p.kind == kind {
			return p
		}
	}
	p := &middlewarePart{kind: kind, first: t}
	if begin := middlewareKinds[kind]; begin != nil {
		p.Middleware = begin()
	}
	m.parts = append(m.parts, p)
	return p
}

// The set… functions return setters that store a tag's value in a middleware field.

func setString(field func(*middlewarePart) *string) func(*tagTarget, tag) error {
	return func(s *tagTarget, t tag) error { *field(s.middleware) = t.value; return nil }
}

func setBool(field func(*middlewarePart) *bool) func(*tagTarget, tag) error {
	return func(s *tagTarget, t tag) error { return storeBool(t.value, field(s.middleware)) }
}

func setNumber[T int | int64](field func(*middlewarePart) *T) func(*tagTarget, tag) error {
	return func(s *tagTarget, t tag) error { return storeNumber(t.value, field(s.middleware)) }
}

func setList(field func(*middlewarePart) *[]string) func(*tagTarget, tag) error {
	return func(s *tagTarget, t tag) error { *field(s.middleware) = splitList(t.value); return nil }
}

// setResponseHeader sets a response header to the tag's value.
func setResponseHeader(name string) func(*tagTarget, tag) error {
	return func(s *tagTarget, t tag) error { s.middleware.setResponseHeader(name, t.value); return nil }
}

// setFixedHeader adds a fixed response header if the tag is true.
func setFixedHeader(name, value string) func(*tagTarget, tag) error {
	return func(s *tagTarget, t tag) error {
		on, err := parseBool(t.value)
		if on {
			s.middleware.setResponseHeader(name, value)
		}
		return err
	}
}

func (p *middlewarePart) setResponseHeader(name, value string) {
	if p.Headers.Response == nil {
		p.Headers.Response = map[string]string{}
	}
	p.Headers.Response[http.CanonicalHeaderKey(name)] = value
}

func (p *middlewarePart) setRequestHeader(name, value string) {
	if p.Headers.Request == nil {
		p.Headers.Request = map[string]string{}
	}
	p.Headers.Request[http.CanonicalHeaderKey(name)] = value
}

func (p *middlewarePart) cors() *CORS {
	if p.Headers.CORS == nil {
		p.Headers.CORS = &CORS{}
	}
	return p.Headers.CORS
}

// unsupportedAuth handles an unsupported kind that would control access, by denying all requests.
func unsupportedAuth(instead string) func(*tagTarget, tag) error {
	return func(s *tagTarget, t tag) error {
		if s.middleware.denyAll {
			return nil // already reported
		}
		s.middleware.denyAll = true
		return fmt.Errorf("is not supported, so routes that use it deny all requests: %s", instead)
	}
}

var middlewareKeys = slices.Concat([]tagKey{
	{"middlewares.addprefix.prefix", "", "adds this prefix to the path", func(s *tagTarget, t tag) error {
		s.middleware.AddPrefix.All = []string{"/" + strings.TrimPrefix(t.value, "/")}
		return nil
	}},
}, authRequestKeys, []tagKey{
	{"middlewares.basicauth.users", "", "user names and password hashes, in `htpasswd` format", setUsers},
	{"middlewares.basicauth.usersitem", "", "the item of the job's variable that has an `htpasswd` file", func(s *tagTarget, t tag) error {
		s.middleware.BasicAuth.UsersFrom = &JobItem{s.offer.Namespace, s.offer.Job, t.value}
		return nil
	}},
	{"middlewares.basicauth.usersfile", "", "no effect: use `usersitem`, or put the file's lines in `users`", func(*tagTarget, tag) error {
		return errors.New("has no effect: put the file's lines in basicauth.users, separated by commas")
	}},
	{"middlewares.basicauth.realm", "", "the authentication realm that browsers show", setString(func(p *middlewarePart) *string { return &p.BasicAuth.Realm })},
	{"middlewares.basicauth.headerfield", "", "the header that passes the user name to the backend", setString(func(p *middlewarePart) *string { return &p.BasicAuth.HeaderField })},
	{"middlewares.basicauth.removeheader", "", "removes the `Authorization` header before forwarding", setBool(func(p *middlewarePart) *bool { return &p.BasicAuth.RemoveHeader })},
	{"middlewares.buffering.maxrequestbodybytes", "", "maximum request body size", setNumber(func(p *middlewarePart) *int64 { return &p.Buffering.MaxRequest })},
	{"middlewares.buffering.memrequestbodybytes", "", "how much of a request body is buffered in memory", setNumber(func(p *middlewarePart) *int64 { return &p.Buffering.MemRequest })},
	{"middlewares.buffering.streamrequest", "", "forwards the request body as it arrives, and only enforces its maximum size", setBool(func(p *middlewarePart) *bool { return &p.Buffering.StreamRequest })},
	{"middlewares.buffering.maxresponsebodybytes", "", "maximum response body size", setNumber(func(p *middlewarePart) *int64 { return &p.Buffering.MaxResponse })},
	{"middlewares.buffering.memresponsebodybytes", "", "how much of a response body is buffered in memory", setNumber(func(p *middlewarePart) *int64 { return &p.Buffering.MemResponse })},
	{"middlewares.buffering.retryexpression", "", "use `retry`", nil},
	{"middlewares.chain.middlewares", "", "groups several middlewares under one name", func(s *tagTarget, t tag) error {
		s.middleware.Chain = splitList(strings.ToLower(t.value))
		return nil
	}},
	{"middlewares.circuitbreaker.*", "", "unreachable backends are always skipped", nil},
	{"middlewares.compress", "", "compresses responses for clients that support it", func(s *tagTarget, t tag) error {
		on, err := parseBool(t.value)
		if !on {
			s.middleware.Middleware = Middleware{}
		}
		return err
	}},
	{"middlewares.compress.excludedcontenttypes", "", "content types not to compress", setCompress(func(c *Compress, t tag) error { c.Excluded = splitList(strings.ToLower(t.value)); return nil })},
	{"middlewares.compress.includedcontenttypes", "", "the only content types to compress", setCompress(func(c *Compress, t tag) error { c.Included = splitList(strings.ToLower(t.value)); return nil })},
	{"middlewares.compress.minresponsebodybytes", "", "minimum response size to compress; default 1024", setCompress(func(c *Compress, t tag) error { return storeNumber(t.value, &c.MinBytes) })},
	{"middlewares.compress.encodings", "", "the ingress chooses an encoding that the client supports", nil},
	{"middlewares.compress.defaultencoding", "", "clients that specify no encoding get uncompressed responses", nil},
	{"middlewares.contenttype.*", "", "backends set their own content type", nil},
	{"middlewares.digestauth.*", "", "not supported, denies all requests: use `basicauth`", unsupportedAuth("use basicauth")},
	{"middlewares.encodedcharacters.*", "", "paths are forwarded unchanged", nil},
	{"middlewares.errors.*", "", "clients get the backend's own error response", nil},
	{"middlewares.forwardauth.address", "", "URL of the authentication service that allows or denies each request", setAuthAddress},
	// An older ingress ignores unknown options, so it must not find an address that it would look up in DNS.
	{"middlewares.forwardauth.aliasaddress", "", "replaces `address` if the URL's host is an alias in `network`", func(s *tagTarget, t tag) error {
		s.middleware.isAlias = true
		return setAuthAddress(s, t)
	}},
	{"middlewares.forwardauth.network", "", "the named network of `aliasaddress`", setAliasNetwork},
	{"middlewares.forwardauth.authsigninurl", "", "redirects the client there after status 401", setString(func(p *middlewarePart) *string { return &p.ForwardAuth.AuthSigninURL })},
	{"middlewares.forwardauth.trustforwardheader", "", "passes incoming `X-Forwarded-*` headers to the authentication service", setBool(func(p *middlewarePart) *bool { return &p.ForwardAuth.TrustForwardHeader })},
	{"middlewares.forwardauth.authrequestheaders", "", "request headers sent to the authentication service; default all", setList(func(p *middlewarePart) *[]string { return &p.ForwardAuth.AuthRequestHeaders })},
	{"middlewares.forwardauth.authresponseheaders", "", "headers copied from the authentication response to the backend request", setList(func(p *middlewarePart) *[]string { return &p.ForwardAuth.AuthResponseHeaders })},
	{"middlewares.forwardauth.tls.insecureskipverify", "", "skips verification of the authentication service's certificate", setBool(func(p *middlewarePart) *bool { return &p.ForwardAuth.InsecureSkipVerify })},
	{"middlewares.forwardauth.authresponseheadersregex", "", "removes the client's headers that match this regular expression, and copies those of the response", setRegexp(func(p *middlewarePart) *string { return &p.ForwardAuth.AuthResponseHeadersRegex })},
	{"middlewares.forwardauth.addauthcookiestoresponse", "", "cookies copied from the authentication response to the client", setList(func(p *middlewarePart) *[]string { return &p.ForwardAuth.AddAuthCookiesToResponse })},
	{"middlewares.forwardauth.headerfield", "", "the authentication response header with the user name, for the access log", setString(func(p *middlewarePart) *string { return &p.ForwardAuth.HeaderField })},
	{"middlewares.forwardauth.preservelocationheader", "", "passes a relative `Location` on unchanged, instead of resolving it against `address`", setBool(func(p *middlewarePart) *bool { return &p.ForwardAuth.PreserveLocationHeader })},
	{"middlewares.forwardauth.preserverequestmethod", "", "sends the client's method to the authentication service, instead of GET", setBool(func(p *middlewarePart) *bool { return &p.ForwardAuth.PreserveRequestMethod })},
	{"middlewares.forwardauth.forwardbody", "", "sends the request body to the authentication service too", setBool(func(p *middlewarePart) *bool { return &p.ForwardAuth.ForwardBody })},
	{"middlewares.forwardauth.maxbodysize", "", "maximum request body size with `forwardbody` in bytes; default -1, no limit", setNumber(func(p *middlewarePart) *int64 { return &p.ForwardAuth.MaxBodySize })},
	{"middlewares.forwardauth.*", "", "this `forwardauth` option is not supported", nil},
	{"middlewares.grpcweb.*", "", "the backend must implement gRPC-Web itself", nil},
	{"middlewares.headers.customrequestheaders.*", "", "sets a request header; an empty value removes it", func(s *tagTarget, t tag) error { s.middleware.setRequestHeader(t.name, t.value); return nil }},
	{"middlewares.headers.customresponseheaders.*", "", "sets a response header; an empty value removes it", func(s *tagTarget, t tag) error { s.middleware.setResponseHeader(t.name, t.value); return nil }},
	{"middlewares.headers.accesscontrolalloworiginlist", "", "CORS: allowed origins", setList(func(p *middlewarePart) *[]string { return &p.cors().Origins })},
	{"middlewares.headers.accesscontrolalloworiginlistregex", "", "CORS: allowed origins, as regular expressions", setRegexps(func(p *middlewarePart) *[]string { return &p.cors().OriginRegex })},
	{"middlewares.headers.accesscontrolalloworigin", "", "same as `accesscontrolalloworiginlist`; `origin-list-or-null` allows all origins", func(s *tagTarget, t tag) error {
		s.middleware.cors().Origins = splitList(t.value)
		if t.value == "origin-list-or-null" {
			s.middleware.cors().Origins = []string{"*"}
		}
		return nil
	}},
	{"middlewares.headers.accesscontrolallowmethods", "", "CORS: allowed methods", setList(func(p *middlewarePart) *[]string { return &p.cors().Methods })},
	{"middlewares.headers.accesscontrolallowheaders", "", "CORS: allowed request headers", setList(func(p *middlewarePart) *[]string { return &p.cors().Headers })},
	{"middlewares.headers.accesscontrolexposeheaders", "", "CORS: exposed response headers", setList(func(p *middlewarePart) *[]string { return &p.cors().Expose })},
	{"middlewares.headers.accesscontrolallowcredentials", "", "CORS: allows credentials, such as cookies", setBool(func(p *middlewarePart) *bool { return &p.cors().Credentials })},
	{"middlewares.headers.accesscontrolmaxage", "", "CORS: how long browsers cache a preflight response, in seconds", setNumber(func(p *middlewarePart) *int { return &p.cors().MaxAge })},
	{"middlewares.headers.addvaryheader", "", "adds `Vary: Origin` for caches", setBool(func(p *middlewarePart) *bool { return &p.cors().Vary })},
	{"middlewares.headers.browserxssfilter", "", "`X-XSS-Protection: 1; mode=block`", setFixedHeader("X-XSS-Protection", "1; mode=block")},
	{"middlewares.headers.custombrowserxssvalue", "", "`X-XSS-Protection`", setResponseHeader("X-XSS-Protection")},
	{"middlewares.headers.contentsecuritypolicy", "", "`Content-Security-Policy`", setResponseHeader("Content-Security-Policy")},
	{"middlewares.headers.contentsecuritypolicyreportonly", "", "`Content-Security-Policy-Report-Only`", setResponseHeader("Content-Security-Policy-Report-Only")},
	{"middlewares.headers.contenttypenosniff", "", "`X-Content-Type-Options: nosniff`", setFixedHeader("X-Content-Type-Options", "nosniff")},
	{"middlewares.headers.customframeoptionsvalue", "", "`X-Frame-Options`", setResponseHeader("X-Frame-Options")},
	{"middlewares.headers.framedeny", "", "`X-Frame-Options: DENY`", setFixedHeader("X-Frame-Options", "DENY")},
	{"middlewares.headers.featurepolicy", "", "`Feature-Policy`", setResponseHeader("Feature-Policy")},
	{"middlewares.headers.permissionspolicy", "", "`Permissions-Policy`", setResponseHeader("Permissions-Policy")},
	{"middlewares.headers.referrerpolicy", "", "`Referrer-Policy`", setResponseHeader("Referrer-Policy")},
	{"middlewares.headers.stsseconds", "", "HSTS: `max-age` of `Strict-Transport-Security`", setNumber(func(p *middlewarePart) *int { return &p.secure.seconds })},
	{"middlewares.headers.stsincludesubdomains", "", "HSTS: adds `includeSubDomains`", setBool(func(p *middlewarePart) *bool { return &p.secure.subdomains })},
	{"middlewares.headers.stspreload", "", "HSTS: adds `preload`", setBool(func(p *middlewarePart) *bool { return &p.secure.preload })},
	{"middlewares.headers.forcestsheader", "", "not needed: the header is always sent", noop},
	{"middlewares.headers.sslredirect", "", "redirects HTTP to HTTPS", setBool(func(p *middlewarePart) *bool { return &p.secure.redirect })},
	{"middlewares.headers.ssltemporaryredirect", "", "makes that redirect temporary", setBool(func(p *middlewarePart) *bool { return &p.secure.temporary })},
	{"middlewares.headers.sslhost", "", "use `redirectregex`", nil},
	{"middlewares.headers.sslforcehost", "", "use `redirectregex`", nil},
	{"middlewares.headers.sslproxyheaders.*", "", "trusted proxies are set in the ingress configuration", nil},
	{"middlewares.headers.hostsproxyheaders", "", "trusted proxies are set in the ingress configuration", nil},
	{"middlewares.headers.allowedhosts", "", "the rule determines which hosts are served", nil},
	{"middlewares.headers.isdevelopment", "", "the other header options always apply", nil},
	{"middlewares.headers.publickey", "", "browsers no longer support `Public-Key-Pins`", nil},
	{"middlewares.inflightreq.amount", "", "maximum concurrent requests per client", setNumber(func(p *middlewarePart) *int { return &p.InFlight.Amount })},
	{"middlewares.inflightreq.sourcecriterion.requestheadername", "", "identifies clients by this header", setString(func(p *middlewarePart) *string { return &p.InFlight.Header })},
	{"middlewares.inflightreq.sourcecriterion.requesthost", "", "counts all requests for a host as one client", setBool(func(p *middlewarePart) *bool { return &p.InFlight.ByHost })},
	{"middlewares.inflightreq.sourcecriterion.ipstrategy.*", "", "the client address comes from the trusted proxies in the ingress configuration", nil},
	{"middlewares.inflightconn.amount", TCP, "TCP only: maximum connections per client address", setNumber(func(p *middlewarePart) *int { return &p.InFlight.Amount })},
}, allowListKeys("ipallowlist"), allowListKeys("ipwhitelist"), []tagKey{
	{"middlewares.passtlsclientcert.*", "", "client certificates are not requested; such headers sent by clients are removed", func(s *tagTarget, t tag) error {
		s.middleware.Middleware = Middleware{Headers: &Headers{Request: map[string]string{"X-Forwarded-Tls-Client-Cert": "", "X-Forwarded-Tls-Client-Cert-Info": ""}}}
		s.warn(t, "has no effect: client certificates are not requested")
		return nil
	}},
	{"middlewares.plugin.*", "", "not supported, denies all requests: use a built-in middleware", unsupportedAuth("use a built-in middleware")},
	{"middlewares.ratelimit.average", "", "rate limit: requests per client and period", setNumber(func(p *middlewarePart) *int { return &p.RateLimit.Average })},
	{"middlewares.ratelimit.period", "", "the period; default one second", func(s *tagTarget, t tag) error { return storeDuration(t.value, &s.middleware.RateLimit.Period) }},
	{"middlewares.ratelimit.burst", "", "maximum burst size", setNumber(func(p *middlewarePart) *int { return &p.RateLimit.Burst })},
	{"middlewares.ratelimit.sourcecriterion.requestheadername", "", "identifies clients by this header", setString(func(p *middlewarePart) *string { return &p.RateLimit.Header })},
	{"middlewares.ratelimit.sourcecriterion.requesthost", "", "counts all requests for a host as one client", setBool(func(p *middlewarePart) *bool { return &p.RateLimit.ByHost })},
	{"middlewares.ratelimit.sourcecriterion.ipstrategy.*", "", "the client address comes from the trusted proxies in the ingress configuration", nil},
	{"middlewares.ratelimit.redis.*", "", "each ingress counts separately", nil},
	{"middlewares.redirectregex.regex", "", "regular expression for the URLs to redirect", setRegexp(func(p *middlewarePart) *string { return &p.RedirectRegex.Regex })},
	{"middlewares.redirectregex.replacement", "", "the redirect target; `${1}` is the first capture group", setReplacement(func(p *middlewarePart) *string { return &p.RedirectRegex.With })},
	{"middlewares.redirectregex.permanent", "", "makes the redirect permanent", setBool(func(p *middlewarePart) *bool { return &p.RedirectRegex.Permanent })},
	{"middlewares.redirectregex.statuscode", "", "the redirect's status for all methods: 301, 302, 303, 307 or 308", func(s *tagTarget, t tag) error {
		return storeRedirectStatus(t.value, &s.middleware.RedirectRegex.Status)
	}},
	{"middlewares.redirectscheme.scheme", "", "redirects to this scheme, such as `https`, from any other", func(s *tagTarget, t tag) error {
		s.middleware.RedirectScheme.Scheme = strings.ToLower(strings.TrimSuffix(t.value, "://"))
		return nil
	}},
	{"middlewares.redirectscheme.port", "", "the port to redirect to", setString(func(p *middlewarePart) *string { return &p.RedirectScheme.Port })},
	{"middlewares.redirectscheme.permanent", "", "makes the redirect permanent", setBool(func(p *middlewarePart) *bool { return &p.RedirectScheme.Permanent })},
	{"middlewares.replacepath.path", "", "replaces the request path", setString(func(p *middlewarePart) *string { return &p.ReplacePath.With })},
	{"middlewares.replacepathregex.regex", "", "regular expression for the part of the path to replace", setRegexp(func(p *middlewarePart) *string { return &p.ReplacePath.Regex })},
	{"middlewares.replacepathregex.replacement", "", "the replacement; `${1}` is the first capture group", setReplacement(func(p *middlewarePart) *string { return &p.ReplacePath.With })},
	{"middlewares.replacepathregex.query", "", "parameters to put before the request's, with capture groups; with a final `?`, they replace those", setReplacement(func(p *middlewarePart) *string { return &p.ReplacePath.Query })},
	{"middlewares.retry.attempts", "", "how many backends to try when none responds", setNumber(func(p *middlewarePart) *int { return &p.Retry.Attempts })},
	{"middlewares.retry.initialinterval", "", "delay before the first retry", func(s *tagTarget, t tag) error { return storeDuration(t.value, &s.middleware.Retry.Interval) }},
	{"middlewares.retry.*", "", "a request is never retried once a backend has responded", nil},
	{"middlewares.stripprefix.prefixes", "", "removes these prefixes from the path", func(s *tagTarget, t tag) error {
		for _, prefix := range splitList(t.value) {
			s.middleware.StripPrefix.All = append(s.middleware.StripPrefix.All, "/"+strings.TrimPrefix(prefix, "/"))
		}
		return nil
	}},
	{"middlewares.stripprefix.forceslash", "", "the remaining path always starts with a slash", nil},
	{"middlewares.stripprefixregex.regex", "", "removes prefixes that match these regular expressions", setRegexps(func(p *middlewarePart) *[]string { return &p.StripRegex.All })},
})

// allowListKeys returns the keys of the IP allow list middleware, which has two names.
func allowListKeys(kind string) []tagKey {
	at := "middlewares." + kind
	return []tagKey{
		{at + ".sourcerange", TCP, "allowed IP addresses and CIDR ranges; `ipwhitelist` is the older name", func(s *tagTarget, t tag) error {
			for _, one := range splitList(t.value) {
				p, err := parsePrefix(one)
				if err != nil {
					return err
				}
				s.middleware.AllowFrom.Ranges = append(s.middleware.AllowFrom.Ranges, p)
			}
			return nil
		}},
		{at + ".rejectstatuscode", "", "status code for denied clients; default 403", setNumber(func(p *middlewarePart) *int { return &p.AllowFrom.Status })},
		{at + ".ipstrategy", "", "no effect without `depth`", noop},
		{at + ".ipstrategy.depth", "", "position of the client address in `X-Forwarded-For`, from the right", setNumber(func(p *middlewarePart) *int { return &p.AllowFrom.Depth })},
		{at + ".ipstrategy.*", "", "the client address comes from the trusted proxies in the ingress configuration", nil},
	}
}

func setCompress(set func(*Compress, tag) error) func(*tagTarget, tag) error {
	return func(s *tagTarget, t tag) error {
		if s.middleware.Compress == nil {
			return nil // compress=false
		}
		return set(s.middleware.Compress, t)
	}
}

func setAuthAddress(s *tagTarget, t tag) error {
	u, err := url.Parse(t.value)
	if err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" {
		return errors.New("expected a URL such as http://auth.cluster.internal/") // do not quote it: it can contain a password
	}
	s.middleware.ForwardAuth.Address = t.value
	return nil
}

// setUsers parses user names with password hashes. Docker Compose files escape each dollar sign by
// doubling it.
func setUsers(s *tagTarget, t tag) error {
	for _, one := range splitList(t.value) {
		name, hash, found := strings.Cut(one, ":")
		if !found || name == "" || hash == "" {
			return errors.New("users must have the form name:hash, as printed by `htpasswd -nB NAME`; other entries are denied access")
		}
		if strings.HasPrefix(hash, "$$") {
			hash = strings.ReplaceAll(hash, "$$", "$")
		}
		if !isSupportedHash(hash) {
			return fmt.Errorf("the password of %.60q is not a supported hash: use the output of `htpasswd -nB %.60s`", name, name)
		}
		s.middleware.BasicAuth.Users = append(s.middleware.BasicAuth.Users, name+":"+hash)
	}
	return nil
}

func setRegexp(field func(*middlewarePart) *string) func(*tagTarget, tag) error {
	return func(s *tagTarget, t tag) error {
		if _, err := compileRegexp(t.value); err != nil {
			return err
		}
		*field(s.middleware) = t.value
		return nil
	}
}

func setRegexps(field func(*middlewarePart) *[]string) func(*tagTarget, tag) error {
	return func(s *tagTarget, t tag) error {
		all := splitList(t.value)
		for _, one := range all {
			if _, err := compileRegexp(one); err != nil {
				return err
			}
		}
		*field(s.middleware) = all
		return nil
	}
}

// escapedDollar matches a dollar sign that a Docker Compose file doubles.
var escapedDollar = regexp.MustCompile(`\$\$(\{?[0-9a-zA-Z])`)

func setReplacement(field func(*middlewarePart) *string) func(*tagTarget, tag) error {
	return func(s *tagTarget, t tag) error {
		*field(s.middleware) = escapedDollar.ReplaceAllString(t.value, "$$$1")
		return nil
	}
}

// finish completes the middleware from its tags, and returns an error for missing settings.
func (p *middlewarePart) finish() error {
	switch m := &p.Middleware; {
	case p.denyAll:
	case m.BasicAuth != nil && len(m.BasicAuth.Users) == 0 && m.BasicAuth.UsersFrom == nil:
		return errors.New("it has no users, so all requests are denied: set basicauth.users")
	case m.AllowFrom != nil && len(m.AllowFrom.Ranges) == 0:
		return errors.New("it has no addresses, so all requests are denied: set sourcerange")
	case m.ForwardAuth != nil && m.ForwardAuth.Address == "":
		p.denyAll = true
		return errors.New("it has no authentication service, so all requests are denied: set " + p.kind + ".address")
	case p.isAlias && m.ForwardAuth.Network == nil:
		p.denyAll = true
		return errors.New("aliasaddress has no network, so all requests are denied: set forwardauth.network")
	case m.RedirectScheme != nil && m.RedirectScheme.Scheme == "":
		m.RedirectScheme.Scheme = "https"
	case m.RedirectRegex != nil && (m.RedirectRegex.Regex == "" || m.RedirectRegex.With == ""):
		p.Middleware = Middleware{}
		return errors.New("it requires both regex and replacement: requests are not redirected")
	case m.ReplacePath != nil && m.ReplacePath.With == "" && m.ReplacePath.Regex == "":
		p.Middleware = Middleware{}
		return errors.New("it has no replacement path")
	case m.RateLimit != nil && m.RateLimit.Average <= 0:
		p.Middleware = Middleware{}
		return errors.New("it has no average: requests are not limited")
	case m.InFlight != nil && m.InFlight.Amount <= 0:
		p.Middleware = Middleware{}
		return errors.New("it has no amount: requests are not limited")
	case m.Headers != nil:
		p.finishHeaders()
	}
	return nil
}

func (p *middlewarePart) finishHeaders() {
	if p.secure.seconds > 0 {
		value := "max-age=" + strconv.Itoa(p.secure.seconds)
		if p.secure.subdomains {
			value += "; includeSubDomains"
		}
		if p.secure.preload {
			value += "; preload"
		}
		p.setResponseHeader("Strict-Transport-Security", value)
	}
	if p.Headers.Request == nil && p.Headers.Response == nil && p.Headers.CORS == nil {
		p.Middleware = Middleware{}
	}
}
