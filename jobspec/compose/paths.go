// This file decides what a bind mount becomes: a volume, shipped files, or a path on one node. See also
// in_place.go.

package compose

import (
	"cmp"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/policy/containerpolicy"
)

// isRelative reports whether a source is relative to the project directory.
func isRelative(source string) bool { return !path.IsAbs(source) && !isInHome(source) }

func isInHome(source string) bool { return source == "~" || strings.HasPrefix(source, "~/") }

func isDockerSocket(source string) bool { return path.Base(source) == "docker.sock" }

// parent returns the directory that has the source, and false if there is none to go by.
func parent(source string) (string, bool) {
	return path.Dir(source), source != "/" && source != "." && source != "~" && path.Base(source) != ".."
}

// contains reports whether inner is dir or below it.
func contains(dir, inner string) bool {
	for more := true; more; inner, more = parent(inner) {
		if inner == dir {
			return true
		}
	}
	return false
}

func overlaps(a, b string) bool { return contains(a, b) || contains(b, a) }

// findWritablePaths includes the services of inactive profiles, so that activating one changes no
// other. The exception is a mount of the whole project, as linters and other tools have.
func (t *translator) findWritablePaths() {
	t.writable = map[string]bool{}
	for name, s := range t.all {
		_, enabled := t.Project.Services[name]
		for _, v := range s.Volumes {
			if v = t.asBind(v); v.Type != types.VolumeTypeBind {
				continue
			}
			t.result.BindSources = append(t.result.BindSources, path.Clean(v.Source))
			if !v.ReadOnly && (enabled || path.Clean(v.Source) != ".") {
				t.writable[path.Clean(v.Source)] = true
			}
		}
	}
	slices.Sort(t.result.BindSources)
}

// volumeRoot returns the path whose volume holds the source, or "" if none does. A recorded decision
// takes precedence. Otherwise it is the outermost writable mount, so that services that mount the
// same files share them.
func (t *translator) volumeRoot(source string) (root string) {
	for at, more := source, true; more; at, more = parent(at) {
		if t.Record.Paths[at].Storage == InVolume {
			return at
		}
		if t.writable[at] && (isRelative(at) || t.PathsAsVolumes && !containerpolicy.BelongsToHost(at)) && !t.staysInPlace(at) {
			root = at
		}
	}
	return root
}

func (t *taskBuilder) bindMount(at []string, m types.ServiceVolumeConfig) {
	source := path.Clean(m.Source)
	mustExist := m.Bind == nil || !bool(m.Bind.CreateHostPath)
	content, isStored := t.StoredMounts[source]
	switch root := t.volumeRoot(source); {
	case isStored:
		if !m.ReadOnly {
			t.warn(at, "%s is a stored file, so it is mounted read-only: add :ro to the mount", source)
		}
		t.secretFile("files", types.FileReferenceConfig{Source: uniqueSlug(source, 40)}, types.FileObjectConfig{Content: content}, m.Target)
	case len(source) > 1 && source[1] == ':' || strings.HasPrefix(source, `\\`):
		t.fail(at, "%s is a Windows path, and nodes run Linux: use a relative path or a named volume", m.Source)
	case t.staysInPlace(source) && t.canMountInPlace(m):
		t.mountInPlace(at, m, mustExist)
	case root != "" && (t.writable[source] || t.Record.Paths[source].Storage != Shipped):
		t.pathVolume(at, m, root, mustExist)
	case isRelative(source) && mustExist && t.Files.Kind(source) == Missing:
		t.fail(at, "%s does not exist: create it, or set create_host_path", source)
	case isRelative(source):
		t.readOnlyFiles(at, source, m.Target)
	default:
		t.hostPath(at, m)
	}
}

// pathVolume mounts the volume that replaces root, or the part of it that the mount names.
func (t *taskBuilder) pathVolume(at []string, m types.ServiceVolumeConfig, root string, mustExist bool) {
	source, decided := path.Clean(m.Source), t.result.Record.Paths[root]
	if decided.Storage != InVolume {
		decided = Path{Storage: InVolume, Kind: t.Files.Kind(root), Volume: t.pathVolumeName(root)}
		t.result.Record.Paths[root] = decided
	}
	if t.Paths == PathsInPlace && decided.Seeded {
		t.warn(at, "%s stays in volume %q, which has what containers have written: to use the path itself, "+
			"extract `cluster volume backup` there, run `down`, and delete the volume", root, decided.Volume)
	}
	if mustExist && !decided.Seeded && isRelative(source) && t.Files.Kind(source) == Missing {
		t.fail(at, "%s does not exist: create it, or set create_host_path", source)
	}
	subpath := ""
	switch {
	case decided.Kind == File:
		subpath = SeedFile
	case root == "." && source != root:
		subpath = source
	case source != root:
		subpath = source[len(root)+1:]
	}
	t.warnOfSeparateVolumes(at, source, root)
	t.addVolume(&Volume{Name: decided.Volume, Path: root, Replication: t.ToVolumes[root]})
	if v := t.result.Volumes[decided.Volume]; source != root && !slices.Contains(v.Subpaths, subpath) {
		v.Subpaths = append(v.Subpaths, subpath)
	}
	creates := source != root && t.Files.Kind(source) == Missing // a node creates the subpath only with write access
	t.mountVolume(decided.Volume, m, subpath, !creates && t.onlyReads(t.result.Volumes[decided.Volume], m.ReadOnly))
}

// pathVolumeName returns the name for a path's new volume. A path that was renamed keeps the usual one.
func (t *translator) pathVolumeName(root string) string {
	for text := root; ; text += "/" {
		name := t.Project.Name + "_" + uniqueSlug(text, 48)
		if !slices.ContainsFunc(slices.Collect(maps.Values(t.result.Record.Paths)), func(p Path) bool { return p.Volume == name }) {
			return name
		}
	}
}

// warnOfSeparateVolumes warns if a directory contains a path that is stored in another volume than
// root's, unless the service mounts that too.
func (t *taskBuilder) warnOfSeparateVolumes(at []string, source, root string) {
	for _, inner := range sortedKeys(t.Record.Paths) {
		if old := t.Record.Paths[inner]; old.Storage == InVolume && inner != root && !t.writable[inner] && contains(source, inner) && !t.mountsPath(inner) {
			t.fail(at, "%s is stored in volume %q, so this mount would not show its data: mount it too, or delete that volume", inner, old.Volume)
		}
	}
	for _, inner := range sortedKeys(t.writable) {
		if !contains(source, inner) || t.volumeRoot(inner) == root {
			continue
		}
		if !t.mountsPath(inner) {
			t.warn(at, "%s is stored in a separate volume, so this mount does not show what is written there: mount it too", inner)
		}
	}
}

func (t *taskBuilder) mountsPath(source string) bool {
	return slices.ContainsFunc(t.service.Volumes, func(v types.ServiceVolumeConfig) bool { return path.Clean(v.Source) == source })
}

// warnOfShippedSecrets warns if a directory has the project's .env file or the file of a secret.
func (t *taskBuilder) warnOfShippedSecrets(at []string, source string) {
	files := []string{path.Join(source, ".env")}
	for _, name := range sortedKeys(t.Project.Secrets) {
		files = append(files, t.Project.Secrets[name].File)
	}
	for _, file := range files {
		if file != "" && contains(source, path.Clean(file)) && t.Files.Kind(file) == File {
			t.warn(at, "%s is shipped with this mount, and stored unencrypted: mount a directory without it, or use secrets", file)
		}
	}
}

func (t *taskBuilder) readOnlyFiles(at []string, source, target string) {
	kind, before := t.Files.Kind(source), t.Record.Paths[source]
	switch {
	case kind == Missing && before.Kind != Missing:
		t.fail(at, "%s does not exist here, but the deployed project has it: restore it, or remove the mount", source)
	case kind == Missing:
		t.warn(at, "%s does not exist, so an empty directory is mounted: create it if the service needs it", source)
		t.bind("../alloc/empty", target, "ro")
	default:
		t.result.Record.Paths[source] = Path{Storage: Shipped, Kind: kind}
		t.warnOfSeparateVolumes(at, source, "")
		t.warnOfShippedSecrets(at, source)
		if root := t.volumeRoot(source); root != "" {
			t.warn(at, "this mount stays a copy of the local files, and does not show what services write to %s: remove :ro to share them", root)
		}
		t.ship(source, target)
	}
}

// hostPath mounts a path of the node. It ties the job to the project's node if some service writes there.
func (t *taskBuilder) hostPath(at []string, m types.ServiceVolumeConfig) {
	source := path.Clean(m.Source)
	if isDockerSocket(source) {
		t.job.DockerSocket = t.service.Name
	}
	holdsData := !m.ReadOnly || t.Record.Paths[source].Storage == OnHost && t.isInReadOnlyBind(source) // it stays on its node
	for other := range t.writable {
		holdsData = holdsData || overlaps(other, source) && !containerpolicy.HoldsNoData(other) && !containerpolicy.BelongsToHost(source)
	}
	if holdsData && !containerpolicy.HoldsNoData(source) && !t.isGlobal() {
		t.result.Record.Paths[source] = Path{Storage: OnHost}
		t.job.HostPaths = lists.AppendUnique(t.job.HostPaths, source)
	} else if !containerpolicy.BelongsToHost(source) && !t.isGlobal() && t.serviceExtension(t.service).node == "" {
		t.readPaths = append(t.readPaths, readPath{at, source})
	}
	if isInHome(source) {
		source = path.Join(t.Record.Home, source[1:])
	}
	var modes []string
	if m.ReadOnly {
		modes = append(modes, "ro")
	}
	options := cmp.Or(m.Bind, &types.ServiceVolumeBind{})
	if !bool(options.CreateHostPath) || strings.Contains(source+m.Target, ":") {
		mount := t.config.Block("mount").Put("type", "bind").Put("source", source).Put("target", m.Target).Set("readonly", m.ReadOnly)
		mount.OptionalBlock("bind_options").Set("propagation", options.Propagation)
		return
	}
	t.bind(source, m.Target, append(modes, strings.Fields(options.SELinux+" "+options.Propagation)...)...)
}

// readPath is a read-only host path that may exist on only one node.
type readPath struct {
	at     []string
	source string
}

// warnOfReadPaths requires all tasks, because any of their host paths can tie the job to a node.
func (b *jobBuilder) warnOfReadPaths() {
	if len(b.job.HostPaths) > 0 {
		return
	}
	for _, p := range b.readPaths {
		b.warn(p.at, "%s is read on whichever node runs the service: if only one node has it, add %s: { node: NAME }", p.source, extensionKey)
	}
}
