// This file translates what a service gets only if the whole cluster supports it: the volumes of its
// image, the name of its container, and the backoff of its restarts.

package compose

import (
	"path"
	"slices"

	"github.com/cluster/cluster/cluster"
)

// optionalLevel is the feature level of anonymous_volumes and container_name.
const optionalLevel = 2

// hasOptionalSettings reports whether the job gets the settings that it has a use for.
func (b *jobBuilder) hasOptionalSettings() bool {
	b.job.OptionalLevel = optionalLevel
	return b.Record.FeatureLevels[b.job.ID] >= optionalLevel
}

// hasBackoff reports whether the job gets the restart backoff that it has a use for.
func (b *jobBuilder) hasBackoff() bool {
	b.job.UsesLevel3 = true
	return slices.Contains(b.Record.Level3, b.job.ID)
}

// imageVolumes keeps the image's VOLUME paths that no mount takes care of. mounts has the targets, and
// whether each is persistent and writable.
func (t *taskBuilder) imageVolumes(mounts map[string]bool) {
	var kept []string
	for _, target := range t.Record.Images[ImageName(t.Project.Name, t.service)].Volumes {
		switch target = path.Join("/", target); {
		case slices.Contains(kept, target), isMounted(target, mounts):
		case t.hookOwners[t.service.Name] != "":
			t.warn(t.key(), "what the hook writes to the image's VOLUME %s does not reach the service: if it should, add %[1]s to the service's volumes", target)
		case !cluster.CanBeAnonymousVolume(target), len(kept) == cluster.MaxAnonymousVolumes:
			t.warn(t.key("image"), "the image stores data in %s, which is lost when the container restarts: to keep it, add %[1]s to volumes", target)
		default:
			kept = append(kept, target)
		}
	}
	if t.job.ImageVolumes = append(t.job.ImageVolumes, kept...); len(kept) > 0 && t.hasOptionalSettings() {
		t.task.Put("anonymous_volumes", slices.Sorted(slices.Values(kept)))
	}
}

// isMounted reports whether a path has a mount of its own, or is in one that keeps its data.
func isMounted(target string, mounts map[string]bool) bool {
	for at, more := target, true; more; at, more = parent(at) {
		if keeps, mounted := mounts[at]; mounted {
			return keeps || at == target
		}
	}
	return false
}

func (t *taskBuilder) nameContainer() {
	const minLength = 2 // Docker Engine's
	name := t.service.ContainerName
	if len(name) < minLength || t.oneOff != nil {
		return
	}
	if t.job.ContainerNames = append(t.job.ContainerNames, name); t.hasOptionalSettings() {
		if slices.Contains(t.Record.Copy.ContainerNames, name) {
			name = JobID(t.Project.Name, name)
		}
		t.config.Put("container_name", name)
	}
}
