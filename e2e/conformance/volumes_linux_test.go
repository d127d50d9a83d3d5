// This file checks ConfigMaps, Secrets, the downward API and emptyDir as volumes.

package conformance

import (
	"fmt"
	"strings"
)

// fileSource is a type of volume that consists of files.
type fileSource struct {
	name      string
	kind      string // of its object; "" for the downward API
	projected bool
}

var fileSources = []fileSource{
	{"configmap", "ConfigMap", false}, {"secret", "Secret", false}, {"downward", "", false},
	{"projected-configmap", "ConfigMap", true}, {"projected-secret", "Secret", true}, {"projected-downward", "", true},
}

// volume returns the members of a volume. options are those of its source.
func (f fileSource) volume(object, defaultMode string, options ...string) string {
	key, reference := "downwardAPI", ""
	switch {
	case f.kind == "ConfigMap":
		key, reference = "configMap", "name: "+object
	case f.kind == "Secret" && f.projected:
		key, reference = "secret", "name: "+object
	case f.kind == "Secret":
		key, reference = "secret", "secretName: "+object
	}
	if defaultMode != "" {
		defaultMode = "defaultMode: " + defaultMode
	}
	if f.projected {
		return "projected: {" + members("sources: [{"+key+": {"+members(reference, members(options...))+"}}]", defaultMode) + "}"
	}
	return key + ": {" + members(reference, defaultMode, members(options...)) + "}"
}

// mounted collects volumes, each of which is mounted at /NAME.
type mounted struct{ volumeList, mountList []string }

func (m *mounted) add(name, source string, mountOptions ...string) {
	m.volumeList = append(m.volumeList, "{name: "+name+", "+source+"}")
	m.mountList = append(m.mountList, "{"+members("name: "+name, "mountPath: /"+name, members(mountOptions...))+"}")
}

func (m *mounted) volumes() string { return "volumes: [" + members(m.volumeList...) + "]" }
func (m *mounted) mounts() string  { return "volumeMounts: [" + members(m.mountList...) + "]" }

const (
	nonRoot   = "securityContext: {runAsUser: 1000}"
	resources = "resources: {requests: {cpu: 250m, memory: 32Mi}, limits: {cpu: 1250m, memory: 64Mi}}"
	nameItem  = "path: key, fieldRef: {fieldPath: metadata.name}"
)

// resourceValues are what the downward API returns for resources.
var resourceValues = map[string]string{"limits.cpu": "2", "requests.cpu": "1", "limits.memory": "67108864", "requests.memory": "33554432"}

func resourceItem(containerName, resource string) string {
	return fmt.Sprintf("{path: %s, resourceFieldRef: {containerName: %s, resource: %[1]s}}", resource, containerName)
}

// files mounts each variant of a volume in one pod, whose containers differ in their users and limits.
func files(s *scenario) {
	type fileCheck struct{ name, target, script, want string }
	var checks []fileCheck
	var all, grouped, unlimited mounted
	// file expects a file's mode and content.
	file := func(name, target, path, want string) {
		checks = append(checks, fileCheck{name, target, fmt.Sprintf("echo $(stat -Lc %%a %s) $(cat %[1]s)", path), want})
	}
	const root, user = "files -c root", "files -c user"
	for _, f := range fileSources {
		if f.kind == "" {
			items := []string{"{" + nameItem + "}"}
			for resource, value := range resourceValues {
				items = append(items, resourceItem("root", resource))
				file(f.name+"-"+resource, root, "/"+f.name+"/"+resource, "644 "+value)
			}
			all.add(f.name, f.volume("", "", "items: ["+members(items...)+"]"))
			all.add(f.name+"-mode", f.volume("", "0400", "items: [{"+nameItem+"}]"))
			all.add(f.name+"-item-mode", f.volume("", "", "items: [{"+nameItem+", mode: 0400}]"))
			unlimited.add(f.name, f.volume("", "", "items: ["+members(resourceItem("main", "limits.cpu"), resourceItem("main", "limits.memory"))+"]"))
			file(f.name, root, "/"+f.name+"/key", "644 files")
			file(f.name+"-mode", root, "/"+f.name+"-mode/key", "400 files")
			file(f.name+"-item-mode", root, "/"+f.name+"-item-mode/key", "400 files")
			file(f.name+"-node-cpu", "unlimited", "/"+f.name+"/limits.cpu", `644 [1-9]\d*`)
			file(f.name+"-node-memory", "unlimited", "/"+f.name+"/limits.memory", `644 [1-9]\d{8,}`)
			continue
		}
		all.add(f.name, f.volume("values", ""))
		all.add(f.name+"-mode", f.volume("values", "0400"))
		all.add(f.name+"-items", f.volume("values", "", "items: [{key: key, path: sub/file}]"))
		all.add(f.name+"-item-mode", f.volume("values", "", "items: [{key: key, path: sub/file, mode: 0400}]"))
		file(f.name, root, "/"+f.name+"/key", "644 value")
		file(f.name+"-mode", root, "/"+f.name+"-mode/key", "400 value")
		file(f.name+"-items", root, "/"+f.name+"-items/sub/file", "644 value")
		file(f.name+"-item-mode", root, "/"+f.name+"-item-mode/sub/file", "400 value")
		checks = append(checks, fileCheck{f.name + "-twice", root, "cat /" + f.name + "/key /" + f.name + "-mode/key", "valuevalue"})
		if f.kind == "ConfigMap" {
			file(f.name+"-user", user, "/"+f.name+"/key", "644 value")
			file(f.name+"-items-user", user, "/"+f.name+"-items/sub/file", "644 value")
		} else {
			grouped.add(f.name, f.volume("values", "0440"))
			file(f.name+"-fsgroup", "grouped", "/"+f.name+"/key", "440 value")
		}
	}
	for _, f := range fileSources[:4] {
		source, want := f.volume("values", ""), "644 value"
		if f.kind == "" {
			source, want = f.volume("", "", "items: [{"+nameItem+"}]"), "644 files"
		}
		all.add(f.name+"-subpath", source, "subPath: key")
		file(f.name+"-subpath", root, "/"+f.name+"-subpath", want)
	}
	all.mountList = append(all.mountList, "{name: configmap, mountPath: /etc/issue, subPath: key}")
	file("subpath-over-file", root, "/etc/issue", "644 value")
	all.add("combined", "projected: {sources: [{configMap: {name: values, items: [{key: key, path: a}]}}, "+
		"{secret: {name: values, items: [{key: key, path: b}]}}, {downwardAPI: {items: [{"+nameItem+"}]}}]}")
	checks = append(checks, fileCheck{"projected-combined", root, "cd /combined; cat a b key", "valuevaluefiles"},
		fileCheck{"configmap-binary", root, "cat /configmap/key; xxd -p /configmap/binary", "value00ff80fe"},
		fileCheck{"configmap-beside-secret", root, "cat /configmap/key /secret/key", "valuevalue"})

	for name, medium := range map[string]string{"disk": "''", "memory": "Memory"} {
		all.add(name, "emptyDir: {medium: "+medium+"}")
		fileSystem := map[string]string{"disk": `\S+`, "memory": "tmpfs"}[name]
		checks = append(checks, fileCheck{"emptydir-" + name, root, "stat -c %a /" + name + "; stat -fc %T /" + name, "1?777\n" + fileSystem})
		for _, who := range []string{"root", "user"} {
			for _, mode := range []string{"644", "666", "777"} {
				script := fmt.Sprintf("cd /%s; f=%s%s; echo text >$f; chmod %[3]s $f; echo $(stat -c %%a $f) $(cat $f) $(stat -fc %%T .)", name, who, mode)
				checks = append(checks, fileCheck{"emptydir-" + name + "-" + who + "-" + mode, "files -c " + who, script, mode + " text " + fileSystem})
			}
		}
	}

	s.apply(data("ConfigMap", "values", "key: value", "binaryData: {binary: AP+A/g==}"), data("Secret", "values", "key: value"),
		pod("files", all.volumes(), "containers: ["+members(container("root", idle, resources, all.mounts()), container("user", idle, nonRoot, all.mounts()))+"]"),
		pod("grouped", grouped.volumes(), "securityContext: {runAsUser: 1000, fsGroup: 1001}", only(idle, grouped.mounts())),
		pod("unlimited", unlimited.volumes(), only(idle, unlimited.mounts())))
	for _, c := range checks {
		s.check(c.name, func() { s.prints(c.target, c.script, c.want) })
	}
	s.check("emptydir-shared", func() {
		s.prints(root, "echo text >/disk/shared", "")
		s.prints(user, "cat /disk/shared", "text")
	})
	s.check("secret-namespaces", func() {
		s.cluster("kube", "create", "secret", "generic", "values", "-n", "default", "--from-literal=key=other")
		s.apply(pod("later", "volumes: [{name: v, secret: {secretName: values}}]", only(idle, "volumeMounts: [{name: v, mountPath: /v}]")))
		s.prints("later", "cat /v/key", "value")
	})
	s.check("many-configmaps", func() {
		var many mounted
		var manifests []string
		for i := range 50 {
			name := fmt.Sprint("map-", i)
			many.add(name, "configMap: {name: "+name+"}")
			manifests = append(manifests, data("ConfigMap", name, "key: x"))
		}
		s.apply(append(manifests, workload("ReplicationController", "many", "replicas: 5", many.volumes(), only(idle, many.mounts())))...)
		s.expect("pods", s.pods("many"), readyPods(5))
		s.prints("rc/many", "cat /map-*/key", "x{50}")
	})
}

// fileUpdates changes the sources of volumes. The files must change while their containers keep running.
func fileUpdates(s *scenario) {
	type update struct{ name, before, after, deleted, want string }
	var updates []update
	for _, f := range fileSources {
		if f.kind == "" {
			for _, field := range []string{"labels", "annotations"} {
				name := f.name + "-" + field
				var m mounted
				m.add("v", f.volume("", "", "items: [{path: key, fieldRef: {fieldPath: metadata."+field+"}}]"))
				manifest := func(values string) string {
					return podWith(name+", "+field+": {"+values+"}", m.volumes(), serving("v1", m.mounts()))
				}
				updates = append(updates, update{name, manifest("a: old"), manifest("a: old, b: new"), "", `a="old"\nb="new"`})
			}
			continue
		}
		if name := f.name + "-update"; f.kind == "ConfigMap" {
			var m mounted
			m.add("v", f.volume(name, ""))
			updates = append(updates, update{name, data(f.kind, name, "key: old") + pod(name, m.volumes(), serving("v1", m.mounts())),
				data(f.kind, name, "key: new"), "", "new"})
		}
		name := f.name + "-optional"
		var m mounted
		for _, suffix := range []string{"created", "changed", "deleted"} {
			m.add("v-"+suffix, f.volume(name+"-"+suffix, "", "optional: true"))
		}
		updates = append(updates, update{name,
			data(f.kind, name+"-changed", "old: old") + data(f.kind, name+"-deleted", "key: old") + pod(name, m.volumes(), serving("v1", m.mounts())),
			data(f.kind, name+"-changed", "key: changed") + data(f.kind, name+"-created", "key: created"),
			strings.ToLower(f.kind) + "/" + name + "-deleted", "changedcreated"})
	}
	var before, after, deleted []string
	for _, u := range updates {
		if before, after = append(before, u.before), append(after, u.after); u.deleted != "" {
			deleted = append(deleted, u.deleted)
		}
	}
	s.apply(before...)
	s.awaitEvents(".* start", len(updates))
	s.apply(after...)
	s.delete(deleted...)
	for _, u := range updates {
		s.check(u.name, func() {
			s.expect("stops", s.reported(u.name+" v1 stop"), "") // saves the wait
			s.awaitOutput(u.name, "cat /v/* /v-*/* 2>/dev/null || :", u.want)
			s.expect("stops", s.reported(u.name+" v1 stop"), "")
		})
	}
}

func subpathExpressions(s *scenario) {
	manifest := func(name, annotation, expression string) string {
		return podWith(name+", labels: {app: "+name+"}, annotations: {dir: '"+annotation+"'}", "volumes: [{name: v, emptyDir: {}}]",
			serving("v1", `env: [{name: LEAF, value: leaf}, {name: DIR, valueFrom: {fieldRef: {fieldPath: "metadata.annotations['dir']"}}}]`,
				"volumeMounts: [{name: v, mountPath: /whole}, {name: v, mountPath: /part, subPathExpr: '"+expression+"'}]"))
	}
	neverStarts := func(name, annotation, expression string) {
		s.fails(`(?i)subpath`, manifest(name, annotation, expression))
		s.expect("starts", s.reported(name+" .*"), "")
	}
	s.check("subpath-expression", func() {
		s.apply(manifest("valid", "first", "$(DIR)/$(LEAF)"))
		s.prints("valid", "echo text >/whole/first/leaf/file; cat /part/file", "text")
		s.apply(manifest("valid", "second", "$(DIR)/$(LEAF)"))
		s.delete("pod/valid")
		s.awaitPods("valid", "")
	})
	s.check("subpath-absolute", func() { neverStarts("absolute", "/tmp", "$(DIR)") })
	s.check("subpath-parent", func() { neverStarts("parent", "..", "$(DIR)") })
	s.check("subpath-corrected", func() {
		neverStarts("corrected", "", "$(DIR)/$(LEAF)")
		s.apply(manifest("corrected", "dir", "$(DIR)/$(LEAF)"))
		s.prints("corrected", "ls /whole/dir", "leaf")
	})
}
