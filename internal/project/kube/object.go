// This file defines objects, and the kinds that are supported.

package kube

import (
	"bytes"
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project/kube/manifest"
)

// Kind is the kind of an object.
type Kind string

// The supported kinds.
const (
	Deployment            Kind = "Deployment"
	StatefulSet           Kind = "StatefulSet"
	DaemonSet             Kind = "DaemonSet"
	ReplicaSet            Kind = "ReplicaSet"
	ReplicationController Kind = "ReplicationController"
	Pod                   Kind = "Pod"
	Job                   Kind = "Job"
	CronJob               Kind = "CronJob"
	Service               Kind = "Service"
	Ingress               Kind = "Ingress"
	Gateway               Kind = "Gateway"
	HTTPRoute             Kind = "HTTPRoute"
	IngressRoute          Kind = "IngressRoute"
	Middleware            Kind = "Middleware"
	ConfigMap             Kind = "ConfigMap"
	Secret                Kind = "Secret"
	ServiceAccount        Kind = "ServiceAccount"
	Claim                 Kind = "PersistentVolumeClaim"
	PersistentVolume      Kind = "PersistentVolume"
	Autoscaler            Kind = "HorizontalPodAutoscaler"
	DisruptionBudget      Kind = "PodDisruptionBudget"
	NetworkPolicy         Kind = "NetworkPolicy"
	Namespace             Kind = "Namespace"
	LimitRange            Kind = "LimitRange"
	RuntimeClass          Kind = "RuntimeClass"
)

// kindInfo describes a supported kind.
type kindInfo struct {
	apiVersion string
	others     []string // further API versions that are current
	removed    []string // API versions that Kubernetes no longer serves
	names      []string // the short names of kubectl
}

var (
	removedApps = []string{"extensions/v1beta1", "apps/v1beta1", "apps/v1beta2"}
	oldTraefik  = []string{"traefik.containo.us/v1alpha1"}
)

var kinds = map[Kind]kindInfo{
	Deployment:            {"apps/v1", nil, removedApps, []string{"deploy"}},
	StatefulSet:           {"apps/v1", nil, removedApps, []string{"sts"}},
	DaemonSet:             {"apps/v1", nil, removedApps, []string{"ds"}},
	ReplicaSet:            {"apps/v1", nil, removedApps, []string{"rs"}},
	ReplicationController: {"v1", nil, nil, []string{"rc"}},
	Pod:                   {"v1", nil, nil, []string{"po"}},
	Job:                   {"batch/v1", nil, nil, nil},
	CronJob:               {"batch/v1", nil, []string{"batch/v1beta1", "batch/v2alpha1"}, []string{"cj"}},
	Service:               {"v1", nil, nil, []string{"svc"}},
	Ingress:               {"networking.k8s.io/v1", nil, []string{"extensions/v1beta1", "networking.k8s.io/v1beta1"}, []string{"ing", "ingresses"}},
	Gateway:               {"gateway.networking.k8s.io/v1", []string{"gateway.networking.k8s.io/v1beta1"}, []string{"gateway.networking.k8s.io/v1alpha2"}, []string{"gtw"}},
	HTTPRoute:             {"gateway.networking.k8s.io/v1", []string{"gateway.networking.k8s.io/v1beta1"}, []string{"gateway.networking.k8s.io/v1alpha2"}, nil},
	IngressRoute:          {"traefik.io/v1alpha1", oldTraefik, nil, nil},
	Middleware:            {"traefik.io/v1alpha1", oldTraefik, nil, nil},
	ConfigMap:             {"v1", nil, nil, []string{"cm"}},
	Secret:                {"v1", nil, nil, nil},
	ServiceAccount:        {"v1", nil, nil, []string{"sa"}},
	Claim:                 {"v1", nil, nil, []string{"pvc"}},
	PersistentVolume:      {"v1", nil, nil, []string{"pv"}},
	Autoscaler:            {"autoscaling/v2", []string{"autoscaling/v1"}, []string{"autoscaling/v2beta1", "autoscaling/v2beta2"}, []string{"hpa"}},
	DisruptionBudget:      {"policy/v1", nil, []string{"policy/v1beta1"}, []string{"pdb"}},
	NetworkPolicy:         {"networking.k8s.io/v1", nil, []string{"extensions/v1beta1"}, []string{"netpol", "networkpolicies"}},
	Namespace:             {"v1", nil, nil, []string{"ns"}},
	LimitRange:            {"v1", nil, nil, []string{"limits"}},
	RuntimeClass:          {"node.k8s.io/v1", nil, []string{"node.k8s.io/v1beta1"}, []string{"runtimeclasses"}},
}

// workloadKinds are the kinds that become jobs. The first gets the plain job ID if several have one name.
var workloadKinds = []Kind{Deployment, StatefulSet, DaemonSet, ReplicaSet, ReplicationController, CronJob, Job, Pod}

// IsWorkload reports whether objects of the kind become jobs.
func (k Kind) IsWorkload() bool { return slices.Contains(workloadKinds, k) }

// Lower returns the kind as kubectl prints it.
func (k Kind) Lower() string { return strings.ToLower(string(k)) }

// Kinds returns the supported kinds, sorted.
func Kinds() []Kind { return slices.Sorted(maps.Keys(kinds)) }

// APIVersions returns what Helm's .Capabilities.APIVersions needs for the supported kinds: GROUP/VERSION and
// GROUP/VERSION/KIND, sorted.
func APIVersions() (all []string) {
	for kind, info := range kinds {
		all = append(all, info.apiVersion, info.apiVersion+"/"+string(kind))
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// ParseKind accepts the names of kubectl, such as deploy, deployments and deployment.apps.
func ParseKind(text string) (Kind, bool) {
	text, _, _ = strings.Cut(strings.ToLower(text), ".")
	for kind, info := range kinds {
		if text == kind.Lower() || text == kind.Lower()+"s" || slices.Contains(info.names, text) {
			return kind, true
		}
	}
	return "", false
}

// Ref names an object in a namespace.
type Ref struct {
	Kind Kind
	Name string
}

// String returns KIND/NAME, with the kind in lowercase.
func (r Ref) String() string { return r.Kind.Lower() + "/" + r.Name }

// ParseRef is the inverse of Ref.String, and accepts all names of ParseKind.
func ParseRef(text string) (Ref, bool) {
	kind, name, _ := strings.Cut(text, "/")
	k, known := ParseKind(kind)
	return Ref{k, name}, known && name != ""
}

// Compare orders references by kind, with workloads first, and then by name.
func (r Ref) Compare(other Ref) int {
	rank := func(k Kind) uint { return uint(slices.Index(workloadKinds, k)) } // -1 becomes the highest
	return cmp.Or(cmp.Compare(rank(r.Kind), rank(other.Kind)), cmp.Compare(r.Kind, other.Kind), cmp.Compare(r.Name, other.Name))
}

// Object is an object of a supported kind.
type Object struct {
	Ref
	Namespace string
	manifest.Document
	State
	// Applied means that it is in the manifests at hand, and not only stored. Only those get warnings.
	Applied bool

	gateways []*Object // of an applied HTTPRoute: all in its manifests, of any namespace
}

// State is what is stored with an object between runs.
type State struct {
	Project string // "" for an object that was created by a command
	Origin  string `json:",omitempty"` // the directory that it was applied from
	JobID   string `json:",omitempty"` // of a workload
	Chart   bool   `json:",omitempty"` // see Object.IsFromChart
	// ExternalData means that a chart's Secret was applied beside an object that HasExternalData. Those files
	// outlast the object, and leave no other trace in the cluster.
	ExternalData bool `json:",omitempty"`
	// Accepted means that a user has agreed to run this version with less protection than it asks for.
	Accepted bool `json:",omitempty"`
	// Affects has the IDs of the jobs that the previous version had an effect on, until they are updated.
	Affects []string `json:",omitempty"`
	// Listeners has those that accept an HTTPRoute, by NAMESPACE/NAME of each Gateway that it has found.
	Listeners map[string][]Listener `json:",omitempty"`
	// Started means that this version of a Job or a finite Pod was run, and must not run again.
	Started bool `json:",omitempty"`
	// Due has the phases in which a Helm hook still has to run.
	Due []Phase `json:",omitempty"`
	// LastRun is the JobModifyIndex of a hook's job from before it was due. A later one is the due run.
	LastRun uint64 `json:",omitempty"`
}

// Labels returns the object's own labels.
func (o *Object) Labels() map[string]string { return o.Root.Strings("metadata", "labels") }

func (o *Object) annotation(key string) string { return o.Root.Str("metadata", "annotations", key) }

// IsFromChart reports whether Helm has rendered the object.
func (o *Object) IsFromChart() bool {
	labels := o.Labels()
	return o.Chart || o.FromChart || labels["app.kubernetes.io/managed-by"] == "Helm" || labels["heritage"] == "Helm" || labels["helm.sh/chart"] != ""
}

// SameContent reports whether two objects differ only in their form.
func (o *Object) SameContent(other *Object) bool {
	return bytes.Equal(o.Root.JSON(), other.Root.JSON())
}

// templatePath leads from a workload's root to the metadata and spec of its pods.
func (k Kind) templatePath() []string {
	switch k {
	case Pod:
		return nil
	case CronJob:
		return []string{"spec", "jobTemplate", "spec", "template"}
	}
	return []string{"spec", "template"}
}

// RunsOnce reports whether the object is a Job, or a Pod that is not restarted after it succeeds.
func (o *Object) RunsOnce() bool {
	return o.Kind == Job || o.Kind == Pod && (o.IsHook() || cmp.Or(o.Root.Str("spec", "restartPolicy"), "Always") != "Always")
}

// Sort orders objects by their references.
func Sort(objects []*Object) {
	lists.Sort(objects, func(a, b *Object) int { return a.Compare(b.Ref) })
}
