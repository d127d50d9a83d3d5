// This file decides which namespace a service name without one refers to. Consul has one catalog for
// all of Nomad's namespaces, so jobs that were written for it expect to find each other's services.

package cluster

import (
	"cmp"
	"slices"
	"strings"
)

// ServiceScope holds what the namespace fallback depends on: the namespaces that declare each service
// name, and the namespaces that tasks may read. Namespaces are compared without case, as in DNS.
//
// A job declares its services until it is purged, even if it is stopped or has no allocation. A
// service that is down is therefore never replaced by another namespace's.
type ServiceScope struct {
	// Declared lists the namespaces that declare each lowercase name.
	Declared map[string][]string `json:",omitempty"`
	// Patterns lists, by lowercase namespace, the names that depend on an allocation or node. "*"
	// stands for each such part.
	Patterns map[string][]string `json:",omitempty"`
	// Restricted is set if reading another namespace needs a policy.
	Restricted bool `json:",omitempty"`
	// Readers lists the groups whose policies allow that.
	Readers []ServiceReader `json:",omitempty"`
}

// ServiceCaller is a task group that looks up a service.
type ServiceCaller struct {
	Namespace string
	Job       string // the parent's ID for a child job
	Group     string
}

// ServiceReader is a group with a task that may read the services of other namespaces.
type ServiceReader struct {
	ServiceCaller
	Namespaces []string
}

// ServiceCaller returns the allocation's group as a caller.
func (a *Allocation) ServiceCaller() ServiceCaller {
	return ServiceCaller{a.Namespace(), cmp.Or(a.Job.ParentID, a.JobID()), a.TaskGroup}
}

// Declare adds the job's services.
func (s *ServiceScope) Declare(j *Job) {
	if s.Declared == nil {
		s.Declared, s.Patterns = map[string][]string{}, map[string][]string{}
	}
	add := func(to map[string][]string, key, value string) {
		if !slices.Contains(to[key], value) {
			to[key] = append(to[key], value)
		}
	}
	for i := range j.TaskGroups {
		for _, name := range j.servicePatterns(j.TaskGroups[i].Name) {
			if strings.Contains(name, "*") {
				add(s.Patterns, lowerASCII(j.Namespace), name)
			} else {
				add(s.Declared, name, j.Namespace)
			}
		}
	}
}

// servicePatterns returns the lowercase service names of a group. A reference becomes "*" if it is
// unknown without a node, or differs between two allocations.
func (j *Job) servicePatterns(group string) (names []string) {
	var otherScopes []func() Scope
	other := &Allocation{ID: ID{0xff}, Job: j, TaskGroup: group, Index: 1}
	other.eachService(nil, func(_ int, _ *Service, _ string, scope func() Scope) { otherScopes = append(otherScopes, scope) })
	first := &Allocation{Job: j, TaskGroup: group}
	first.eachService(nil, func(i int, s *Service, _ string, scope func() Scope) {
		names = append(names, lowerASCII(expandReferences(s.Name, func(reference string) (string, bool) {
			value, _ := scope().lookup(reference)
			if otherValue, _ := otherScopes[i]().lookup(reference); value == "" || value != otherValue || strings.Contains(value, "${") {
				return "*", true
			}
			return value, true
		})))
	})
	return names
}

// Owners returns the namespaces that declare a service or that run it, given those in running.
func (s *ServiceScope) Owners(service string, running []string) []string {
	owners := slices.Clone(s.Declared[lowerASCII(service)])
	for _, namespace := range running {
		if !containsFold(owners, namespace) {
			owners = append(owners, namespace)
		}
	}
	return owners
}

// declares reports whether a job in the namespace has, or may get, a service with that name.
func (s *ServiceScope) declares(namespace, service string, owners []string) bool {
	return containsFold(owners, namespace) || slices.ContainsFunc(s.Patterns[lowerASCII(namespace)], func(pattern string) bool {
		return matchesWildcards(pattern, lowerASCII(service))
	})
}

// Fallback returns the namespace whose service a caller in the namespace own gets instead of its own,
// if it may read it. It returns "" if own declares the name, or unless exactly one other namespace
// does. running lists the namespaces in which the service has allocations.
func (s *ServiceScope) Fallback(own, service string, running []string) string {
	if owners := s.Owners(service, running); len(owners) == 1 && !s.declares(own, service, owners) {
		return owners[0]
	}
	return ""
}

// ForeignServices returns the services of other namespaces that the job needs permission to read, as
// far as the text of its settings shows. They are sorted, in the form NAMESPACE/NAME.
func (s *ServiceScope) ForeignServices(j *Job) (all []string) {
	var lines []taskLine
	for i := range j.TaskGroups {
		for k := range j.TaskGroups[i].Tasks {
			lines = append(lines, taskLines("", &j.TaskGroups[i].Tasks[k])...)
		}
	}
	lines = slices.DeleteFunc(lines, func(l taskLine) bool {
		return !strings.Contains(l.text, ".consul") && !strings.Contains(l.text, "service \"")
	})
	mentions := func(texts ...string) bool {
		return slices.ContainsFunc(lines, func(l taskLine) bool {
			return slices.ContainsFunc(texts, func(text string) bool { return containsWord(l.text, text) })
		})
	}
	for name, owners := range s.Declared {
		for _, owner := range owners {
			implicit := s.Fallback(j.Namespace, name, nil) == owner && mentions(name+".service.", name+".virtual.", name+"._", name+`"`, name+"|", name+"@")
			if implicit || owner != j.Namespace && mentions(name+"?ns="+lowerASCII(owner)) {
				all = append(all, owner+"/"+name)
			}
		}
	}
	slices.Sort(all)
	return all
}

// DNSClient is the sender of a DNS query.
type DNSClient struct {
	// Callers are the groups that may have sent it: one if Identified, the node's groups on the host
	// network if it came from the host, and none if it came from another host.
	Callers    []ServiceCaller
	Identified bool // it came from the address of an allocation
}

// OwnNamespace returns the namespace of all callers if the service has allocations in it, and
// otherwise "". It needs no scope.
func (c DNSClient) OwnNamespace(running []string) string {
	if len(c.Callers) == 0 {
		return ""
	}
	own := c.Callers[0].Namespace
	if !containsFold(running, own) || slices.ContainsFunc(c.Callers, func(other ServiceCaller) bool { return other.Namespace != own }) {
		return ""
	}
	return lowerASCII(own)
}

// NamespaceFor returns the lowercase namespace in which the client's query for a service is answered,
// or "" if there is none. If the possible callers have different services with that name, there is
// none. s is nil if the scope is unknown, which rules out the fallback.
func (s *ServiceScope) NamespaceFor(c DNSClient, service string, running []string) string {
	if s == nil {
		if len(c.Callers) == 0 && slices.Equal(running, []string{DefaultNamespace}) {
			return DefaultNamespace
		}
		return c.OwnNamespace(running)
	}
	owners, own := s.Owners(service, running), ""
	for _, caller := range c.Callers {
		if caller.Namespace == own || !s.declares(caller.Namespace, service, owners) {
			continue
		}
		if own != "" {
			return ""
		}
		own = caller.Namespace
	}
	switch {
	case own != "" && containsFold(owners, own):
		return lowerASCII(own)
	case own == "" && len(owners) == 1 && s.mayRead(c, owners[0]):
		return lowerASCII(owners[0])
	}
	return ""
}

// mayRead reports whether the client may fall back to the namespace. An unidentified client may be a
// program outside any job, for which the default namespace is its own. Without callers it is
// certainly not a task of this node, and no policy applies to it.
func (s *ServiceScope) mayRead(c DNSClient, namespace string) bool {
	if !s.Restricted || !c.Identified && (namespace == DefaultNamespace || len(c.Callers) == 0) {
		return true
	}
	return slices.ContainsFunc(s.Readers, func(r ServiceReader) bool {
		return slices.Contains(c.Callers, r.ServiceCaller) && containsFold(r.Namespaces, namespace)
	})
}

func containsFold(list []string, text string) bool {
	return slices.ContainsFunc(list, func(one string) bool { return strings.EqualFold(one, text) })
}

// matchesWildcards reports whether name matches a pattern with at least one "*", which stands for any
// text. It compares only the two ends, so it errs towards a match.
func matchesWildcards(pattern, name string) bool {
	return strings.HasPrefix(name, pattern[:max(strings.Index(pattern, "*"), 0)]) && strings.HasSuffix(name, pattern[strings.LastIndex(pattern, "*")+1:])
}
