// This file selects and normalizes the objects among the documents of manifests.

package kube

import (
	"cmp"
	"encoding/base64"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project/kube/manifest"
	"github.com/cluster/cluster/internal/text/lazy"
	"github.com/cluster/cluster/internal/text/sops"
)

// MaxObjectSize limits an object as JSON, in bytes.
const MaxObjectSize = 1536 << 10

var (
	objectName    = lazy.Regexp(`^[a-z0-9]([-a-z0-9.]{0,251}[a-z0-9])?$`)
	dnsLabelShape = lazy.Regexp(`^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$`)
)

// NameOf returns the name of an object. A generated name is the same each time.
func NameOf(root *manifest.Node) string {
	return cmp.Or(root.Str("metadata", "name"), strings.TrimRight(root.Str("metadata", "generateName"), "-"))
}

// loader has the state of Load.
type loader struct {
	documents []manifest.Document
	problems  []Problem
}

func (l *loader) report(d manifest.Document, severity Severity, format string, args ...any) {
	l.problems = append(l.problems, Problem{Severity: severity, Position: d.Position(d.Root.Line),
		Key: fmt.Sprintf("%.80s/%.260s", strings.ToLower(d.Root.Str("kind")), NameOf(d.Root)), Text: fmt.Sprintf(format, args...)})
}

// Load returns the supported objects by namespace, and modifies their documents. Those that name no
// namespace go into fallback. With strict, no object may name another one.
func Load(documents []manifest.Document, fallback string, strict bool) (map[string][]*Object, []Problem) {
	l := &loader{documents: documents}
	found := map[string]map[Ref]*Object{}
	add := func(o *Object) {
		if found[o.Namespace] == nil {
			found[o.Namespace] = map[Ref]*Object{}
		}
		if earlier := found[o.Namespace][o.Ref]; earlier != nil && !earlier.SameContent(o) {
			l.report(o.Document, Warning, "it replaces the definition at %s: remove one", earlier.Position(earlier.Root.Line))
		}
		found[o.Namespace][o.Ref] = o
	}
	var clusterScoped, gateways []*Object
	for _, d := range documents {
		if n := encryptedNode(d.Root); n != nil {
			l.problems = append(l.problems, Problem{Severity: Invalid, Position: d.Position(n.Line),
				Text: "this value is still encrypted with SOPS: " + sops.Remedy})
			if sops.IsValue(d.Root.Str("kind")) {
				continue
			}
		}
		switch o := l.load(d, fallback); {
		case o == nil:
		case o.Kind == PersistentVolume || o.Kind == RuntimeClass:
			clusterScoped = append(clusterScoped, o)
		case o.Kind == Gateway: // one in another namespace is only read
			if gateways = slices.Insert(gateways, 0, o); !strict || o.Namespace == fallback {
				add(o)
			}
		case strict && o.Namespace != fallback && o.Kind != Namespace:
			l.report(d, Invalid, "its namespace is %q, but the command selects %q: omit -n, or change the manifest", o.Namespace, fallback)
		default:
			add(o)
		}
	}
	for _, v := range clusterScoped {
		for _, namespace := range userNamespaces(v, found, fallback) {
			copied := *v
			copied.Namespace = namespace
			add(&copied)
		}
	}
	byNamespace := map[string][]*Object{}
	for namespace, objects := range found {
		byNamespace[namespace] = slices.Collect(maps.Values(objects))
		Sort(byNamespace[namespace])
		for _, o := range objects {
			if o.Kind == HTTPRoute {
				o.gateways = gateways
			}
		}
	}
	return byNamespace, l.problems
}

// userNamespaces returns where an object without a namespace is stored: a PersistentVolume with its claims, and
// a RuntimeClass with its pods.
func userNamespaces(v *Object, found map[string]map[Ref]*Object, fallback string) (namespaces []string) {
	if namespace := v.Root.Str("spec", "claimRef", "namespace"); dnsLabelShape().MatchString(namespace) {
		return []string{namespace}
	}
	for namespace, objects := range found {
		for _, o := range objects {
			mayBind := func(template *manifest.Node) bool { return templateMayBind(o, template, v) }
			uses := o.Root.Get(o.Kind.templatePath()...).Str("spec", "runtimeClassName") == v.Name
			if v.Kind == PersistentVolume {
				uses = o.Kind == Claim && canBind(o, v) || slices.ContainsFunc(o.Root.All("spec", "volumeClaimTemplates"), mayBind)
			}
			if uses {
				namespaces = append(namespaces, namespace)
			}
		}
	}
	if len(namespaces) == 0 {
		return []string{fallback}
	}
	return namespaces
}

// load returns nil for a document that is skipped.
func (l *loader) load(d manifest.Document, fallback string) *Object {
	root := d.Root
	o := &Object{Ref: Ref{Kind(root.Str("kind")), NameOf(root)}, Document: d, Applied: true,
		Namespace: cmp.Or(root.Str("metadata", "namespace"), fallback)}
	if o.Kind == Namespace {
		o.Namespace = o.Name
	}
	info, version := kinds[o.Kind], root.Str("apiVersion")
	switch {
	case isGenerated(o) || o.isTest():
		return nil
	case slices.Contains(info.removed, version):
		l.report(d, Warning, "Kubernetes has removed %s; the object is read all the same: change it to %s", version, info.apiVersion)
	case version != info.apiVersion && !slices.Contains(info.others, version):
		l.skip(d)
		return nil
	}
	switch {
	case !objectName().MatchString(o.Name) || o.Kind == Service && !dnsLabelShape().MatchString(o.Name):
		l.report(d, Invalid, "metadata.name is missing or invalid: use lowercase letters, digits and dashes")
	case !dnsLabelShape().MatchString(o.Namespace):
		l.report(d, Invalid, "the namespace %.80q is invalid: use up to 63 lowercase letters, digits and dashes", o.Namespace)
	case o.IsHook() && len(o.phases()) == 0:
		l.report(d, Warning, "only install and upgrade hooks are run: to run this one, remove its hook annotation")
	case len(root.JSON()) > MaxObjectSize:
		l.report(d, Invalid, "it exceeds the limit of %d KB: put large files into an image or a volume", MaxObjectSize>>10)
	default:
		normalize(o)
		return o
	}
	return nil
}

// isGenerated reports whether Kubernetes has created the object, which `kubectl get` then lists too.
func isGenerated(o *Object) bool {
	isController := func(owner *manifest.Node) bool {
		return owner.Str("controller") == "true" && Kind(owner.Str("kind")).IsWorkload()
	}
	return o.Kind != Claim && slices.ContainsFunc(o.Root.All("metadata", "ownerReferences"), isController) ||
		o.Ref == Ref{Service, "kubernetes"} || o.Ref == Ref{ConfigMap, "kube-root-ca.crt"}
}

// normalize removes what an API server has added, and what differs between equal renderings of a chart.
func normalize(o *Object) {
	metadata, spec := o.Root.Get("metadata"), o.Root.Get("spec")
	if metadata.Str("uid") != "" {
		if o.Kind == Service && spec.Str("clusterIP") != "None" {
			spec.Delete("clusterIP", "clusterIPs")
		}
		if o.Kind == Claim && strings.HasPrefix(spec.Str("volumeName"), "pvc-") {
			spec.Delete("volumeName")
		}
		spec.Delete("nodeName")
	}
	o.Root.Delete("status")
	metadata.Delete("uid", "resourceVersion", "generation", "creationTimestamp", "managedFields", "selfLink", "namespace")
	metadata.Get("annotations").Delete("kubectl.kubernetes.io/last-applied-configuration", "deployment.kubernetes.io/revision")
	if o.Kind == Secret {
		encodeStringData(o.Root)
	}
	if o.Kind.IsWorkload() && o.IsFromChart() {
		for _, a := range o.Root.Get(o.Kind.templatePath()...).All("metadata", "annotations") {
			if isChecksum(a.Key) {
				a.Type, a.Text = manifest.String, ""
			}
		}
	}
}

// isChecksum reports whether a pod's annotation restarts it when its configuration changes.
func isChecksum(key string) bool {
	key = strings.ToLower(key)
	return strings.Contains(key, "checksum") || strings.HasSuffix(key, "-hash")
}

// encodeStringData moves a Secret's stringData into its data, unless one of them is malformed.
func encodeStringData(root *manifest.Node) {
	plain, data := root.Get("stringData"), root.Get("data")
	isNested := func(n *manifest.Node) bool { return n.Type == manifest.List || n.Type == manifest.Map }
	if plain == nil || plain.Type != manifest.Map || slices.ContainsFunc(plain.Items, isNested) || !data.IsEmpty() && data.Type != manifest.Map {
		return
	}
	entries := map[string]*manifest.Node{}
	for _, item := range data.All() {
		entries[item.Key] = item
	}
	for _, item := range plain.Items {
		item.Type, item.Text = manifest.String, base64.StdEncoding.EncodeToString([]byte(item.Text))
		entries[item.Key] = item
	}
	root.Delete("stringData")
	root.Put("data", mapOf(entries, plain.Line))
}

func mapOf(entries map[string]*manifest.Node, line int) *manifest.Node {
	m := &manifest.Node{Type: manifest.Map, Line: line}
	for _, key := range slices.Sorted(maps.Keys(entries)) {
		m.Items = append(m.Items, entries[key])
	}
	return m
}

// protectiveKinds restrict access through a network plugin, a service mesh or a gateway.
var protectiveKinds = []string{"NetworkPolicy", "GlobalNetworkPolicy", "CiliumNetworkPolicy", "CiliumClusterwideNetworkPolicy",
	"AdminNetworkPolicy", "AuthorizationPolicy", "PeerAuthentication", "RequestAuthentication", "SecurityPolicy", "ClientTrafficPolicy"}

// mayProtectRoutes reports whether an object of an unsupported kind can restrict access to routes that do not
// refer to it. That holds for any policy that attaches itself to them, unless it is known to be harmless.
func mayProtectRoutes(root *manifest.Node) bool {
	spec := root.Get("spec")
	switch root.Str("kind") {
	case "TLSOption": // Traefik applies this one to all routes
		return NameOf(root) == "default" && !spec.Get("clientAuth").IsEmpty()
	case "BackendConfig":
		return spec.Str("iap", "enabled") == "true" || !spec.Get("securityPolicy").IsEmpty()
	case "KongClusterPlugin", "ApisixGlobalRule", "EnvoyFilter":
		return true
	case "HealthCheckPolicy", "BackendLBPolicy", "BackendTLSPolicy", "ClientSettingsPolicy", "UpstreamSettingsPolicy",
		"DNSPolicy", "ObservabilityPolicy", "Telemetry":
		return false
	}
	targets := slices.Concat([]*manifest.Node{spec.Get("targetRef")}, spec.All("targetRefs"), spec.All("targetSelectors"))
	return slices.ContainsFunc(targets, func(target *manifest.Node) bool { return policyTarget().MatchString(target.Str("kind")) })
}

var policyTarget = lazy.Regexp(`Route|Gateway|Listener|Ingress|Service$|Namespace|Mesh`)

// skippedKinds has advice for some kinds that are not supported.
var skippedKinds = map[string]string{
	"ExternalSecret SealedSecret":                                "create its Secret with `cluster kube create secret`",
	"Certificate Issuer ClusterIssuer ManagedCertificate":        "the ingress obtains certificates for its routes itself",
	"Gateway GatewayClass IngressClass":                          "the cluster's ingress serves all routes",
	"TCPRoute UDPRoute TLSRoute IngressRouteTCP IngressRouteUDP": "publish the port with a Service of type LoadBalancer",
	"StorageClass":              "see `cluster storage class list`, and select a class with --storage-class",
	"ResourceQuota":             "set limits with `cluster namespace apply`",
	"Endpoints EndpointSlice":   "use a Service of type ExternalName for an external host",
	"CustomResourceDefinition":  "operators need a Kubernetes API server, such as that of k3s",
	"ServiceMonitor PodMonitor": "add the targets to the configuration of Prometheus",
}

// skip reports a document of an unsupported kind, unless it is harmless.
func (l *loader) skip(d manifest.Document) {
	kind, version := d.Root.Str("kind"), d.Root.Str("apiVersion")
	switch {
	case kind == "Role" || kind == "ClusterRole":
		return
	case isHelmRelease(d.Root):
		l.refuseHelmRelease(d)
		return
	case kind == "RoleBinding" || kind == "ClusterRoleBinding":
		if l.grantsRules(d.Root.Get("roleRef")) {
			l.report(d, Warning, "it grants access to the Kubernetes API, which does not exist here: turn off the features of the application that use it")
		}
		return
	case slices.Contains(protectiveKinds, kind):
		l.report(d, Unprotected, "%.80s is not supported, so this policy is not enforced: write it as a NetworkPolicy of %s", version, kinds[NetworkPolicy].apiVersion)
		return
	case mayProtectRoutes(d.Root):
		l.report(d, Unprotected, "this kind is not supported and can restrict access to routes, so they would be served without it: "+protectionAdvice)
		return
	case kinds[Kind(kind)].apiVersion != "" && (Kind(kind) != Gateway || strings.HasPrefix(version, gatewayGroup)): // Istio has a Gateway too
		l.report(d, Invalid, "the API version %.80q is not supported for this kind: use %s", version, kinds[Kind(kind)].apiVersion)
		return
	}
	advice := "remove it, or use k3s if the application needs it"
	if near := cluster.Nearest(kind, kindNames()); near != "" {
		advice = "did you mean " + near + "?"
	}
	for names, text := range skippedKinds {
		if slices.Contains(strings.Fields(names), kind) {
			advice = text
		}
	}
	l.report(d, Warning, "this kind is not supported, so it is skipped: %s", advice)
}

func kindNames() (names []string) {
	for _, kind := range Kinds() {
		names = append(names, string(kind))
	}
	return names
}

// grantsRules is true unless the manifests define the role without rules.
func (l *loader) grantsRules(role *manifest.Node) bool {
	return !slices.ContainsFunc(l.documents, func(d manifest.Document) bool {
		return d.Root.Str("kind") == role.Str("kind") && d.Root.Str("metadata", "name") == role.Str("name") && d.Root.Get("rules").IsEmpty()
	})
}
