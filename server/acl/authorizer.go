// This file implements compiling policies and checking permissions.

package acl

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/text/wildcard"
	"github.com/cluster/cluster/server/api"
)

// Resource is the resource of a request. Fields that do not apply are zero.
type Resource struct {
	Namespace string     // cluster.AllNamespaces means any
	Job       string     // the ID; "" means none or any
	Node      cluster.ID // the node itself, or the node of an allocation
	Pool      string     // a node pool
	Variable  string     // a variable's path
}

// Authorizer is a caller's compiled permissions. It is immutable.
type Authorizer struct {
	all          bool
	except       map[api.Capability]bool // exceptions to all
	namespaces   []scope
	levels       map[string]string // by kind: node, agent, …
	pools        []scope
	volumes      []scope
	operatedNode cluster.ID  // the node that the caller operates
	task         ownPaths    // if the caller is a task
	since        uint64      // see Since
	explicit     *Authorizer // see Explicit; nil if no rule has api.ManageProjects
}

// scope holds the capabilities for the names that match a pattern.
type scope struct {
	pattern string
	grants  map[api.Capability]bool
	paths   []scope // of variables
	jobs    []scope // additional rules by job
}

// Nothing returns permissions that allow nothing.
func Nothing() *Authorizer { return &Authorizer{} }

// Everything returns management permissions, without the given capabilities.
func Everything(except ...api.Capability) *Authorizer {
	return &Authorizer{all: true, except: capabilitySet(except)}
}

// NodeOperator returns the permissions of a node's local operator: to view the cluster's status, and to
// manage that node and its allocations, as they could on the host anyway.
func NodeOperator(node cluster.ID) *Authorizer {
	return &Authorizer{operatedNode: node, levels: map[string]string{"node": "read", "agent": "read"}, namespaces: []scope{{pattern: "*", grants: capabilitySet([]api.Capability{api.ListJobs})}}}
}

// nodeOperatorCapabilities are what a node's operator may do on that node.
var nodeOperatorCapabilities = []api.Capability{api.ReadNode, api.WriteNode, api.ReadAgent, api.ReadJob, api.ReadLogs, api.ReadFS, api.AllocLifecycle, api.AllocExec}

// Of returns the combined permissions of the policies.
func Of(policies ...*Policy) (*Authorizer, error) { return compile(policies) }

// projectVolumeCapabilities are those for volumes that api.ManageProjects implies.
var projectVolumeCapabilities = []api.Capability{api.ReadVolume, api.CreateVolume, api.WriteVolume, api.DeleteVolume}

// Explicit returns the permissions without those that api.ManageProjects implies. Only they apply to the
// variables and volumes that give access to a host.
func (a *Authorizer) Explicit() *Authorizer { return cmp.Or(a.explicit, a) }

func compile(policies []*Policy) (*Authorizer, error) {
	a, err := compileExplicit(policies)
	if err != nil || !slices.ContainsFunc(a.namespaces, func(s scope) bool { return s.grants[api.ManageProjects] }) {
		return a, err
	}
	if a.explicit, err = compileExplicit(policies); err != nil {
		return nil, err
	}
	for i := range a.namespaces {
		if s := &a.namespaces[i]; s.grants[api.ManageProjects] {
			s.grant(capabilitySet(projectVolumeCapabilities))
			if err := addRule(&s.paths, variableRules, NamedRule{Name: "*", Capabilities: []string{"list", "read", "write", "destroy"}}); err != nil {
				return nil, err
			}
		}
	}
	return a, nil
}

func compileExplicit(policies []*Policy) (*Authorizer, error) {
	r := &Authorizer{levels: map[string]string{}}
	for _, p := range policies {
		for _, rule := range p.Namespaces {
			if err := r.addNamespace(rule); err != nil {
				return nil, fmt.Errorf("namespace %q: %w", rule.Name, err)
			}
		}
		for _, rule := range p.NodePools {
			if err := addRule(&r.pools, poolRules, rule); err != nil {
				return nil, fmt.Errorf("node_pool %q: %w", rule.Name, err)
			}
		}
		for _, rule := range p.HostVolumes {
			if err := addRule(&r.volumes, volumeRules, rule); err != nil {
				return nil, fmt.Errorf("host_volume %q: %w", rule.Name, err)
			}
		}
		for _, one := range []struct {
			kind string
			rule *LevelRule
		}{{"node", p.Node}, {"agent", p.Agent}, {"operator", p.Operator}, {"quota", p.Quota}, {"plugin", p.Plugin}, {"sentinel", p.Sentinel}} {
			if one.rule == nil {
				continue
			}
			level := slices.Index(levels, one.rule.Policy)
			if level < 0 {
				return nil, fmt.Errorf("%s: unknown policy %q: expected read, write or deny", one.kind, one.rule.Policy)
			}
			if level > slices.Index(levels, r.levels[one.kind]) {
				r.levels[one.kind] = one.rule.Policy
			}
		}
	}
	return r, nil
}

func (a *Authorizer) addNamespace(rule NamespaceRule) error {
	grants, err := namespaceRules.expand(rule.Policy, rule.Capabilities)
	if err != nil {
		return err
	}
	s, err := findOrAddScope(&a.namespaces, rule.Name)
	if err != nil {
		return err
	}
	s.grant(grants)
	for _, job := range rule.Jobs {
		if err := addRule(&s.jobs, namespaceRules, job); err != nil {
			return fmt.Errorf("job %q: %w", job.Name, err)
		}
	}
	if rule.Variables == nil {
		return nil
	}
	for _, variables := range rule.Variables.Paths {
		if err := addRule(&s.paths, variableRules, NamedRule{Name: variables.Path, Capabilities: variables.Capabilities}); err != nil {
			return fmt.Errorf("variables %q: %w", variables.Path, err)
		}
	}
	return nil
}

func addRule(to *[]scope, kind ruleKind, rule NamedRule) error {
	grants, err := kind.expand(rule.Policy, rule.Capabilities)
	if err != nil {
		return err
	}
	s, err := findOrAddScope(to, rule.Name)
	if err == nil {
		s.grant(grants)
	}
	return err
}

// findOrAddScope returns the list's scope with the pattern, and adds it if needed.
func findOrAddScope(list *[]scope, pattern string) (*scope, error) {
	if pattern == "" {
		return nil, fmt.Errorf("the name is empty: use a name, or a pattern such as \"web-*\"")
	}
	for i := range *list {
		if (*list)[i].pattern == pattern {
			return &(*list)[i], nil
		}
	}
	*list = append(*list, scope{pattern: pattern, grants: map[api.Capability]bool{}})
	return &(*list)[len(*list)-1], nil
}

func (s *scope) grant(capabilities map[api.Capability]bool) {
	for c := range capabilities {
		s.grants[c] = true
	}
}

// allows reports whether the scope grants the capability and has no deny.
func (s *scope) allows(c api.Capability) bool { return s.grants[c] && !s.grants[deny] }

// bestMatch returns the scope with the most specific matching pattern, or nil.
func bestMatch(list []scope, name string) *scope {
	var best *scope
	weight := func(pattern string) int {
		if !strings.Contains(pattern, "*") {
			return 1 << 20
		}
		return len(pattern) - strings.Count(pattern, "*")
	}
	for i := range list {
		if s := &list[i]; wildcard.Match(s.pattern, name) && (best == nil || weight(s.pattern) > weight(best.pattern)) {
			best = s
		}
	}
	return best
}

// parentJobID returns the parent's ID for a child job, and otherwise id. Permissions on a job
// extend to its children.
func parentJobID(id string) string {
	for _, mark := range []string{"/dispatch-", "/periodic-", "/backup-test-"} {
		if i := strings.LastIndex(id, mark); i > 0 {
			return id[:i]
		}
	}
	return id
}

// May reports whether the caller has the capability on the resource.
func (a *Authorizer) May(c api.Capability, resource Resource) bool {
	switch {
	case c == api.NeedsNothing:
		return true
	case a.all:
		return !a.except[c]
	case !a.operatedNode.IsZero() && resource.Node == a.operatedNode && slices.Contains(nodeOperatorCapabilities, c):
		return true
	}
	if kind, level, ok := strings.Cut(string(c), ":"); ok {
		if kind == "variables" {
			return a.Variable(api.Capability(level), resource.Namespace, resource.Variable)
		}
		if kind == "namespace" {
			return level == "read" && a.Sees(resource.Namespace)
		}
		if kind == "node_pool" {
			s := bestMatch(a.pools, resource.Pool)
			return s != nil && s.allows(api.Capability(level)) || s == nil && level == "read" && a.May(api.ReadNode, resource) // reading nodes reveals pool names anyway
		}
		has := a.levels[kind]
		return has != deny && has != "" && slices.Index(levels, has) >= slices.Index(levels, level)
	}
	if resource.Namespace == cluster.AllNamespaces {
		return a.Some(c, resource.Namespace)
	}
	s := bestMatch(a.namespaces, resource.Namespace)
	if s == nil || s.grants[deny] {
		return false
	}
	has := s.grants[c]
	for i := range s.jobs {
		if job := &s.jobs[i]; resource.Job != "" && (wildcard.Match(job.pattern, resource.Job) || wildcard.Match(job.pattern, parentJobID(resource.Job))) {
			if job.grants[deny] {
				return false
			}
			has = has || job.grants[c]
		}
	}
	return has
}

// DeniedJobs returns the patterns of the jobs that a rule denies to the caller in a namespace, on a
// node. In a pattern, * matches any text.
func (a *Authorizer) DeniedJobs(namespace string, node cluster.ID) (patterns []string) {
	s := bestMatch(a.namespaces, namespace)
	if s == nil || a.all || !a.operatedNode.IsZero() && node == a.operatedNode {
		return nil
	}
	for _, job := range s.jobs {
		if job.grants[deny] {
			patterns = append(patterns, job.pattern)
		}
	}
	return patterns
}

// Some reports whether the caller has the capability on anything in the namespace. Such a caller
// may request a filtered list.
func (a *Authorizer) Some(c api.Capability, namespace string) bool {
	if a.all {
		return !a.except[c]
	}
	if c == api.ReadNamespace {
		return len(a.namespaces) > 0
	}
	if kind, level, ok := strings.Cut(string(c), ":"); ok {
		if kind == "variables" {
			return a.someVariable(api.Capability(level), namespace)
		}
		some := func(s scope) bool { return s.allows(api.Capability(level)) }
		return a.May(c, Resource{Namespace: namespace}) || kind == "node_pool" && slices.ContainsFunc(a.pools, some)
	}
	if !a.operatedNode.IsZero() && (c == api.ReadJob || c == api.ReadLogs) {
		return true // for the node's allocations
	}
	grants := func(s *scope) bool {
		return !s.grants[deny] && (s.grants[c] || slices.ContainsFunc(s.jobs, func(job scope) bool { return job.allows(c) }))
	}
	if namespace == cluster.AllNamespaces {
		return slices.ContainsFunc(a.namespaces, func(s scope) bool { return grants(&s) })
	}
	s := bestMatch(a.namespaces, namespace)
	return s != nil && grants(s)
}

// NamespaceWith returns an explicitly named namespace in which the caller has the capability, or "".
func (a *Authorizer) NamespaceWith(c api.Capability) string {
	for _, s := range a.namespaces {
		if !strings.ContainsAny(s.pattern, "*?[") && a.Some(c, s.pattern) {
			return s.pattern
		}
	}
	return ""
}

// Sees reports whether the caller has any permission in the namespace, and so may know that it
// exists.
func (a *Authorizer) Sees(namespace string) bool {
	if a.all {
		return true
	}
	s := bestMatch(a.namespaces, namespace)
	return s != nil && !s.grants[deny] && (len(s.grants) > 0 || len(s.jobs) > 0 || len(s.paths) > 0)
}

// All reports whether the caller has full management permissions.
func (a *Authorizer) All() bool { return a.all && len(a.except) == 0 }

// Variable reports whether the caller may list, read, write or destroy the variable at the path.
// Read implies list.
func (a *Authorizer) Variable(c api.Capability, namespace, at string) bool {
	if a.all {
		return !a.except["variables:"+c]
	}
	if a.task.has(c, namespace, path.Clean(at)) {
		return true
	}
	s := bestMatch(a.namespaces, namespace)
	if s == nil || s.grants[deny] || at == "" {
		return false
	}
	found := bestMatch(s.paths, path.Clean(at))
	return found != nil && (found.allows(c) || c == ListVariable && found.allows(ReadVariable))
}

// Volume reports whether the caller's jobs may mount the named host volume, read-only or writable.
func (a *Authorizer) Volume(name string, write bool) bool {
	if a.all {
		return true
	}
	s := bestMatch(a.volumes, name)
	return s != nil && (s.allows("mount-readwrite") || !write && s.allows("mount-readonly"))
}

// someVariable reports whether the caller has the capability on any variable of the namespace.
func (a *Authorizer) someVariable(c api.Capability, namespace string) bool {
	if own := a.task.namespace; own != "" && (namespace == own || namespace == cluster.AllNamespaces) && (c == ListVariable || c == ReadVariable) {
		return true
	}
	some := func(s *scope) bool {
		return !s.grants[deny] && slices.ContainsFunc(s.paths, func(at scope) bool { return at.allows(c) || c == ListVariable && at.allows(ReadVariable) })
	}
	if namespace == cluster.AllNamespaces {
		return slices.ContainsFunc(a.namespaces, func(s scope) bool { return some(&s) })
	}
	s := bestMatch(a.namespaces, namespace)
	return s != nil && some(s)
}
