package cluster

import "net/netip"

// IngressDomain is the domain of ingress routes that specify no host, as in
// web.ingress.cluster.internal. All its names resolve to the ingress nodes.
const IngressDomain = "ingress.cluster.internal"

// Ingresses returns the addresses on which ingress nodes serve external clients.
func (c *Catalog) Ingresses() []netip.Addr {
	if len(c.ingresses.visible) == 0 {
		return c.ingresses.hidden
	}
	return c.ingresses.visible
}

// IngressEndpoints yields the endpoints of all allocations that have a service with ingress tags,
// ordered by node. answered reports whether DNS returns the endpoint.
func (c *Catalog) IngressEndpoints(yield func(e *CatalogEndpoint, answered bool) bool) {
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
		if len(known) > 0 && !answered[known[0]] { // first endpoint of this service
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
