// This file applies LimitRanges and RuntimeClasses to pods, as the admission of Kubernetes does.

package kube

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/cluster/cluster/internal/project"
)

var computeResources = []string{"cpu", "memory", "ephemeral-storage"}

// readLimitRange keeps the limits for containers.
func (t *translator) readLimitRange(root field) {
	t.warnOfOlderNodes(root)
	for _, item := range root.get("spec", "limits").list() {
		if f := item.get("type"); f.required() != "Container" {
			item.ignore()
			f.warn("has no effect: only limits of the type Container apply")
			continue
		}
		for _, key := range []string{"min", "max", "default", "defaultRequest", "maxLimitRequestRatio"} {
			for _, name := range computeResources {
				item.get(key, name).quantity()
			}
		}
		t.containerLimits = append(t.containerLimits, item)
	}
}

func (t *translator) readRuntimeClass(root field) {
	t.warnOfOlderNodes(root)
	root.get("handler").required()
	root.get("overhead", "podFixed", "cpu").quantity()
	root.get("overhead", "podFixed", "memory").quantity()
	root.get("scheduling", "nodeSelector").labels()
	root.get("scheduling").ignore("tolerations")
}

func (t *translator) warnOfOlderNodes(root field) {
	if t.Cluster.hasOlderNodes() {
		root.warn("has no effect until all agents are upgraded: run `cluster upgrade`")
	}
}

// admits reports whether the job has podRules, or is about to get them. LimitRanges and RuntimeClasses apply
// to such a job: version 0.4.0 skipped them, and a new job is placed before it gets podRules.
func (b *jobBuilder) admits() bool {
	return b.podRules || !b.Cluster.OlderJobs[b.job.ID] && !b.Cluster.hasOlderNodes()
}

// resource returns a container's "requests" or "limits" for a resource. A request defaults to the container's
// own limit, and otherwise both default to what a LimitRange specifies.
func (b *jobBuilder) resource(container field, section, name string) field {
	own := container.get("resources", section, name)
	for _, f := range []field{own, container.get("resources", "limits", name)} {
		if f.exists() {
			return f
		}
	}
	keys := []string{"default", "max"}
	if section == "requests" {
		keys = []string{"defaultRequest", "default", "max", "min"}
	}
	for _, item := range b.containerLimits {
		for _, key := range keys {
			if f := item.get(key, name); f.exists() && b.use(item.object.Ref) != nil && b.admits() {
				return f
			}
		}
	}
	return own
}

// checkLimitRanges refuses a container that is being applied, if its resources are out of bounds.
func (t *taskBuilder) checkLimitRanges() {
	if !t.object.Applied || !t.admits() {
		return
	}
	for _, item := range t.containerLimits {
		for _, name := range computeResources {
			request, limit := t.resource(t.container, "requests", name).quantity(), t.resource(t.container, "limits", name).quantity()
			check := func(key string, violates func(bound float64) bool) {
				if f := item.get(key, name); f.exists() && violates(f.quantity()) {
					t.container.get("resources").fail("%s has a %s of %s for %s, which this container violates: change its request or limit",
						item.object.Ref, key, f.str(), name)
				}
			}
			check("min", func(least float64) bool { return request < least || limit > 0 && limit < least })
			check("max", func(most float64) bool { return limit == 0 || max(request, limit) > most })
			check("maxLimitRequestRatio", func(ratio float64) bool { return limit == 0 || limit > request*ratio*(1+1e-9) })
		}
	}
}

// runtimeClass returns the root of the pod's RuntimeClass, which is a missing field if there is none.
func (b *jobBuilder) runtimeClass() field {
	if o := b.use(Ref{RuntimeClass, b.pod.get("runtimeClassName").str()}); o != nil && b.admits() {
		return b.translator.root(o)
	}
	return b.pod.child(nil, ".runtimeClassName")
}

// runtime returns the name of the OCI runtime. Without a RuntimeClass, that is the name of the class.
func (b *jobBuilder) runtime() string {
	runtime := cmp.Or(b.runtimeClass().get("handler").str(), b.pod.get("runtimeClassName").str())
	if runtime == "nvidia" { // its device selects that one
		return ""
	}
	return strings.Replace(runtime, "gvisor", "runsc", 1)
}

// nodeSelector returns that of the pod, merged with that of its RuntimeClass.
func (b *jobBuilder) nodeSelector() map[string]string {
	f, class := b.pod.get("nodeSelector"), b.runtimeClass()
	selector, added := f.labels(), class.get("scheduling", "nodeSelector").labels()
	for _, label := range slices.Sorted(maps.Keys(added)) {
		if own, exists := selector[label]; exists && own != added[label] {
			f.fail("%s selects another value of %s: remove that label here", class.object.Ref, label)
		}
		selector[label] = added[label]
	}
	return selector
}

// noteOverhead puts the overhead of the pod's RuntimeClass into the group's metadata, for `kube get`.
func (b *jobBuilder) noteOverhead() {
	meta := map[string]string{}
	for name, value := range b.runtimeClass().node.Strings("overhead", "podFixed") {
		if name == "cpu" || name == "memory" {
			meta[project.MetaKubeOverhead+name] = value
		}
	}
	b.group.Set("meta", meta)
}

// overhead returns what the pod's RuntimeClass adds to a resource of the container. The first one gets all.
func (t *taskBuilder) overhead(name string) field {
	if all := t.pod.node.All("containers"); len(all) == 0 || all[0] != t.container.node {
		return t.container.child(nil, "")
	}
	return t.runtimeClass().get("overhead", "podFixed", name)
}
