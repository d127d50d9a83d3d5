// This file maps the claims of a StatefulSet's pods, such as data-db-0, to volumes, such as data-db[0].

package kube

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project/kube/manifest"
)

// replicaVolume returns the name of the volume that a claim template gives a StatefulSet's pod.
func replicaVolume(source string, index int) string { return fmt.Sprintf("%s[%d]", source, index) }

// ClaimOf returns the claim that a cluster volume stands for, such as data-db-0 for data-db[0].
func ClaimOf(volume string) Ref {
	return Ref{Claim, strings.TrimSuffix(strings.Replace(volume, "[", "-", 1), "]")}
}

// cutOrdinal splits a name such as data-db-0. source is "" if it does not end in an ordinal.
func cutOrdinal(claim string) (source string, index int) {
	dash := strings.LastIndex(claim, "-")
	index, _ = strconv.Atoi(claim[dash+1:])
	if dash < 0 || strconv.Itoa(index) != claim[dash+1:] {
		return "", 0
	}
	return claim[:dash], index
}

// templateOf returns the claim template that a claim's name belongs to. Its node is nil if there is none.
func (t *translator) templateOf(claim string) field {
	source, _ := cutOrdinal(claim)
	for _, w := range t.workloads {
		if w.object.Kind != StatefulSet {
			continue
		}
		for _, f := range w.spec.get("volumeClaimTemplates").list() {
			if f.node.Str("metadata", "name")+"-"+w.object.Name == source {
				return f
			}
		}
	}
	return field{}
}

// volumeOf returns the name of a claim's cluster volume, which can be left of a deleted StatefulSet.
func (t *translator) volumeOf(claim string) string {
	source, index := cutOrdinal(claim)
	volume := replicaVolume(source, index)
	if source != "" && (t.Cluster.Volumes[volume] && !t.Cluster.Volumes[claim] || t.templateOf(claim).exists()) {
		return volume
	}
	return claim
}

// implicitClaim returns the claim that a StatefulSet creates for one of its replicas, or nil.
func (t *translator) implicitClaim(name string) *claim {
	f := t.templateOf(name)
	if _, index := cutOrdinal(name); !f.exists() || index >= t.root(f.object).get("spec", "replicas").int(1) {
		return nil
	}
	return t.readClaimSpec(f, t.volumeOf(name))
}

// templateMayBind reports whether a PersistentVolume could be meant for a claim of a StatefulSet's template.
func templateMayBind(owner *Object, template *manifest.Node, v *Object) bool {
	if reserved := v.Root.Str("spec", "claimRef", "name"); reserved != "" {
		source, _ := cutOrdinal(reserved)
		return source == template.Str("metadata", "name")+"-"+owner.Name
	}
	return template.Str("spec", "volumeName") == v.Name || storageClassOf(template) == storageClassOf(v.Root)
}

// checkReplicaVolume refuses to give a replica a new, empty volume instead of one that was prepared for it.
// c is the claim of that name in the manifests, or else the template's.
func (b *jobBuilder) checkReplicaVolume(c *claim, volume string) {
	name := ClaimOf(volume).Name
	f, prepared := b.templateOf(name), c.volume
	if b.Cluster.Volumes[volume] || !f.exists() { // an invalid name has no template
		return
	}
	for _, v := range b.Objects {
		if v.Kind == PersistentVolume && b.claims[name] == nil && templateMayBind(f.object, f.node, v) && !b.isBound(v) {
			prepared = v.Ref
		}
	}
	switch source, _ := cutOrdinal(name); {
	case b.Cluster.Volumes[name]:
		f.report(Missing, "the claim's data is in volume %s, but the pod needs it in %s: copy it with `cluster volume backup%s %[1]s DIR` and `cluster volume restore%[3]s %[2]s DIR/FILE`",
			name, cluster.ShellWord(volume), b.namespaceFlag())
	case prepared != Ref{}:
		f.report(Missing, "a claim template cannot bind to %s: register the data as the volumes '%s[0]', '%[2]s[1]' and so on with `cluster volume register`, "+
			"or remove it and its references to start without data", prepared, source)
	default:
		b.checkClaim(f, c, volume)
	}
}

// isBound reports whether a claim in the manifests has the PersistentVolume.
func (t *translator) isBound(v *Object) bool {
	return slices.ContainsFunc(t.Objects, func(o *Object) bool { return o.Kind == Claim && t.claims[o.Name].volume == v.Ref })
}
