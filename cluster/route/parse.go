// This file parses a service's Traefik and other ingress tags.

package route

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// tagParser parses the ingress tags of one service.
type tagParser struct {
	ServiceRoutes
	problems []Problem
	enable   *bool
	native   nativeTags
	denyAll  bool            // an unknown tag might have been meant to restrict access
	reported map[string]bool // keys whose warning was already reported
}

// tag is one parsed tag.
type tag struct {
	index int    // in the service's tags; -1 for none
	key   string // lowercase
	name  string // the user-chosen part of the key, passed to the setter
	value string
}

// Prefixes of the tags that configure the ingress. Other tags are ignored.
const (
	prefixTraefik = "traefik."
	prefixFabio   = "urlprefix-"
	prefixNative  = "ingress."
)

// noTag marks a problem or setting that comes from no tag.
var noTag = tag{index: -1}

// ParseTags parses the tags of a service. [BuildTable] also needs the parts of services without routes,
// because other tags can refer to their ports. With traefik.enable=false the result is zero,
// whatever the other tags say.
func ParseTags(o TaggedService) (ServiceRoutes, []Problem) {
	r := &tagParser{ServiceRoutes: ServiceRoutes{offer: o}, reported: map[string]bool{}}
	tags := r.tags()
	if len(tags) == 0 {
		return r.ServiceRoutes, nil
	}
	for _, t := range tags {
		on, err := parseBool(t.value)
		switch {
		case t.key == "traefik.enable":
			if r.enable == nil || *r.enable {
				r.enable = &on
			}
			if err != nil {
				r.fail(t, err)
			}
		case meansDisabled(t.key, on):
			r.enable = new(bool)
			r.fail(t, errors.New("unknown tag, treated as \"traefik.enable=false\": the service is not served"))
		}
	}
	if r.enable != nil && !*r.enable {
		return ServiceRoutes{}, r.problems
	}
	for _, t := range tags {
		r.read(t)
	}
	r.finish()
	slices.SortStableFunc(r.problems, func(a, b Problem) int { return cmp.Compare(a.Tag, b.Tag) })
	return r.ServiceRoutes, r.problems
}

// meansDisabled reports whether an unknown tag seems meant to disable the service, so that a typo
// does not expose it.
func meansDisabled(key string, on bool) bool {
	_, word, _ := strings.Cut(key, ".")
	switch word {
	case "disable", "disabled":
		return on
	case "host", "path", "strip", "port":
		return false
	}
	return !on && cluster.Nearest(word, []string{"enable"}) != ""
}

// mayRestrictAccess reports whether an unknown tag might have been meant to restrict access. That
// holds for any router tag, because rules, entry points and middlewares all control access.
func mayRestrictAccess(key string) bool {
	if word, short := strings.CutPrefix(key, prefixNative); short {
		return cluster.Nearest(word, []string{"enable"}) == ""
	}
	parts := strings.Split(key, ".")[1:]
	router := func(part string) bool { return cluster.Nearest(part, []string{"routers", "frontend"}) != "" }
	return slices.ContainsFunc(parts[:min(2, len(parts))], router) || strings.HasSuffix(key, ".rule") || strings.HasSuffix(key, ".middlewares")
}

// isMisspelledTraefik reports whether a router tag has a near miss of the prefix "traefik". A
// prefix such as traefik2 is meant for a second proxy.
func isMisspelledTraefik(key string) bool {
	first, _, dotted := strings.Cut(key, ".")
	return dotted && !strings.HasPrefix(first, "traefik") && cluster.Nearest(first, []string{"traefik"}) != "" && mayRestrictAccess(key)
}

// unknown returns the error for an unknown tag. If the tag might restrict access, all of the
// service's routers deny requests, because another router could serve what it was meant to protect.
func (r *tagParser) unknown(t tag, advice string) error {
	if !mayRestrictAccess(t.key) {
		return errors.New("unknown tag" + advice)
	}
	r.denyAll = true
	return errors.New("unknown tag, so all requests are denied" + advice)
}

// tags returns the service's ingress tags. Of two with the same key, the later one wins.
func (r *tagParser) tags() []tag {
	var all []tag
	last := map[string]int{} // index in all, by key
	for i, text := range r.offer.Tags {
		text = strings.TrimSpace(text)
		key, value, _ := strings.Cut(text, "=")
		t := tag{index: i, key: strings.ToLower(strings.TrimSpace(key)), value: strings.TrimSpace(value)}
		switch {
		case strings.HasPrefix(t.key, prefixFabio):
			t.key, t.value = prefixFabio, text[len(prefixFabio):]
			all = append(all, t)
			continue
		case !strings.HasPrefix(t.key, prefixTraefik) && !strings.HasPrefix(t.key, prefixNative) && !isMisspelledTraefik(t.key):
			continue
		}
		if before, found := last[t.key]; found && t.key != "ingress.host" {
			if all[before].value != t.value {
				r.warn(all[before], "is overridden by a later tag")
			}
			all[before].key = ""
		}
		last[t.key] = len(all)
		all = append(all, t)
	}
	return slices.DeleteFunc(all, func(t tag) bool { return t.key == "" })
}

func (r *tagParser) read(t tag) {
	key, ours := strings.CutPrefix(t.key, prefixTraefik)
	protocol, rest, _ := strings.Cut(key, ".")
	var err error
	switch {
	case t.key == prefixFabio:
		err = r.fabio(t)
	case strings.HasPrefix(t.key, prefixNative):
		err = r.nativeTag(strings.TrimPrefix(t.key, prefixNative), t)
	case !ours:
		err = r.unknown(t, fmt.Sprintf(": did you mean \"traefik.%.100s\"?", rest))
	case protocol == HTTP || protocol == TCP || protocol == UDP:
		err = r.option(protocol, rest, t)
	default:
		err = r.general(key, t)
	}
	if err != nil {
		r.fail(t, err)
	}
}

// option parses a tag for a router, service or middleware. Their names can contain dots.
func (r *tagParser) option(protocol, key string, t tag) error {
	kind, rest, _ := strings.Cut(key, ".")
	for at := 0; at < len(rest); at++ {
		if rest[at] != '.' {
			continue
		}
		if w, own, found := findKey(kind, rest[at+1:]); found {
			t.name = own
			return r.apply(protocol, rest[:at], w, t)
		}
	}
	name, option, _ := strings.Cut(rest, ".")
	switch what, _, _ := strings.Cut(option, "."); {
	case kind != "middlewares" || what == "":
	case slices.Contains(accessControlKinds, what):
		r.middleware(protocol, name).part(what, t).denyAll = true
		return errors.New("unknown tag, so routes that use the middleware deny all requests" + suggestKey(option, kind))
	case middlewareKinds[what] == nil:
		r.middleware(protocol, name).part(what, t).denyAll = true
		return fmt.Errorf("unknown middleware type %.40q, so routes that use it deny all requests%s", what, suggestKey(what, kind))
	}
	if meant := cluster.Nearest(kind, []string{"routers", "services", "middlewares"}); meant != "" && meant != kind {
		return r.unknown(t, fmt.Sprintf(": did you mean \"traefik.%s.%s.%.100s\"?", protocol, meant, rest))
	}
	return r.unknown(t, suggestKey(option, kind))
}

// suggestKey suggests the key that was probably meant.
func suggestKey(option, kind string) string {
	var all []string
	for name := range traefikKeys {
		if name, found := strings.CutPrefix(name, kind+"."); found {
			all = append(all, name)
			if what, _, deeper := strings.Cut(name, "."); deeper {
				all = append(all, what)
			}
		}
	}
	slices.Sort(all)
	if meant := cluster.Nearest(option, slices.Compact(all)); meant != "" {
		return fmt.Sprintf(": did you mean %q?", meant)
	}
	if first, last, found := strings.Cut(option, "."); found { // a middle element is missing
		for _, name := range all {
			if strings.HasPrefix(name, first+".server.") && strings.HasSuffix(name, "."+last) {
				return fmt.Sprintf(": did you mean %q?", name)
			}
		}
	}
	return ""
}

// apply applies the key's setter to the named router, service or middleware.
func (r *tagParser) apply(protocol, name string, w tagKey, t tag) error {
	kind, option, _ := strings.Cut(w.name, ".")
	once := protocol + "." + kind + "." + name + "." + w.name
	s := tagTarget{tagParser: r}
	switch kind {
	case "routers":
		s.router = r.router(protocol, name)
		s.router.tags.add(option, t.index)
	case "services":
		s.service = r.service(protocol, name)
		s.service.tags.add(option, t.index)
	case "middlewares":
		what, _, _ := strings.Cut(option, ".")
		s.middleware = r.middleware(protocol, name).part(what, t)
	}
	if w.set != nil && (protocol == HTTP || strings.Contains(w.protocols, protocol)) {
		err := w.set(&s, t)
		if s.middleware != nil && err != nil {
			s.middleware.reported = true
		}
		return err
	}
	if wanted, err := parseBool(t.value); wanted || err != nil {
		if !r.reported[once] {
			r.warn(t, "has no effect: "+w.doc)
		}
		r.reported[once] = true
	}
	return nil
}

// general parses a tag about the whole service, including those of Traefik 1.
func (r *tagParser) general(key string, t tag) error {
	switch first, rest, _ := strings.Cut(key, "."); first {
	case "enable", "tags":
	case "consulcatalog", "nomad", "docker", "swarm":
		if rest == "canary" {
			return storeBool(t.value, &r.canary)
		}
	case "tls":
		r.warn(t, "has no effect: certificates are set in the ingress configuration")
	case "port", "protocol", "weight", "backend", "frontend":
		return r.traefikV1(key, t)
	case "routers", "services", "middlewares":
		return r.unknown(t, fmt.Sprintf(": use \"traefik.http.%.100s\"", key))
	default:
		if cluster.Nearest(first, []string{"enable"}) != "" {
			return errors.New("unknown tag: did you mean \"traefik.enable\"?")
		}
		if mayRestrictAccess(t.key) {
			return r.unknown(t, ": router tags start with \"traefik.http.routers.\"")
		}
		r.warn(t, "unknown tag, which has no effect")
	}
	return nil
}

// describeTag names the service and the key of its tag at that index. It omits the value, which can
// be secret.
func describeTag(o *TaggedService, at int) string {
	what := fmt.Sprintf("service %q of job %q", o.From, o.Job)
	if at < 0 {
		return what
	}
	written, end := strings.TrimSpace(o.Tags[at]), "="
	if strings.HasPrefix(strings.ToLower(written), prefixFabio) {
		end = " "
	}
	written, _, _ = strings.Cut(written, end)
	return fmt.Sprintf("%s, tag %.200q", what, strings.TrimSpace(written))
}

// warn reports a tag that works anyway, or whose lack of effect is harmless.
func (r *tagParser) warn(t tag, text string) {
	r.problems = append(r.problems, Problem{Place: describeTag(&r.offer, t.index), Text: text, Tag: t.index + 1, Origin: r.offer.Origin})
}

// fail reports a tag that keeps a route from being served as requested.
func (r *tagParser) fail(t tag, err error) {
	r.problems = append(r.problems, Problem{Place: describeTag(&r.offer, t.index), Text: err.Error(), Severe: true, Tag: t.index + 1, Origin: r.offer.Origin})
}

// router returns the named router, creating it if necessary.
func (r *tagParser) router(protocol, name string) *routerDef {
	at := slices.IndexFunc(r.routers, func(a routerDef) bool { return a.Protocol == protocol && a.Name == name })
	if at < 0 {
		at = len(r.routers)
		r.routers = append(r.routers, routerDef{Router: Router{Name: name, Protocol: protocol, Origin: r.offer.Origin}})
	}
	return &r.routers[at]
}

func (r *tagParser) service(protocol, name string) *serviceDef {
	at := slices.IndexFunc(r.services, func(s serviceDef) bool { return s.protocol == protocol && s.name == name })
	if at < 0 {
		at = len(r.services)
		r.services = append(r.services, serviceDef{protocol: protocol, name: name})
	}
	return &r.services[at]
}

func (r *tagParser) middleware(protocol, name string) *middlewareDef {
	at := slices.IndexFunc(r.middlewares, func(m middlewareDef) bool { return m.protocol == protocol && m.name == name })
	if at < 0 {
		at = len(r.middlewares)
		r.middlewares = append(r.middlewares, middlewareDef{protocol: protocol, name: name})
	}
	return &r.middlewares[at]
}

// finish decides whether the service is served, and applies defaults.
func (r *tagParser) finish() {
	r.finishNative()
	r.finishMiddlewares()
	asks := r.enable != nil || slices.ContainsFunc(r.routers, func(a routerDef) bool {
		return a.Rule != "" || a.Protocol == UDP || a.Protocol == TCP && len(a.Entries) > 0 // they only need a port
	})
	if !asks {
		r.problems = slices.DeleteFunc(r.problems, func(p Problem) bool { return !p.Severe })
		if len(r.middlewares) == 0 {
			r.warn(noTag, "the service is not served, because no tag enables it: add \"traefik.enable=true\" or a rule")
		}
		r.routers, r.services = nil, nil
		return
	}
	if len(r.routers) == 0 {
		r.router(HTTP, r.name())
	}
	current := slices.ContainsFunc(r.routers, func(a routerDef) bool { return a.Protocol == HTTP && !a.legacy })
	for i := range r.routers {
		if a := &r.routers[i]; a.legacy && current && !a.explicitPriority {
			a.Priority, a.Specific = 1, false
		} else if a.explicitPriority {
			a.Specific = false
		}
		r.finishRouter(&r.routers[i])
	}
	r.routers = slices.DeleteFunc(r.routers, func(a routerDef) bool {
		if a.Protocol == UDP {
			return a.denyAll // middlewares do not apply to datagrams
		}
		return a.Rule == ""
	})
	for i := range r.services {
		if s := &r.services[i]; s.grpcHealth || s.Health != nil && s.Health.Path == "" {
			s.Health = nil
		}
	}
}

// name returns the service name in a form that is valid in host names.
func (r *tagParser) name() string {
	return strings.Trim(strings.Map(func(c rune) rune {
		if c >= 'a' && c <= 'z' || c >= '0' && c <= '9' || c == '.' {
			return c
		}
		return '-'
	}, strings.ToLower(r.offer.From)), "-.")
}

func (r *tagParser) finishRouter(a *routerDef) {
	a.denyAll = a.denyAll || r.denyAll
	if middles := slices.IndexFunc(r.middlewares, func(m middlewareDef) bool {
		return m.protocol == a.Protocol && m.name == v1MiddlewareName && a.Name == r.name()
	}); middles >= 0 {
		a.Middlewares = append(a.Middlewares, v1MiddlewareName)
	}
	switch {
	case a.Protocol == UDP:
		a.Priority = cmp.Or(a.Priority, 1)
		return
	case a.Rule == "" && a.Protocol == TCP:
		a.Rule, a.noRule = "HostSNI(`*`)", true
	case a.Rule == "":
		a.Rule = r.defaultRule(a)
		a.Priority = cmp.Or(a.Priority, len(a.Rule)/(max(1, len(r.offer.Domains))+1))
	}
	t := tag{index: a.tags.at("rule")}
	rule, notes, fault := parse(a.Protocol, a.Rule)
	if fault != nil {
		r.fail(t, fmt.Errorf("the route is not served: %s", fault.in(a.Rule)))
		a.Rule = ""
		return
	}
	for _, note := range notes {
		r.warn(t, note.in(a.Rule))
	}
	a.rule, a.Priority = rule, cmp.Or(a.Priority, len(a.Rule))
	if a.Protocol == TCP && needsTLS(rule) {
		a.enableTLS()
	}
}

// needsTLS reports whether a TCP rule matches on the TLS handshake.
func needsTLS(e expr) bool {
	return e.name == "HostSNIRegexp" || e.name == "ALPN" || e.name == "HostSNI" && e.args[0] != "*" || slices.ContainsFunc(e.of, needsTLS)
}

// defaultRule returns the rule for a router that has none.
func (r *tagParser) defaultRule(a *routerDef) string {
	host, domains := r.name(), r.offer.Domains
	if r.offer.Namespace != "" && r.offer.Namespace != cluster.DefaultNamespace {
		host += "." + strings.ToLower(r.offer.Namespace)
	}
	if len(domains) == 0 {
		domains = []string{cluster.IngressDomain}
		r.warn(noTag, fmt.Sprintf("the service has no host, so it is served as %s.%s: to use your own domain, add \"traefik.http.routers.%s.rule=Host(`%s.example.org`)\"", host, domains[0], a.Name, r.name()))
	}
	rule := "Host(" + quote(host) + ")"
	for _, domain := range domains {
		rule += " || Host(" + quote(host+"."+strings.Trim(strings.ToLower(domain), ".")) + ")"
	}
	return rule
}

// finishMiddlewares completes the middlewares, and reports their missing settings.
func (r *tagParser) finishMiddlewares() {
	for i := range r.middlewares {
		m := &r.middlewares[i]
		for _, p := range slices.Clone(m.parts) {
			if err := p.finish(); err != nil && !p.reported {
				r.fail(p.first, err)
			}
			if p.secure.redirect {
				first := &middlewarePart{kind: "sslredirect", Middleware: Middleware{RedirectScheme: &RedirectScheme{Scheme: "https", Permanent: !p.secure.temporary}}}
				m.parts = slices.Insert(m.parts, 0, first) // redirect before any password prompt
			}
		}
	}
}
