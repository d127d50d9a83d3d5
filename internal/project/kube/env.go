// This file translates a container's environment and arguments, and keeps secret values out of its job.

package kube

import (
	"cmp"
	"encoding/base64"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/unicode/norm"

	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/text/hclblock"
	"github.com/cluster/cluster/internal/text/lazy"
)

// secretBlock is the name of the secret block that reads the job's variable.
const secretBlock = "kube"

// itemKey matches the keys that ${secret.NAME.KEY} can refer to.
var itemKey = lazy.Regexp(`^\w[\w-]*(\.\w[\w-]*)*$`)

// dataItemKey returns a distinct key for each value of a ConfigMap or Secret. Their names have no
// underscore, so other prefixes end in one.
func dataItemKey(ref Ref, key string) string {
	name := strings.ReplaceAll(ref.Name, ".", "__")
	if ref.Kind == ConfigMap {
		name = project.ConfigMapItemPrefix + name
	}
	return name + "." + key
}

// itemName returns the key itself if a job can refer to it, and otherwise a hash.
func itemName(key string) string {
	if !itemKey().MatchString(key) || len(key) > 200 {
		return "item_" + shortHash(key)
	}
	return key
}

// SecretItems returns the values of the Secrets among the objects as jobs store them, by item name; see
// project.CurrentSecrets.
func SecretItems(objects []*Object) map[string]string {
	t, items := (&Source{Objects: objects}).newTranslator(project.Record{}), map[string]string{}
	t.each(t.readData, Secret)
	for ref, data := range t.data {
		for key, value := range data {
			name := itemName(dataItemKey(ref, key))
			if !isText(value) {
				value = base64.StdEncoding.EncodeToString([]byte(value))
			}
			items[name], items[project.LiveItemPrefix+name] = value, value
		}
	}
	return items
}

// addItem stores a value in the job's variable, and returns its key.
func (b *jobBuilder) addItem(key string, item project.Item) string {
	if key = itemName(key); item.Live {
		key = project.LiveItemPrefix + key
	} else if version := b.record.SecretVersions[b.job.ID]; version > 0 {
		key += ".v" + strconv.Itoa(version)
	}
	b.job.Items[key] = item
	return key
}

// secret returns a reference to a value that must not be in the job.
func (t *taskBuilder) secret(key, value string) text {
	if value == "" {
		return nil
	}
	t.usesSecret = true
	return reference("secret." + secretBlock + "." + t.addItem(key, project.Item{Value: value}))
}

// isText reports whether a value can be in an environment variable or a variable's item.
func isText(value string) bool { return utf8.ValidString(value) && !strings.ContainsRune(value, 0) }

// exact moves the parts that HCL would normalize into the job's variable.
func (t *taskBuilder) exact(value text) text {
	value = slices.Clone(value)
	for i, p := range value {
		if !norm.NFC.IsNormalString(p.value) {
			t.usesSecret = true
			value[i] = reference("secret." + secretBlock + "." + t.addItem(project.LiteralItemPrefix+shortHash(p.value), project.Item{Value: p.value, Literal: true}))[0]
		}
	}
	return value
}

// arguments reads the words of a command line, and expands $(VAR).
func (t *taskBuilder) arguments(f field) (words []hclblock.Expression) {
	for _, word := range f.strs() {
		words = append(words, t.expression(t.exact(t.expand(f, word))))
	}
	return words
}

func (t *taskBuilder) expand(f field, value string) text {
	expanded, ok := expand(value, func(name string) (text, bool) {
		if known, exists := t.env[name]; exists {
			return known, true
		}
		return t.serviceLink(name)
	})
	if !ok {
		f.fail("the value exceeds %d KB once $(…) is expanded: mount it as a file", maxExpansion>>10)
		return nil
	}
	return expanded
}

// serviceLink returns the value of NAME_SERVICE_HOST or NAME_SERVICE_PORT. Such variables can be referred
// to, but are not set: each new Service would replace all pods.
func (t *taskBuilder) serviceLink(variable string) (text, bool) {
	name, suffix, _ := strings.Cut(variable, "_SERVICE_")
	if suffix != "HOST" && suffix != "PORT" {
		return nil, false
	}
	s := t.service(strings.ReplaceAll(strings.ToLower(name), "_", "-"))
	if s == nil || len(s.ports) == 0 {
		return nil, false
	}
	if t.use(s.ref); suffix == "PORT" {
		return literal(strconv.Itoa(s.ports[0].port)), true
	}
	return literal(s.ref.Name), true
}

// environment reads envFrom and then env. An entry of env can refer only to what precedes it.
func (t *taskBuilder) environment() {
	if t.isIndexed() {
		t.env["JOB_COMPLETION_INDEX"] = allocIndex
	}
	for _, from := range t.container.get("envFrom").list() {
		prefix := from.get("prefix").str()
		for kind, f := range dataReferences(from, "configMapRef", "secretRef") {
			ref := Ref{kind, f.get("name").required()}
			data, _ := t.lookUp(f, ref, nil)
			for _, key := range slices.Sorted(maps.Keys(data)) {
				t.env[prefix+key] = t.dataValue(f, ref, key)
			}
		}
	}
	for _, e := range t.container.get("env").list() {
		name, from := e.get("name").required(), e.get("valueFrom")
		if strings.Contains(name, "=") {
			e.fail("a variable's name cannot contain =")
		}
		if value := e.get("value"); !from.isSet() {
			t.env[name] = t.expand(value, value.str())
		} else if value, found := t.valueFrom(from); found {
			t.env[name] = value
		}
	}
	values := map[string]hclblock.Expression{}
	for name, value := range t.env {
		values[name] = t.expression(t.exact(value))
	}
	if len(values) > 0 {
		t.task.Blocks = append(t.task.Blocks, hclblock.Map("env", values))
	}
}

func (t *taskBuilder) valueFrom(from field) (_ text, found bool) {
	for kind, f := range dataReferences(from, "configMapKeyRef", "secretKeyRef") {
		ref, key := Ref{kind, f.get("name").required()}, f.get("key").required()
		data, optional := t.lookUp(f, ref, []string{key})
		if _, exists := data[key]; !exists && (optional || kind == ConfigMap) {
			return nil, false
		}
		return t.dataValue(f, ref, key), true
	}
	if f := from.get("fieldRef"); f.exists() {
		return t.podField(f), true
	}
	if f := from.get("resourceFieldRef"); f.exists() {
		return t.resourceField(f)
	}
	from.fail("expected configMapKeyRef, secretKeyRef, fieldRef or resourceFieldRef")
	return nil, false
}

// dataValue returns a value of a ConfigMap or Secret for an environment variable.
func (t *taskBuilder) dataValue(f field, ref Ref, key string) text {
	value, exists := t.data[ref][key]
	switch {
	case !isText(value):
		f.fail("the key %s of %s is binary, so it cannot be an environment variable: mount it as a file", key, ref)
		return nil
	case ref.Kind == ConfigMap:
		return literal(value)
	case !exists: // in a converted job, the user supplies it
		t.usesSecret = true
		return reference("secret." + secretBlock + "." + t.addItem(dataItemKey(ref, key), project.Item{External: true}))
	}
	return t.secret(dataItemKey(ref, key), value)
}

var indexedField = lazy.Regexp(`^metadata\.(labels|annotations)\['(.+)'\]$`)

// podField returns a value of the downward API.
func (t *taskBuilder) podField(f field) text {
	f.ignore("apiVersion")
	path := f.get("fieldPath").required()
	switch path {
	case "metadata.name":
		return t.name
	case "metadata.namespace":
		return literal(t.Namespace)
	case "metadata.uid":
		return reference("NOMAD_ALLOC_ID")
	case "spec.nodeName":
		return reference("node.unique.name")
	case "spec.serviceAccountName":
		return literal(cmp.Or(t.pod.node.Str("serviceAccountName"), t.pod.node.Str("serviceAccount"), "default"))
	case "status.hostIP", "status.hostIPs":
		return reference("attr.unique.network.ip-address")
	case "status.podIP", "status.podIPs":
		return reference("NOMAD_ALLOC_IP")
	case "metadata.labels":
		return literal(formatEntries(t.labels))
	case "metadata.annotations":
		return literal(formatEntries(t.meta.node.Strings("annotations")))
	}
	switch match := indexedField().FindStringSubmatch(path); {
	case match == nil:
		f.get("fieldPath").fail("unknown field %.80q: use one such as metadata.name or status.podIP", path)
		return nil
	case match[2] == "apps.kubernetes.io/pod-index" && t.object.Kind == StatefulSet, match[2] == "batch.kubernetes.io/job-completion-index" && t.isIndexed():
		return allocIndex
	case match[2] == "statefulset.kubernetes.io/pod-name" && t.object.Kind == StatefulSet:
		return t.name
	case match[1] == "labels":
		return literal(t.labels[match[2]])
	default:
		return literal(t.meta.node.Str("annotations", match[2]))
	}
}

func formatEntries(entries map[string]string) string {
	var lines []string
	for _, key := range slices.Sorted(maps.Keys(entries)) {
		lines = append(lines, key+"="+strconv.Quote(entries[key]))
	}
	return strings.Join(lines, "\n")
}

// resourceField returns a container's request or limit. Without a limit, Kubernetes gives the node's
// capacity, which is known here only for CPUs and memory, and without a divisor.
func (t *taskBuilder) resourceField(f field) (_ text, found bool) {
	container := t.container
	for _, other := range t.pod.get("containers").list() {
		if other.node.Str("name") == f.get("containerName").str() {
			container = other
		}
	}
	section, name, _ := strings.Cut(f.get("resource").required(), ".")
	divisor := cmp.Or(f.get("divisor").quantity(), 1)
	switch value := cmp.Or(t.resource(container, section, name).quantity(), container.get("resources", "limits", name).quantity()); {
	case value > 0 || section == "requests":
		return literal(strconv.FormatFloat(math.Ceil(value/divisor-1e-9), 'f', 0, 64)), true
	case name == "cpu" && divisor == 1:
		return reference("attr.cpu.numcores"), true
	case name == "memory" && divisor == 1 && t.podRules:
		return reference("attr.memory.totalbytes"), true
	}
	f.warn("the container has no such limit, so the value is not set: set resources.limits.%.40s", name)
	return nil, false
}
