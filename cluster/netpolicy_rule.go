// This file defines the rules of the network policy, and their precedence.

package cluster

import (
	"cmp"
	"slices"
	"strings"
)

// Values of ServiceRule.Action.
const (
	CallsAllowed = "allow"
	CallsDenied  = "deny"
)

// AnyService is the wildcard for all services in a ServiceRule.
const AnyService = "*"

// ServiceRule is a network policy rule: it allows or denies connections from one service to
// another, like a Consul intention. Without a rule, connections are allowed. The most specific rule
// wins: for the pair, then for the destination, then for the source, then for all traffic.
type ServiceRule struct {
	Namespace       string // of the destination, whose owner controls access to it
	SourceNamespace string // "" for AnyService, which includes all namespaces and allocations without a service
	Source          string // the connecting service
	Destination     string // the service connected to; AnyService means all in the namespace
	Action          string // CallsAllowed or CallsDenied
}

// MaxServiceRules limits the number of rules.
const MaxServiceRules = 4096

// Check validates the rule's names and action.
func (r *ServiceRule) Check() error {
	for _, name := range []string{r.Source, r.Destination} {
		if name != AnyService && !isLabel(name) {
			return Errorf(CodeInvalid, "write service rule: invalid service name %.128q: expected a name such as web, or * for all", name)
		}
	}
	if r.Action != CallsAllowed && r.Action != CallsDenied {
		return Errorf(CodeInvalid, "write service rule: unknown action %.40q: expected %s or %s", r.Action, CallsAllowed, CallsDenied)
	}
	return nil
}

// Same reports whether both rules have the same source and destination.
func (r *ServiceRule) Same(other *ServiceRule) bool { return r.pair() == other.pair() }

// Compare orders rules by destination, then by source.
func (r *ServiceRule) Compare(other *ServiceRule) int {
	return cmp.Or(strings.Compare(r.Namespace, other.Namespace), strings.Compare(r.Destination, other.Destination),
		strings.Compare(r.SourceNamespace, other.SourceNamespace), strings.Compare(r.Source, other.Source))
}

// servicePair is a source and a destination. A zero source matches any source, and the destination
// AnyService matches all services of a namespace.
type servicePair struct{ from, to ServiceName }

func (r *ServiceRule) pair() servicePair {
	c := servicePair{to: ServiceName{Namespace: lowerASCII(r.Namespace), Service: lowerASCII(r.Destination)}}
	if r.Source != AnyService {
		c.from = ServiceName{Namespace: lowerASCII(r.SourceNamespace), Service: lowerASCII(r.Source)}
	}
	return c
}

// ServiceRules holds the cluster's network policy rules and the upstreams that jobs declare.
type ServiceRules struct {
	Rules []ServiceRule
	// Upstreams come from connect blocks. They are allowed unless a rule denies exactly that pair.
	Upstreams []ServiceRule `json:",omitempty"`
}

// Deny reports whether any rule denies traffic.
func (r *ServiceRules) Deny() bool {
	return slices.ContainsFunc(r.Rules, func(r ServiceRule) bool { return r.Action == CallsDenied })
}

// ruleMatch is the action of the matching rule, with its precedence.
type ruleMatch struct {
	precedence int // 0: no rule matches
	deny       bool
}

// Rule precedence, lowest first.
const (
	byWildcard = iota + 1
	bySource
	byDestination
	byUpstream
	byPair
)

// policyMatcher evaluates connections in time independent of the number of rules.
type policyMatcher map[servicePair]ruleMatch

func (r *ServiceRules) matcher() policyMatcher {
	j := make(policyMatcher, len(r.Rules)+len(r.Upstreams))
	for i := range r.Upstreams {
		j[r.Upstreams[i].pair()] = ruleMatch{precedence: byUpstream}
	}
	for i := range r.Rules {
		j[r.Rules[i].pair()] = ruleMatch{r.Rules[i].precedence(), r.Rules[i].Action == CallsDenied}
	}
	return j
}

func (r *ServiceRule) precedence() int {
	switch {
	case r.Source != AnyService && r.Destination != AnyService:
		return byPair
	case r.Destination != AnyService:
		return byDestination
	case r.Source != AnyService:
		return bySource
	}
	return byWildcard
}

// MoreExact reports whether the rule overrides the other for some of its traffic.
func (r *ServiceRule) MoreExact(other *ServiceRule) bool {
	a, b := r.pair(), other.pair()
	source := other.Source == AnyService || r.Source == AnyService || a.from == b.from
	destination := a.to.Namespace == b.to.Namespace && (other.Destination == AnyService || r.Destination == AnyService || a.to.Service == b.to.Service)
	return source && destination && r.precedence() > other.precedence()
}

// denies reports whether an allocation with the from services may not connect to an address that
// the to services share. Between rules of equal precedence, deny wins.
func (m policyMatcher) denies(from []ServiceName, to ...ServiceName) bool {
	var most ruleMatch
	for _, to := range to {
		for _, to := range []ServiceName{to, {Namespace: to.Namespace, Service: AnyService}} {
			for i := range len(from) + 1 {
				var caller ServiceName
				if i < len(from) {
					caller = from[i]
				}
				if v := m[servicePair{caller, to}]; v.precedence > most.precedence || v.precedence == most.precedence && v.deny {
					most = v
				}
			}
		}
	}
	return most.deny
}

// sources returns the source services that the rules name, by destination.
func (m policyMatcher) sources() map[ServiceName][]ServiceName {
	all := map[ServiceName][]ServiceName{}
	for c := range m {
		if c.from != (ServiceName{}) {
			all[c.to] = append(all[c.to], c.from)
		}
	}
	return all
}

// MayCall reports whether one service may connect to another.
func (r *ServiceRules) MayCall(from, to ServiceName) bool {
	for _, name := range []*ServiceName{&from, &to} {
		*name = ServiceName{Namespace: lowerASCII(name.Namespace), Service: lowerASCII(name.Service)}
	}
	return !r.matcher().denies([]ServiceName{from}, to)
}

// Put returns a sorted copy of the rules with this one added, replacing any for the same pair.
func (r ServiceRule) Put(all []ServiceRule) []ServiceRule {
	next := append(r.Drop(all), r)
	slices.SortFunc(next, func(a, b ServiceRule) int { return a.Compare(&b) })
	return next
}

// Drop returns a copy of the rules without the one for the same pair.
func (r ServiceRule) Drop(all []ServiceRule) []ServiceRule {
	return slices.DeleteFunc(slices.Clone(all), func(other ServiceRule) bool { return r.Same(&other) })
}

// UpstreamRules returns allow rules for the job's upstreams in its own namespace. Access to other
// namespaces is up to their owners.
func (j *Job) UpstreamRules() (all []ServiceRule) {
	for i := range j.TaskGroups {
		g := &j.TaskGroups[i]
		name := func(text string) string {
			if !strings.Contains(text, "${") {
				return text
			}
			return (&Allocation{Job: j, TaskGroup: g.Name}).GroupScope(nil).Interpolate(text)
		}
		for _, s := range g.AllServices() {
			for _, u := range s.Connect.destinations() {
				if cmp.Or(u.DestinationNamespace, j.Namespace) != j.Namespace {
					continue
				}
				all = append(all, ServiceRule{Namespace: j.Namespace, SourceNamespace: j.Namespace,
					Source: name(s.Name), Destination: name(u.DestinationName), Action: CallsAllowed})
			}
		}
	}
	return all
}
