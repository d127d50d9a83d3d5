// This file translates the volumes that consist of files: ConfigMaps, Secrets and the downward API.

package kube

import (
	"encoding/base64"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"golang.org/x/text/unicode/norm"

	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/text/hclblock"
)

// file is a file of a volume.
type file struct {
	path string
	mode int
	ref  Ref    // of its ConfigMap or Secret
	key  string // in that
	// downward is the item of the downward API, if ref is zero.
	downward field
}

const defaultFileMode = 0o644

func (f field) fileMode(fallback int) int { return f.intIn(fallback, 0, 0o7777) & 0o777 }

// relativePath reads a path that must stay inside its volume.
func (f field) relativePath(value string) string {
	if value = path.Clean(value); path.IsAbs(value) || value == ".." || strings.HasPrefix(value, "../") || strings.Contains(value, "${") {
		f.fail("expected a relative path without ..")
		return "."
	}
	return value
}

// readFiles reads a source of files, in a volume or a projection. found is false for other sources.
func (b *jobBuilder) readFiles(source field, mode int) (files []file, found bool) {
	for kind, f := range dataReferences(source, "configMap", "secret") {
		mode, found = f.get("defaultMode").fileMode(mode), true
		ref := Ref{kind, f.get("secretName").or(f.get("name")).required()}
		var keys []string
		items := f.get("items").list()
		for _, item := range items {
			keys = append(keys, item.get("key").required())
		}
		data, optional := b.lookUp(f, ref, keys)
		if _, exists := b.data[ref]; optional && !exists && ref.Name != "" && !b.Offline {
			f.warn("%s does not exist, and a volume gets new files only in a new pod: create it now, or expect a restart then", ref)
		}
		for i, item := range items {
			name, itemMode := item.relativePath(item.get("path").required()), item.get("mode").fileMode(mode)
			if _, exists := data[keys[i]]; exists || kind == Secret && !optional {
				files = append(files, file{path: name, mode: itemMode, ref: ref, key: keys[i]})
			}
		}
		if len(items) == 0 {
			for _, key := range slices.Sorted(maps.Keys(data)) {
				files = append(files, file{path: key, mode: mode, ref: ref, key: key})
			}
		}
	}
	if f := source.get("downwardAPI"); f.exists() {
		mode, found = f.get("defaultMode").fileMode(mode), true
		for _, item := range f.get("items").list() {
			item.ignore("fieldRef", "resourceFieldRef") // they are read where the volume is mounted
			files = append(files, file{path: item.relativePath(item.get("path").required()), mode: item.get("mode").fileMode(mode), downward: item})
		}
	}
	return files, found
}

func (b *jobBuilder) readProjection(volume string, projected field) (files []file) {
	if slices.ContainsFunc(projected.get("sources").list(), func(s field) bool { return s.get("serviceAccountToken").exists() }) {
		if projected.ignore(); !strings.HasPrefix(volume, "kube-api-access-") { // Kubernetes adds that one
			projected.warn("there is no Kubernetes API, so this volume with a token for it is empty")
		}
		return nil
	}
	mode := projected.get("defaultMode").fileMode(defaultFileMode)
	byPath := map[string]file{}
	for _, source := range projected.get("sources").list() {
		found, _ := b.readFiles(source, mode)
		for _, f := range found {
			byPath[f.path] = f
		}
	}
	for _, name := range slices.Sorted(maps.Keys(byPath)) {
		files = append(files, byPath[name])
	}
	return files
}

// mountFiles renders a volume's files, or those below a subpath, and mounts them read-only. As in
// Kubernetes, only the files of a whole volume change in a running container.
func (t *taskBuilder) mountFiles(m field, v *podVolume, subpath, target string) {
	dir, live := "local/volumes/"+v.name, subpath == "." && !t.followsData && !t.Offline
	if slices.ContainsFunc(v.files, func(f file) bool { return f.ref.Kind == Secret }) {
		dir = "secrets/volumes/" + v.name
	}
	if subpath != "." {
		dir += ".subpaths"
	}
	count := 0
	for _, f := range v.files {
		if subpath != "." && f.path != subpath && !strings.HasPrefix(f.path, subpath+"/") {
			continue
		}
		count++
		destination := dir + "/" + f.path
		if t.rendered[destination] {
			continue
		}
		t.rendered[destination] = true
		template := t.task.Block("template").Put("destination", destination).Put("change_mode", "noop")
		if t.fsGroup >= 0 {
			template.Put("gid", t.fsGroup)
			f.mode |= 0o440
		}
		template.Put("perms", fmt.Sprintf("%04o", f.mode))
		data, isPlain := t.templateText(f, live)
		if left, right := unusedDelimiters(data); isPlain && left != "{{" {
			template.Put("left_delimiter", left).Put("right_delimiter", right)
		}
		template.Put("data", data)
	}
	if count == 0 && subpath != "." && len(v.files) > 0 {
		m.warn("the volume has no file %q, so an empty directory is mounted: correct subPath", subpath)
	}
	source := hclblock.Quote(path.Join(dir, subpath))
	if count == 0 { // job validation would warn of a relative path that nothing fills
		source = t.expression(reference("NOMAD_TASK_DIR").plus(literal("/empty")))
	}
	t.bind(source, target, true)
}

// maxLiveBytes limits the ConfigMap values in a job's variable, which must also hold its secrets.
const maxLiveBytes = 24 << 10

// templateText returns the template of a file. isPlain means that it is the file's content itself.
func (t *taskBuilder) templateText(f file, live bool) (data string, isPlain bool) {
	if f.ref == (Ref{}) {
		return t.downwardTemplate(f.downward, live), false
	}
	value, exists := t.data[f.ref][f.key]
	item, decode := project.Item{Value: value, Live: live, External: !exists, Literal: f.ref.Kind == ConfigMap}, ""
	if !isText(value) {
		item.Value, item.Base64, decode = base64.StdEncoding.EncodeToString([]byte(value)), true, " | base64Decode"
	}
	key := dataItemKey(f.ref, f.key)
	fits := f.ref.Kind == ConfigMap && live && t.reserveLive(key, item.Value)
	switch {
	case exists && value == "":
		return `{{ "" }}`, false
	case f.ref.Kind == Secret || fits:
		return t.itemTemplate(key, item, decode), false
	case item.Base64 || !norm.NFC.IsNormalString(value) || strings.TrimSpace(value) == "":
		return "{{ base64Decode `" + base64.StdEncoding.EncodeToString([]byte(value)) + "` }}", false
	}
	return value, true
}

// reserveLive reports whether the job's variable has room for a value that is not secret.
func (t *taskBuilder) reserveLive(key, value string) bool {
	if cost := len(key) + len(value); !t.liveKeys[key] && t.liveBytes+cost <= maxLiveBytes {
		t.liveKeys[key], t.liveBytes = true, t.liveBytes+cost
	}
	return t.liveKeys[key]
}

// itemTemplate stores a file's content in the job's variable, and returns the template that reads it.
func (t *taskBuilder) itemTemplate(key string, item project.Item, pipeline string) string {
	return fmt.Sprintf("{{ with nomadVar `%s` }}{{ (index . `%s`).Value%s }}{{ end }}", t.job.Variable, t.addItem(key, item), pipeline)
}

// liveMetadata returns a template that follows a Pod's labels or annotations. In other workloads, a change
// of those replaces the pods.
func (t *taskBuilder) liveMetadata(fieldPath string, value text, live bool) (data string, isLive bool) {
	isMetadata := strings.HasPrefix(fieldPath, "metadata.labels") || strings.HasPrefix(fieldPath, "metadata.annotations")
	key := project.LiteralItemPrefix + "pod_" + shortHash(fieldPath)
	if !live || !isMetadata || !t.updatesMetadata() || len(value) != 1 || value[0].value == "" || !isText(value[0].value) || !t.reserveLive(key, value[0].value) {
		return "", false
	}
	return t.itemTemplate(key, project.Item{Value: value[0].value, Live: true, Literal: true}, ""), true
}

// unusedDelimiters returns template delimiters that the text does not contain.
func unusedDelimiters(data string) (left, right string) {
	if !strings.Contains(data, "{{") {
		return "{{", "}}"
	}
	mark := shortHash(data) // a text does not contain its own hash
	return "{{" + mark, mark + "}}"
}

func (t *taskBuilder) downwardTemplate(item field, live bool) string {
	var value text
	if f := item.get("fieldRef"); f.exists() {
		value = t.podField(f)
		if data, isLive := t.liveMetadata(f.get("fieldPath").str(), value, live); isLive {
			return data
		}
	} else {
		value, _ = t.resourceField(item.get("resourceFieldRef"))
	}
	data := `{{ "" }}`
	for _, p := range value {
		if p.isReference {
			data += fmt.Sprintf("{{ env %q }}", p.value)
		} else {
			data += fmt.Sprintf("{{ %+q }}", p.value)
		}
	}
	return data
}
