package route

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"
)

// parseRequest parses "GET shop.example.org/path name: value from 10.0.0.1".
func parseRequest(t *testing.T, text string) (*http.Request, netip.Addr) {
	t.Helper()
	from := netip.MustParseAddr("203.0.113.9")
	text, client, found := strings.Cut(text, " from ")
	if found {
		from = netip.MustParseAddr(client)
	}
	fields := strings.SplitN(text, " ", 3)
	host, path, _ := strings.Cut(fields[1], "/")
	r := httptest.NewRequest(fields[0], "/"+path, nil)
	r.Host = host
	if len(fields) == 3 {
		name, value, _ := strings.Cut(fields[2], ": ")
		r.Header.Add(name, value)
	}
	return r, from
}

// Each matcher is tested with a request that matches and one that does not.
func TestRules(t *testing.T) {
	for _, test := range []struct{ rule, yes, no string }{
		{"Host(`shop.example.org`)", "GET shop.example.org/", "GET example.org/"},
		{"Host(`Shop.Example.org`)", "GET SHOP.example.org:8443/", "GET shop.example.org.evil.example/"},
		{"host ( \"shop.example.org\" )", "GET shop.example.org./", "GET a.shop.example.org/"},
		{"Host('a.example') ||Host('b.example')", "GET b.example/", "GET c.example/"},
		{"Host(“a.example”, ‘b.example’)", "GET b.example/", "GET c.example/"},
		{"HostHeader(`a.example`, `b.example`)", "GET a.example/", "GET c.example/"},
		{"Host(`*.example.org`)", "GET a.example.org/", "GET a.b.example.org/"},
		{"Host(`fältkullen.example`)", "GET xn--fltkullen-v2a.example/", "GET faltkullen.example/"},
		{"Host(`2001:db8::1`)", "GET [2001:db8::1]:443/", "GET [2001:db8::2]/"},
		{"Host(`*`) && Method(`get`)", "GET anything/", "PUT anything/"},
		{"HostRegexp(`{sub:[a-z]+}.example.org`)", "GET abc.example.org/", "GET 1.example.org/"},
		{"HostRegexp(`example.org`, `{sub}.example.org`)", "GET a.example.org/", "GET example.net/"},
		{"HostRegexp(`^.+\\.Example\\.org$`)", "GET a.b.example.org/", "GET example.org/"},
		{"HostRegexp(`^[a-z]{2,3}\\.example\\.org$`)", "GET abc.example.org/", "GET abcd.example.org/"},
		{"HostRegexp(`*.example.org`)", "GET abc.example.org/", "GET example.org/"},
		{"Path(`/`)", "GET a/", "GET a/b"},
		{"Path(`loki`)", "GET a/loki", "GET a/loki/"},
		{"Path(`/articles/{category}/{id:[0-9]+}`)", "GET a/articles/x/12", "GET a/articles/x/y"},
		{"PathPrefix(`/api`, `/feeds`)", "GET a/feeds/1", "GET a/ap"},
		{"PathPrefix(`/api/{version:v[12]}`)", "GET a/api/v2/x", "GET a/api/v3/x"},
		{"PathPrefix(`/admin`)", "GET a/admin/x/../y", "GET a/public/../admin/x"},
		{"PathPrefix(`/admin`)", "GET a/admin//x", "GET a/admin/../public"},
		{"PathPrefix(`/admin`)", "GET a/admin/./", "GET a//admin"},
		{"PathPrefix(`/admin`)", "GET a/admin/a%2fb", "GET a/admin%2f..%2fpublic"},
		{"Host(`a`)", "GET a/x/../y//z", "GET b/x/../y//z"},
		{"PathPrefix(`/admin`)", "GET a/%61dmin", "GET a/%62dmin"},
		{"PathRegexp(`\\.(jpeg|png)$`)", "GET a/x.png", "GET a/x.png/y"},
		{"Method(`GET`, `HEAD`)", "HEAD a/", "POST a/"},
		{"Headers(`x-version`, `2`)", "GET a/ X-Version: 2", "GET a/ X-Version: 22"},
		{"HeadersRegexp(`Accept`, `^[Aa]pplication/.*`)", "GET a/ Accept: application/json", "GET a/ Accept: text/html"},
		{"Header(`Host`, `a`)", "GET a/", "GET b/"},
		{"Query(`page=2`, `q={any}`)", "GET a/?q=x&page=2", "GET a/?page=2"},
		{"Query(`page`, `2`)", "GET a/?page=2", "GET a/?page=3"},
		{"Query(`mobile`)", "GET a/?mobile", "GET a/?mobile=1"},
		{"QueryRegexp(`page`, `^[0-9]+$`)", "GET a/?page=12", "GET a/?page=x"},
		{"ClientIP(`10.0.0.0/8`, `::1`)", "GET a/ from 10.2.3.4", "GET a/ from 11.2.3.4"},
		{"ClientIP(`10.0.0.1`)", "GET a/ from ::ffff:10.0.0.1", "GET a/ from 10.0.0.2"},
		{"!Host(`a.example`)", "GET b.example/", "GET a.example/"},
		{"!!Host(`a.example`)", "GET a.example/", "GET b.example/"},
		{"!(Host(`a.example`) && PathPrefix(`/x`))", "GET a.example/y", "GET a.example/x"},
		{"Host(`a.example`) || Host(`b.example`) && Path(`/x`)", "GET a.example/y", "GET b.example/y"},
		{"(Host(`a.example`) || Host(`b.example`)) && Path(`/x`)", "GET b.example/x", "GET a.example/y"},
		{"(Host(`a.example`)||Host(`b.example`))&&(PathPrefix(`/api`)||Method(`POST`)||HeaderRegexp(`Accept`,`^[Aa]pplication/.*`))", "POST b.example/", "GET b.example/"},
	} {
		m, problems := Compile(Table{Routers: []Router{{Name: "r", Protocol: HTTP, Rule: test.rule}}})
		if len(problems) > 0 {
			t.Errorf("%s: %v", test.rule, problems)
			continue
		}
		if r, from := parseRequest(t, test.yes); m.HTTP("http", r, from) == nil {
			t.Errorf("%s does not match %s", test.rule, test.yes)
		}
		if r, from := parseRequest(t, test.no); m.HTTP("https", r, from) != nil {
			t.Errorf("%s matches %s", test.rule, test.no)
		}
	}
}

func TestTCPRules(t *testing.T) {
	for _, test := range []struct{ rule, yes, no string }{ // the server name, the ALPN protocols and the client address
		{"HostSNI(`db.example.org`)", "db.example.org", "example.org"},
		{"HostSNI(`*`)", "", "-"},
		{"HostSNI(`*.example.org`)", "db.example.org", "example.org"},
		{"HostSNIRegexp(`^.+\\.example\\.org$`)", "a.b.example.org", "example.org"},
		{"HostSNIRegexp(`{sub:[a-z]+}.example.org`)", "a.example.org", "1.example.org"},
		{"ClientIP(`0.0.0.0/0`)", "", "- from ::1"},
		{"HostSNI(`a`) && !ALPN(`h2`)", "a http/1.1", "a h2"},
	} {
		m, problems := Compile(Table{Routers: []Router{{Name: "r", Protocol: TCP, Rule: test.rule, Entries: []string{"pg"}}}})
		if len(problems) > 0 {
			t.Errorf("%s: %v", test.rule, problems)
			continue
		}
		find := func(client string) *Router {
			from := netip.MustParseAddr("203.0.113.9")
			client, address, found := strings.Cut(client, " from ")
			if found {
				from = netip.MustParseAddr(address)
			}
			fields := strings.Split(client, " ")
			return m.TCP("pg", fields[0], from, fields[1:]...)
		}
		if find(test.yes) == nil {
			t.Errorf("%s does not match %q", test.rule, test.yes)
		}
		if test.no != "-" && find(test.no) != nil {
			t.Errorf("%s matches %q", test.rule, test.no)
		}
	}
}

func TestRuleErrors(t *testing.T) {
	for _, test := range []struct{ protocol, rule, want string }{
		{HTTP, "Hots(`a`)", "at character 1: unknown matcher Hots: did you mean Host(`shop.example.org`)?"},
		{HTTP, "Host(`a`) & Path(`/`)", "at character 11: expected &&"},
		{HTTP, "Host(`ä`) && Host(a)", "at character 19: missing quotes: use Host(`shop.example.org`)"},
		{HTTP, "Host(`a`", "at the end: missing closing parenthesis"},
		{HTTP, "Host(`a)", "at character 6: the string that starts here has no closing `"},
		{HTTP, "(Host(`a`) || Host(`b`)", "at the end: the parenthesis at character 1 is not closed"},
		{HTTP, "Host(`a`))", "at character 10: unmatched closing parenthesis"},
		{HTTP, "Host(`a`) Path(`/`)", "at character 11: expected && or ||"},
		{HTTP, "Host(`a`) &&", "at the end: expected a matcher such as Host(`shop.example.org`)"},
		{HTTP, "Host()", "at character 6: Host requires an argument, as in Host(`shop.example.org`)"},
		{HTTP, "Host", "at the end: missing opening parenthesis: use Host(`shop.example.org`)"},
		{HTTP, "Host:a.example", "at character 5: this is Traefik 1 syntax: use Host(`shop.example.org`)"},
		{HTTP, "", "at the end: expected a matcher such as Host(`shop.example.org`)"},
		{HTTP, "HostSNI(`a`)", "at character 1: HostSNI cannot be used in http rules: use Host(`shop.example.org`)"},
		{TCP, "Host(`a`)", "at character 1: Host cannot be used in tcp rules: use HostSNI(`db.example.org`)"},
		{TCP, "PathPrefix(`/`)", "at character 1: unknown matcher PathPrefix: tcp rules support ALPN, ClientIP, HostSNI, HostSNIRegexp"},
		{TCP, "ALPN(`acme-tls/1`)", "at character 6: acme-tls/1 is reserved for the ingress's ACME challenges"},
		{HTTP, "Host(`a.example b.example`)", "at character 6: quote each name separately: (`a.example.org`, `b.example.org`)"},
		{HTTP, "Host(`a*.example`)", "at character 6: a wildcard must be the entire first label: use Host(`*.example.org`) or HostRegexp"},
		{HTTP, "Host(`{a:b}.example`)", "at character 6: regular expressions require HostRegexp: use HostRegexp(`{a:b}.example`)"},
		{HTTP, "PathRegexp(`(`)", "at character 12: invalid regular expression: missing closing ): `(`"},
		{HTTP, "Path(`/{a`)", "at character 6: unclosed brace"},
		{HTTP, "ClientIP(`10.0.0`)", "at character 10: \"10.0.0\" is not an IP address or CIDR range, such as `192.168.0.0/16`"},
		{HTTP, "Header(`a`)", "at character 8: expected a header name and a value, as in Header(`X-Version`, `2`)"},
		{HTTP, strings.Repeat("(", 200), "at character 101: parentheses and negations are nested too deeply"},
		{HTTP, strings.Repeat("x", 20000), "at character 16385: the rule exceeds the limit of 16384 characters: split it into several routers"},
	} {
		_, _, fault := parse(test.protocol, test.rule)
		if fault == nil {
			t.Errorf("invalid rule %.100s was accepted", test.rule)
		} else if got := fault.in(test.rule); got != test.want {
			t.Errorf("%.100s\n got %s\nwant %s", test.rule, got, test.want)
		}
	}
}

// FuzzRule checks that every valid rule keeps its meaning when it is formatted and parsed again.
func FuzzRule(f *testing.F) {
	for _, seed := range []string{"Host(`a`) && (Path(`/x`) || !Method(\"GET\"))", "HostRegexp(`{a:b{1}}.c`)", "Query(`a=b`,'c')", "ClientIP(`::1/0`)||Host(“ä”)", "!(!(A(`", "PathPrefix(`//..`)", "Host(`[::1]:80`)"} {
		f.Add(seed, "GET a/x?a=b")
	}
	f.Fuzz(func(t *testing.T, rule, path string) {
		e, _, fault := parse(HTTP, rule)
		if fault != nil {
			fault.in(rule)
			return
		}
		again, notes, fault := parse(HTTP, e.String())
		if fault != nil && len(e.String()) <= maxRule {
			t.Fatalf("%q is written as %q: %s", rule, e, fault.in(e.String()))
		}
		r := httptest.NewRequest("GET", "/", nil)
		r.URL.Path, r.Host = path, path
		one, two := matchInput{host: normalizeHost(path), path: cleanPath(path), request: r}, matchInput{host: normalizeHost(path), path: cleanPath(path), request: r}
		if fault == nil && (again.String() != e.String() || again.matches(&one) != e.matches(&two)) {
			t.Fatalf("%q formats as %q, then as %q (%v); want a stable round trip", rule, e, again, notes)
		}
		m, problems := Compile(Table{Routers: []Router{{Protocol: HTTP, Rule: rule, Name: "r"}}})
		want := e.matches(&one)
		if one.path = path; path != "" {
			want = want && e.matches(&one)
		}
		if len(problems) > 0 || (m.HTTP("http", r, netip.Addr{}) != nil) != want {
			t.Fatalf("%q matches %q differently by the index (%v)", rule, path, problems)
		}
	})
}

// Such a rule cannot be checked for conflicts with older jobs.
func TestTooComplexRuleHasLowestPriority(t *testing.T) {
	hosts, paths := "Host(`shop.example.org`)", "Path(`/`)"
	for i := range 150 {
		hosts += fmt.Sprintf(" || Host(`h%d.example.org`)", i)
		paths += fmt.Sprintf(" || Path(`/%d`)", i)
	}
	s := &scenario{offers: []TaggedService{
		{Origin: Origin{Job: "shop", From: "shop", Age: 1}, Tags: []string{"traefik.http.routers.shop.rule=Host(`shop.example.org`)"}},
		{Origin: Origin{Job: "many", From: "many", Age: 2}, Tags: []string{"traefik.http.routers.many.rule=(" + hosts + ") && (" + paths + ")"}},
	}}
	table, problems := s.table()
	if len(problems) != 1 || problems[0].Origin.Job != "many" {
		t.Errorf("problems = %v, want one for job many", problems)
	}
	m, _ := Compile(table)
	for call, want := range map[string]string{"GET shop.example.org/1": "shop", "GET h1.example.org/1": "many"} {
		r, from := parseRequest(t, call)
		if found := m.HTTP(EntryHTTP, r, from); found == nil || found.Job != want {
			t.Errorf("%s matches %v, want job %s", call, found, want)
		}
	}
}
