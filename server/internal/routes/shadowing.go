// This file finds the Compose routes that get no request, because a broader Kubernetes route outranks them.

package routes

import (
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster/route"
	"github.com/cluster/cluster/server/api"
)

// ownedClaim is a claim with the priority in its tags, or 0.
type ownedClaim struct {
	route.HostClaim
	owner    api.ProjectName
	priority int
}

// shadow is a pair of claims of different projects, for neither of which a user has chosen a priority.
type shadow struct{ broad, narrow ownedClaim }

// shadowIndex has the claims that can be in a shadow, by the parent domain of their host names.
type shadowIndex map[string][]ownedClaim

func (c ownedClaim) parentDomain() string {
	_, parent, _ := strings.Cut(c.Host, ".")
	return parent
}

// unrankedClaims returns the route's claims for which no user has chosen a priority.
func (d Declaration) unrankedClaims() (all []ownedClaim) {
	for claim, priority := range d.parse().HostClaims {
		if d.DerivedPriority || priority == 0 {
			all = append(all, ownedClaim{claim, d.Owner(), priority})
		}
	}
	return all
}

func newShadowIndex(declared []Declaration) shadowIndex {
	index := shadowIndex{}
	for _, d := range declared {
		for _, c := range d.unrankedClaims() {
			index[c.parentDomain()] = append(index[c.parentDomain()], c)
		}
	}
	return index
}

func (x shadowIndex) has(c ownedClaim) bool { return slices.Contains(x[c.parentDomain()], c) }

// shadowsOf returns the shadows that a claim casts or is in. A rule without a priority ranks by its length.
func (x shadowIndex) shadowsOf(c ownedClaim) (all []shadow) {
	for _, other := range x[c.parentDomain()] {
		if (c.priority == 0) == (other.priority == 0) || c.owner == other.owner {
			continue
		}
		s := shadow{c, other}
		if c.priority == 0 {
			s = shadow{other, c}
		}
		if s.broad.priority > len(s.narrow.Match) && s.broad.Covers(s.narrow.HostClaim) {
			all = append(all, s)
		}
	}
	return all
}

// conflictOf returns the first shadow that a route would add, unless its host name is handed over.
func (x shadowIndex) conflictOf(d Declaration, handovers []api.Handover) (Conflict, bool) {
	for _, c := range d.unrankedClaims() {
		for _, s := range x.shadowsOf(c) {
			other := s.broad
			if other == c {
				other = s.narrow
			}
			if !x.has(c) && !isHandedOver(handovers, s.narrow.Host, other.owner, c.owner) {
				return Conflict{Wanted: d, Claim: c.HostClaim, Owner: other.owner, ShadowPriority: s.broad.priority}, true
			}
		}
	}
	return Conflict{}, false
}
