// This file reads the decisions of a record back from a registered job, so that a rollback can restore them.

package project

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/text/lazy"
)

// builtRepository returns the repository of an image that a project has built, or "" for another reference.
func builtRepository(reference string) string {
	if i := strings.LastIndex(reference, ":build-"); i > 0 && !strings.ContainsAny(reference[i:], "/@") {
		return reference[:i]
	}
	return ""
}

// IsBuilt reports whether the reference names an image that the project has built.
func (r Record) IsBuilt(reference string) bool {
	_, named := r.Images[reference]
	return !named && builtRepository(reference) != ""
}

// PinName returns the key of Images under which a reference was pinned, or "". current is the reference
// that the same task has now, which decides between several tags of a built image.
func (r Record) PinName(reference, current string) string {
	var sameRepository []string
	for _, name := range slices.Sorted(maps.Keys(r.Images)) {
		switch pinned := r.Images[name].Reference; {
		case pinned == reference:
			return name
		case r.IsBuilt(reference) && builtRepository(pinned) == builtRepository(reference):
			sameRepository = append(sameRepository, name)
		}
	}
	if i := slices.IndexFunc(sameRepository, func(name string) bool { return r.Images[name].Reference == current }); i >= 0 {
		return sameRepository[i]
	}
	name, _, _ := strings.Cut(reference, "@")
	if _, pinned := r.Images[name]; pinned {
		return name
	}
	return cmp.Or(sameRepository...)
}

var (
	secretReference   = lazy.Regexp(`\$\{secret\.([\w-]+)\.([\w.-]+)\}`)
	templateReference = lazy.Regexp("nomadVar `([^`]+)` }}{{ \\(index \\. `([^`]+)`\\)")
	versionSuffix     = lazy.Regexp(`\.v([1-9]\d{0,8})$`)
)

// UsedItems returns the keys that the job reads from its own variable, sorted.
func UsedItems(job *cluster.Job) (keys []string) {
	path := VariablePath(job.ID)
	for _, t := range Tasks(job) {
		for _, text := range Texts([]any{t.Config, t.Env}) {
			for _, match := range secretReference().FindAllStringSubmatch(text, -1) {
				if slices.ContainsFunc(t.Secrets, func(s cluster.Secret) bool { return s.Name == match[1] && s.Path == path }) {
					keys = append(keys, match[2])
				}
			}
		}
		for _, template := range t.Templates {
			for _, match := range templateReference().FindAllStringSubmatch(template.EmbeddedTmpl, -1) {
				if match[1] == path {
					keys = append(keys, match[2])
				}
			}
		}
	}
	slices.Sort(keys)
	return slices.Compact(keys)
}

// Texts returns the strings in a value of a task's config, in no particular order.
func Texts(value any) (all []string) {
	switch v := value.(type) {
	case string:
		return []string{v}
	case []string:
		return v
	case map[string]string:
		return slices.Collect(maps.Values(v))
	case map[string]any:
		return Texts(slices.Collect(maps.Values(v)))
	case []map[string]any:
		for _, element := range v {
			all = append(all, Texts(element)...)
		}
	case []any:
		for _, element := range v {
			all = append(all, Texts(element)...)
		}
	}
	return all
}

// LiveItemPrefix starts the key of an Item that is Live.
const LiveItemPrefix = "file_"

// secretVersion returns the entry of SecretVersions with which the job was made, if a key shows it.
// stored is the job's variable.
func secretVersion(job *cluster.Job, stored map[string]string) (version int, known bool) {
	own := strings.Fields(stored[ownItemsKey])
	for _, key := range UsedItems(job) {
		if !slices.Contains(own, key) || job.Meta[cluster.MetaKubeObject] != "" && strings.HasPrefix(key, LiveItemPrefix) {
			continue
		}
		match := versionSuffix().FindStringSubmatch(key)
		if match == nil {
			return 0, true
		}
		version, _ = strconv.Atoi(match[1])
		known = true
	}
	return version, known
}

// NextSecretVersion gives the job's secret values keys that no version of the job has had.
func (r *Record) NextSecretVersion(id string) {
	r.SecretVersions[id] = max(r.SecretVersions[id], r.HighestSecretVersions[id]) + 1
	delete(r.HighestSecretVersions, id)
}

// RestoreJob sets the job's entries, other than its images, to those from which an earlier version was
// made. current is the registered version, and stored is the job's variable.
func (r *Record) RestoreJob(target, current *cluster.Job, stored map[string]string) {
	id := target.ID
	if r.Revisions[id], _ = strconv.Atoi(target.Meta[MetaRevision]); r.Revisions[id] == 0 {
		delete(r.Revisions, id)
	}
	if version, known := secretVersion(target, stored); known && version != r.SecretVersions[id] {
		r.HighestSecretVersions[id] = max(r.HighestSecretVersions[id], r.SecretVersions[id])
		r.SecretVersions[id] = version
	}
	if backsOff(target) != backsOff(current) {
		r.SetLevel3(id, backsOff(target))
	}
	currentLevel, _ := current.FeatureLevel()
	if level, _ := target.FeatureLevel(); level < min(currentLevel, r.FeatureLevels[id]) {
		r.FeatureLevels[id] = max(level, 1)
	}
	if AutoReverts(target) != AutoReverts(current) {
		r.SetNoAutoRevert(id, !AutoReverts(target) && WritesData(target))
	}
}

func backsOff(job *cluster.Job) bool {
	return slices.ContainsFunc(job.TaskGroups, func(g cluster.TaskGroup) bool {
		return slices.ContainsFunc(g.Tasks, func(t cluster.Task) bool { return t.RestartPolicy.MaxDelay > 0 })
	})
}

// SetNoAutoRevert adds the job to NoAutoRevert, or removes it.
func (r *Record) SetNoAutoRevert(id string, listed bool) {
	if !listed {
		r.NoAutoRevert = without(r.NoAutoRevert, id)
	} else if !slices.Contains(r.NoAutoRevert, id) {
		r.NoAutoRevert = append(r.NoAutoRevert, id)
	}
}

// HasStopped reports whether a deployment or a rollback has created this version of a job by stopping it.
// Any other stopped job was stopped by a person.
func (r Record) HasStopped(job *cluster.Job) bool {
	return job.Stop && r.Stops[job.ID] == (JobVersion{job.Version, job.CreateIndex})
}

// NoteStop records that the registered job is about to be stopped; see HasStopped.
func (r *Record) NoteStop(job *cluster.Job) {
	if !job.Stop {
		r.Stops[job.ID] = JobVersion{job.Version + 1, job.CreateIndex}
	}
}
