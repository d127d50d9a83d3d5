// This file validates the blocks that put files into a task's directory.

package cluster

import (
	"encoding/hex"
	"fmt"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"
)

// escapes reports whether a path relative to dir, a subdirectory of the allocation directory,
// leaves the allocation directory. If dir has several elements, the path must stay inside dir.
// References count as plain names.
func escapes(dir, file string) bool {
	inside := path.Join(dir, file)
	if strings.Contains(dir, "/") {
		return inside != dir && !strings.HasPrefix(inside, dir+"/")
	}
	return inside == ".." || strings.HasPrefix(inside, "../")
}

func (v *validator) artifacts(at Path, artifacts []Artifact) {
	for i := range artifacts {
		a := &artifacts[i]
		where := at.Index("artifact", i)
		v.check(a.GetterSource != "", where, `source must be specified, such as source = "https://…"`)
		v.check(!escapes("task", a.RelativeDest), where.Field("destination"), "destination escapes allocation directory: %s; use a path such as local/", quote(a.RelativeDest))
		if name, ok := a.ImageName(); ok {
			v.check(strings.Contains(name, "${") || CheckImageName(QualifyImageName(name)) == nil, where.Field("source"),
				`%s is not the name of a pushed image; use a name and a tag, such as "image://files:1"`, quote(name))
			v.check(len(a.GetterOptions)+len(a.GetterHeaders) == 0 && !a.GetterInsecure, where, "an image:// source takes no options, headers or insecure; remove them")
		}
		if checksum, inherited := a.GetterOptions["checksum"]; inherited && !strings.Contains(checksum, "${") {
			err := checkChecksum(checksum)
			v.check(err == nil, where.Field("options"), "invalid checksum: %v", err)
		}
	}
}

// checksumBytes maps checksum types to their lengths.
var checksumBytes = map[string]int{"md5": 16, "sha1": 20, "sha256": 32, "sha512": 64}

// checkChecksum accepts "type:value", a bare value of a known length, or the URL of a checksum
// file.
func checkChecksum(text string) error {
	kind, sum, found := strings.Cut(strings.TrimSpace(text), ":")
	if kind == "file" {
		if !strings.HasPrefix(sum, "https://") && !strings.HasPrefix(sum, "http://") {
			return fmt.Errorf(`a checksum file must be a URL, such as "file:https://…", got %s`, quote(text))
		}
		return nil
	}
	if !found {
		raw, err := hex.DecodeString(kind)
		if err == nil && slices.Contains(slices.Collect(maps.Values(checksumBytes)), len(raw)) {
			return nil
		}
		return fmt.Errorf(`expected "type:value", such as "sha256:abc…", got %s`, quote(text))
	}
	length, known := checksumBytes[kind]
	if !known {
		return fmt.Errorf("type must be md5, sha1, sha256 or sha512, got %s", quote(kind))
	}
	if raw, err := hex.DecodeString(sum); err != nil || len(raw) != length {
		return fmt.Errorf("a %s checksum must be %d hexadecimal digits, got %s", kind, 2*length, quote(sum))
	}
	return nil
}

func (v *validator) templates(at Path, templates []Template, hasImage bool) {
	seen := map[string]bool{}
	for i := range templates {
		t := &templates[i]
		where := at.Index("template", i)
		v.check(t.SourcePath != "" || t.EmbeddedTmpl != "", where, "Must specify a source path or have an embedded template; set source or data")
		v.warn(t.SourcePath != "" && t.EmbeddedTmpl != "", where, "both source and data are set: source is ignored")
		v.check(t.DestPath != "", where, `Must specify a destination for the template, such as destination = "local/app.conf"`)
		v.check(!escapes("task", t.DestPath), where.Field("destination"), "destination escapes allocation directory: %s; use a path such as local/app.conf", quote(t.DestPath))
		v.check(t.DestPath == "" || !seen[t.DestPath], where.Field("destination"), "Template destination %s is already used by another template", quote(t.DestPath))
		seen[t.DestPath] = true
		v.templateChange(where, t)
		perms, err := strconv.ParseUint(t.Perms, 8, 12)
		v.check(t.Perms == "" || err == nil, where.Field("perms"), `Failed to parse %s as octal; use permissions such as "0644"`, quote(t.Perms))
		v.warn(err == nil && perms&0o6000 != 0 && !hasImage, where.Field("perms"), "the setuid and setgid bits apply only to tasks with an image, and are ignored: remove them")
		v.check(t.Splay >= 0, where.Field("splay"), "Must specify positive splay value, got %s", t.Splay)
		if w := t.Wait; w != nil {
			v.check(w.Min >= 0 && w.Max >= 0, where.Field("wait"), "wait times cannot be negative")
			v.check(w.Max == 0 || w.Min <= w.Max, where.Field("wait"), "wait min (%s) must be less than max (%s)", w.Min, w.Max)
		}
	}
}

// templateChange checks a template's change_mode settings.
func (v *validator) templateChange(at Path, t *Template) {
	switch t.ChangeMode {
	case "signal":
		v.check(!t.Envvars, at, `cannot use change_mode = "signal" with env var templates: a running task keeps its environment; use "restart"`)
	case "script":
		v.check(t.ChangeScript != nil, at, `must specify change_script when change_mode is "script"`)
		v.check(t.ChangeScript == nil || t.ChangeScript.Command != "", at.Field("change_script"), `must specify script path value when change_mode is "script": set command`)
	}
	v.warn(t.ChangeScript != nil && t.ChangeMode != "script", at.Field("change_script"), `change_script has no effect unless change_mode = "script"`)
	v.signal(at.Field("change_signal"), t.ChangeSignal)
}

// hiddenByVolumes warns about templates and artifacts whose destination a volume mount hides.
func (v *validator) hiddenByVolumes(at Path, t *Task) {
	for _, m := range t.VolumeMounts {
		volume := taskRelativePath(m.Destination)
		if volume == "." || m.Destination == "" {
			continue
		}
		for i, tmpl := range t.Templates {
			v.warn(strings.HasPrefix(taskRelativePath(tmpl.DestPath)+"/", volume+"/"), at.Index("template", i).Field("destination"),
				"the file is hidden by the mount at %s of volume %s; use another destination and copy the file in the task", quote(m.Destination), quote(m.Volume))
		}
		for i, ok := range t.Artifacts {
			v.warn(strings.HasPrefix(taskRelativePath(ok.RelativeDest)+"/", volume+"/"), at.Index("artifact", i).Field("destination"),
				"the artifact is hidden by the mount at %s of volume %s; use another destination and copy it in the task", quote(m.Destination), quote(m.Volume))
		}
	}
}

var taskDirReplacer = strings.NewReplacer("${NOMAD_TASK_DIR}", "local", "${NOMAD_SECRETS_DIR}", "secrets", "${NOMAD_ALLOC_DIR}", "alloc")

// taskRelativePath converts a job file path to one relative to the parent of the task's
// directories.
func taskRelativePath(inherited string) string {
	return strings.TrimPrefix(strings.TrimPrefix(path.Clean(taskDirReplacer.Replace(inherited)), "../"), "/")
}

// csiAccessModes are the access modes of requests with type = "csi".
var csiAccessModes = []string{"single-node-reader-only", "single-node-writer", "multi-node-reader-only", "multi-node-single-writer", "multi-node-multi-writer"}

func (v *validator) volumes(at Path, g *TaskGroup) {
	for _, name := range sortedNames(g.Volumes) {
		r := g.Volumes[name]
		where := at.Label("volume", name)
		v.name(where, "volume name", name)
		v.check(r.Type != "", where, `volume has no type; set type = "host" or "csi"`)
		v.check(r.Source != "", where, "volume has an empty source; set it to the volume's name")
		v.fsGroup(where, r.FSGroup)
		v.check(r.FSGroupChange == "" || r.FSGroup != nil, where.Field("fs_group_change"), "fs_group_change requires fs_group; set it to a group ID")
		if r.PerAlloc {
			path := where.Field("per_alloc")
			v.check(!v.job.IsSystem(), path, "volume cannot be per_alloc for %s jobs: their allocations have no index", v.job.Type)
			v.check(g.Update == nil || g.Update.Canary == 0, path, "volume cannot be per_alloc when canaries are in use")
			v.check(!r.Sticky, path, "volume cannot be per_alloc and sticky: remove one")
		}
		switch r.Type {
		case "host":
			v.check(r.MountOptions == nil, where.Field("mount_options"), "host volumes cannot have mount options")
			v.accessMode(where, r, accessModes)
		case VolumeTypeCSI:
			v.check(r.AccessMode != "", where, "CSI volumes must have an access mode; set access_mode")
			v.check(r.AttachmentMode != "", where, `CSI volumes must have an attachment mode; set attachment_mode = "file-system" or "block-device"`)
			v.check(!r.Sticky, where.Field("sticky"), "CSI volumes cannot be sticky")
			v.accessMode(where, r, csiAccessModes)
			single := strings.HasPrefix(r.AccessMode, "single-node-")
			v.check(!single || r.PerAlloc || g.Count <= 1, where.Field("access_mode"), "volume with %s access mode allows only one allocation, but the group has %d: set per_alloc = true", r.AccessMode, g.Count)
		}
	}
}

func (v *validator) accessMode(at Path, r *VolumeRequest, known []string) {
	mode := at.Field("access_mode")
	v.check(r.AccessMode == "" || slices.Contains(known, r.AccessMode), mode, "access_mode must be %s, got %s%s", oneOf(known), quote(r.AccessMode), didYouMean(r.AccessMode, known))
	v.check(!strings.HasSuffix(r.AccessMode, "-reader-only") || r.ReadOnly, mode, "%s volumes must be read-only; set read_only = true", r.AccessMode)
}

func (v *validator) volumeMounts(at Path, g *TaskGroup, mounts []VolumeMount, hasImage bool) {
	for i, m := range mounts {
		where := at.Index("volume_mount", i)
		v.check(m.Volume != "", where, "Volume Mount (%d) references an empty volume; set volume", i)
		if g.ScratchVolume(m.Volume) != nil {
			v.scratchMount(where, m)
		} else if g.Volumes[m.Volume] == nil && m.Volume != "" {
			v.check(false, where.Field("volume"), "Volume Mount (%d) references undefined volume %s; add a volume block with that name to the group%s", i, quote(m.Volume), didYouMean(m.Volume, g.mountableNames()))
		}
		v.warn(m.Destination == "", where, "the volume is not mounted: set destination")
		v.check(m.SELinuxLabel == "" || m.SELinuxLabel == "z" || m.SELinuxLabel == "Z", where.Field("selinux_label"), `selinux_label must be "z" or "Z", got %s`, quote(m.SELinuxLabel))
		v.check(!path.IsAbs(m.Subpath) && !strings.HasPrefix(path.Clean(m.Subpath)+"/", "../"), where.Field("subpath"),
			`subpath %s is outside the volume; use a relative path, such as "conf/app.ini"`, quote(m.Subpath))
		if request := g.Volumes[m.Volume]; m.Populate {
			v.check(hasImage, where.Field("populate"), "populate copies files from the task's image, and this driver has none; remove it")
			v.check(request == nil || request.FSGroup == nil, where.Field("populate"), "populate gives the files the image's owners and modes, which fs_group of volume %s would change; remove one of the two", quote(m.Volume))
			v.check(request == nil || !request.ReadOnly, where.Field("populate"), "populate writes to volume %s, which is read_only; set read_only in the volume_mount block instead", quote(m.Volume))
		}
	}
}

func (v *validator) csiPlugin(at Path, c *CSIPluginConfig) {
	if c == nil {
		return
	}
	v.check(c.ID != "", at, "CSIPluginConfig must have a non-empty PluginID; set id")
	v.check(c.Type != "", at, `CSIPluginConfig PluginType must be one of "node", "controller" or "monolith"; set type`)
}
