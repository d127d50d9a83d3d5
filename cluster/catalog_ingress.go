package cluster

import "net/netip"

// IngressDomain is where services that ask for a way in, and name no host, have their names: web.ingress.cluster.internal. All of it leads to the ingresses.
const IngressDomain = "ingress.cluster.internal"

// Ingresses lists the addresses at which people outside are served.
func (c *Catalog) Ingresses() []netip.Addr {
	if len(c.ingresses.visible) == 0 {
		return c.ingresses.hidden
	}
	return c.ingresses.visible
}

// Outside lists the endpoints of allocations that offer a service which asks for a way in from outside, ordered by node. Answered is whether names
// lead to it.
func (c *Catalog) Outside(yield func(e *CatalogEndpoint, answered bool) bool) {
	hasIngress := map[ID]bool{}
	for i := range c.all {
		if c.all[i].Outside != nil {
			hasIngress[c.all[i].Alloc] = true
		}
	}
	answered := map[*CatalogEndpoint]bool{}
	for i := range c.all {
		e := &c.all[i]
		if !hasIngress[e.Alloc] || !e.Passing || !e.Address.IsValid() {
			continue
		}
		known, _ := c.Service(ServiceName{Namespace: lowerASCII(e.Namespace), Service: lowerASCII(e.Service)})
		if len(known) > 0 && !answered[known[0]] { // not looked at yet
			for _, one := range known {
				answered[one] = true
			}
		}
	}
	for i := range c.all {
		if e := &c.all[i]; hasIngress[e.Alloc] && !yield(e, answered[e]) {
			return
		}
	}
}
