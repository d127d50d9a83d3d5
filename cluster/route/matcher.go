// This file implements the matchers of Traefik rules, such as Host and PathPrefix.

package route

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// matchInput is a request or connection to match.
type matchInput struct {
	host      string // lowercase, without a port; for a connection, the TLS server name
	path      string
	from      netip.Addr
	protocols []string      // ALPN protocols
	request   *http.Request // nil for a connection
	query     url.Values    // parsed on first use
}

func (i *matchInput) queryValues() url.Values {
	if i.query == nil {
		i.query = i.request.URL.Query()
	}
	return i.query
}

// matcher defines one matcher of the rule language. Exactly one of single and pair is set.
type matcher struct {
	name      string
	protocols string // "http", "tcp" or both
	example   string
	doc       string // description for the reference page
	single    func(arg string, note func(string, ...any)) (expr, error)
	pair      func(args []string) (expr, error)
}

func (m matcher) of(protocol string) bool { return strings.Contains(m.protocols, protocol) }

// matchers holds the matchers of all Traefik versions, by lowercase name.
var matchers = map[string]matcher{
	"host":          {name: "Host", protocols: HTTP, example: "Host(`shop.example.org`)", doc: "the host name; `*.example.org` matches one subdomain level, and `*` any host", single: exactHost("Host")},
	"hostheader":    {name: "Host", protocols: HTTP, example: "Host(`shop.example.org`)", doc: "the host name; `*.example.org` matches one subdomain level, and `*` any host", single: exactHost("Host")},
	"hostregexp":    {name: "HostRegexp", protocols: HTTP, example: "HostRegexp(`^.+\\.example\\.org$`)", doc: "host names by regular expression, or by a template such as `{sub:[a-z]+}.example.org`", single: hostRegexp("HostRegexp")},
	"path":          {name: "Path", protocols: HTTP, example: "Path(`/about`)", doc: "the exact path, which may contain placeholders such as `{id:[0-9]+}`", single: exactPath},
	"pathprefix":    {name: "PathPrefix", protocols: HTTP, example: "PathPrefix(`/api`)", doc: "a path prefix, with the same placeholders; `/api` also matches `/apiary`", single: pathPrefix},
	"pathregexp":    {name: "PathRegexp", protocols: HTTP, example: "PathRegexp(`\\.(png|jpg)$`)", doc: "paths by regular expression", single: pathRegexp},
	"method":        {name: "Method", protocols: HTTP, example: "Method(`GET`)", doc: "the HTTP method", single: method},
	"header":        {name: "Header", protocols: HTTP, example: "Header(`X-Version`, `2`)", doc: "a header with this value", pair: exactHeader},
	"headers":       {name: "Header", protocols: HTTP, example: "Headers(`X-Version`, `2`)", doc: "a header with this value", pair: exactHeader},
	"headerregexp":  {name: "HeaderRegexp", protocols: HTTP, example: "HeaderRegexp(`Accept`, `^application/`)", doc: "a header whose value matches the regular expression", pair: headerRegexp},
	"headersregexp": {name: "HeaderRegexp", protocols: HTTP, example: "HeadersRegexp(`Accept`, `^application/`)", doc: "a header whose value matches the regular expression", pair: headerRegexp},
	"query":         {name: "Query", protocols: HTTP, example: "Query(`page`, `2`)", doc: "a query parameter with this value; `page=2` also works", pair: exactQuery},
	"queryregexp":   {name: "QueryRegexp", protocols: HTTP, example: "QueryRegexp(`page`, `^[0-9]+$`)", doc: "a query parameter whose value matches the regular expression", pair: queryRegexp},
	"clientip":      {name: "ClientIP", protocols: HTTP + TCP, example: "ClientIP(`192.168.0.0/16`)", doc: "the client's IP address or CIDR range", single: clientIP},
	"hostsni":       {name: "HostSNI", protocols: TCP, example: "HostSNI(`db.example.org`)", doc: "the TLS server name (SNI); `*` matches any connection", single: exactHost("HostSNI")},
	"hostsniregexp": {name: "HostSNIRegexp", protocols: TCP, example: "HostSNIRegexp(`^.+\\.example\\.org$`)", doc: "TLS server names by regular expression", single: hostRegexp("HostSNIRegexp")},
	"alpn":          {name: "ALPN", protocols: TCP, example: "ALPN(`h2`)", doc: "an ALPN protocol that the client offers", single: alpn},
}

// protocolCounterparts maps a matcher to its equivalent in the other protocol.
var protocolCounterparts = map[string]string{"host": "hostsni", "hostheader": "hostsni", "hostregexp": "hostsniregexp", "hostsni": "host", "hostsniregexp": "hostregexp"}

// unknownMatcher returns advice for a matcher name that the protocol does not have.
func unknownMatcher(protocol, name string) string {
	if twin, found := matchers[protocolCounterparts[strings.ToLower(name)]]; found {
		return fmt.Sprintf("%s cannot be used in %s rules: use %s", name, protocol, twin.example)
	}
	var names []string
	for _, m := range matchers {
		if m.of(protocol) {
			names = append(names, m.name)
		}
	}
	slices.Sort(names)
	names = slices.Compact(names)
	if near := cluster.Nearest(name, names); near != "" {
		return fmt.Sprintf("unknown matcher %.40s: did you mean %s?", name, matchers[strings.ToLower(near)].example)
	}
	return fmt.Sprintf("unknown matcher %.40s: %s rules support %s", name, protocol, strings.Join(names, ", "))
}

func leaf(name string, test func(*matchInput) bool, args ...string) expr {
	return expr{name: name, args: args, test: test}
}

// matchAll matches everything, as Host(`*`) does.
func matchAll(*matchInput) bool { return true }

func exactHost(name string) func(string, func(string, ...any)) (expr, error) {
	return func(arg string, note func(string, ...any)) (expr, error) {
		if at := parseHostPath(arg); name == "Host" && at.path != "" { // ignoring the path would expose the whole host
			return expr{}, fmt.Errorf("a host cannot include a path: use Host(%s) && PathPrefix(%s)", quote(at.host), quote(at.path))
		}
		host, err := hostName(arg, note)
		switch {
		case err != nil:
			return expr{}, err
		case host == "*":
			return leaf(name, matchAll, host), nil
		case strings.HasPrefix(host, "*."):
			return leaf(name, func(c *matchInput) bool {
				_, above, _ := strings.Cut(c.host, ".")
				return above == host[2:]
			}, host), nil
		case strings.Contains(host, "*"):
			return expr{}, fmt.Errorf("a wildcard must be the entire first label: use %s(`*.example.org`) or %sRegexp", name, name)
		case strings.Contains(host, "{"):
			return expr{}, fmt.Errorf("regular expressions require %sRegexp: use %sRegexp(%s)", name, name, quote(arg))
		case strings.Trim(host, "abcdefghijklmnopqrstuvwxyz0123456789-_.:") != "":
			return expr{}, fmt.Errorf("%.100q is not a valid host name", arg)
		}
		return leaf(name, func(c *matchInput) bool { return c.host == host }, host), nil
	}
}

// hostName normalizes a host argument, dropping a pasted scheme, port or path.
func hostName(arg string, note func(string, ...any)) (string, error) {
	host := strings.ToLower(strings.TrimSpace(arg))
	if _, rest, found := strings.Cut(host, "://"); found {
		host = rest
	}
	host, _, _ = strings.Cut(host, "/")
	if at := strings.LastIndexByte(host, ':'); at >= 0 && strings.Count(host, ":") == 1 {
		host = host[:at]
	}
	if host != strings.ToLower(strings.TrimSpace(arg)) {
		note("only the host name is used: change it to %s", quote(host))
	}
	host = strings.TrimSuffix(strings.Trim(host, "[]"), ".")
	switch {
	case host == "":
		return "", errors.New("missing host name")
	case strings.ContainsAny(host, " ,;"):
		return "", errors.New("quote each name separately: (`a.example.org`, `b.example.org`)")
	}
	return toASCII(host), nil
}

// toASCII converts an internationalized name to Punycode: ü.example is xn--tda.example. The
// standard library only exposes this by writing a request.
func toASCII(host string) string {
	if strings.IndexFunc(host, func(r rune) bool { return r >= 0x80 }) < 0 {
		return host
	}
	var sent strings.Builder
	r := http.Request{Method: http.MethodGet, URL: &url.URL{Path: "/"}, Host: host}
	if err := r.Write(&sent); err != nil {
		return host
	}
	_, rest, _ := strings.Cut(sent.String(), "\r\nHost: ")
	out, _, _ := strings.Cut(rest, "\r\n")
	return cmp.Or(out, host)
}

func hostRegexp(name string) func(string, func(string, ...any)) (expr, error) {
	return func(arg string, note func(string, ...any)) (expr, error) {
		if strings.HasPrefix(arg, "*.") && !strings.ContainsAny(arg[1:], `*\(|[{`) {
			note("this is a plain name, not a regular expression: use %s(%s)", strings.TrimSuffix(name, "Regexp"), quote(arg))
			return exactHost(strings.TrimSuffix(name, "Regexp"))(arg, note)
		}
		if arg == "*" {
			return leaf(strings.TrimSuffix(name, "Regexp"), matchAll, arg), nil
		}
		like, err := compilePattern(arg, `[^.]+`, true)
		if err != nil {
			return expr{}, err
		}
		return leaf(name, func(c *matchInput) bool { return like.MatchString(c.host) }, arg), nil
	}
}

func exactPath(arg string, note func(string, ...any)) (expr, error) {
	want := withLeadingSlash(arg, note)
	if like, err := compileTemplate(want, `[^/]+`, "$"); like != nil || err != nil {
		return leaf("Path", func(c *matchInput) bool { return like.MatchString(c.path) }, want), err
	}
	return leaf("Path", func(c *matchInput) bool { return c.path == want }, want), nil
}

func pathPrefix(arg string, note func(string, ...any)) (expr, error) {
	want := withLeadingSlash(arg, note)
	if like, err := compileTemplate(want, `[^/]+`, ""); like != nil || err != nil {
		return leaf("PathPrefix", func(c *matchInput) bool { return like.MatchString(c.path) }, want), err
	}
	return leaf("PathPrefix", func(c *matchInput) bool { return strings.HasPrefix(c.path, want) }, want), nil
}

// withLeadingSlash adds a missing leading slash to a path.
func withLeadingSlash(arg string, note func(string, ...any)) string {
	if !strings.HasPrefix(arg, "/") {
		note("paths must start with a slash: use %s", quote("/"+arg))
		return "/" + arg
	}
	return arg
}

func pathRegexp(arg string, _ func(string, ...any)) (expr, error) {
	like, err := compilePattern(arg, `[^/]+`, false)
	return leaf("PathRegexp", func(c *matchInput) bool { return like.MatchString(c.path) }, arg), err
}

func method(arg string, _ func(string, ...any)) (expr, error) {
	want := strings.ToUpper(strings.TrimSpace(arg))
	return leaf("Method", func(c *matchInput) bool { return c.request.Method == want }, want), nil
}

func clientIP(arg string, _ func(string, ...any)) (expr, error) {
	want, err := parsePrefix(arg)
	return leaf("ClientIP", func(c *matchInput) bool { return want.Contains(c.from) }, want.String()), err
}

// parsePrefix parses a CIDR range or a single address.
func parsePrefix(text string) (netip.Prefix, error) {
	text = strings.TrimSpace(text)
	if a, err := netip.ParseAddr(text); err == nil {
		a = a.Unmap().WithZone("")
		return netip.PrefixFrom(a, a.BitLen()), nil
	}
	p, err := netip.ParsePrefix(text)
	if err != nil {
		return p, fmt.Errorf("%.60q is not an IP address or CIDR range, such as `192.168.0.0/16`", text)
	}
	return p.Masked(), nil
}

func alpn(arg string, _ func(string, ...any)) (expr, error) {
	if strings.EqualFold(arg, "acme-tls/1") {
		return expr{}, errors.New("acme-tls/1 is reserved for the ingress's ACME challenges")
	}
	return leaf("ALPN", func(c *matchInput) bool { return slices.Contains(c.protocols, arg) }, arg), nil
}

func exactHeader(args []string) (expr, error) {
	if len(args) != 2 {
		return expr{}, errors.New("expected a header name and a value, as in Header(`X-Version`, `2`)")
	}
	name, want := http.CanonicalHeaderKey(args[0]), args[1]
	return leaf("Header", func(c *matchInput) bool { return slices.Contains(c.header(name), want) }, name, want), nil
}

func headerRegexp(args []string) (expr, error) {
	if len(args) != 2 {
		return expr{}, errors.New("expected a header name and a regular expression, as in HeaderRegexp(`Accept`, `^application/`)")
	}
	name := http.CanonicalHeaderKey(args[0])
	like, err := compileRegexp(args[1])
	return leaf("HeaderRegexp", func(c *matchInput) bool { return slices.ContainsFunc(c.header(name), like.MatchString) }, name, args[1]), err
}

// header returns the values of a request header. net/http stores Host separately.
func (i *matchInput) header(name string) []string {
	if name == "Host" {
		return []string{i.request.Host}
	}
	return i.request.Header[name]
}

// exactQuery parses Query(`name`, `value`), Query(`name`), and Traefik 2's Query(`name=value`, …),
// in which all must match.
func exactQuery(args []string) (expr, error) {
	if !strings.Contains(args[0], "=") {
		if len(args) > 2 {
			return expr{}, errors.New("expected a parameter name and a value, as in Query(`page`, `2`)")
		}
		return queryParameter(args[0], strings.Join(args[1:], ""))
	}
	all := make([]expr, len(args))
	for i, arg := range args {
		name, value, _ := strings.Cut(arg, "=")
		var err error
		if all[i], err = queryParameter(name, value); err != nil {
			return expr{}, err
		}
	}
	return join(opAnd, all), nil
}

func queryParameter(name, want string) (expr, error) {
	if like, err := compileTemplate(want, `.*`, "$"); like != nil || err != nil {
		return leaf("Query", func(c *matchInput) bool { return slices.ContainsFunc(c.queryValues()[name], like.MatchString) }, name, want), err
	}
	return leaf("Query", func(c *matchInput) bool { return slices.Contains(c.queryValues()[name], want) }, name, want), nil
}

func queryRegexp(args []string) (expr, error) {
	if len(args) != 2 {
		return expr{}, errors.New("expected a parameter name and a regular expression, as in QueryRegexp(`page`, `^[0-9]+$`)")
	}
	like, err := compileRegexp(args[1])
	return leaf("QueryRegexp", func(c *matchInput) bool { return slices.ContainsFunc(c.queryValues()[args[0]], like.MatchString) }, args...), err
}

// compilePattern compiles a Traefik 2 template with placeholders, or else a Traefik 3 regular
// expression.
func compilePattern(text, part string, anyCase bool) (*regexp.Regexp, error) {
	if like, err := compileTemplate(text, part, "$"); like != nil || err != nil {
		return like, err
	}
	if anyCase {
		text = "(?i)" + text
	}
	return compileRegexp(text)
}

func compileRegexp(text string) (*regexp.Regexp, error) {
	like, err := regexp.Compile(text)
	if err != nil {
		return nil, fmt.Errorf("invalid regular expression: %s", strings.TrimPrefix(err.Error(), "error parsing regexp: "))
	}
	return like, nil
}

// compileTemplate compiles text with placeholders such as {name:[a-z]+}, or {name} for the default
// part. It returns nil if the text has none.
func compileTemplate(text, part, end string) (*regexp.Regexp, error) {
	var made strings.Builder
	made.WriteByte('^')
	rest, found := text, false
	for {
		at := placeholderIndex(rest)
		if at < 0 {
			break
		}
		length := closingBrace(rest[at:])
		if length < 0 {
			return nil, errors.New("unclosed brace")
		}
		inner := part
		if _, own, has := strings.Cut(rest[at+1:at+length], ":"); has {
			inner = own
		}
		made.WriteString(regexp.QuoteMeta(rest[:at]) + "(?:" + inner + ")")
		rest, found = rest[at+length+1:], true
	}
	if !found {
		return nil, nil
	}
	made.WriteString(regexp.QuoteMeta(rest) + end)
	return compileRegexp(made.String())
}

// placeholderIndex returns the index of the first placeholder, or -1. Braces in a regular
// expression hold numbers, or follow \p and \x.
func placeholderIndex(text string) int {
	for i := 0; i+1 < len(text); i++ {
		if text[i] == '{' && (isLetter(text[i+1]) || text[i+1] == '_') && (i < 2 || text[i-2] != '\\' || !strings.ContainsRune("pPx", rune(text[i-1]))) {
			return i
		}
	}
	return -1
}

// closingBrace returns the index of the brace that closes the one at the start, or -1.
func closingBrace(text string) int {
	depth := 0
	for i := range len(text) {
		switch text[i] {
		case '{':
			depth++
		case '}':
			if depth--; depth == 0 {
				return i
			}
		}
	}
	return -1
}

// cleanPath resolves dot segments and repeated slashes, as most backends do.
func cleanPath(p string) string {
	if p == "" || p[0] != '/' {
		return "/"
	}
	if !strings.Contains(p, "//") && !strings.Contains(p, "/.") {
		return p
	}
	tidy := path.Clean(p)
	if tidy != "/" && (strings.HasSuffix(p, "/") || strings.HasSuffix(p, "/.") || strings.HasSuffix(p, "/..")) {
		tidy += "/"
	}
	return tidy
}
