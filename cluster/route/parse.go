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
func (tp *tagParser) unknown(t tag, advice string) error {
	if !mayRestrictAccess(t.key) {
		return errors.New("unknown tag" + advice)
	}
	tp.denyAll = true
	return errors.New("unknown tag, so all requests are denied" + advice)
}

// tags returns the service's ingress tags. Of two with the same key, the later one wins.
func (tp *tagParser) tags() []tag {
	var all []tag
	last := map[string]int{} // index in all, by key
	for i, text := range tp.offer.Tags {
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
				tp.warn(all[before], "is overridden by a later tag")
			}
			all[before].key = ""
		}
		last[t.key] = len(all)
		all = append(all, t)
	}
	return slices.DeleteFunc(all, func(t tag) bool { return t.key == "" })
}

func (tp *tagParser) read(t tag) {
	key, ours := strings.CutPrefix(t.key, prefixTraefik)
	protocol, rest, _ := strings.Cut(key, ".")
	var err error
	switch {
	case t.key == prefixFabio:
		err = tp.fabio(t)
	case strings.HasPrefix(t.key, prefixNative):
		err = tp.nativeTag(strings.TrimPrefix(t.key, prefixNative), t)
	case !ours:
		err = tp.unknown(t, fmt.Sprintf(": did you mean \"traefik.%.100s\"?", rest))
	case protocol == HTTP || protocol == TCP || protocol == UDP:
		err = tp.option(protocol, rest, t)
	default:
		err = tp.general(key, t)
	}
	if err != nil {
		tp.fail(t, err)
	}
}

// option parses a tag for a router, service or middleware. Their names can contain dots.
func (tp *tagParser) option(protocol, key string, t tag) error {
	kind, rest, _ := strings.Cut(key, ".")
	for at := 0; at < len(rest); at++ {
		if rest[at] != '.' {
			continue
		}
		if w, own, found := findKey(kind, rest[at+1:]); found {
			t.name = own
			return tp.apply(protocol, rest[:at], w, t)
		}
	}
	name, option, _ := strings.Cut(rest, ".")
	switch what, _, _ := strings.Cut(option, "."); {
	case kind != "middlewares" || what == "":
	case slices.Contains(accessControlKinds, what):
		tp.middleware(protocol, name).part(what, t).denyAll = true
		return errors.New("unknown tag, so routes that use the middleware deny all requests" + suggestKey(option, kind))
	case middlewareKinds[what] == nil:
		tp.middleware(protocol, name).part(what, t).denyAll = true
		return fmt.Errorf("unknown middleware type %.40q, so routes that use it deny all requests%s", what, suggestKey(what, kind))
	}
	if meant := cluster.Nearest(kind, []string{"routers", "services", "middlewares"}); meant != "" && meant != kind {
		return tp.unknown(t, fmt.Sprintf(": did you mean \"traefik.%s.%s.%.100s\"?", protocol, meant, rest))
	}
	return tp.unknown(t, suggestKey(option, kind))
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
func (tp *tagParser) apply(protocol, name string, w tagKey, t tag) error {
	kind, option, _ := strings.Cut(w.name, ".")
	once := protocol + "." + kind + "." + name + "." + w.name
	s := tagTarget{tagParser: tp}
	switch kind {
	case "routers":
		s.router = tp.router(protocol, name)
		s.router.tags.add(option, t.index)
	case "services":
		s.service = tp.service(protocol, name)
		s.service.tags.add(option, t.index)
	case "middlewares":
		what, _, _ := strings.Cut(option, ".")
		s.middleware = tp.middleware(protocol, name).part(what, t)
	}
	if w.set != nil && (protocol == HTTP || strings.Contains(w.protocols, protocol)) {
		err := w.set(&s, t)
		if s.middleware != nil && err != nil {
			s.middleware.reported = true
		}
		return err
	}
	if wanted, err := parseBool(t.value); wanted || err != nil {
		if !tp.reported[once] {
			tp.warn(t, "has no effect: "+w.doc)
		}
		tp.reported[once] = true
	}
	return nil
}

// general parses a tag about the whole service, including those of Traefik 1.
func (tp *tagParser) general(key string, t tag) error {
	switch first, rest, _ := strings.Cut(key, "."); first {
	case "enable", "tags":
	case "consulcatalog", "nomad", "docker", "swarm":
		if rest == "canary" {
			return storeBool(t.value, &tp.canary)
		}
	case "tls":
		tp.warn(t, "has no effect: certificates are set in the ingress configuration")
	case "port", "protocol", "weight", "backend", "frontend":
		return tp.traefikV1(key, t)
	case "routers", "services", "middlewares":
		return tp.unknown(t, fmt.Sprintf(": use \"traefik.http.%.100s\"", key))
	default:
		if cluster.Nearest(first, []string{"enable"}) != "" {
			return errors.New("unknown tag: did you mean \"traefik.enable\"?")
		}
		if mayRestrictAccess(t.key) {
			return tp.unknown(t, ": router tags start with \"traefik.http.routers.\"")
		}
		tp.warn(t, "unknown tag, which has no effect")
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
func (tp *tagParser) warn(t tag, text string) {
	tp.problems = append(tp.problems, Problem{Place: describeTag(&tp.offer, t.index), Text: text, Tag: t.index + 1, Origin: tp.offer.Origin})
}

// fail reports a tag that keeps a route from being served as requested.
func (tp *tagParser) fail(t tag, err error) {
	tp.problems = append(tp.problems, Problem{Place: describeTag(&tp.offer, t.index), Text: err.Error(), Severe: true, Tag: t.index + 1, Origin: tp.offer.Origin})
}

// router returns the named router, creating it if necessary.
func (tp *tagParser) router(protocol, name string) *routerDef {
	at := slices.IndexFunc(tp.routers, func(a routerDef) bool { return a.Protocol == protocol && a.Name == name })
	if at < 0 {
		at = len(tp.routers)
		tp.routers = append(tp.routers, routerDef{Router: Router{Name: name, Protocol: protocol, Origin: tp.offer.Origin}})
	}
	return &tp.routers[at]
}

func (tp *tagParser) service(protocol, name string) *serviceDef {
	at := slices.IndexFunc(tp.services, func(s serviceDef) bool { return s.protocol == protocol && s.name == name })
	if at < 0 {
		at = len(tp.services)
		tp.services = append(tp.services, serviceDef{protocol: protocol, name: name})
	}
	return &tp.services[at]
}

func (tp *tagParser) middleware(protocol, name string) *middlewareDef {
	at := slices.IndexFunc(tp.middlewares, func(m middlewareDef) bool { return m.protocol == protocol && m.name == name })
	if at < 0 {
		at = len(tp.middlewares)
		tp.middlewares = append(tp.middlewares, middlewareDef{protocol: protocol, name: name})
	}
	return &tp.middlewares[at]
}

// finish decides whether the service is served, and applies defaults.
func (tp *tagParser) finish() {
	tp.finishNative()
	tp.finishMiddlewares()
	asks := tp.enable != nil || slices.ContainsFunc(tp.routers, func(a routerDef) bool {
		return a.Rule != "" || a.Protocol == UDP || a.Protocol == TCP && len(a.Entries) > 0 // they only need a port
	})
	if !asks {
		tp.problems = slices.DeleteFunc(tp.problems, func(p Problem) bool { return !p.Severe })
		if len(tp.middlewares) == 0 {
			tp.warn(noTag, "the service is not served, because no tag enables it: add \"traefik.enable=true\" or a rule")
		}
		tp.routers, tp.services = nil, nil
		return
	}
	if len(tp.routers) == 0 {
		tp.router(HTTP, tp.name())
	}
	current := slices.ContainsFunc(tp.routers, func(a routerDef) bool { return a.Protocol == HTTP && !a.legacy })
	for i := range tp.routers {
		if a := &tp.routers[i]; a.legacy && current && !a.explicitPriority {
			a.Priority, a.Specific = 1, false
		} else if a.explicitPriority {
			a.Specific = false
		}
		tp.finishRouter(&tp.routers[i])
		tp.routers[i].cases = claimKeys(tp.routers[i].rule)
	}
	tp.routers = slices.DeleteFunc(tp.routers, func(a routerDef) bool {
		if a.Protocol == UDP {
			return a.denyAll // middlewares do not apply to datagrams
		}
		return a.Rule == ""
	})
	for i := range tp.services {
		if s := &tp.services[i]; s.grpcHealth || s.Health != nil && s.Health.Path == "" {
			s.Health = nil
		}
	}
}

// name returns the service name in a form that is valid in host names.
func (tp *tagParser) name() string {
	return strings.Trim(strings.Map(func(c rune) rune {
		if c >= 'a' && c <= 'z' || c >= '0' && c <= '9' || c == '.' {
			return c
		}
		return '-'
	}, strings.ToLower(tp.offer.From)), "-.")
}

func (tp *tagParser) finishRouter(a *routerDef) {
	a.denyAll = a.denyAll || tp.denyAll
	if middles := slices.IndexFunc(tp.middlewares, func(m middlewareDef) bool {
		return m.protocol == a.Protocol && m.name == v1MiddlewareName && a.Name == tp.name()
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
		a.Rule = tp.defaultRule(a)
		a.Priority = cmp.Or(a.Priority, len(a.Rule)/(max(1, len(tp.offer.Domains))+1))
	}
	t := tag{index: a.tags.at("rule")}
	rule, notes, fault := parse(a.Protocol, a.Rule)
	if fault != nil {
		tp.fail(t, fmt.Errorf("the route is not served: %s", fault.in(a.Rule)))
		a.Rule = ""
		return
	}
	for _, note := range notes {
		tp.warn(t, note.in(a.Rule))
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
func (tp *tagParser) defaultRule(a *routerDef) string {
	host, domains := tp.name(), tp.offer.Domains
	if tp.offer.Namespace != "" && tp.offer.Namespace != cluster.DefaultNamespace {
		host += "." + strings.ToLower(tp.offer.Namespace)
	}
	if len(domains) == 0 {
		domains = []string{cluster.IngressDomain}
		tp.warn(noTag, fmt.Sprintf("the service has no host, so it is served as %s.%s: to use your own domain, add \"traefik.http.routers.%s.rule=Host(`%s.example.org`)\"", host, domains[0], a.Name, tp.name()))
	}
	rule := "Host(" + quote(host) + ")"
	for _, domain := range domains {
		rule += " || Host(" + quote(host+"."+strings.Trim(strings.ToLower(domain), ".")) + ")"
	}
	return rule
}

// finishMiddlewares completes the middlewares, and reports their missing settings.
func (tp *tagParser) finishMiddlewares() {
	for i := range tp.middlewares {
		m := &tp.middlewares[i]
		for _, p := range slices.Clone(m.parts) {
			if err := p.finish(); err != nil && !p.reported {
				tp.fail(p.first, err)
			}
			if p.secure.redirect {
				first := &middlewarePart{kind: "sslredirect", Middleware: Middleware{RedirectScheme: &RedirectScheme{Scheme: "https", Permanent: !p.secure.temporary}}}
				m.parts = slices.Insert(m.parts, 0, first) // redirect before any password prompt
			}
		}
	}
}
