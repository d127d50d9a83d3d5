// This file translates a service's volumes, volumes_from and tmpfs into mounts.

package compose

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/text/hclblock"
)

// groupVolume is a volume block.
type groupVolume struct{ perReplica, readOnly bool }

// serviceMount is an entry of volumes, and the service that declares it.
type serviceMount struct {
	types.ServiceVolumeConfig
	declaredBy string
}

// serviceMounts returns the service's volumes, including those that volumes_from adds.
func (t *translator) serviceMounts(s types.ServiceConfig, visited map[string]bool) (all []serviceMount) {
	visited[s.Name] = true
	for _, v := range s.Volumes {
		all = append(all, serviceMount{v, s.Name})
	}
	for _, from := range s.VolumesFrom {
		name, mode, _ := strings.Cut(from, ":")
		other, exists := t.all[name]
		if !exists {
			t.fail(serviceKey(s.Name, "volumes_from", from), "only services of the project are supported: mount an external volume instead")
		}
		if !exists || visited[name] {
			continue
		}
		for _, m := range t.serviceMounts(other, visited) {
			if m.Type != types.VolumeTypeTmpfs && !slices.ContainsFunc(all, func(own serviceMount) bool { return own.Target == m.Target }) {
				m.ReadOnly = m.ReadOnly || mode == "ro"
				all = append(all, m)
			}
		}
	}
	return all
}

func (t *taskBuilder) mounts() {
	targets := map[string]bool{} // true for a mount that also keeps what is below it
	for _, m := range t.serviceMounts(t.service, map[string]bool{}) {
		m.ServiceVolumeConfig = t.asBind(m.ServiceVolumeConfig)
		at := serviceKey(m.declaredBy, "volumes", m.Target)
		targets[path.Clean(m.Target)] = !m.ReadOnly && m.Type != types.VolumeTypeTmpfs
		switch {
		case !path.IsAbs(m.Target):
			t.fail(at, "the path in the container, %q, must be absolute", m.Target)
		case m.Type == types.VolumeTypeBind:
			t.bindMount(at, m.ServiceVolumeConfig)
		case m.Type == types.VolumeTypeVolume && m.Source == "" && t.oneOff != nil && m.declaredBy == t.service.Name:
			t.oneOffVolume(m)
		case m.Type == types.VolumeTypeVolume && m.Source == "":
			t.anonymousVolume(m)
		case m.Type == types.VolumeTypeVolume:
			t.namedVolume(m.ServiceVolumeConfig)
		case m.Type == types.VolumeTypeTmpfs:
			options := cmp.Or(m.Tmpfs, &types.ServiceVolumeTmpfs{})
			tmpfs := t.tmpfs(m.Target, m.ReadOnly).Set("size", int64(options.Size))
			if options.Mode != 0 {
				tmpfs.Put("mode", fmt.Sprintf("%04o", options.Mode))
			}
		default:
			t.fail(at, "mounts of type %s are not supported: use a volume or a bind mount", m.Type)
		}
	}
	for _, text := range t.service.Tmpfs {
		targets[t.shortTmpfs(text)] = false
	}
	if t.oneOff == nil && !t.isScheduled() { // as with `docker run --rm`, each run starts without earlier data there
		t.imageVolumes(targets)
	}
}

// tmpfs adds a tmpfs mount, and returns the block for its options.
func (t *taskBuilder) tmpfs(target string, readOnly bool) *hclblock.Block {
	return t.config.Block("mount").Put("type", "tmpfs").Put("target", target).Set("readonly", readOnly).OptionalBlock("tmpfs_options")
}

// shortTmpfs translates an entry such as /run:size=64m,exec, and returns its target.
func (t *taskBuilder) shortTmpfs(text string) string {
	target, list, _ := strings.Cut(text, ":")
	options := map[string]string{}
	for option := range strings.SplitSeq(list, ",") {
		name, value, _ := strings.Cut(option, "=")
		options[name] = value
	}
	_, readOnly := options["ro"]
	tmpfs := t.tmpfs(target, readOnly)
	for _, name := range sortedKeys(options) {
		var size types.UnitBytes
		id, notID := strconv.ParseUint(options[name], 10, 31)
		switch {
		case slices.Contains([]string{"", "ro", "rw", "noexec", "nosuid", "nodev", "noatime"}, name):
		case name == "exec":
			tmpfs.Put("exec", true)
		case name == "mode":
			tmpfs.Put("mode", options[name])
		case name == "size" && size.DecodeMapstructure(options[name]) == nil:
			tmpfs.Put("size", int64(size))
		case (name == "uid" || name == "gid") && notID != nil:
			t.fail(t.key("tmpfs", text), "%s %q is not a number: use the numeric ID", name, options[name])
		case name == "uid" || name == "gid":
			tmpfs.Set(name, id)
		default:
			t.warn(t.key("tmpfs", text), "option %s has no effect: only size, mode, uid, gid, exec and ro apply", name)
		}
	}
	return path.Clean(target)
}

func (t *taskBuilder) namedVolume(m types.ServiceVolumeConfig) {
	v, options := t.Project.Volumes[m.Source], cmp.Or(m.Volume, &types.ServiceVolumeVolume{})
	switch t.kindOf(v) {
	case engineVolume:
		t.driverVolume(m, v)
	case tmpfsVolume:
		t.tmpfsVolume(m, v)
	default:
		volume := t.volumeExtension(m.Source)
		volume.Name, volume.External, volume.Share = cmp.Or(v.Name, m.Source), bool(v.External), t.share(m.Source)
		t.addVolume(volume)
		readOnly, fills := t.onlyReads(volume, m.ReadOnly), !options.NoCopy && options.Subpath == ""
		t.unfilled[volume.Name] = t.unfilled[volume.Name] || fills && readOnly
		t.mountVolume(volume.Name, m, options.Subpath, readOnly).Set("populate", fills && !readOnly)
	}
}

// anonymousVolume gives each replica a volume. A service that mounts it with volumes_from gets the
// first replica's.
func (t *taskBuilder) anonymousVolume(m serviceMount) {
	name := t.Project.Name + "_" + uniqueSlug(m.declaredBy+m.Target, 48)
	own := t.networkOwner(t.all[m.declaredBy]).Name == t.owner.Name
	replicas := 1
	if own {
		replicas = t.count
	} else {
		name += "[0]"
	}
	for i := range min(replicas, maxReplicaVolumes) {
		if own {
			t.addVolume(&Volume{Name: fmt.Sprintf("%s[%d]", name, i)})
		} else {
			t.addVolume(&Volume{Name: name})
		}
	}
	if replicas > maxReplicaVolumes {
		t.fail(t.key("volumes", m.Target), "a service with an anonymous volume can have at most %d replicas: remove the volume", maxReplicaVolumes)
	}
	readOnly := !own && t.onlyReads(&Volume{Name: name}, m.ReadOnly)
	t.mountVolume(name, m.ServiceVolumeConfig, "", readOnly).Set("populate", !readOnly && (m.Volume == nil || !m.Volume.NoCopy))
	t.groupVolumes[name] = groupVolume{perReplica: own, readOnly: t.groupVolumes[name].readOnly}
}

const maxReplicaVolumes = 100

func (t *taskBuilder) addVolume(v *Volume) {
	if t.result.Volumes[v.Name] == nil {
		t.result.Volumes[v.Name] = v
	}
	t.job.Volumes = lists.AppendUnique(t.job.Volumes, v.Name)
}

// mountVolume adds a volume_mount block. The group requests write access unless all are readOnly.
func (t *taskBuilder) mountVolume(name string, m types.ServiceVolumeConfig, subpath string, readOnly bool) *hclblock.Block {
	t.mountsVolume = true
	before, mounted := t.groupVolumes[name]
	t.groupVolumes[name] = groupVolume{readOnly: readOnly && (before.readOnly || !mounted)}
	return t.task.Block("volume_mount").Put("volume", name).Set("subpath", subpath).Put("destination", m.Target).Set("read_only", m.ReadOnly || readOnly)
}

// volumes adds the volume blocks. Any number of allocations may write to a volume, as with Docker.
func (b *jobBuilder) volumes(group *hclblock.Block) {
	for _, name := range sortedKeys(b.groupVolumes) {
		v := b.groupVolumes[name]
		group.Block("volume", name).Put("type", "host").Put("source", name).Set("per_alloc", v.perReplica).Set("read_only", v.readOnly)
	}
}

// writesData reports whether the job has write access to a volume, or has host paths with data.
func (b *jobBuilder) writesData() bool {
	return len(b.job.HostPaths) > 0 || slices.ContainsFunc(b.job.Volumes, func(name string) bool { return !b.groupVolumes[name].readOnly })
}

// bind adds an entry to the volumes option, or a mount block if the paths do not fit its syntax.
func (t *taskBuilder) bind(source, target string, modes ...string) {
	if strings.Contains(source+target, ":") {
		t.config.Block("mount").Put("type", "bind").Put("source", source).Put("target", target).Set("readonly", slices.Contains(modes, "ro"))
		return
	}
	t.binds = append(t.binds, strings.TrimSuffix(source+":"+target+":"+strings.Join(modes, ","), ":"))
}

// filesDir is where a task has the shipped files.
const filesDir = "local/files"

// ship mounts a copy of a local file or directory read-only.
func (t *taskBuilder) ship(source, target string) {
	file := ShippedFile{Path: source, Name: uniqueSlug(source, 48)}
	t.job.Files = lists.AppendUnique(t.job.Files, file)
	t.shipsTo = append(t.shipsTo, t.task)
	t.bind(filesDir+"/"+file.Name, target, "ro")
}

// shipFiles names the image of the shipped files after their content, so that a change restarts the
// service, and adds it to the tasks that need it.
func (b *jobBuilder) shipFiles() {
	if len(b.job.Files) == 0 {
		return
	}
	hash, err := b.Files.Hash(b.job.Files)
	if err != nil {
		b.fail(serviceKey(b.owner.Name, "volumes"), "ship the read-only files: %w", err)
	}
	b.job.FilesImage = "compose-files/" + dnsLabel(JobID(b.Project.Name, b.owner.Name)) + ":" + hash[:min(len(hash), 16)]
	for _, task := range slices.Compact(b.shipsTo) {
		task.Block("artifact").Put("source", "image://"+b.job.FilesImage).Put("destination", filesDir)
	}
}
