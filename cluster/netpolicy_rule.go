package cluster

import (
	"cmp"
	"slices"
	"strings"
)

// What a ServiceRule says of the calls that it is about.
const (
	CallsAllowed = "allow"
	CallsDenied  = "deny"
)

// AnyService stands in a ServiceRule for all services.
const AnyService = "*"

// ServiceRule says whether instances of one service may call those of another. Without a rule they may. The most exact rule decides: one for the pair, then
// one for all callers of a service, then one for all that a service calls, then one for everybody.
type ServiceRule struct {
	Namespace       string // of the destination: who looks after a service says who may call it
	SourceNamespace string // of the source; "" for AnyService, which is callers of all namespaces, and those that offer no service
	Source          string // whose instances call
	Destination     string // whose instances are called; AnyService: those of all services of the namespace
	Action          string // CallsAllowed or CallsDenied
}

// MaxServiceRules is how many there may be.
const MaxServiceRules = 4096

// Check refuses a rule that nothing can follow.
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

// Same reports whether both rules are about the same calls.
func (r *ServiceRule) Same(other *ServiceRule) bool { return r.pair() == other.pair() }

// Compare orders rules by what they are about.
func (r *ServiceRule) Compare(other *ServiceRule) int {
	return cmp.Or(strings.Compare(r.Namespace, other.Namespace), strings.Compare(r.Destination, other.Destination),
		strings.Compare(r.SourceNamespace, other.SourceNamespace), strings.Compare(r.Source, other.Source))
}

// servicePair is a pair of services, one of which calls the other. A zero caller is anybody; the service AnyService is all of a namespace.
type servicePair struct{ from, to ServiceName }

func (r *ServiceRule) pair() servicePair {
	c := servicePair{to: ServiceName{Namespace: lowerASCII(r.Namespace), Service: lowerASCII(r.Destination)}}
	if r.Source != AnyService {
		c.from = ServiceName{Namespace: lowerASCII(r.SourceNamespace), Service: lowerASCII(r.Source)}
	}
	return c
}

// ServiceRules are the rules of the cluster, and what services say themselves of whom they call.
type ServiceRules struct {
	Rules []ServiceRule
	// Upstreams are calls that jobs announce by connect. They are allowed, unless a rule denies exactly that pair.
	Upstreams []ServiceRule `json:",omitempty"`
}

// Deny reports whether anything is denied.
func (r *ServiceRules) Deny() bool {
	return slices.ContainsFunc(r.Rules, func(r ServiceRule) bool { return r.Action == CallsDenied })
}

// ruleMatch is what rules say of some calls, and how exactly.
type ruleMatch struct {
	precedence int // 0: nothing
	deny       bool
}

// How exactly a rule speaks of a call.
const (
	byWildcard = iota + 1
	bySource
	byDestination
	byUpstream
	byPair
)

// policyMatcher decides about calls, each in the same time however many rules there are.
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

// MoreExact reports whether the rule decides about some of the calls that the other is about.
func (r *ServiceRule) MoreExact(other *ServiceRule) bool {
	a, b := r.pair(), other.pair()
	source := other.Source == AnyService || r.Source == AnyService || a.from == b.from
	destination := a.to.Namespace == b.to.Namespace && (other.Destination == AnyService || r.Destination == AnyService || a.to.Service == b.to.Service)
	return source && destination && r.precedence() > other.precedence()
}

// denies reports whether a caller that offers these services may not call what these are at. Of rules that are as exact as each other one that denies counts.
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

// sources are those that rules speak of by name, by whom they call.
func (m policyMatcher) sources() map[ServiceName][]ServiceName {
	all := map[ServiceName][]ServiceName{}
	for c := range m {
		if c.from != (ServiceName{}) {
			all[c.to] = append(all[c.to], c.from)
		}
	}
	return all
}

// MayCall reports whether instances of one service may call those of another.
func (r *ServiceRules) MayCall(from, to ServiceName) bool {
	for _, name := range []*ServiceName{&from, &to} {
		*name = ServiceName{Namespace: lowerASCII(name.Namespace), Service: lowerASCII(name.Service)}
	}
	return !r.matcher().denies([]ServiceName{from}, to)
}

// Put is the list of rules with this one, which replaces one about the same calls.
func (r ServiceRule) Put(all []ServiceRule) []ServiceRule {
	next := append(r.Drop(all), r)
	slices.SortFunc(next, func(a, b ServiceRule) int { return a.Compare(&b) })
	return next
}

// Drop is the list of rules without the one about the same calls.
func (r ServiceRule) Drop(all []ServiceRule) []ServiceRule {
	return slices.DeleteFunc(slices.Clone(all), func(other ServiceRule) bool { return r.Same(&other) })
}

// Announced are the calls that the job announces: those of its services that list upstreams by connect, in its own namespace. Who may be called from
// others is for people there to say.
func (j *Job) Announced() (all []ServiceRule) {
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
