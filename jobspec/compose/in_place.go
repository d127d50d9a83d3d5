// This file keeps the sources of bind mounts in place, as volumes that are directories of a node.

package compose

import (
	"cmp"
	"path"
	"slices"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/policy/containerpolicy"
	"github.com/cluster/cluster/internal/project"
)

// The values of Input.Paths.
const (
	PathsInPlace = "in-place"
	PathsCopied  = "copy"
)

// LocalNode is the node that has a project's files.
type LocalNode struct {
	ID cluster.ID
	// RealPath returns the absolute path of a source, without symlinks.
	RealPath func(source string) string
}

// choosePathStorage applies Input.Paths and Input.ToVolumes to the record.
func (t *translator) choosePathStorage() {
	record := &t.result.Record
	if choice := cmp.Or(t.Paths, t.readExtension(nil, t.Project.Extensions).paths); choice != "" && !t.Offline {
		record.InPlace = choice == PathsInPlace
	}
	for _, source := range sortedKeys(t.ToVolumes) {
		switch decided := record.Paths[source]; {
		case decided.Storage == InVolume:
		case decided.Storage != project.InPlace:
			t.fail(nil, "%s is not a path of the project that is in place: name the source of a mount", project.DisplayPath(source))
		case t.Local == nil || t.locate(source) != t.recordedLocation(decided):
			t.fail(nil, "%s can be copied only from where it is in place: run this command on that node, for %s",
				project.DisplayPath(source), t.recordedLocation(decided).Path)
		default:
			for inner, p := range record.Paths {
				if p.Storage == project.InPlace && contains(source, inner) {
					delete(record.Paths, inner)
				}
			}
			record.Paths[source] = Path{Storage: InVolume, Kind: decided.Kind, Volume: t.pathVolumeName(source), WasInPlace: true,
				CopiedFrom: t.locate(source).Path}
		}
	}
	t.Record = record.Clone()
}

// staysInPlace follows the decision for the source or the nearest directory above it, if there is one.
func (t *translator) staysInPlace(source string) bool {
	for at, more := source, true; more; at, more = parent(at) {
		if storage := t.Record.Paths[at].Storage; storage == InVolume || storage == project.InPlace {
			return storage == project.InPlace
		}
	}
	return t.Record.InPlace && !isSystemPath(source)
}

// isSystemPath reports whether a path must not be registered as a volume, which all jobs in the namespace
// could write to.
func isSystemPath(source string) bool {
	return containerpolicy.BelongsToHost(source) || source == "/var" || source == "/var/lib" ||
		slices.ContainsFunc([]string{"/bin", "/sbin", "/lib64"}, func(dir string) bool { return contains(dir, source) })
}

// canMountInPlace excludes the mounts that need the bind mount of a host path, or must work on every node.
func (t *taskBuilder) canMountInPlace(m types.ServiceVolumeConfig) bool {
	source := path.Clean(m.Source)
	if isRelative(source) {
		return !t.isGlobal() || !m.ReadOnly
	}
	return !t.isGlobal() && !isSystemPath(source) && (m.Bind == nil || m.Bind.Propagation == "")
}

// locate requires Input.Local.
func (t *translator) locate(source string) project.NodeDirectory {
	return project.NodeDirectory{Node: t.Local.ID, Path: t.Local.RealPath(source)}
}

func (t *translator) recordedLocation(p Path) project.NodeDirectory {
	dir := t.result.Record.Directories[p.Volume]
	return project.NodeDirectory{Node: dir.Node, Path: path.Join(dir.Path, p.Name)}
}

func (t *taskBuilder) mountInPlace(at []string, m types.ServiceVolumeConfig, mustExist bool) {
	source := path.Clean(m.Source)
	decided, name := t.result.Record.Paths[source], project.DisplayPath(source)
	known, recorded := decided.Storage == project.InPlace, t.recordedLocation(decided)
	switch {
	case !known && t.Local == nil:
		t.fail(at, "%s can stay in place only if `up` runs on a node, and connects to its agent with an operator's token: do that, or pass --paths %s", name, PathsCopied)
		return
	case !known && isSystemPath(t.locate(source).Path) && !contains(t.locate(".").Path, t.locate(source).Path):
		t.fail(at, "%s leads to the system path %s, which cannot stay in place: mount that path itself", name, t.locate(source).Path)
		return
	case !known && mustExist && t.Files.Kind(source) == Missing:
		t.fail(at, "%s does not exist: create it, or set create_host_path", name)
	case !known:
		decided = t.registerPath(source)
	case t.Local == nil || t.locate(source) == recorded:
	case recorded.Node == t.Local.ID && t.Files.Kind(recorded.Path) == Missing && t.Files.Kind(source) != Missing: // it was moved
		decided = t.registerPath(source)
	default:
		t.warn(at, "%s is not used: the service keeps %s, on the node where it was first deployed", t.locate(source).Path, recorded.Path)
	}
	t.warnOfSeparateVolumes(at, source, "")
	t.addVolume(&Volume{Name: decided.Volume, Directory: new(t.result.Record.Directories[decided.Volume])})
	mount := t.mountVolume(decided.Volume, m, decided.Name, m.ReadOnly)
	if m.Bind != nil && slices.Contains([]string{"z", "Z"}, m.Bind.SELinux) {
		mount.Put("selinux_label", m.Bind.SELinux)
	}
}

// registerPath records the volume for a source. That of a file is its directory.
func (t *translator) registerPath(source string) Path {
	dir, p := t.locate(source), Path{Storage: project.InPlace, Kind: cmp.Or(t.Files.Kind(source), Directory)}
	if p.Kind == File {
		dir.Path, p.Name = path.Dir(dir.Path), path.Base(dir.Path)
	}
	p.Volume = t.Project.Name + "_" + uniqueSlug(dir.Path+"/.", 48) // differs from the name of a copy
	t.result.Record.Paths[source], t.result.Record.Directories[p.Volume] = p, dir
	return p
}
