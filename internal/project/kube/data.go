// This file reads ConfigMaps and Secrets.

package kube

import (
	"encoding/base64"
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project/kube/manifest"
	"github.com/cluster/cluster/internal/text/lazy"
)

var dataKey = lazy.Regexp(`^[-._a-zA-Z0-9]{1,253}$`)

// readData never quotes a value.
func (t *translator) readData(root field) {
	data, encoded := map[string]string{}, root.get("data")
	if root.get("immutable").bool(); root.object.Kind == ConfigMap {
		for _, entry := range encoded.entries() {
			data[checkedKey(entry)] = entry.str()
		}
		encoded = root.get("binaryData")
	} else if root.get("stringData").strMap(); root.get("type").str() == "kubernetes.io/service-account-token" {
		root.get("type").warn("there is no Kubernetes API, so the Secret gets no token")
	}
	for _, entry := range encoded.entries() {
		value, err := base64.StdEncoding.DecodeString(entry.str())
		if err != nil {
			entry.fail("the value is not valid base64: encode it, or put plain text into stringData")
		}
		data[checkedKey(entry)] = string(value)
	}
	t.data[root.object.Ref] = data
}

// isImmutable reports whether the object is a ConfigMap or Secret whose data must not change.
func (o *Object) isImmutable() bool {
	return (o.Kind == ConfigMap || o.Kind == Secret) && newReader().root(o).get("immutable").bool()
}

func sameData(a, b *manifest.Node) bool {
	return maps.Equal(a.Strings("data"), b.Strings("data")) && maps.Equal(a.Strings("binaryData"), b.Strings("binaryData"))
}

func checkedKey(entry field) string {
	if key := entry.key(); !dataKey().MatchString(key) || key == "." || strings.HasPrefix(key, "..") {
		entry.fail("invalid key: use letters, digits and the characters -_.")
	}
	return entry.key()
}

// dataReferences yields those of two entries that exist: one for a ConfigMap, and one for a Secret.
func dataReferences(f field, configMapKey, secretKey string) iter.Seq2[Kind, field] {
	return func(yield func(Kind, field) bool) {
		configMap, secret := f.get(configMapKey), f.get(secretKey)
		if (!configMap.exists() || yield(ConfigMap, configMap)) && secret.exists() {
			yield(Secret, secret)
		}
	}
}

// lookUp returns the data of the ConfigMap or Secret that f refers to. Unless the reference is optional,
// it reports a missing object or key.
func (b *jobBuilder) lookUp(f field, ref Ref, keys []string) (data map[string]string, optional bool) {
	b.use(ref)
	data, exists := b.data[ref]
	if optional = f.get("optional").bool(); optional || ref.Name == "" {
		return data, true
	}
	if !exists && !b.missing[ref] {
		b.missing[ref] = true
		f.report(Missing, "%s does not exist: add it to the manifests, or run `%s`", ref, b.createCommand(ref))
	}
	for _, key := range keys {
		if _, found := data[key]; exists && !found {
			f.report(Missing, "%s has no key %.100q: add it, or correct the reference", ref, key)
		}
	}
	return data, false
}

// createCommand returns the command that creates a ConfigMap or Secret with all keys that pods refer to.
func (t *translator) createCommand(ref Ref) string {
	command := "cluster kube create " + map[Kind]string{Secret: "secret generic", ConfigMap: "configmap"}[ref.Kind] + t.namespaceFlag() + " " + cluster.ShellWord(ref.Name)
	if t.wantedKeys == nil {
		t.findWantedKeys()
	}
	keys := slices.Compact(slices.Sorted(slices.Values(t.wantedKeys[ref])))
	for _, key := range keys {
		command += " --from-literal=" + cluster.ShellWord(key) + "=VALUE"
	}
	if len(keys) == 0 {
		command += " --from-literal=KEY=VALUE"
	}
	return command
}

// findWantedKeys collects the keys that pods name, in environment variables and in the items of volumes.
func (t *translator) findWantedKeys() {
	t.wantedKeys = map[Ref][]string{}
	for _, w := range t.workloads {
		pod := w.pod.node
		for kind, keys := range map[Kind][2]string{Secret: {"secretKeyRef", "secret"}, ConfigMap: {"configMapKeyRef", "configMap"}} {
			for _, c := range slices.Concat(pod.All("initContainers"), pod.All("containers")) {
				for _, e := range c.All("env") {
					ref := Ref{kind, e.Str("valueFrom", keys[0], "name")}
					t.wantedKeys[ref] = append(t.wantedKeys[ref], e.Str("valueFrom", keys[0], "key"))
				}
			}
			for _, v := range pod.All("volumes") {
				for _, source := range append(slices.Clone(v.All("projected", "sources")), v) {
					ref := Ref{kind, source.Str(keys[1], "name") + source.Str(keys[1], "secretName")}
					for _, item := range source.All(keys[1], "items") {
						t.wantedKeys[ref] = append(t.wantedKeys[ref], item.Str("key"))
					}
				}
			}
		}
	}
}
