package route

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// fabioOptions documents the options of fabio's urlprefix- tags, for the reference page.
var fabioOptions = []struct{ name, doc string }{
	{"strip=/path", "removes this prefix from the path"},
	{"prepend=/path", "adds this prefix to the path"},
	{"proto=", "backend protocol: `http`, `https`, `grpc` or `grpcs`; `tcp` for a port, as in `urlprefix-:5432 proto=tcp`; `tcp+sni` for TLS passthrough by host name"},
	{"host=dst", "sets the `Host` header to the backend's address; `host=NAME` sets it to NAME"},
	{"allow=ip:10.0.0.0/8", "allowed client addresses"},
	{"deny=ip:10.0.0.0/8", "denied client addresses"},
	{"redirect=301,https://…", "redirects clients; `$host` and `$path` come from the request"},
	{"pxyproto=true", "TCP only: sends the client address to backends with PROXY protocol version 1"},
	{"weight=", "no effect: all backends have the same weight"},
	{"auth=", "denies all requests: use `basicauth`"},
	{"tlsskipverify=, grpcservername=", "no effect: backend certificates are not verified"},
	{"register=", "no effect: the cluster assigns DNS names to services"},
}

// fabio parses a tag such as urlprefix-shop.example.org/api strip=/api.
func (tp *tagParser) fabio(t tag) error {
	fields := strings.Fields(t.value)
	if len(fields) == 0 {
		return errors.New("has no host or path: use \"urlprefix-shop.example.org/\"")
	}
	var proto string
	for _, field := range fields[1:] {
		if key, value, _ := strings.Cut(field, "="); strings.EqualFold(key, "proto") {
			proto = strings.ToLower(value)
		}
	}
	name := fmt.Sprintf("%s-urlprefix%d", tp.name(), t.index+1)
	host, path, slash := strings.Cut(fields[0], "/")
	protocol := HTTP
	if proto == "tcp" || proto == "tcp+sni" {
		protocol = TCP
	} else if !slash {
		return fmt.Errorf("has no path: use \"urlprefix-%s/\"", host)
	}
	service := tp.service(protocol, name)
	service.private = true
	a := tp.router(protocol, name)
	a.Service, a.legacy, a.Specific = name, true, protocol == HTTP
	a.tags.add("rule", t.index)
	switch {
	case proto == "tcp":
		_, port, _ := strings.Cut(host, ":")
		a.Rule, a.Entries = "HostSNI(`*`)", []string{port}
	case protocol == TCP:
		a.Rule, a.TLS = "HostSNI("+quote(host)+")", &TLS{Passthrough: true}
	case host == "":
		a.Rule = "PathPrefix(" + quote("/"+path) + ")"
	default:
		a.Rule = "Host(" + quote(host) + ") && PathPrefix(" + quote("/"+path) + ")"
	}
	for _, field := range fields[1:] { // continue after an error, because a later option can restrict access
		key, value, _ := strings.Cut(field, "=")
		if err := tp.fabioOption(protocol, a, service, strings.ToLower(key), value, t); err != nil {
			tp.fail(t, err)
		}
	}
	return nil
}

func (tp *tagParser) fabioOption(protocol string, a *routerDef, s *serviceDef, key, value string, t tag) error {
	change := func(kind string) *middlewarePart {
		if len(a.Middlewares) == 0 {
			a.Middlewares = []string{a.Name}
		}
		return tp.middleware(protocol, a.Name).part(kind, t)
	}
	switch key {
	case "strip":
		change("stripprefix").StripPrefix.All = []string{value}
	case "prepend":
		change("addprefix").AddPrefix.All = []string{value}
	case "proto":
		if protocol == HTTP {
			return s.setScheme(value)
		}
	case "host":
		if s.OwnHost = value == "dst"; !s.OwnHost {
			change("headers").setRequestHeader("Host", value)
		}
	case "allow", "deny":
		only := change(map[string]string{"allow": "ipallowlist", "deny": "ipwhitelist"}[key]) // separate middlewares, so that a client must pass both
		var ranges []netip.Prefix
		for _, one := range strings.Split(value, ",") {
			p, err := parsePrefix(strings.TrimPrefix(one, "ip:"))
			if err != nil {
				only.denyAll = true
				return fmt.Errorf("%w; all requests are denied until this is fixed", err)
			}
			ranges = append(ranges, p)
		}
		if key == "deny" {
			ranges = complement(ranges)
		}
		only.AllowFrom.Ranges = ranges
	case "redirect":
		code, to, _ := strings.Cut(value, ",")
		if len(code) != 3 || code[0] != '3' || to == "" {
			return fmt.Errorf("redirect=%.60s is not a valid redirect: use redirect=301,https://example.org$path", value)
		}
		*change("redirectregex").RedirectRegex = Replacement{
			Regex: `^[a-z]+://([^/?]*)(/[^?]*)?(\?.*)?$`, With: strings.NewReplacer("$host", "${1}", "$path", "${2}").Replace(to) + "${3}",
			Permanent: code == "301" || code == "308"}
	case "pxyproto":
		if value == "true" {
			s.ProxyProtocol = 1
		}
	case "auth":
		a.denyAll = true
		return errors.New("named auth schemes are not supported, so all requests are denied: add \"traefik.http.middlewares.NAME.basicauth.users=…\" and a router that uses it")
	case "weight":
		tp.warn(t, "weight has no effect: all backends have the same weight")
	case "tlsskipverify", "grpcservername", "register", "":
	default:
		if meant := cluster.Nearest(key, []string{"allow", "deny", "auth"}); meant != "" {
			a.denyAll = true
			return fmt.Errorf("unknown option %q, so all requests are denied: did you mean %q?", key, meant)
		}
		tp.warn(t, fmt.Sprintf("unknown option %.40q has no effect", key))
	}
	return nil
}

// complement returns all addresses outside the ranges.
func complement(ranges []netip.Prefix) []netip.Prefix {
	left := []netip.Prefix{netip.MustParsePrefix("0.0.0.0/0"), netip.MustParsePrefix("::/0")}
	for _, out := range ranges {
		var next []netip.Prefix
		for _, p := range left {
			next = append(next, subtractPrefix(p, out)...)
		}
		left = next
	}
	return left
}

// subtractPrefix returns the parts of p outside out.
func subtractPrefix(p, out netip.Prefix) []netip.Prefix {
	switch {
	case !p.Overlaps(out):
		return []netip.Prefix{p}
	case out.Bits() <= p.Bits():
		return nil
	}
	low := netip.PrefixFrom(p.Addr(), p.Bits()+1)
	raw := p.Addr().AsSlice()
	raw[p.Bits()/8] |= 0x80 >> (p.Bits() % 8)
	upper, _ := netip.AddrFromSlice(raw)
	return append(subtractPrefix(low, out), subtractPrefix(netip.PrefixFrom(upper, p.Bits()+1), out)...)
}
