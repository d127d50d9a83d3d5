package cluster

import (
	"maps"
	"slices"
	"strings"
)

// variables warns about cyclic references in a task's environment; see Scope.resolve.
func (v *validator) variables(at Path, t *Task) {
	if !slices.ContainsFunc(slices.Collect(maps.Values(t.Env)), func(text string) bool { return strings.Contains(text, "${") }) {
		return
	}
	if _, circular := (Scope{}).resolve(t.Env); len(circular) > 0 {
		v.warn(true, at.Field(circular[0]), "%s: these variables form or depend on a reference cycle, so they are not interpolated; give one of them a literal value",
			strings.Join(circular[:min(len(circular), 5)], ", "))
	}
	for _, name := range slices.Sorted(maps.Keys(t.Env)) {
		given := t.Driver == "raw_exec" || strings.HasPrefix(name, "NOMAD_") || strings.HasPrefix(name, "CLUSTER_") // the variable has an outer value
		v.warn(!given && strings.Contains(t.Env[name], "${"+name+"}"), at.Field(name),
			"the variable refers to itself, and its value under driver %s is unknown, so ${%s} is not interpolated; use a literal value", quote(t.Driver), name)
	}
}

// portVariables are the prefixes, after NOMAD_ or CLUSTER_, of the variables for each port; see
// Allocation.addAllocEnv.
var portVariables = []string{"HOST_PORT_", "ALLOC_PORT_", "HOST_ADDR_", "HOST_IP_", "ALLOC_ADDR_", "ALLOC_IP_", "ALLOC_INTERFACE_", "PORT_", "ADDR_", "IP_"}

// portReferences warns about references to ports and upstreams that do not exist, which would reach
// the task uninterpolated.
func (v *validator) portReferences(at Path, g *TaskGroup, t *Task) {
	var labels []string
	for _, networks := range [][]Network{g.Networks, t.Resources.Networks} {
		for _, n := range networks {
			for _, port := range slices.Concat(n.ReservedPorts, n.DynamicPorts) {
				labels = append(labels, sanitizeEnvName(port.Label))
			}
		}
	}
	var called []string
	for _, u := range g.Upstreams() {
		called = append(called, sanitizeEnvName(u.DestinationName))
	}
	seen := map[string]bool{}
	for _, name := range slices.Sorted(maps.Keys(t.Env)) {
		v.portReference(at.Field("env").Field(name), t.Env[name], labels, called, seen)
	}
	for _, name := range slices.Sorted(maps.Keys(t.Config)) {
		eachText(t.Config[name], func(text string) { v.portReference(at.Field("config").Field(name), text, labels, called, seen) })
	}
}

func (v *validator) portReference(at Path, text string, ports, upstreams []string, seen map[string]bool) {
	expandReferences(text, func(name string) (string, bool) {
		rest, isOwn := strings.CutPrefix(name, "NOMAD_")
		if !isOwn {
			rest, isOwn = strings.CutPrefix(name, "CLUSTER_")
		}
		kinds, labels, advice := portVariables, ports, "the group has no port with that label"
		if strings.HasPrefix(rest, "UPSTREAM_") {
			kinds, labels, advice = upstreamVariables, upstreams, "no service in the group has that upstream"
		}
		kind := slices.IndexFunc(kinds, func(kind string) bool { return strings.HasPrefix(rest, kind) })
		if !isOwn || kind < 0 || seen[name] || !isReference(name) {
			return "", false
		}
		label := sanitizeEnvName(strings.TrimPrefix(rest, kinds[kind]))
		if slices.Contains(labels, label) {
			return "", false
		}
		seen[name] = true
		if near := Nearest(label, labels); near != "" {
			advice = "did you mean ${" + strings.TrimSuffix(sanitizeEnvName(name), label) + near + "}?"
		}
		v.warn(true, at, "${%s} is not interpolated: %s", name, advice)
		return "", false
	})
}

// eachText calls f for every string in a JSON value, at any depth.
func eachText(value any, f func(string)) {
	switch value := value.(type) {
	case string:
		f(value)
	case []any:
		for _, one := range value {
			eachText(one, f)
		}
	case map[string]any:
		for _, key := range slices.Sorted(maps.Keys(value)) {
			eachText(value[key], f)
		}
	}
}
