package route

import "slices"

// Readings reads the same services again and again: of thousands few have other tags than the time before. The zero value is ready, for one goroutine.
type Readings struct{ cache map[serviceKey][]cachedRead }

// serviceKey is whose tags they are. Instances of two versions may have different ones.
type serviceKey struct {
	Origin
	group string
}

// cachedRead is what tags came to.
type cachedRead struct {
	tags, domains []string
	part          Part
	problems      []Problem
}

// Read reads the tags of all these offers, in their order. What it has read before of others is forgotten.
func (r *Readings) Read(offers []Offer) (parts []Part, problems []Problem) {
	parts, next := make([]Part, len(offers)), make(map[serviceKey][]cachedRead, len(offers))
	for i, o := range offers {
		key := serviceKey{o.Origin, o.Group}
		before := r.cache[key]
		at := slices.IndexFunc(before, func(k cachedRead) bool { return slices.Equal(k.tags, o.Tags) && slices.Equal(k.domains, o.Domains) })
		var k cachedRead
		if at >= 0 {
			k = before[at]
		} else {
			k.tags, k.domains = o.Tags, o.Domains
			k.part, k.problems = Read(o)
		}
		next[key] = append(next[key], k)
		parts[i], problems = k.part, append(problems, k.problems...)
		if k.part.offer.Origin == o.Origin { // else it is off, and the part zero
			parts[i].offer = o
		}
	}
	r.cache = next
	return parts, problems
}
