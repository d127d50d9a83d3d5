package route

import (
	"cmp"
	"fmt"
	"hash/fnv"
	"reflect"
	"slices"
	"strings"
)

// This file pools the backends of a service's parts.
//
// A service can have several parts: its versions during a deployment, canaries with canary_tags, or
// several service blocks with one name. A request goes only to the endpoints of the parts whose own
// tags ask for it.

// binding is a router of one part, with that part's backend.
type binding struct {
	part    *ServiceRoutes
	router  Router
	def     *routerDef
	cases   []string // see claimKeys
	name    string   // preferred key in Table.Services
	backend Service
	index   int // in Table.Routers; -1 if another part's router stands for it
}

// backend returns the service as one part defines it, and its preferred key.
func (t *tableBuilder) backend(p *ServiceRoutes, s *serviceDef) (Service, string) {
	name := strings.ToLower(p.offer.From)
	made := Service{}
	if s != nil {
		made, name = s.Service, s.name
	}
	if made.Origin, made.Group = p.offer.Origin, p.offer.Group; p.offer.Wakes {
		made.Wakes = &Group{p.offer.Namespace, p.offer.Job, p.offer.Group}
	}
	made.Endpoints = t.endpoints(p, s)
	if p.canary {
		name += "-canary" // a canary gets requests only through its own rule
	}
	key := qualified(name, p.offer.Origin)
	if made.Sticky != nil && made.Sticky.Cookie == "" {
		sticky, sum := *made.Sticky, fnv.New32a()
		sum.Write([]byte(key))
		sticky.Cookie = fmt.Sprintf("_%08x", sum.Sum32())
		made.Sticky = &sticky
	}
	return made, key
}

// namedBackend returns the service that a router of another service refers to by name: the
// endpoints of all parts that define it alike, one port per allocation.
func (t *tableBuilder) namedBackend(namespace, protocol, name string) (made Service, key string, found bool) {
	for _, p := range t.serviceParts[namespace+" "+name] {
		s, defined := p.findService(protocol, name, "")
		if !defined {
			continue
		}
		next, nextKey := t.backend(p, s)
		if !found {
			made, key, found = next, nextKey, true
			continue
		}
		if nextKey != key || !equalExceptEndpoints(made, next) {
			continue
		}
		for _, e := range next.Endpoints {
			if !slices.ContainsFunc(made.Endpoints, func(have Endpoint) bool { return have.ID == e.ID }) {
				made.Endpoints = append(made.Endpoints, e)
			}
		}
	}
	return made, key, found
}

// poolBackends assigns each router in the table its service.
func (t *tableBuilder) poolBackends() {
	byOrigin := make(map[Origin][]*binding, len(t.bindings))
	for i := range t.bindings {
		b := &t.bindings[i]
		byOrigin[b.router.Origin] = append(byOrigin[b.router.Origin], b)
	}
	for i := range t.bindings {
		b := &t.bindings[i]
		if b.index < 0 {
			continue
		}
		var whole, partial []*binding // of other parts, that ask for all of b's cases or for some
		for _, other := range byOrigin[b.router.Origin] {
			switch {
			case !b.poolsWith(other):
			case b.router.Rule == other.router.Rule || len(b.cases) > 0 && containsAll(other.cases, b.cases):
				whole = append(whole, other)
			default:
				partial = append(partial, other)
			}
		}
		r := &t.table.Routers[b.index]
		r.Service = t.addService(b, whole)
		if b.part.offer.starting && len(t.table.Services[r.Service].Endpoints) == 0 {
			r.Priority, r.Specific = 1, false // the version that serves keeps the requests for now
			continue
		}
		t.shareCases(b, whole, partial)
	}
}

// poolsWith reports whether b's router can send a request that both match to the other's endpoints.
func (b *binding) poolsWith(other *binding) bool {
	return other.part != b.part && other.part.canary == b.part.canary && other.router.Protocol == b.router.Protocol &&
		containsAll(other.router.entryPoints(), b.router.entryPoints()) && slices.Equal(other.router.Middlewares, b.router.Middlewares) &&
		equalExceptEndpoints(other.backend, b.backend)
}

func containsAll(list, wanted []string) bool {
	return !slices.ContainsFunc(wanted, func(one string) bool { return !slices.Contains(list, one) })
}

// shareCases adds routers for those cases of b's rule that more parts ask for than the whole rule,
// such as the old host name during an update that adds a second one.
func (t *tableBuilder) shareCases(b *binding, whole, partial []*binding) {
	if len(partial) == 0 {
		return
	}
	type share struct {
		parts []*binding
		cases []string
	}
	var shares []share
	for _, when := range b.cases {
		parts := slices.DeleteFunc(slices.Clone(partial), func(other *binding) bool { return !slices.Contains(other.cases, when) })
		if len(parts) == 0 || when == "" {
			continue
		}
		i := slices.IndexFunc(shares, func(s share) bool { return slices.Equal(s.parts, parts) })
		if i < 0 {
			i, shares = len(shares), append(shares, share{parts: parts})
		}
		shares[i].cases = append(shares[i].cases, when)
	}
	for _, s := range shares {
		r := t.table.Routers[b.index]
		r.Rule = strings.Join(s.cases, " || ")
		if _, _, fault := parse(r.Protocol, r.Rule); fault != nil {
			continue // too long when written out
		}
		// "+" sorts before "@", so the new router wins the tie with the one that it is made from.
		r.Name = uniqueKey(strings.Replace(r.Name, "@", "+shared@", 1), t.isFreeName)
		r.Service = t.addService(b, slices.Concat(whole, s.parts))
		t.names[r.Name] = len(t.table.Routers)
		t.table.Routers = append(t.table.Routers, r)
	}
}

// addService puts b's backend into the table, with the endpoints of the others, and returns its key.
func (t *tableBuilder) addService(b *binding, others []*binding) string {
	made := b.backend
	made.Endpoints = slices.Clone(made.Endpoints)
	for _, other := range others {
		made.Endpoints = append(made.Endpoints, other.backend.Endpoints...)
	}
	slices.SortFunc(made.Endpoints, func(a, b Endpoint) int { return cmp.Or(cmp.Compare(a.ID, b.ID), a.Address.Compare(b.Address)) })
	made.Endpoints = slices.Compact(made.Endpoints)
	key := uniqueKey(b.name, func(key string) bool {
		before, taken := t.table.Services[key]
		return !taken || slices.Equal(before.Endpoints, made.Endpoints) && equalExceptEndpoints(before, made)
	})
	t.table.Services[key] = made
	return key
}

// equalExceptEndpoints reports whether two services differ only in their endpoints.
func equalExceptEndpoints(a, b Service) bool {
	a.Endpoints, b.Endpoints = nil, nil
	return reflect.DeepEqual(a, b)
}
