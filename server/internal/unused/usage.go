// Package unused finds the images, volumes and project records that no job or project uses. It only
// reads the state: `cluster prune` deletes through the ordinary routes, with their guards and
// permissions. The servers decide because a caller may not see all jobs.
package unused

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/kube"
	"github.com/cluster/cluster/internal/project/kube/kubedeploy"
	"github.com/cluster/cluster/server/internal/projects"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/vars"
)

// nameSet has the names that jobs and projects refer to.
type nameSet struct {
	exact    map[string]bool
	patterns map[string]*regexp.Regexp // by a name that a node interpolates
}

func newNameSet() nameSet { return nameSet{map[string]bool{}, map[string]*regexp.Regexp{}} }

func (s nameSet) add(name string) {
	if !strings.Contains(name, "${") {
		s.exact[name] = true
		return
	}
	var literals []string
	for i, piece := range strings.Split(name, "${") {
		if i > 0 {
			piece = piece[strings.LastIndexByte(piece, '}')+1:]
		}
		literals = append(literals, regexp.QuoteMeta(strings.ToValidUTF8(piece, "")))
	}
	s.patterns[name] = regexp.MustCompile(strings.Join(literals, ".*"))
}

// has also reports true if an interpolated name could become this one.
func (s nameSet) has(name string) bool {
	for _, pattern := range s.patterns {
		if pattern.MatchString(name) {
			return true
		}
	}
	return s.exact[name]
}

// usage is what the jobs and projects of one namespace use.
type usage struct {
	sn        *state.Snapshot
	namespace string

	images       nameSet         // qualified
	volumes      nameSet         // with the sources of per-allocation volumes, followed by "["
	claims       map[string]bool // the names of the stored PersistentVolumeClaims
	active       map[string]bool // the projects that have jobs, settings or claims, by engine name
	deploying    map[string]bool // the IDs of the jobs that a command in progress may register
	built        map[string]bool // the qualified names of the images that projects have pushed
	idleProjects map[string]project.Record
}

// readUsage fails if a project's variables cannot be read, because anything could then be in use.
func readUsage(sn *state.Snapshot, open vars.Open, namespace string) (*usage, error) {
	u := &usage{sn: sn, namespace: namespace, images: newNameSet(), volumes: newNameSet(), claims: map[string]bool{},
		active: map[string]bool{}, deploying: map[string]bool{}, built: map[string]bool{}, idleProjects: map[string]project.Record{}}
	for job := range sn.Jobs(namespace, "") {
		u.active[job.Meta[project.MetaProject]] = true
		for _, version := range sn.JobVersions(namespace, job.ID) {
			u.addJob(version)
		}
	}
	for n := range sn.Nodes() {
		for a := range sn.AllocsByNode(n.ID) {
			if a.Namespace() == namespace && a.Occupies() && sn.Job(namespace, a.JobID()) == nil { // its job was purged
				u.addJob(a.Job)
			}
		}
	}
	err := u.readClaims(open)
	if err == nil {
		err = u.readRecords(open)
	}
	if err != nil {
		return nil, fmt.Errorf("find what the projects of namespace %q use: %w", namespace, err)
	}
	return u, nil
}

func (u *usage) addJob(job *cluster.Job) {
	for _, image := range project.JobImages(job) {
		u.addImage(image.Reference)
	}
	for _, t := range project.Tasks(job) {
		if reference, _ := t.Config["image"].(string); reference != "" { // also that of a custom driver
			u.addImage(reference)
		}
	}
	for i := range job.TaskGroups {
		for _, v := range job.TaskGroups[i].Volumes {
			if u.volumes.add(v.Source); v.PerAlloc { // also those beyond its count
				u.volumes.add(v.Source + "[")
			}
		}
	}
}

func (u *usage) addImage(reference string) {
	if strings.Contains(reference, "${") { // the value may have the registry or the tag
		u.images.add(strings.TrimPrefix(reference, "docker://"))
	} else {
		u.images.add(cluster.QualifyImageName(reference))
	}
}

func (u *usage) readClaims(open vars.Open) error {
	readPart := func(path string) (*cluster.Variable, error) {
		v, err := vars.Get(u.sn, open, u.namespace, path)
		if v == nil && err == nil {
			err = fmt.Errorf("variable %s not found", path)
		}
		return v, err
	}
	for _, kind := range []kube.Kind{kube.Claim, kube.PersistentVolume} {
		for v, err := range vars.List(u.sn, open, u.namespace, kubedeploy.KindPrefix(kind)) {
			if err != nil {
				return err
			}
			o, err := kubedeploy.DecodeObject(kind, v, readPart)
			if err != nil {
				return fmt.Errorf("read the object in variable %s: %w", v.Path, err)
			}
			if u.active[kube.EngineName(o.Project)] = true; kind == kube.Claim {
				u.claims[o.Name] = true
			}
		}
	}
	return nil
}

func (u *usage) readRecords(open vars.Open) error {
	prefix := project.RecordPath("")
	for stored, err := range vars.Records(u.sn, u.namespace, prefix) {
		if err != nil {
			return err
		}
		name := strings.TrimPrefix(stored.Path, prefix)
		if strings.Contains(name, "/") {
			continue
		}
		items, err := open(u.sn, stored)
		if err != nil {
			return err
		}
		if text, exists := items[project.RecordItem]; exists { // otherwise it is a user's own variable
			record, err := project.DecodeRecord(text)
			if err != nil {
				return fmt.Errorf("read the record in variable %s: %w", stored.Path, err)
			}
			u.addProject(cluster.VariableText(name), record, stored.Lock != nil)
		}
	}
	return nil
}

// addProject counts all volumes of an active project, because its record does not say which ones the
// files still declare.
func (u *usage) addProject(name string, r project.Record, locked bool) {
	for _, image := range r.Pushed {
		if u.built[cluster.QualifyImageName(image)] = true; locked {
			u.addImage(image)
		}
	}
	for id := range r.FeatureLevels {
		u.deploying[id] = u.deploying[id] || locked
	}
	key := projects.Key{Namespace: u.namespace, Name: name}
	if short, isKube := kube.ProjectName(name); isKube {
		key.Name = short
	}
	if !locked && !u.active[name] && !projects.Exists(u.sn, key) {
		u.idleProjects[name] = r
		return
	}
	for _, pin := range r.Images {
		u.addImage(pin.Reference)
	}
	for _, volume := range r.Volumes {
		u.volumes.add(volume)
	}
}

func (u *usage) usesVolume(name string) bool {
	return u.volumes.has(name) || u.volumes.has(name[:strings.LastIndexByte(name, '[')+1]) || u.claims[kube.ClaimOf(name).Name]
}

// unusedImages returns those that nothing refers to, oldest first. It leaves out the base images of the
// others, which their next build needs.
func (u *usage) unusedImages() (unused []*cluster.PushedImage) {
	var used []*cluster.PushedImage
	for image := range u.sn.Images(u.namespace) {
		if u.images.has(image.Name) {
			used = append(used, image)
		} else {
			unused = append(unused, image)
		}
	}
	unused = slices.DeleteFunc(unused, func(base *cluster.PushedImage) bool {
		return !u.built[base.Name] && slices.ContainsFunc(used, func(image *cluster.PushedImage) bool { return isBuiltOn(image, base) })
	})
	lists.SortStable(unused, func(a, b *cluster.PushedImage) int { return cmp.Compare(a.PushTime, b.PushTime) })
	return unused
}

// isBuiltOn reports whether an image starts with the layers of another repository's image.
func isBuiltOn(image, base *cluster.PushedImage) bool {
	n := len(base.Parts)
	return n > 1 && n <= len(image.Parts) && slices.Equal(image.Parts[1:n], base.Parts[1:]) &&
		image.ID != base.ID && image.Repository() != base.Repository()
}
