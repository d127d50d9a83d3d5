// This file lists the images for which a check cannot rule out an update.

package projects

import (
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/projects/imageupdate"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/vars"
)

// uncheckedImages leaves out the images that a user has pushed, which have no registry, and checks that
// have failed as a whole, which are in Project.Updates.
func uncheckedImages(sn *state.Snapshot, open vars.Open, jobs []*cluster.Job, images []*deployedImage,
	found map[*deployedImage]api.ImageCheck) (all []api.UncheckedImage) {
	add := func(u api.UncheckedImage) {
		if i := slices.IndexFunc(all, func(o api.UncheckedImage) bool { return o.Image == u.Image && o.Reason == u.Reason }); i >= 0 {
			all[i].Services = sortedSet(slices.Concat(all[i].Services, u.Services))
		} else if u.Reason != "" {
			all = append(all, u)
		}
	}
	for _, image := range images {
		if result := found[image]; result.Error == "" {
			add(api.UncheckedImage{Image: image.Image, Services: image.Services, Reason: uncheckedReason(image, result), Failed: result.TagsError != ""})
		}
	}
	for _, job := range jobs {
		for _, reference := range imagesOf(job) {
			name, _, _ := imageupdate.SplitReference(reference)
			u := api.UncheckedImage{Image: name, Services: []string{serviceName(job)}}
			switch pushed, _ := sn.Image(job.Namespace, cluster.QualifyImageName(name)); {
			case pushed != nil && isBuilt(sn, open, job, name):
				u.Reason = "the project builds it, and its base images are not checked: rebuild it with the pull and build options"
			case pushed != nil:
			case job.Stop:
				u.Reason = "the service is stopped"
			case strings.Contains(reference, "${"):
				u.Reason = "its name has a variable that only the node resolves"
			case !slices.ContainsFunc(images, func(i *deployedImage) bool { return i.Image == name && slices.Contains(i.Services, u.Services[0]) }):
				u.Reason = "the files name a digest and no tag: add the tag, as in NAME:TAG@DIGEST"
			}
			add(u)
		}
	}
	lists.SortStable(all, func(a, b api.UncheckedImage) int { return strings.Compare(a.Image, b.Image) })
	return all
}

// isBuilt reports whether a job's project has pushed an image.
func isBuilt(sn *state.Snapshot, open vars.Open, job *cluster.Job, name string) bool {
	v, err := vars.Get(sn, open, job.Namespace, project.RecordPath(job.Meta[cluster.MetaComposeProject]))
	if err != nil || v == nil {
		return false
	}
	record, _ := project.DecodeRecord(v.Items[recordItem]) // an unreadable one lists nothing
	return slices.Contains(record.Pushed, name)
}

// uncheckedReason returns "" if the check has covered both new digests and newer tags.
func uncheckedReason(image *deployedImage, result api.ImageCheck) string {
	const notPinned = "new digests are not checked, because the files name the digest, or the cluster has not pinned it"
	var reasons []string
	if result.TagsError != "" {
		reasons = append(reasons, "newer tags may be missing: "+cleanText(result.TagsError))
	} else if !imageupdate.IsVersion(image.tag) && (image.Digest == "" || !imageupdate.IsChannel(image.tag)) {
		reasons = append(reasons, "its tag is not a version, so it cannot be compared with other tags")
	}
	if image.Digest == "" {
		reasons = append(reasons, notPinned)
	}
	return strings.Join(reasons, "; ")
}
