package route

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// fabioWords are the options of urlprefix- tags, with what they do here, for the manual.
var fabioWords = []struct{ name, here string }{
	{"strip=/path", "the service does not see this beginning of the path"},
	{"prepend=/path", "the path gets this before it"},
	{"proto=", "`http`, `https`, `grpc`, `grpcs`: how the instances are spoken to; `tcp`: a port, such as `urlprefix-:5432 proto=tcp`; `tcp+sni`: connections by TLS for the name, as they are"},
	{"host=dst", "the instances are told their own address as the host; `host=NAME` another"},
	{"allow=ip:10.0.0.0/8", "the addresses that are let in"},
	{"deny=ip:10.0.0.0/8", "the addresses that are not"},
	{"redirect=301,https://…", "clients are sent there; `$host` and `$path` are what they asked for"},
	{"pxyproto=true", "of TCP: instances are told the client's address by the PROXY protocol, version 1"},
	{"weight=", "nothing: instances are equal"},
	{"auth=", "nobody is let in: use `basicauth`"},
	{"tlsskipverify=, grpcservername=", "nothing: certificates of instances are not checked"},
	{"register=", "nothing: names of the service are made by the cluster"},
}

// fabio reads a tag such as urlprefix-shop.example.org/api strip=/api.
func (r *reader) fabio(t tag) error {
	fields := strings.Fields(t.value)
	if len(fields) == 0 {
		return errors.New("names neither host nor path: write \"urlprefix-shop.example.org/\"")
	}
	var speaks string
	for _, field := range fields[1:] {
		if key, value, _ := strings.Cut(field, "="); strings.EqualFold(key, "proto") {
			speaks = strings.ToLower(value)
		}
	}
	name := fmt.Sprintf("%s-urlprefix%d", r.name(), t.index+1)
	host, path, slash := strings.Cut(fields[0], "/")
	protocol := HTTP
	if speaks == "tcp" || speaks == "tcp+sni" {
		protocol = TCP
	} else if !slash {
		return fmt.Errorf("has no path: write \"urlprefix-%s/\"", host)
	}
	service := r.service(protocol, name)
	service.private = true
	a := r.router(protocol, name)
	a.Service, a.former, a.Specific = name, true, protocol == HTTP
	a.said.note("rule", t.index)
	switch {
	case speaks == "tcp":
		_, port, _ := strings.Cut(host, ":")
		a.Rule, a.Entries = "HostSNI(`*`)", []string{port}
	case protocol == TCP:
		a.Rule, a.TLS = "HostSNI("+quote(host)+")", &TLS{Passthrough: true}
	case host == "":
		a.Rule = "PathPrefix(" + quote("/"+path) + ")"
	default:
		a.Rule = "Host(" + quote(host) + ") && PathPrefix(" + quote("/"+path) + ")"
	}
	for _, field := range fields[1:] { // all of them, whatever is wrong with one: another may keep people out
		key, value, _ := strings.Cut(field, "=")
		if err := r.fabioOption(protocol, a, service, strings.ToLower(key), value, t); err != nil {
			r.severe(t, err)
		}
	}
	return nil
}

func (r *reader) fabioOption(protocol string, a *asked, s *served, key, value string, t tag) error {
	change := func(kind string) *piece {
		if len(a.Middlewares) == 0 {
			a.Middlewares = []string{a.Name}
		}
		return r.middle(protocol, a.Name).of(kind, t)
	}
	switch key {
	case "strip":
		change("stripprefix").StripPrefix.All = []string{value}
	case "prepend":
		change("addprefix").AddPrefix.All = []string{value}
	case "proto":
		if protocol == HTTP {
			return s.speak(value)
		}
	case "host":
		if s.OwnHost = value == "dst"; !s.OwnHost {
			change("headers").ask("Host", value)
		}
	case "allow", "deny":
		only := change(map[string]string{"allow": "ipallowlist", "deny": "ipwhitelist"}[key]) // both have to let a client in
		var ranges []netip.Prefix
		for _, one := range strings.Split(value, ",") {
			p, err := network(strings.TrimPrefix(one, "ip:"))
			if err != nil {
				only.closed = true
				return fmt.Errorf("%w; until then nobody is let in", err)
			}
			ranges = append(ranges, p)
		}
		if key == "deny" {
			ranges = without(ranges)
		}
		only.AllowFrom.Ranges = ranges
	case "redirect":
		code, to, _ := strings.Cut(value, ",")
		if len(code) != 3 || code[0] != '3' || to == "" {
			return fmt.Errorf("redirect=%.60s sends nobody elsewhere: write redirect=301,https://example.org$path", value)
		}
		*change("redirectregex").RedirectRegex = Replacement{
			Regex: `^[a-z]+://([^/?]*)(/[^?]*)?(\?.*)?$`, With: strings.NewReplacer("$host", "${1}", "$path", "${2}").Replace(to) + "${3}",
			Permanent: code == "301" || code == "308"}
	case "pxyproto":
		if value == "true" {
			s.ProxyProtocol = 1
		}
	case "auth":
		a.closed = true
		return errors.New("the ingress has no list of users by name, so nobody is let in: write \"traefik.http.middlewares.NAME.basicauth.users=…\" and a rule that uses it")
	case "weight":
		r.odd(t, "weight has no effect: instances are equal")
	case "tlsskipverify", "grpcservername", "register", "":
	default:
		if meant := cluster.Nearest(key, []string{"allow", "deny", "auth"}); meant != "" {
			a.closed = true
			return fmt.Errorf("%q is not known, so nobody is let in: did you mean %q?", key, meant)
		}
		r.odd(t, fmt.Sprintf("%.40q has no effect: it is not known", key))
	}
	return nil
}

// without is all addresses but those in the ranges.
func without(ranges []netip.Prefix) []netip.Prefix {
	left := []netip.Prefix{netip.MustParsePrefix("0.0.0.0/0"), netip.MustParsePrefix("::/0")}
	for _, out := range ranges {
		var next []netip.Prefix
		for _, p := range left {
			next = append(next, cut(p, out)...)
		}
		left = next
	}
	return left
}

// cut is what is left of the range without the other one.
func cut(p, out netip.Prefix) []netip.Prefix {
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
	return append(cut(low, out), cut(netip.PrefixFrom(upper, p.Bits()+1), out)...)
}
