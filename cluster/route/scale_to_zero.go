package route

import "slices"

// WithAsleep adds to the offers of a catalog those of groups that may have no instance, which no catalog knows then, and notes which of all begin when they are
// asked for. What an instance says counts more than what was known before there was one.
func WithAsleep(offers, asleep []Offer) []Offer {
	type service struct{ namespace, job, group, name string }
	key := func(o *Offer) service { return service{o.Namespace, o.Job, o.Group, o.From} }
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
