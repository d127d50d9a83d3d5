// This file translates Traefik 1 tags.

package route

import (
	"fmt"
	"strings"
)

// v1MiddlewareName is the middleware that Traefik 1 tags define, for the router named after the
// service. It cannot collide with user-defined names, which are lowercase.
const v1MiddlewareName = "Frontend"

// v1Keys maps Traefik 1 keys to current ones. @ is the service name. A key that ends with a dot is
// a prefix, and its remainder is kept.
var v1Keys = []struct{ before, since string }{
	{"port", "services.@.loadbalancer.server.port"},
	{"protocol", "services.@.loadbalancer.server.scheme"},
	{"weight", "services.@.loadbalancer.server.weight"},
	{"frontend.priority", "routers.@.priority"},
	{"frontend.entrypoints", "routers.@.entrypoints"},
	{"frontend.passhostheader", "services.@.loadbalancer.passhostheader"},
	{"frontend.auth.basic", "middlewares.Frontend.basicauth.users"},
	{"frontend.auth.basic.", "middlewares.Frontend.basicauth."},
	{"frontend.auth.digest.", "middlewares.Frontend.digestauth."},
	{"frontend.auth.forward.", "middlewares.Frontend.forwardauth."},
	{"frontend.errors.", "middlewares.Frontend.errors."},
	{"frontend.headers.", "middlewares.Frontend.headers."},
	{"frontend.passtlscert", "middlewares.Frontend.passtlsclientcert.pem"},
	{"frontend.passtlsclientcert.", "middlewares.Frontend.passtlsclientcert."},
	{"frontend.redirect.entrypoint", "middlewares.Frontend.redirectscheme.scheme"},
	{"frontend.redirect.", "middlewares.Frontend.redirectregex."},
	{"frontend.whitelist.sourcerange", "middlewares.Frontend.ipallowlist.sourcerange"},
	{"frontend.whitelistsourcerange", "middlewares.Frontend.ipallowlist.sourcerange"},
	{"backend.buffering.", "middlewares.Frontend.buffering."},
	{"backend.circuitbreaker.", "middlewares.Frontend.circuitbreaker."},
	{"backend.maxconn.amount", "middlewares.Frontend.inflightreq.amount"},
	{"backend.healthcheck.", "services.@.loadbalancer.healthcheck."},
	{"backend.loadbalancer.method", "services.@.loadbalancer.strategy"},
	{"backend.loadbalancer.sticky", "services.@.loadbalancer.sticky"},
	{"backend.loadbalancer.stickiness", "services.@.loadbalancer.sticky"},
	{"backend.loadbalancer.stickiness.cookiename", "services.@.loadbalancer.sticky.cookie.name"},
	{"backend.loadbalancer.stickiness.", "services.@.loadbalancer.sticky.cookie."},
	{"backend.responseforwarding.", "services.@.loadbalancer.responseforwarding."},
}

// traefikV1 parses a Traefik 1 tag.
func (tp *tagParser) traefikV1(key string, t tag) error {
	switch {
	case key == "backend" || key == "backend.maxconn.extractorfunc" || key == "frontend.ratelimit.extractorfunc":
		return nil // there is one backend, and clients are identified by address
	case key == "frontend.rule":
		return tp.v1Rule(t)
	case strings.HasPrefix(key, "frontend.ratelimit.rateset."):
		option := key[strings.LastIndexByte(key, '.')+1:]
		return tp.option(HTTP, "middlewares."+v1MiddlewareName+".ratelimit."+option, t)
	}
	for _, word := range v1Keys {
		rest, found := strings.CutPrefix(key, word.before)
		if !found || rest != "" && !strings.HasSuffix(word.before, ".") {
			continue
		}
		since := strings.Replace(word.since, "@", tp.name(), 1) + rest
		if _, listed := traefikKeys[strings.Replace(since, "."+v1MiddlewareName+".", ".", 1)+".*"]; !listed || !strings.HasSuffix(since, "headers") {
			return tp.option(HTTP, since, t)
		}
		for _, header := range strings.Split(t.value, "||") { // name:value||name:value
			name, value, _ := strings.Cut(header, ":")
			one := t
			one.value = strings.TrimSpace(value)
			if err := tp.option(HTTP, since+"."+strings.ToLower(strings.TrimSpace(name)), one); err != nil {
				return err
			}
		}
		return nil
	}
	return tp.unknown(t, "")
}

// v1Rule parses a Traefik 1 rule such as Host:shop.example.org;PathPrefixStrip:/api. Some of its
// parts rewrite the path.
func (tp *tagParser) v1Rule(t tag) error {
	a := tp.router(HTTP, tp.name())
	a.Rule, a.legacy = t.value, len(a.tags) == 0
	a.tags.add("rule", t.index)
	if colon := strings.IndexByte(t.value, ':'); colon < 0 && strings.Contains(t.value, "(") || strings.ContainsAny(t.value[:max(colon, 0)], "(`") {
		return nil // already in the current syntax
	}
	var parts []string
	for _, part := range strings.Split(t.value, ";") {
		name, value, found := strings.Cut(part, ":")
		name, value = strings.ToLower(strings.TrimSpace(name)), strings.TrimSpace(value)
		if name == "" {
			continue
		}
		if !found || value == "" {
			a.Rule = ""
			return fmt.Errorf("%.60q is not a valid rule: use \"traefik.http.routers.%s.rule=Host(`shop.example.org`)\"", part, a.Name)
		}
		change := func(kind string) *Middleware { return &tp.middleware(HTTP, v1MiddlewareName).part(kind, t).Middleware }
		match := name
		switch name {
		case "pathstrip", "pathprefixstrip":
			match = strings.TrimSuffix(name, "strip")
			change("stripprefix").StripPrefix.All = splitList(value)
		case "pathstripregex", "pathprefixstripregex":
			match = strings.TrimSuffix(name, "stripregex")
			for _, one := range splitList(value) {
				like, err := compileTemplate(one, `[^/]+`, "")
				if err == nil && like != nil {
					one = like.String()
				}
				change("stripprefixregex").StripRegex.All = append(change("stripprefixregex").StripRegex.All, one)
			}
		case "addprefix":
			change("addprefix").AddPrefix.All = []string{value}
			continue
		case "replacepath":
			change("replacepath").ReplacePath.With = value
			continue
		case "replacepathregex":
			regex, with, _ := strings.Cut(value, " ")
			*change("replacepathregex").ReplacePath = Replacement{Regex: regex, With: strings.TrimSpace(with)}
			continue
		}
		args := splitList(value)
		for i := range args {
			args[i] = quote(args[i])
		}
		if m, known := matchers[match]; known {
			match = m.name
		}
		parts = append(parts, match+"("+strings.Join(args, ", ")+")")
	}
	a.Rule = strings.Join(parts, " && ")
	return nil
}
