// This file generates advice for replacing CSI volumes and plugins, which are not supported, with
// host volumes.

package cluster

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"
)

// csiVolumeAdvice returns the host volume block and the command that replace the CSI volume at a
// path.
func csiVolumeAdvice(j *Job, at Path) string {
	for _, g := range j.TaskGroups {
		for name, r := range g.Volumes {
			if r != nil && Path("").Label("group", g.Name).Label("volume", name) == at {
				return ":" + r.hostVolumeBlock(name) + r.createCommandAdvice(j, g.Count)
			}
		}
	}
	return ""
}

// hostVolumeName converts the source to a valid host volume name.
func (r *VolumeRequest) hostVolumeName() string {
	return strings.Map(func(c rune) rune {
		if c < utf8.RuneSelf && isAlphanumeric(string(c), "-_.[]") {
			return c
		}
		return '-'
	}, r.Source)
}

// hostVolumeBlock formats the request as a host volume block.
func (r *VolumeRequest) hostVolumeBlock(name string) string {
	lines := [][2]string{{"type", `"host"`}, {"source", strconv.Quote(r.hostVolumeName())}}
	if mode := r.AccessMode; slices.Contains(hostAccessModes, mode) {
		lines = append(lines, [2]string{"access_mode", strconv.Quote(mode)})
	} else if mode == "multi-node-single-writer" {
		lines = append(lines, [2]string{"access_mode", `"single-node-writer"`})
	}
	if r.ReadOnly {
		lines = append(lines, [2]string{"read_only", "true"})
	}
	if r.PerAlloc {
		lines = append(lines, [2]string{"per_alloc", "true"})
	}
	width := 0
	for _, line := range lines {
		width = max(width, len(line[0]))
	}
	text := "\n      volume " + strconv.Quote(name) + " {"
	for _, line := range lines {
		text += fmt.Sprintf("\n        %-*s = %s", width, line[0], line[1])
	}
	return text + "\n      }"
}

// createCommandAdvice returns the commands that create the volumes for count allocations.
func (r *VolumeRequest) createCommandAdvice(j *Job, count int) string {
	command := func(verb, name string) string {
		if j.Namespace != "" && j.Namespace != DefaultNamespace {
			verb += " -namespace " + j.Namespace
		}
		return "cluster volume " + verb + " -name " + name
	}
	plain := r.hostVolumeName()
	name := plain
	if strings.ContainsAny(name, "[]") { // brackets are special to a shell
		name = "'" + name + "'"
	}
	switch {
	case r.PerAlloc && count > 1:
		return fmt.Sprintf("\n  and create a volume for each allocation:\n      for i in $(seq 0 %d); do %s; done", count-1, command("create", strconv.Quote(plain+"[$i]")))
	case r.PerAlloc:
		return "\n  and create the volume:\n      " + command("create", "'"+plain+"[0]'")
	case r.AccessMode == "multi-node-multi-writer" || r.AccessMode == "multi-node-reader-only":
		return "\n  and create the volume, for data on a single node:\n      " + command("create", name) +
			"\n  or, for shared storage, mount it on each node and register the path:\n      " + command("register", name) + " -node NODE -path /mnt/" + plain
	}
	return "\n  and create the volume:\n      " + command("create", name)
}

// csiPluginAdvice explains what to use instead of the CSI plugin task at a path.
func csiPluginAdvice(j *Job, at Path) string {
	for _, g := range j.TaskGroups {
		for _, t := range g.Tasks {
			if t.CSIPluginConfig == nil || Path("").Label("group", g.Name).Label("task", t.Name) != at {
				continue
			}
			example := VolumeRequest{Source: "data"}
			return fmt.Sprintf(". In jobs that use volumes of %s, use this instead:", quote(t.CSIPluginConfig.ID)) + example.hostVolumeBlock("data") + example.createCommandAdvice(j, 1) +
				"\n  For network storage, mount it on the nodes like any file system, then register it:\n      cluster volume register -name data -node NODE -path /mnt/data"
		}
	}
	return ""
}
