// This file changes stored workloads without their manifests: it rolls them back, and scales them.

package kube

import (
	"bytes"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/kube/manifest"
)

// HasRevisions reports whether a rollback can restore the object. No other kind is ever restored.
func (o *Object) HasRevisions() bool {
	return o.Kind.IsWorkload() && !o.RunsOnce() || o.Kind == ConfigMap && o.Project != ""
}

// IsScalable reports whether objects of the kind have spec.replicas.
func (k Kind) IsScalable() bool {
	return slices.Contains([]Kind{Deployment, StatefulSet, ReplicaSet, ReplicationController}, k)
}

// SameTemplate reports whether two versions of a workload have the same pod template.
func (o *Object) SameTemplate(other *Object) bool {
	return bytes.Equal(o.Root.Get(o.Kind.templatePath()...).JSON(), other.Root.Get(o.Kind.templatePath()...).JSON())
}

// HasImagesOf reports whether a job runs the images of all of the workload's containers, with any digest.
func (o *Object) HasImagesOf(job *cluster.Job) bool {
	pod := o.Root.Get(o.Kind.templatePath()...).Get("spec")
	return !slices.ContainsFunc(slices.Concat(pod.All("initContainers"), pod.All("containers")), func(c *manifest.Node) bool {
		return !slices.ContainsFunc(project.JobImages(job), func(image project.Image) bool {
			return strings.HasPrefix(image.Reference+"@", strings.TrimSpace(c.Str("image"))+"@")
		})
	})
}

// withSpec returns a copy of the object with fields of its spec replaced. A nil value removes the field.
func (o *Object) withSpec(fields map[string]*manifest.Node) *Object {
	next := *o
	next.Root = o.Root.Clone()
	for key, value := range fields {
		if spec := next.Root.Get("spec"); value == nil {
			spec.Delete(key)
		} else if spec != nil {
			spec.Put(key, value.Clone())
		}
	}
	return &next
}

// WithReplicas returns a copy of a scalable workload with another count.
func (o *Object) WithReplicas(count int) *Object {
	return o.withSpec(map[string]*manifest.Node{"replicas": {Type: manifest.Literal, Text: strconv.Itoa(count)}})
}

// KeepingCount returns a copy of a workload that has the count when it is applied. A workload without
// replicas keeps any count.
func (o *Object) KeepingCount(count int) *Object {
	if o.Root.Str("spec", "replicas") == "" {
		return o.withSpec(nil)
	}
	return o.WithReplicas(count)
}

// RolledBack returns a copy of a workload with an earlier version's content, except for its claim templates.
// With templateOnly, it takes only the pod template and its selector, like `kubectl rollout undo`.
func (o *Object) RolledBack(earlier *Object, templateOnly bool) *Object {
	next := earlier.withSpec(map[string]*manifest.Node{"volumeClaimTemplates": o.Root.Get("spec", "volumeClaimTemplates")})
	if spec := earlier.Root.Get("spec"); templateOnly {
		next = o.withSpec(map[string]*manifest.Node{"template": spec.Get("template"), "selector": spec.Get("selector")})
	}
	next.State = o.State
	next.Accepted = earlier.Accepted
	return next
}
