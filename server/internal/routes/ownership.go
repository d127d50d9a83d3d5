// This file decides which claims of a host name are refused, and finds those that overlap.

package routes

import (
	"cmp"
	"maps"
	"slices"

	"github.com/cluster/cluster/cluster/route"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
)

// claimant is a project that has a claim.
type claimant struct {
	owner    api.ProjectName
	priority int // as a user has chosen it, or 0
}

// competesWith reports whether only their age would decide between two routes with the same claim.
func (c claimant) competesWith(other claimant) bool {
	return c.owner != other.owner && c.priority == other.priority
}

func claimantsOf(declared []Declaration) map[route.HostClaim][]claimant {
	all := map[route.HostClaim][]claimant{}
	for _, d := range declared {
		for claim, priority := range d.claims {
			all[claim] = append(all[claim], claimant{d.Owner(), priority})
		}
	}
	return all
}

// Conflict is a new claim of a host and path that another project has.
type Conflict struct {
	Wanted Declaration
	Claim  route.HostClaim
	Owner  api.ProjectName
	// ShadowPriority is that of a Kubernetes route that outranks a narrower one. It is 0 for equal claims.
	ShadowPriority int
}

// Conflicts returns the first conflict of each wanted route with the declared ones. A claim that its
// project already has is never one, so that deployed overlaps can be updated.
func Conflicts(declared, wanted []Declaration, handovers []api.Handover) (all []Conflict) {
	claimants, shadows := claimantsOf(declared), newShadowIndex(declared)
	for _, d := range wanted {
		if c, found := sameClaim(claimants, d, handovers); found {
			all = append(all, c)
		} else if c, found := shadows.conflictOf(d, handovers); found {
			all = append(all, c)
		}
	}
	return all
}

// sameClaim returns the first claim of a route that another project has.
func sameClaim(claimants map[route.HostClaim][]claimant, d Declaration, handovers []api.Handover) (Conflict, bool) {
	for claim, priority := range d.claims {
		self, others := claimant{d.Owner(), priority}, claimants[claim]
		i := slices.IndexFunc(others, func(other claimant) bool {
			// The owner's priority does not count against another namespace, once its route has no backend.
			inherits := self.priority == 0 && self.owner.Namespace != other.owner.Namespace
			return (inherits || self.competesWith(other)) && !isHandedOver(handovers, claim.Host, other.owner, self.owner)
		})
		if i >= 0 && !slices.Contains(others, self) {
			return Conflict{Wanted: d, Claim: claim, Owner: others[i].owner}, true
		}
	}
	return Conflict{}, false
}

func isHandedOver(handovers []api.Handover, host string, from, to api.ProjectName) bool {
	return slices.ContainsFunc(handovers, func(h api.Handover) bool { return h.Host == host && h.To == to && slices.Contains(h.From, from) })
}

// Owners returns the projects that have a route for the host name, sorted.
func Owners(declared []Declaration, host string) (owners []api.ProjectName) {
	for claim, claimants := range claimantsOf(declared) {
		for _, c := range claimants {
			if claim.Host == host {
				owners = append(owners, c.owner)
			}
		}
	}
	return sortedProjects(owners)
}

// Overlap is a host name with a path that several projects claim.
type Overlap struct {
	Host     string
	Projects []api.ProjectName // sorted
}

// Overlaps returns the declared claims that would be conflicts if they were new, sorted by host name.
func Overlaps(declared []Declaration) (all []Overlap) {
	byHost := map[string][]api.ProjectName{}
	for claim, claimants := range claimantsOf(declared) {
		for _, c := range claimants {
			if slices.ContainsFunc(claimants, c.competesWith) {
				byHost[claim.Host] = append(byHost[claim.Host], c.owner)
			}
		}
	}
	shadows := newShadowIndex(declared)
	for _, claims := range shadows {
		for _, c := range claims {
			if c.priority == 0 { // each shadow is found from its broad claim
				continue
			}
			for _, s := range shadows.shadowsOf(c) {
				byHost[s.narrow.Host] = append(byHost[s.narrow.Host], s.broad.owner, s.narrow.owner)
			}
		}
	}
	for _, host := range slices.Sorted(maps.Keys(byHost)) {
		all = append(all, Overlap{host, sortedProjects(byHost[host])})
	}
	return all
}

func sortedProjects(all []api.ProjectName) []api.ProjectName {
	lists.Sort(all, func(a, b api.ProjectName) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
	})
	return slices.Compact(all)
}
