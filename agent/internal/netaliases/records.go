// This file resolves the names of alias blocks, and all names in a network's domain.

package netaliases

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
)

// Records are the DNS records of a name. Names are lowercase and have no final dot.
type Records struct {
	Exists    bool
	Domain    string // the client's domain, if the name is in it
	Target    string // the name is a CNAME for this one, and has no other records
	Addresses []netip.Addr
	Services  []Service
}

// Service is an SRV record with the address of its host, which is zero if it has none.
type Service struct {
	Host    string
	Port    uint16
	Address netip.Addr
}

// Lookup returns the records of a lowercase name without a final dot. known is false unless the name is in
// the client's domain or belongs to an alias block; Resolve handles the others. The caller must not modify
// the result.
func (c *Client) Lookup(name string) (r Records, known bool) {
	for _, at := range c.attachments {
		if domain := at.own.Domain; domain != "" && (name == domain || strings.HasSuffix(name, "."+domain)) {
			r = c.lookupInDomain(at, name)
			r.Domain = domain
			return r, true
		}
	}
	if slices.ContainsFunc(c.attachments, func(at attachment) bool { return slices.Contains(at.own.Aliases, name) }) {
		return r, false
	}
	for _, at := range c.attachments {
		for _, suffix := range []string{"", "." + at.name.Name} {
			short, found := strings.CutSuffix(name, suffix)
			if !found {
				continue
			}
			if r, known = c.lookupBlock(scope{at.network, at.own.Targets, suffix, ""}, short); known || at.aliases[short] != nil {
				return r, known
			}
		}
	}
	return r, false
}

// scope is a network as one client sees it.
type scope struct {
	*network
	targets map[string]string // the client's own aliases with a target
	suffix  string            // follows the aliases in the query, and so in the response
	domain  string            // in another namespace, only the aliases with this domain are visible
}

func (s scope) alias(name string) *alias {
	if a := s.aliases[name]; a != nil && (s.domain == "" || slices.Contains(a.domains, s.domain)) {
		return a
	}
	return nil
}

// lookupInDomain resolves NAME.NAMESPACE.svc.DOMAIN and A-B-C-D.NAMESPACE.pod.DOMAIN. The names in between
// do not exist, because musl would stop its search at them.
func (c *Client) lookupInDomain(at attachment, name string) Records {
	rest, kind := cutLastLabel(strings.TrimSuffix(name, "."+at.own.Domain))
	short, namespace := cutLastLabel(rest)
	n := c.table.domains[cluster.NetworkDomain{Name: at.name.Name, Domain: at.own.Domain}][namespace]
	switch {
	case name == at.own.Domain:
		return Records{Exists: true}
	case n == nil || kind != "svc" && kind != "pod":
		return Records{}
	case kind == "pod":
		address, _ := netip.ParseAddr(strings.ReplaceAll(short, "-", "."))
		if _, isMember := n.members[address]; !isMember {
			return Records{}
		}
		return Records{Exists: true, Addresses: []netip.Addr{address}}
	}
	s := scope{n, at.own.Targets, name[len(short):], ""}
	if n != at.network {
		s.targets, s.domain = nil, at.own.Domain
		at = attachment{&network{aliases: n.aliases}, &cluster.NetworkEndpoint{}} // its fixed addresses are not reachable
	}
	if r, known := c.lookupBlock(s, short); known || s.alias(short) == nil {
		return r
	}
	addresses, isOwn := c.findOwn(at, short)
	if !isOwn {
		addresses, _ = c.findAlias(at, short)
	}
	return Records{Exists: true, Addresses: addresses}
}

func cutLastLabel(name string) (rest, label string) {
	dot := strings.LastIndexByte(name, '.')
	return name[:max(dot, 0)], name[dot+1:]
}

// lookupBlock resolves ALIAS, _PORT._PROTOCOL.ALIAS and HOSTNAME.ALIAS.
func (c *Client) lookupBlock(s scope, name string) (r Records, known bool) {
	if target := s.targets[name]; target != "" {
		return Records{Exists: true, Target: target}, true
	}
	if a := s.alias(name); a != nil {
		if !a.hasBlock {
			return r, false
		}
		r = Records{Addresses: a.backends, Services: a.services(name+s.suffix, nil)}
		if a.virtualIP.IsValid() && c.address.Is4() {
			r.Addresses = []netip.Addr{a.virtualIP}
		}
		r.Exists = !a.headless || len(r.Addresses) > 0
		return r, true
	}
	for dot := range len(name) {
		if name[dot] != '.' {
			continue
		}
		prefix, parent := name[:dot], name[dot+1:]
		a := s.alias(parent)
		if a == nil || !a.hasBlock {
			continue
		}
		if strings.HasPrefix(prefix, "_") {
			r.Services = a.services(parent+s.suffix, func(p cluster.PublishedPort) bool { return prefix == "_"+p.Name+"._"+p.Protocol() })
		} else if a.headless {
			r.Addresses = addressesOf(best(a.members, func(m aliasMember) bool { return m.hasLabel(prefix) }))
		}
		if r.Exists = len(r.Addresses)+len(r.Services) > 0; r.Exists {
			return r, true
		}
	}
	return r, false
}

// dashed returns an address as a DNS label, such as 10-180-0-2.
func dashed(a netip.Addr) string { return strings.ReplaceAll(a.String(), ".", "-") }

// services returns the SRV records for the ports for which keep is true. A nil function keeps all, and
// gives a headless alias without ports records with port 0.
func (a *alias) services(name string, keep func(cluster.PublishedPort) bool) (all []Service) {
	add := func(s Service) {
		all = lists.AppendUnique(all, s)
	}
	if !a.headless {
		for _, p := range a.ports {
			if keep == nil || keep(p) {
				add(Service{name, p.Port, a.virtualIP})
			}
		}
		return all
	}
	var others []Service
	for _, m := range best(a.members, nil) {
		host := m.hostname() + "." + name
		if len(m.block.Ports) == 0 && keep == nil {
			add(Service{host, 0, m.Addresses[0]})
		}
		for _, p := range m.block.Ports {
			if keep == nil || keep(p) {
				add(Service{host, p.To, m.Addresses[0]})
			}
		}
		others, all = append(others, all...), all[:0] // duplicates occur only within a member
	}
	return others
}

// reverseInDomain returns the name of a member or a virtual IP in the client's domain, or "".
func (c *Client) reverseInDomain(at attachment, address netip.Addr) string {
	domain := at.own.Domain
	for namespace, n := range c.table.domains[cluster.NetworkDomain{Name: at.name.Name, Domain: domain}] {
		for name, a := range n.aliases {
			if a.virtualIP == address && slices.Contains(a.domains, domain) {
				return name + "." + namespace + ".svc." + domain
			}
		}
		if _, isMember := n.members[address]; !isMember {
			continue
		}
		e := n.endpoints[slices.IndexFunc(n.endpoints, func(e *cluster.NetworkEndpoint) bool { return slices.Contains(e.Addresses, address) })]
		if e.Domain != domain {
			return ""
		}
		for _, block := range e.Blocks {
			if m := (aliasMember{NetworkEndpoint: e, block: block}); block.Headless && m.rank() > 0 {
				return m.hostname() + "." + block.Name + "." + namespace + ".svc." + domain
			}
		}
		if address.Is4() {
			return dashed(address) + "." + namespace + ".pod." + domain
		}
	}
	return ""
}
