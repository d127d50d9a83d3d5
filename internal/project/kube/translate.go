// Package kube translates Kubernetes objects into jobs for the deployment engine.
//
// The unit of translation is a namespace, because Services, policies and routes select workloads
// wherever they were applied from. Each workload becomes one job, and the other objects become
// settings of the jobs that they concern. All pods join one named network that spans namespaces.
//
// Fields are read from the manifests' nodes instead of from structs. That keeps their positions, and
// lets the translator report each field that it has not read. The package is pure.
package kube

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/text/hclblock"
)

// enginePrefix starts the engine's name for a project. The name of a Compose project has no period.
const enginePrefix = "kube."

// EngineName returns the name of a project in the deployment engine.
func EngineName(project string) string { return enginePrefix + project }

// ProjectName is the inverse of EngineName. ok is false for other names.
func ProjectName(engineName string) (name string, ok bool) {
	return strings.CutPrefix(engineName, enginePrefix)
}

// Source is the content of a namespace. It implements project.Source.
type Source struct {
	Namespace string
	Objects   []*Object // sorted; workloads need a JobID
	Project   string    // selects the workloads to translate; "" means all
	Offline   bool      // the jobs are written to files, and Cluster is empty
	Cluster   Cluster
}

// Cluster has the facts about a cluster that a translation depends on.
type Cluster struct {
	LacksNamespace  bool
	Volumes         map[string]bool              // the namespace's, by name
	StorageClasses  []string                     // their names
	Counts          map[string]int               // of the deployed jobs, by ID
	NamespaceLabels map[string]map[string]string // by namespace
	// OlderJobs has the IDs of the deployed jobs that are not known to have the settings of podLevel.
	OlderJobs map[string]bool
	// KeepsRoutes means that the servers pass DeclaredRoutes to the ingress, so that no job has to deny the
	// requests for a route without a backend.
	KeepsRoutes bool
	// FeatureLevel is what all servers and nodes support, or 0 if that is unknown; see api.JobFeatures.
	FeatureLevel int
}

// podLevel is the feature level of the job settings that give pods the rules of Kubernetes.
const podLevel = 3

// hasOlderNodes reports whether jobs must do without the settings of podLevel.
func (c Cluster) hasOlderNodes() bool { return c.FeatureLevel > 0 && c.FeatureLevel < podLevel }

// Result is a translated namespace.
type Result struct {
	Problems []Problem
	Accepted map[Ref]bool // the objects that need their State.Accepted
	// Users has, for each object, the IDs of the jobs that it has an effect on.
	Users map[Ref][]string
	// RouteUsers has, for each Secret and ConfigMap, the objects whose routes need it.
	RouteUsers map[Ref][]*Object
	// Protects has the objects, other than Services, that define a route which restricts its clients.
	Protects map[Ref]bool
	// Endpoints has the ports of each Service, such as 80:30080/TCP, and the hosts of each route.
	Endpoints map[Ref][]string

	bundle *project.Bundle
	blocks []*hclblock.Block // of its jobs
}

// Bundle returns the jobs, without the problems. Formatting them takes as long as the translation.
func (r *Result) Bundle() *project.Bundle {
	for i, j := range r.bundle.Jobs {
		j.HCL = r.blocks[i].Format()
	}
	return r.bundle
}

// translator has the state of one translation.
type translator struct {
	*Source
	*reader
	result *Result
	record project.Record

	objects     map[Ref]*Object
	workloads   []*workload
	data        map[Ref]map[string]string // of ConfigMaps and Secrets, decoded
	wantedKeys  map[Ref][]string          // see findWantedKeys
	services    []*service
	routes      map[string][]*route      // by the name of their Service
	redirected  map[string]httpsRedirect // see noteRedirects
	reserved    map[Ref]bool             // the claims and PersistentVolumes that are explicitly bound
	routeCounts map[Ref]int
	unserved    []*route       // see register
	regexpHosts map[string]Ref // see noteRegexpHosts
	policies    []*policy
	claims      map[string]*claim
	autoscalers map[Ref]*autoscaler // by their target
	budgets     []*budget

	containerLimits []field // the items of all LimitRanges
}

func (s *Source) newTranslator(record project.Record) *translator {
	t := &translator{Source: s, record: record, objects: map[Ref]*Object{}, data: map[Ref]map[string]string{},
		routes: map[string][]*route{}, routeCounts: map[Ref]int{}, redirected: map[string]httpsRedirect{}, reserved: map[Ref]bool{}, claims: map[string]*claim{}, autoscalers: map[Ref]*autoscaler{},
		reader: newReader(),
		result: &Result{bundle: &project.Bundle{Volumes: map[string]*project.Volume{}, Record: record.Clone()}, Users: map[Ref][]string{}, Endpoints: map[Ref][]string{}, RouteUsers: map[Ref][]*Object{}, Protects: map[Ref]bool{}}}
	for _, o := range s.Objects {
		t.objects[o.Ref] = o
	}
	return t
}

// Run translates the namespace.
func (s *Source) Run(record project.Record) *Result {
	t := s.newTranslator(record)
	// Each step can use the results of earlier ones.
	t.each(t.readWorkload, workloadKinds...)
	t.each(t.readData, ConfigMap, Secret)
	t.each(t.readService, Service)
	t.each(t.readGateway, Gateway)
	t.readRoutes()
	t.each(t.readMiddleware, Middleware)
	t.each(t.readPolicy, NetworkPolicy)
	t.each(t.noteReservation, Claim, PersistentVolume)
	t.each(t.readPersistentVolume, PersistentVolume)
	t.each(t.readClaim, Claim)
	t.each(t.readAutoscaler, Autoscaler)
	t.each(t.readBudget, DisruptionBudget)
	t.each(func(f field) { f.ignore("secrets", "automountServiceAccountToken", "imagePullSecrets") }, ServiceAccount)
	t.each(t.readLimitRange, LimitRange)
	t.each(t.readRuntimeClass, RuntimeClass)
	t.each(readNamespace, Namespace)
	for _, w := range t.workloads {
		if t.jobID = w.object.JobID; s.Project == "" || s.Project == w.object.Project {
			t.translateWorkload(w)
			t.root(w.object).reportUnread()
		}
	}
	t.jobID = ""
	for _, o := range s.Objects {
		if !o.Kind.IsWorkload() && o.Applied {
			t.root(o).reportUnread()
		}
	}
	if s.Cluster.hasOlderNodes() && slices.ContainsFunc(t.workloads, func(w *workload) bool { return w.object.Applied }) {
		t.problems = append(t.problems, Problem{Text: "a node runs version 0.4.0, so pods are updated, restarted and retried " +
			"by the rules of that version, which differ from those of Kubernetes: run `cluster upgrade`"})
	}
	t.result.Problems, t.result.Accepted = t.problems, t.accepted
	return t.result
}

func (t *translator) readRoutes() {
	t.each(t.noteRegexpHosts, Ingress)
	t.each(t.readIngress, Ingress)
	t.each(t.noteRedirects, HTTPRoute)
	t.each(t.readHTTPRoute, HTTPRoute)
	t.each(t.readIngressRoute, IngressRoute)
}

func readNamespace(root field) {
	root.get("spec").ignore("finalizers")
	root.get("metadata", "labels", "pod-security.kubernetes.io/enforce").noEffect("nodes refuse host access unless `cluster node allow` grants it, and accept root users", "privileged", "baseline")
}

// each calls read with the root of each object of the kinds.
func (t *translator) each(read func(field), kinds ...Kind) {
	for _, o := range t.Objects {
		if slices.Contains(kinds, o.Kind) {
			root := t.root(o)
			root.ignore("apiVersion", "kind")
			root.get("metadata").ignore("name", "generateName", "labels", "annotations", "finalizers", "ownerReferences")
			read(root)
		}
	}
}

// Translate implements project.Source. It has only the problems that prevent a job from running, because
// the caller reports those of Run.
func (s *Source) Translate(record project.Record) *project.Bundle {
	result := s.Run(record)
	bundle := result.Bundle()
	for _, p := range result.Problems {
		if found := p.ForEngine(s.Offline, false); found.Fatal && p.JobID != "" {
			bundle.Problems = append(bundle.Problems, found)
		}
	}
	return bundle
}

// manifestFields has the fields that become the task options which a node can refuse.
var manifestFields = map[string]string{
	"pid_mode": "hostPID", "ipc_mode": "hostIPC", "network_mode": "hostNetwork", "mount": "volumes",
	"privileged": "securityContext.privileged", "cap_add": "securityContext.capabilities", "sysctl": "securityContext.sysctls",
	"security_opt": "securityContext",
}

// Explain implements project.Source.
func (s *Source) Explain(p project.Problem) project.Problem {
	i := slices.IndexFunc(s.Objects, func(o *Object) bool {
		return o.JobID != "" && p.Path.Within(cluster.Path("").Label("group", o.JobID))
	})
	if i < 0 {
		i = slices.IndexFunc(s.Objects, func(o *Object) bool { return o.JobID != "" && o.JobID == p.Service })
	}
	if i < 0 || p.Key != "" {
		return p
	}
	o := s.Objects[i]
	p.Position, p.Key = o.Position(o.Root.Line), o.Ref.String()
	spec, group := o.Root.Get(o.Kind.templatePath()...).Get("spec"), cluster.Path("").Label("group", o.JobID)
	for _, c := range slices.Concat(spec.All("initContainers"), spec.All("containers")) {
		if p.Path.Within(group.Label("task", c.Str("name"))) {
			p.Position, p.Key = o.Position(c.Line), fmt.Sprintf("%s: container %q", o.Ref, c.Str("name"))
		}
	}
	p.Text = strings.Replace(p.Text, "mount large files with :ro instead", "put large files into a ConfigMap or an image", 1)
	switch {
	case p.Code == project.ProblemImage:
		p.Text = strings.Replace(p.Text, "if it is private, run", "if it is private, add imagePullSecrets or run", 1)
	case p.Code == project.ProblemPortInUse:
		p.Text = strings.NewReplacer("the service", "the pod", "publish another port", "use another hostPort, or a Service").Replace(p.Text)
	case p.Code == project.ProblemMemory, p.Code == project.ProblemCPU:
		p.Text = strings.NewReplacer("it reserves", "it requests", "the reservation", "resources.requests").Replace(p.Text)
	case p.Code == project.ProblemVolumeMissing: // the text names the volume
	case p.Code == project.ProblemUnrunnable && manifestFields[p.Path.Last()] != "": // the text can have only the value
		p.Text = manifestFields[p.Path.Last()] + ": " + p.Text
	case p.Path != "" && p.Path != group:
		p.Text += fmt.Sprintf(" (in the job's %s)", p.Path.Last())
	}
	return p
}

// namespaceFlag returns what selects the namespace in a suggested command, if anything.
func (s *Source) namespaceFlag() string {
	if s.Namespace == cluster.DefaultNamespace {
		return ""
	}
	return " -namespace " + s.Namespace
}

// shorten returns a name of at most limit bytes. A long one ends in a hash, so that it stays distinct.
func shorten(name string, limit int) string {
	if len(name) <= limit {
		return name
	}
	return strings.TrimRight(name[:limit-9], "-.") + "-" + shortHash(name)
}

func shortHash(text string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(text)))[:8] }

// dnsLabel turns an object's name into a host name of at most limit bytes.
func dnsLabel(name string, limit int) string {
	return shorten(strings.ReplaceAll(name, ".", "-"), limit)
}

// PodName returns the name of a workload's pod, which is also its default host name. index is that of
// its allocation.
func PodName(workload Ref, index int, alloc cluster.ID) string {
	var name strings.Builder
	for _, p := range podName(workload) {
		name.WriteString(cmp.Or(map[textPart]string{allocIndex[0]: fmt.Sprint(index), shortAllocID[0]: alloc.Short()}[p], p.value))
	}
	return name.String()
}

// MayOwnPod reports whether PodName can return the name for the workload.
func MayOwnPod(workload Ref, name string) bool {
	first := PodName(workload, 0, cluster.ID{})
	stem := func(name string) string { return name[:strings.LastIndexByte(name, '-')+1] }
	return name == first || workload.Kind != Pod && stem(name) == stem(first)
}

var (
	allocIndex   = reference("NOMAD_ALLOC_INDEX")
	shortAllocID = reference("NOMAD_SHORT_ALLOC_ID")
)

func podName(workload Ref) text {
	const maxLabel = 63
	switch workload.Kind {
	case Pod:
		return literal(dnsLabel(workload.Name, maxLabel))
	case StatefulSet:
		return literal(dnsLabel(workload.Name, maxLabel-len("-1000")) + "-").plus(allocIndex)
	}
	return literal(dnsLabel(workload.Name, maxLabel-len("-12345678")) + "-").plus(shortAllocID)
}
