// This file decides which images are looked up, built and removed.

package project

import (
	"maps"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// ImageSource says where an image comes from.
type ImageSource struct {
	Name    string // a key of Record.Images
	Service string // the one that builds it, or else one that uses it

	CanPull     bool `json:",omitempty"` // the files give Name, so a registry or the cluster may have it
	CanBuild    bool `json:",omitempty"`
	AlwaysPull  bool `json:",omitempty"`
	AlwaysBuild bool `json:",omitempty"`
	HostNetwork bool `json:",omitempty"` // its build uses the host's network
	// Inputs, if it is set, identifies all that the image is built from. Other inputs need a new build.
	Inputs string `json:",omitempty"`
	// Auth has the task's own credentials, or is nil.
	Auth *RegistryAuth `json:"-"`
}

// NeedsBuild reports whether the image must be built without looking it up first.
func (s ImageSource) NeedsBuild(r Record, request Request) bool {
	old, known := r.Images[s.Name]
	pulled := old.Reference == s.Name || strings.Contains(old.Reference, "@")
	missing := (known || !s.CanPull) && !pulled && !slices.Contains(r.Pushed, old.Reference)
	outdated := s.Inputs != "" && s.Inputs != r.BuildInputs[old.Reference]
	return s.CanBuild && (request.Rebuild || s.AlwaysBuild && !request.Unattended || missing || outdated)
}

// NeedsLookup reports whether an image that is not built must be resolved. A pushed image always is,
// because jobs use it by its tag.
func (s ImageSource) NeedsLookup(r Record, request Request) bool {
	old, known := r.Images[s.Name]
	return !known || s.CanPull && (request.Pull || s.AlwaysPull && !request.Unattended || old.Content != "")
}

// UnusedImages returns the images that the project pushed, except those that one of the job versions
// uses, those that the record pins, and the newest keep tags of each repository. The repositories without
// a used or pinned tag, such as those of removed services, count as one. Without jobs, and with nothing to
// keep, the pins do not count.
func UnusedImages(r Record, keep int, versions []*cluster.Job) (unused []string) {
	used, active, tags := usedReferences(versions), map[string]bool{}, map[string]int{}
	for _, image := range r.Images {
		if keep > 0 || len(versions) > 0 {
			used[cluster.QualifyImageName(image.Reference)] = true
		}
	}
	repositoryOf := func(name string) string { return name[:max(strings.LastIndexByte(name, ':'), 0)] }
	for name := range used {
		active[repositoryOf(name)] = true
	}
	for _, name := range slices.Backward(r.Pushed) {
		qualified := cluster.QualifyImageName(name)
		repository := repositoryOf(qualified)
		if !active[repository] {
			repository = ""
		}
		if tags[repository]++; !used[qualified] && tags[repository] > keep {
			unused = append(unused, name)
		}
	}
	return unused
}

// usedReferences returns the qualified references of the jobs' images. Stopped jobs count.
func usedReferences(jobs []*cluster.Job) map[string]bool {
	used := map[string]bool{}
	for _, job := range jobs {
		for _, image := range JobImages(job) {
			used[cluster.QualifyImageName(image.Reference)] = true
		}
	}
	return used
}

// StalePins returns the sorted keys of Record.Images that neither the files nor one of the job versions use.
func StalePins(r Record, b *Bundle, versions []*cluster.Job) []string {
	stale, used := maps.Clone(r.Images), usedReferences(versions)
	maps.DeleteFunc(stale, func(name string, pin Image) bool {
		return used[cluster.QualifyImageName(pin.Reference)] || slices.Contains(b.InactiveImages, name)
	})
	for _, source := range b.Images {
		delete(stale, source.Name)
	}
	for _, j := range b.Jobs {
		for _, source := range j.Images {
			delete(stale, source.Name)
		}
	}
	return slices.Sorted(maps.Keys(stale))
}
