package cluster

import (
	"fmt"
	"path"
	"slices"
	"strings"
)

// Namespace isolates the jobs of different users. DefaultNamespace always exists. Its rules apply
// to later registrations, launches and scaling; running allocations are not affected.
type Namespace struct {
	// Name has 1 to 128 letters, digits and dashes.
	Name string `hcl:"name"`
	// Description is free text.
	Description string `hcl:"description"`
	// Quota is the name of the QuotaSpec that limits its jobs, or "".
	Quota string `hcl:"quota" json:",omitempty"`
	// Capabilities restrict what its jobs may use. nil allows everything.
	Capabilities *NamespaceCapabilities `hcl:"capabilities,block" json:",omitempty"`
	// NodePoolConfiguration restricts where its jobs may run. nil allows every pool, with
	// DefaultNodePool as the default.
	NodePoolConfiguration *NamespaceNodePools `hcl:"node_pool_config,block" json:",omitempty"`
	// Meta is user-defined metadata.
	Meta        map[string]string `hcl:"meta"`
	CreateIndex uint64
	ModifyIndex uint64
}

// NamespaceCapabilities lists the drivers and network modes that a namespace's jobs may use, as
// patterns such as "cni/*". Disabled takes precedence over enabled, and an empty enabled list
// allows everything.
type NamespaceCapabilities struct {
	EnabledTaskDrivers   []string `hcl:"enabled_task_drivers"`
	DisabledTaskDrivers  []string `hcl:"disabled_task_drivers"`
	EnabledNetworkModes  []string `hcl:"enabled_network_modes"`
	DisabledNetworkModes []string `hcl:"disabled_network_modes"`
}

// NamespaceNodePools lists the node pools that a namespace's jobs may use, as patterns. Allowed and
// Denied are mutually exclusive.
type NamespaceNodePools struct {
	Default string   `hcl:"default"` // for jobs without a pool, and always allowed; "" means DefaultNodePool
	Allowed []string `hcl:"allowed"` // nil: all pools; empty: only Default
	Denied  []string `hcl:"denied"`
}

// HasRules reports whether the namespace restricts its jobs.
func (n *Namespace) HasRules() bool {
	return n.Quota != "" || n.Capabilities != nil || n.NodePoolConfiguration != nil
}

// DefaultPool returns the node pool for jobs that specify none.
func (n *Namespace) DefaultPool() string {
	if n.NodePoolConfiguration == nil || n.NodePoolConfiguration.Default == "" {
		return DefaultNodePool
	}
	return n.NodePoolConfiguration.Default
}

// Allows returns a CodeRejected error if the job uses something that the namespace does not allow.
// It does not check the quota.
func (n *Namespace) Allows(j *Job) error {
	if err := n.allowsPool(j.NodePool); err != nil {
		return Errorf(CodeRejected, "job %q: %w", j.ID, err)
	}
	if n.Capabilities == nil {
		return nil
	}
	for i := range j.TaskGroups {
		g := &j.TaskGroups[i]
		for k := range g.Tasks {
			if err := n.allowsOne("driver", g.Tasks[k].Driver, n.Capabilities.EnabledTaskDrivers, n.Capabilities.DisabledTaskDrivers); err != nil {
				return Errorf(CodeRejected, "job %q, group %q, task %q: %w", j.ID, g.Name, g.Tasks[k].Name, err)
			}
		}
		if err := n.allowsOne("network mode", g.networkMode(), n.Capabilities.EnabledNetworkModes, n.Capabilities.DisabledNetworkModes); err != nil {
			return Errorf(CodeRejected, "job %q, group %q: %w", j.ID, g.Name, err)
		}
	}
	return nil
}

// networkMode returns the group's network mode, "host" by default.
func (g *TaskGroup) networkMode() string {
	if len(g.Networks) == 0 || g.Networks[0].Mode == "" {
		return "host"
	}
	return g.Networks[0].Mode
}

func (n *Namespace) allowsOne(what, name string, enabled, disabled []string) error {
	switch {
	case anyMatches(disabled, name):
		return fmt.Errorf("namespace %q does not allow %s %q: use another", n.Name, what, name)
	case len(enabled) > 0 && !anyMatches(enabled, name):
		return fmt.Errorf("namespace %q does not allow %s %q: use one of %s", n.Name, what, name, strings.Join(enabled, ", "))
	}
	return nil
}

// allowsPool checks a pool by name. AllNodePool includes the nodes of disallowed pools, so an allow
// list must name it explicitly.
func (n *Namespace) allowsPool(pool string) error {
	c := n.NodePoolConfiguration
	switch {
	case c == nil, pool == n.DefaultPool():
		return nil
	case len(c.Denied) > 0 && (pool == AllNodePool || anyMatches(c.Denied, pool)):
		return fmt.Errorf("namespace %q does not allow node pool %q: use another, such as %q", n.Name, pool, n.DefaultPool())
	case c.Allowed != nil && !anyMatches(c.Allowed, pool):
		allowed := c.Allowed
		if !anyMatches(allowed, n.DefaultPool()) {
			allowed = append([]string{n.DefaultPool()}, allowed...)
		}
		return fmt.Errorf("namespace %q does not allow node pool %q: use one of %s", n.Name, pool, strings.Join(allowed, ", "))
	}
	return nil
}

// Normalize removes empty rules.
func (n *Namespace) Normalize() {
	if c := n.Capabilities; c != nil && len(c.EnabledTaskDrivers)+len(c.DisabledTaskDrivers)+len(c.EnabledNetworkModes)+len(c.DisabledNetworkModes) == 0 {
		n.Capabilities = nil
	}
	if c := n.NodePoolConfiguration; c != nil && n.DefaultPool() == DefaultNodePool && c.Allowed == nil && len(c.Denied) == 0 {
		n.NodePoolConfiguration = nil
	}
}

// Validate returns a CodeInvalid error if the rules are malformed or contradictory.
func (n *Namespace) Validate() error {
	var patterns []string
	if c := n.Capabilities; c != nil {
		patterns = slices.Concat(c.EnabledTaskDrivers, c.DisabledTaskDrivers, c.EnabledNetworkModes, c.DisabledNetworkModes)
	}
	if c := n.NodePoolConfiguration; c != nil {
		patterns = slices.Concat(patterns, c.Allowed, c.Denied)
		switch {
		case len(c.Allowed) > 0 && len(c.Denied) > 0:
			return Errorf(CodeInvalid, "namespace %.128q: allowed and denied node pools are mutually exclusive: set only one list", n.Name)
		case anyMatches(c.Denied, n.DefaultPool()):
			return Errorf(CodeInvalid, "namespace %.128q: node pool %q is denied but is the default for jobs: set Default to another pool", n.Name, n.DefaultPool())
		}
	}
	for _, pattern := range patterns {
		if _, err := path.Match(pattern, ""); err != nil || pattern == "" {
			return Errorf(CodeInvalid, "namespace %.128q: invalid pattern %.100q: use a name, optionally with * wildcards", n.Name, pattern)
		}
	}
	return nil
}

// Warnings returns warnings about probable misspellings in the rules. pools are the existing node
// pools.
func (n *Namespace) Warnings(pools []string) []string {
	var all []string
	look := func(what string, known []string, lists ...[]string) {
		for _, name := range slices.Concat(lists...) {
			if near := Nearest(name, known); near != "" && !slices.Contains(known, name) && !strings.ContainsAny(name, "*?[") {
				all = append(all, fmt.Sprintf("namespace %q: unknown %s %q: did you mean %q?", n.Name, what, name, near))
			}
		}
	}
	if c := n.Capabilities; c != nil {
		look("driver", knownDrivers, c.EnabledTaskDrivers, c.DisabledTaskDrivers)
		look("network mode", []string{"host", "bridge", "none"}, c.EnabledNetworkModes, c.DisabledNetworkModes)
	}
	if c := n.NodePoolConfiguration; c != nil {
		names := slices.Concat([]string{n.DefaultPool()}, c.Allowed, c.Denied)
		slices.Sort(names)
		look("node pool", pools, slices.Compact(names))
	}
	return all
}

// anyMatches reports whether any pattern equals or matches the name.
func anyMatches(patterns []string, name string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		match, err := path.Match(pattern, name)
		return match && err == nil || pattern == name
	})
}
