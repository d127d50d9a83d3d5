// This file compares an earlier version of a job with what the cluster still stores for it.

package project

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// The prefixes of the items of a Kubernetes workload that are not from a Secret.
const (
	ConfigMapItemPrefix = "configmap_"
	LiteralItemPrefix   = "text_"
)

// itemKeys returns the keys that the job reads from its variable, by their names. A name is a key
// without the suffix of its secret version.
func itemKeys(job *cluster.Job, stored map[string]string) map[string]string {
	keys, suffix := map[string]string{}, ""
	if version, _ := secretVersion(job, stored); version > 0 {
		suffix = ".v" + strconv.Itoa(version)
	}
	for _, key := range UsedItems(job) {
		if _, exists := stored[key]; exists {
			keys[strings.TrimSuffix(key, suffix)] = key
		} else { // secretVersion does not count it
			keys[versionSuffix().ReplaceAllString(key, "")] = key
		}
	}
	return keys
}

// RevertedValues returns the sorted names of the values that change if target replaces current. stored is
// the job's variable. The Secrets of a Kubernetes workload stay current, so it has only its other
// environment variables, such as those from a ConfigMap.
func RevertedValues(target, current *cluster.Job, stored map[string]string) (names []string) {
	if target.Meta[cluster.MetaKubeObject] != "" {
		return changedLiterals(target, current)
	}
	before, after := itemKeys(current, stored), itemKeys(target, stored)
	all := maps.Clone(before)
	maps.Copy(all, after)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if before[name] == "" || after[name] == "" || stored[before[name]] != stored[after[name]] {
			names = append(names, name)
		}
	}
	return names
}

// changedLiterals returns the sorted names of the environment variables that differ between two versions
// of a job, except those that refer to its variable.
func changedLiterals(a, b *cluster.Job) (names []string) {
	literalsOf := func(job *cluster.Job) map[[2]string]string {
		all := map[[2]string]string{}
		for _, t := range Tasks(job) {
			for name, value := range t.Env {
				if !strings.Contains(value, "${secret.") {
					all[[2]string{t.Name, name}] = "=" + value // also an empty value differs from none
				}
			}
		}
		return all
	}
	before, after := literalsOf(a), literalsOf(b)
	for _, key := range slices.Concat(slices.Collect(maps.Keys(before)), slices.Collect(maps.Keys(after))) {
		if before[key] != after[key] {
			names = append(names, key[1])
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// ItemNames returns the keys of items without the suffixes of their secret versions.
func ItemNames(keys []string) (names []string) {
	for _, key := range keys {
		names = append(names, versionSuffix().ReplaceAllString(key, ""))
	}
	return names
}

// KeepingNode returns a copy of an earlier version whose constraints on a node's name or ID are those of
// the current version. A rollback moves no data, so the job must stay with it.
func KeepingNode(target, current *cluster.Job) *cluster.Job {
	next := *target
	next.TaskGroups = slices.Clone(target.TaskGroups)
	for i, g := range next.TaskGroups {
		if now := current.Group(g.Name); now != nil {
			next.TaskGroups[i].Constraints = withCurrentPins(g.Constraints, now.Constraints, WritesHostPaths(target))
		}
	}
	return &next
}

// KeepingRoutes returns an earlier version of a Kubernetes workload's job with the routes, Services and
// network policy of the current version. It returns target itself if that has them.
func KeepingRoutes(target, current *cluster.Job) *cluster.Job {
	next := *target
	next.TaskGroups = slices.Clone(target.TaskGroups)
	for i := range next.TaskGroups {
		g := &next.TaskGroups[i]
		if now := current.Group(g.Name); now != nil {
			g.Services, g.Aliases, g.NetworkPolicy = now.Services, now.Aliases, now.NetworkPolicy
		}
	}
	if cluster.Diff(target, &next, false).Type == cluster.DiffNone {
		return target
	}
	return &next
}

// withCurrentPins implements KeepingNode for one group. An earlier pin stays if only the earlier version
// needs that host. A name and an ID always come from the same version, because they could contradict.
func withCurrentPins(earlier, current []cluster.Constraint, needsHost bool) (kept []cluster.Constraint) {
	const name, id = "${node.unique.name}", "${node.unique.id}"
	find := func(in []cluster.Constraint, target string) int {
		return slices.IndexFunc(in, func(c cluster.Constraint) bool { return c.Operand == "=" && c.LTarget == target })
	}
	hadID := find(earlier, id) >= 0
	if hadID && find(current, id) < 0 {
		return earlier
	}
	for _, c := range earlier {
		if c.Operand != "=" || c.LTarget != name && c.LTarget != id {
			kept = append(kept, c)
		} else if i := find(current, c.LTarget); i >= 0 {
			kept = append(kept, current[i])
		} else if needsHost && !hadID {
			kept = append(kept, c)
		}
	}
	return kept
}

// secretKeys is like itemKeys for the values that a Kubernetes workload has from Secrets.
func secretKeys(job *cluster.Job, stored map[string]string) map[string]string {
	if job.Meta[cluster.MetaKubeObject] == "" {
		return nil
	}
	keys := itemKeys(job, stored)
	maps.DeleteFunc(keys, func(name, _ string) bool { return !isSecretItem(job, name) })
	return keys
}

func isSecretItem(job *cluster.Job, key string) bool {
	key = strings.TrimPrefix(key, LiveItemPrefix)
	return job.Meta[cluster.MetaKubeObject] != "" && !strings.HasPrefix(key, ConfigMapItemPrefix) && !strings.HasPrefix(key, LiteralItemPrefix)
}

// CurrentSecrets returns the items that give an earlier version of a Kubernetes workload the current
// values of its Secrets, as far as they differ from stored. It takes a value from secrets, which has
// them by item name and may be nil, or else from the current version.
func CurrentSecrets(target, current *cluster.Job, stored, secrets map[string]string) map[string]string {
	items, currentKeys := map[string]string{}, secretKeys(current, stored)
	for name, key := range secretKeys(target, stored) {
		value, known := secrets[name]
		if !known {
			value, known = stored[currentKeys[name]]
		}
		if old, exists := stored[key]; known && (!exists || old != value) {
			items[key] = value
		}
	}
	return items
}

// HasStaleSecrets reports whether an earlier version of a Kubernetes workload may have other values of
// its Secrets than the current ones. That is unknown for a value which the current version does not use.
func HasStaleSecrets(target, current *cluster.Job, stored map[string]string) bool {
	currentKeys := secretKeys(current, stored)
	for name, key := range secretKeys(target, stored) {
		if value, exists := stored[key]; !exists || currentKeys[name] == "" || stored[currentKeys[name]] != value {
			return true
		}
	}
	return false
}

// MissingValues returns the sorted names of the values that the job needs, and that its variable lacks.
// Without withSecrets it leaves out those of Kubernetes Secrets.
func MissingValues(job *cluster.Job, stored map[string]string, withSecrets bool) (names []string) {
	for _, key := range UsedItems(job) {
		if _, exists := stored[key]; !exists && (withSecrets || !isSecretItem(job, key)) {
			names = append(names, versionSuffix().ReplaceAllString(key, ""))
		}
	}
	return names
}

// PushedImagesOf returns the images of a job that only the cluster has, including those of its files.
func (r Record) PushedImagesOf(job *cluster.Job) []Image {
	return slices.DeleteFunc(JobImages(job), func(image Image) bool {
		return image.Content == "" && !r.IsBuilt(image.Reference) && !slices.Contains(artifactImages(job), image.Reference)
	})
}

// MissingImage returns the reference of an image that the job needs, and that is gone or was replaced;
// or "". idOf returns the ID of the pushed image with a reference, and whether there is one.
func MissingImage(needed []Image, idOf func(reference string) (string, bool)) string {
	for _, image := range needed {
		if id, exists := idOf(image.Reference); !exists || id != cmp.Or(image.Content, id) {
			return image.Reference
		}
	}
	return ""
}

// DescribeMissing returns why a version cannot run without the results of MissingValues and
// MissingImage, or "".
func DescribeMissing(values []string, image string) string {
	const maxNames = 5
	switch {
	case len(values) > maxNames:
		return fmt.Sprintf("the earlier values of %s and %d more are no longer stored", strings.Join(values[:maxNames], ", "), len(values)-maxNames)
	case len(values) > 1:
		return fmt.Sprintf("the earlier values of %s are no longer stored", strings.Join(values, ", "))
	case len(values) == 1:
		return fmt.Sprintf("the earlier value of %s is no longer stored", values[0])
	case image != "":
		return fmt.Sprintf("the earlier image %s is no longer stored", image)
	}
	return ""
}

// The reasons why a job has no earlier version to return to.
const (
	ObstacleRecreated = "it was removed and created again since, so its earlier versions are gone"
	// ObstacleVersionGone is a format for the version's number.
	ObstacleVersionGone = "its version %d is no longer stored"
	// ObstacleRenamed is a format for the IDs of a missing job and of one that a rollback would stop.
	ObstacleRenamed = "job %q no longer exists, and the rollback would stop job %q, which may have replaced it"
)
