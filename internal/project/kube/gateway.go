// This file attaches HTTPRoutes to the listeners of their Gateways.

package kube

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project/kube/manifest"
	"github.com/cluster/cluster/internal/text/lazy"
)

const gatewayGroup = "gateway.networking.k8s.io"

// Listener is an HTTP or HTTPS listener of a Gateway.
type Listener struct {
	Name     string
	Port     int
	Hostname string `json:",omitempty"` // can start with "*."; "" means all
	TLS      bool   `json:",omitempty"`
	// Restricted means that it admits only some clients, by their certificates or by an annotation.
	Restricted bool `json:",omitempty"`
}

// readGateway only reports problems. Routes have their listeners in State.Listeners.
func (t *translator) readGateway(root field) {
	spec := root.get("spec")
	warnIfInternal(spec.get("gatewayClassName"), spec.node.Str("gatewayClassName"))
	spec.get("addresses").noEffect("the ingress serves all routes on all of its addresses")
	spec.ignore("infrastructure", "tls")
	for _, f := range spec.get("listeners").list() {
		l, isHTTP := readListener(root, f)
		admitsRoutes(f, t.Namespace, nil)
		switch {
		case !isHTTP:
			f.noEffect("only HTTP and HTTPS listeners are supported: publish the port with a Service of type LoadBalancer")
		case l.Port != 80 && l.Port != 443:
			f.get("port").noEffect("the listener's routes are served on the HTTP and HTTPS ports of the ingress")
		}
		warnOfCertificate(f.get("tls", "certificateRefs"))
	}
}

func readListener(gateway, f field) (l Listener, isHTTP bool) {
	protocol := f.get("protocol").required()
	l = Listener{Name: f.get("name").str(), Port: f.get("port").port(), Hostname: readHost(f.get("hostname")), TLS: protocol == "HTTPS"}
	f.get("tls").ignore("mode", "frontendValidation")
	l.Restricted = l.TLS && (f.get("tls", "frontendValidation").isSet() || gateway.get("spec", "tls", "frontend").isSet()) ||
		slices.ContainsFunc(f.node.All("tls", "options"), func(option *manifest.Node) bool { return strings.Contains(option.Text, "MUTUAL") }) || // Istio
		slices.ContainsFunc(gateway.get("metadata", "annotations").entries(), func(a field) bool { return isProtective(a.key()) && a.isSet() })
	return l, l.TLS || protocol == "HTTP"
}

// admitsRoutes reports whether a listener accepts the HTTPRoutes of a namespace with these labels.
func admitsRoutes(listener field, namespace string, labels map[string]string) bool {
	allowed := listener.get("allowedRoutes")
	allowed.ignore("kinds")
	kinds := allowed.node.All("kinds")
	admits := namespace == listener.object.Namespace
	switch allowed.get("namespaces", "from").oneOf("Same", "All", "Selector") {
	case "All":
		admits = true
	case "Selector":
		all := map[string]string{namespaceNameLabel: namespace}
		maps.Copy(all, labels)
		selector := allowed.get("namespaces", "selector")
		admits = selector.exists() && selector.selector().Matches(all)
	}
	return admits && (len(kinds) == 0 || slices.ContainsFunc(kinds, func(k *manifest.Node) bool { return k.Str("kind") == string(HTTPRoute) }))
}

// gatewayKey returns the key in State.Listeners for a parent of a route, or "" if it is not a Gateway.
func gatewayKey(route *Object, parent *manifest.Node) string {
	if cmp.Or(parent.Str("kind"), string(Gateway)) != string(Gateway) {
		return ""
	}
	return cmp.Or(parent.Str("namespace"), route.Namespace) + "/" + parent.Str("name")
}

// listenersOf returns the new State.Listeners of an HTTPRoute. Of two Gateways with one name, the first
// counts. The route keeps the listeners of a missing Gateway, or deleting that would open it to all hosts.
func listenersOf(route *Object, gateways []*Object, namespaceLabels map[string]string) map[string][]Listener {
	all := map[string][]Listener{}
	for _, parent := range route.Root.All("spec", "parentRefs") {
		key := gatewayKey(route, parent)
		i := slices.IndexFunc(gateways, func(g *Object) bool { return g.Kind == Gateway && g.Namespace+"/"+g.Name == key })
		if i < 0 {
			if kept, known := route.Listeners[key]; known {
				all[key] = kept
			}
			continue
		}
		root := newReader().root(gateways[i])
		all[key] = nil
		for _, f := range root.get("spec", "listeners").list() {
			if l, isHTTP := readListener(root, f); isHTTP && admitsRoutes(f, route.Namespace, namespaceLabels) {
				all[key] = append(all[key], l)
			}
		}
	}
	return all
}

// attachRoutes updates the listeners of the applied HTTPRoutes, and with a Gateway those of the stored ones.
func (m *Merged) attachRoutes(options MergeOptions) {
	withGateway := slices.ContainsFunc(m.Changes, func(c Change) bool { return c.New != nil && c.New.Kind == Gateway })
	for i, o := range m.Objects {
		if o.Kind != HTTPRoute || !o.Applied && !withGateway {
			continue
		}
		listeners := listenersOf(o, slices.Concat(o.gateways, m.Objects, options.Gateways), options.NamespaceLabels)
		if maps.EqualFunc(listeners, o.Listeners, slices.Equal) {
			continue
		}
		k := slices.IndexFunc(m.Changes, func(c Change) bool { return c.New == o })
		if k < 0 {
			m.Objects[i] = new(*o)
			k, m.Changes = len(m.Changes), append(m.Changes, Change{Action: Unchanged, Old: o, New: m.Objects[i]})
		}
		c := &m.Changes[k]
		if c.New.Listeners = listeners; c.Action == Unchanged {
			c.Action = Configured
		}
	}
}

var secureListener = lazy.Regexp(`https|secure|tls`)

// readParents returns the listeners that an HTTPRoute is attached to. For an unknown Gateway, it assumes
// one for all hosts.
func readParents(spec field, r *route) (attached []Listener) {
	parents := spec.get("parentRefs").list()
	if len(parents) == 0 {
		return []Listener{{}}
	}
	for _, parent := range parents {
		parent.ignore()
		section, port, key := parent.get("sectionName").str(), parent.get("port").port(), gatewayKey(spec.object, parent.node)
		if key == "" && !strings.HasSuffix(parent.node.Str("kind"), "ListenerSet") {
			parent.warn("has no effect: the parent is not a Gateway, so the route is for a service mesh, and is not published for it")
			continue
		}
		warnIfInternal(parent, parent.node.Str("name")+" "+section)
		listeners, known := spec.object.Listeners[key]
		if !known {
			attached = append(attached, Listener{Name: section, Port: port, TLS: secureListener().MatchString(section) || port == 443})
			if !spec.get("hostnames").isSet() {
				parent.warn("its listeners are unknown, so the route is served for all host names: apply the Gateway too, or set hostnames")
			} else if key != "" && !strings.HasPrefix(key, spec.object.Namespace+"/") { // it may exist, and be unreadable
				parent.warn("its listeners are unknown, so their protocols and restrictions do not apply: add the Gateway to the manifests")
			}
			continue
		}
		listeners = slices.DeleteFunc(slices.Clone(listeners), func(l Listener) bool { return section != "" && section != l.Name || port != 0 && port != l.Port })
		if attached = append(attached, listeners...); len(listeners) == 0 {
			parent.warn("no listener of this Gateway accepts the route, so it is not served there: check sectionName, port and the listeners' allowedRoutes")
		}
		if slices.ContainsFunc(listeners, func(l Listener) bool { return l.Restricted }) {
			r.lacksProtection(parent, "the Gateway restricts access by client certificates or an annotation, which is not supported: "+protectionAdvice)
		}
	}
	return attached
}

// servedHosts returns the host names that both a route and one of its listeners have, where "" stands for
// all. plain has those with an HTTP listener.
func servedHosts(hostnames field, listeners []Listener) (hosts []string, plain map[string]bool) {
	plain = map[string]bool{}
	add := func(wanted string) bool {
		var found []string
		for _, l := range listeners {
			host := wanted
			switch {
			case l.Hostname == "" || coversHost(l.Hostname, wanted):
			case wanted == "" || coversHost(wanted, l.Hostname):
				host = l.Hostname
			default:
				continue
			}
			found, plain[host] = lists.AppendUnique(found, host), plain[host] || !l.TLS
		}
		hosts = append(hosts, found...)
		return len(found) > 0
	}
	names := hostnames.list()
	if len(names) == 0 {
		add("")
	}
	for _, f := range names {
		if len(hosts) > maxRoutes { // register reports it
			break
		}
		if !add(readHost(f)) && len(listeners) > 0 {
			f.warn("no listener of the route has this host name, so it is not served: add one to the Gateway")
		}
	}
	return hosts, plain
}
