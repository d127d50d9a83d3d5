package route

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// TaggedServices returns the catalog's services that [ParseTags] and [BuildTable] need: all
// services of allocations that have ingress tags. Endpoints of one service with different tags,
// such as two versions, become separate results. domains is copied to each.
func TaggedServices(c *cluster.Catalog, domains []string) []TaggedService {
	var all []TaggedService
	known := map[string]int{}
	var allocs [][]string // by offer: the allocations whose checks fail
	for e, answered := range c.IngressEndpoints {
		target := cmp.Or(e.Outside, &cluster.IngressTarget{})
		key := strings.Join(append([]string{e.Namespace, e.Service, target.Job, target.Group}, e.Tags...), "\x00")
		i, found := known[key]
		if !found {
			i = len(all)
			known[key] = i
			all = append(all, TaggedService{Origin: Origin{Namespace: e.Namespace, Job: target.Job, From: e.Service, Age: target.Age}, Group: target.Group, Tags: e.Tags, Domains: domains})
			allocs = append(allocs, nil)
		}
		if !answered {
			allocs[i] = append(allocs[i], e.Alloc.String())
			continue
		}
		if at, found := EndpointOf(&e.Endpoint); found {
			all[i].Endpoints = append(all[i].Endpoints, at)
		}
	}
	markStarting(all, allocs)
	return all
}

// markStarting marks the offers without endpoints whose service is served by other allocations.
// failing lists the allocations of each such offer.
func markStarting(all []TaggedService, failing [][]string) {
	empty := map[serviceKey][]int{}
	for i := range all {
		if o := &all[i]; len(o.Endpoints) == 0 {
			empty[serviceKey{o.Origin, o.Group}] = append(empty[serviceKey{o.Origin, o.Group}], i)
		}
	}
	partlyUp := map[int]bool{} // offers of an allocation that serves on another port
	for i := range all {
		serving := all[i].Endpoints
		for _, k := range empty[serviceKey{all[i].Origin, all[i].Group}] {
			partlyUp[k] = partlyUp[k] || slices.ContainsFunc(serving, func(e Endpoint) bool { return slices.Contains(failing[k], e.ID) })
			all[k].starting = !partlyUp[k] && (all[k].starting || len(serving) > 0)
		}
	}
}

// EndpointOf returns the backend for a catalog endpoint, or false if it has no port.
func EndpointOf(e *cluster.Endpoint) (Endpoint, bool) {
	at := netip.AddrPortFrom(e.Address, e.Port)
	if e.Port == 0 { // it has no host port
		at = e.Inner
	}
	inner := e.Inner.Port()
	if inner == 0 && e.Outside != nil {
		inner = e.Outside.To
	}
	return Endpoint{Address: at, ID: e.Alloc.String(), Inner: inner}, at.IsValid() && at.Port() != 0
}
