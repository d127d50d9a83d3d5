package route

import "slices"

// WithIdle adds the services of groups that can scale to zero, which the catalog lacks while they
// have no allocation, and sets Wakes on every service. Tags from a running allocation take
// precedence over those known beforehand.
func WithIdle(offers, asleep []TaggedService) []TaggedService {
	type service struct{ namespace, job, group, name string }
	key := func(o *TaggedService) service { return service{o.Namespace, o.Job, o.Group, o.From} }
	known, wakes := map[service]bool{}, map[service]bool{}
	for i := range offers {
		known[key(&offers[i])] = true
	}
	all := slices.Clone(offers)
	for i := range asleep {
		o := &asleep[i]
		if wakes[key(o)] = o.Wakes; !known[key(o)] {
			all = append(all, *o)
		}
	}
	for i := range all {
		all[i].Wakes = wakes[key(&all[i])]
	}
	return all
}
