package route

import "slices"

// TagCache caches parsed tags, because few of thousands of services change between two calls. The
// zero value is ready to use. It is not safe for concurrent use.
type TagCache struct{ cache map[serviceKey][]cachedRead }

// serviceKey identifies a service. Two versions of it can have different tags.
type serviceKey struct {
	Origin
	group string
}

// cachedRead is the result of parsing one set of tags.
type cachedRead struct {
	tags, domains []string
	part          ServiceRoutes
	problems      []Problem
}

// Read parses the tags of all services in order, and drops the cache entries of other services.
func (c *TagCache) Read(offers []TaggedService) (parts []ServiceRoutes, problems []Problem) {
	parts, next := make([]ServiceRoutes, len(offers)), make(map[serviceKey][]cachedRead, len(offers))
	for i, o := range offers {
		key := serviceKey{o.Origin, o.Group}
		before := c.cache[key]
		at := slices.IndexFunc(before, func(k cachedRead) bool { return slices.Equal(k.tags, o.Tags) && slices.Equal(k.domains, o.Domains) })
		var k cachedRead
		if at >= 0 {
			k = before[at]
		} else {
			k.tags, k.domains = o.Tags, o.Domains
			k.part, k.problems = ParseTags(o)
		}
		next[key] = append(next[key], k)
		if parts[i] = k.part; !o.Unavailable {
			problems = append(problems, k.problems...)
		}
		if k.part.offer.Origin == o.Origin { // otherwise it is disabled, and the part is zero
			parts[i].offer = o
		}
	}
	c.cache = next
	return parts, problems
}
