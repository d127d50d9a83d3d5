package route

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// nativeTags holds the values of a service's ingress.* tags.
type nativeTags struct {
	present bool
	tag     int
	hosts   []hostPath
	path    string
	strip   bool
	port    string
	portTag int
}

// hostPath is a host with an optional path.
type hostPath struct{ host, path string }

// parseHostPath parses a host as users paste it: shop.example.org, or https://shop.example.org/api.
func parseHostPath(text string) hostPath {
	if _, rest, found := strings.Cut(text, "://"); found {
		text = rest
	}
	if end := strings.IndexAny(text, "?#"); end >= 0 {
		text = text[:end]
	}
	host, path, _ := strings.Cut(text, "/")
	if path = strings.Trim(path, "/"); path != "" {
		path = "/" + path
	}
	return hostPath{host, path}
}

// nativeKeys documents the ingress.* tags, for the reference page.
var nativeKeys = []struct{ name, doc string }{
	{"host", "comma-separated host names, each with an optional path, as in `shop.example.org/api`; default `SERVICE.ingress.cluster.internal`, and `SERVICE.DOMAIN` with a default domain"},
	{"path", "path prefix, such as `/api`; without a host it applies to all hosts"},
	{"strip", "removes the path prefix before forwarding"},
	{"port", "ingress port to forward, such as `5432` (TCP) or `53/udp`; the ingress configuration must open it"},
}

// nativeTag parses one ingress.* tag.
func (tp *tagParser) nativeTag(key string, t tag) error {
	o := &tp.native
	if !o.present || key == "host" {
		o.tag = t.index
	}
	o.present = true
	switch key {
	case "host":
		for _, one := range splitList(t.value) {
			o.hosts = append(o.hosts, parseHostPath(one))
		}
	case "path":
		o.path = "/" + strings.Trim(t.value, "/")
	case "strip":
		return storeBool(t.value, &o.strip)
	case "port":
		o.port, o.portTag = strings.ToLower(t.value), t.index
	default:
		names := make([]string, len(nativeKeys))
		for i, w := range nativeKeys {
			names[i] = w.name
		}
		if near := cluster.Nearest(key, names); near != "" {
			return tp.unknown(t, fmt.Sprintf(": did you mean \"ingress.%s\"?", near))
		}
		return tp.unknown(t, ": valid tags are ingress."+strings.Join(names, ", ingress."))
	}
	return nil
}

// newRouter returns a new router named after the service, with a suffix if that name is taken.
func (tp *tagParser) newRouter(protocol string) *routerDef {
	free := func(name string) bool {
		return !slices.ContainsFunc(tp.routers, func(a routerDef) bool { return a.Protocol == protocol && a.Name == name && len(a.tags) > 0 })
	}
	name := tp.name()
	if !free(name) {
		name = uniqueKey(name+"-ingress", free)
	}
	return tp.router(protocol, name)
}

// finishNative creates the routers for the ingress.* tags, one per path.
func (tp *tagParser) finishNative() {
	o := &tp.native
	if !o.present {
		return
	}
	if o.port != "" {
		port, protocol, _ := strings.Cut(o.port, "/")
		if protocol != UDP {
			protocol = TCP
		}
		a := tp.newRouter(protocol)
		if a.Entries = []string{port}; protocol == TCP {
			a.Rule = "HostSNI(`*`)"
		}
		a.tags.add("rule", o.tag)
		a.tags.add("entrypoints", o.portTag)
		if len(o.hosts) == 0 && o.path == "" {
			return
		}
	}
	var paths []string
	hosts := map[string][]string{} // by path
	for _, at := range o.hosts {
		path := cmp.Or(at.path, o.path)
		if hosts[path] == nil {
			paths = append(paths, path)
		}
		hosts[path] = append(hosts[path], at.host)
	}
	if len(paths) == 0 {
		paths = []string{o.path}
	} else if o.path != "" && hosts[o.path] == nil {
		tp.warn(tag{index: o.tag}, "already includes a path, so ingress.path has no effect")
	}
	for _, path := range paths {
		tp.addPathRouter(hosts[path], path)
	}
}

// addPathRouter creates the router for a path on the given hosts, or on all hosts if there are
// none.
func (tp *tagParser) addPathRouter(names []string, path string) {
	a := tp.newRouter(HTTP)
	a.tags.add("rule", tp.native.tag)
	var hosts []string
	shortest := ""
	for _, host := range names {
		hosts = append(hosts, "Host("+quote(host)+")")
		if shortest == "" || len(host) < len(shortest) {
			shortest = host
		}
	}
	if len(names) > 0 || path != "" {
		a.Specific, a.Priority = true, equivalentLength(strings.TrimPrefix(shortest, "*."), path)
	}
	a.Rule = strings.Join(hosts, " || ")
	switch {
	case path == "" && a.Rule == "":
		a.Rule = tp.defaultRule(a)
		return
	case path == "/" && a.Rule == "":
		a.Rule = "PathPrefix(`/`)"
		return
	case path == "" || path == "/":
		return
	}
	below := fmt.Sprintf("Path(%s) || PathPrefix(%s)", quote(path), quote(path+"/"))
	switch len(hosts) {
	case 0:
		a.Rule = below
	case 1:
		a.Rule += " && (" + below + ")"
	default:
		a.Rule = "(" + a.Rule + ") && (" + below + ")"
	}
	if tp.native.strip {
		name := a.Name + "-strip"
		tp.middleware(HTTP, name).part("stripprefix", noTag).StripPrefix.All = []string{path}
		a.Middlewares = append(a.Middlewares, name)
	}
}
