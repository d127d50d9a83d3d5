// This file decides which images are looked up, built and removed.

package project

import (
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
	// Inputs, if it is set, identifies all that the image is built from. Other inputs need a new build.
	Inputs string `json:",omitempty"`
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

// UnusedImages returns the images that the project pushed, except the newest keep tags of each name,
// those that one of the job versions uses, and those that the record pins. Without jobs, and with
// nothing to keep, the pins do not count.
func UnusedImages(r Record, namespace string, keep int, versions []*cluster.Job) (unused []string) {
	pinned, tags := map[string]bool{}, map[string]int{}
	for _, image := range r.Images {
		pinned[image.Reference] = keep > 0 || len(versions) > 0
	}
	for _, name := range slices.Backward(r.Pushed) {
		repository := name[:max(strings.LastIndexByte(name, ':'), 0)]
		tags[repository]++
		image := cluster.PushedImage{Namespace: namespace, Name: cluster.QualifyImageName(name)}
		if !pinned[name] && tags[repository] > keep && !slices.ContainsFunc(versions, image.UsedBy) {
			unused = append(unused, name)
		}
	}
	return unused
}
