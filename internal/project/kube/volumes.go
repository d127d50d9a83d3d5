// This file translates a pod's volumes and their mounts.

package kube

import (
	"cmp"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/text/hclblock"
	"github.com/cluster/cluster/internal/text/lazy"
)

type volumeType uint8

const (
	fileVolume volumeType = iota
	scratchVolume
	persistentVolume
	hostVolume
	deviceVolume
)

// podVolume is a volume of a pod, or a claim template.
type podVolume struct {
	name     string
	typ      volumeType
	readOnly bool
	mounted  bool
	written  bool // a mount is writable
	chowned  bool // a container that mounts it seems to set its owner or mode

	files []file

	memory bool // of a scratch volume, like the next
	sizeMB int

	claim      *claim // of a persistent or host volume
	perReplica bool
}

func (b *jobBuilder) readVolumes() {
	for _, f := range b.pod.get("volumes").list() {
		v := &podVolume{name: f.get("name").required()}
		if !dnsLabelShape().MatchString(v.name) || b.volumes[v.name] != nil {
			f.get("name").fail("a volume needs a unique name of lowercase letters, digits and dashes")
		}
		b.volumes[v.name] = v
		b.readVolume(f, v)
	}
	if b.object.Kind != StatefulSet {
		return
	}
	for _, f := range b.spec.get("volumeClaimTemplates").list() {
		f.ignore("apiVersion", "kind", "status", "metadata")
		name := f.get("metadata", "name").required()
		c := b.readClaimSpec(f, name+"-"+b.object.Name)
		b.volumes[name] = &podVolume{name: name, typ: persistentVolume, claim: c, perReplica: true}
	}
}

func (b *jobBuilder) readVolume(f field, v *podVolume) {
	var isFiles bool
	if v.files, isFiles = b.readFiles(f, defaultFileMode); isFiles {
		return
	}
	switch claimed, host, nfs := f.get("persistentVolumeClaim"), f.get("hostPath"), f.get("nfs"); {
	case f.get("projected").exists():
		v.files = b.readProjection(v.name, f.get("projected"))
	case claimed.exists():
		v.typ, v.readOnly, v.claim = persistentVolume, claimed.get("readOnly").bool(), b.findClaim(claimed.get("claimName"))
		if v.readOnly = v.readOnly || v.claim.readOnly; v.claim.hostPath != "" {
			v.typ = hostVolume
		}
	case host.exists():
		v.typ, v.claim = hostVolume, readHostPath(host)
		if kind := host.get("type").str(); kind == "CharDevice" || kind == "BlockDevice" || isDevicePath(v.claim.hostPath) {
			v.typ = deviceVolume
		}
	case nfs.exists():
		v.typ, v.readOnly = persistentVolume, nfs.get("readOnly").bool()
		v.claim = &claim{share: readShare(nfs, nfs.get("server").required(), nfs.get("path").required(), nil), multiNode: true}
		v.claim.name = "nfs-" + shortHash(nfs.node.Str("server")+":"+nfs.node.Str("path"))
	case f.get("ephemeral").exists():
		v.typ = scratchVolume
		f.ignore("ephemeral")
	case f.get("emptyDir").exists() || !slices.ContainsFunc(f.entries(), func(e field) bool { return e.key() != "name" && e.exists() }):
		dir := f.get("emptyDir")
		v.typ, v.memory, v.sizeMB = scratchVolume, strings.HasPrefix(dir.get("medium").str(), "Memory"), dir.get("sizeLimit").megabytes()
	default:
		f.ignore()
		name := b.object.Name + "-" + v.name
		v.typ, v.claim = persistentVolume, &claim{name: name, external: true}
		b.requireVolume(f, name, "this type of volume is not supported, so a cluster volume takes its place")
	}
}

func readHostPath(f field) *claim {
	dir, kind := f.get("path").required(), f.get("type")
	if dir != "" && (!path.IsAbs(dir) || strings.Contains(dir, "${")) {
		f.get("path").fail("expected an absolute path")
	}
	if kind.str() == "FileOrCreate" {
		kind.warn("a missing file is not created: create it on the node")
	}
	return &claim{hostPath: path.Clean(dir), creates: kind.str() == "" || kind.str() == "DirectoryOrCreate"}
}

// isDevicePath reports whether a path is a device, or a directory of devices such as /dev/dri.
func isDevicePath(name string) bool {
	rest, inDev := strings.CutPrefix(name, "/dev/")
	first, _, _ := strings.Cut(rest, "/")
	return inDev && !slices.Contains([]string{"shm", "log", "hugepages", "mqueue"}, first) && !strings.HasPrefix(rest, "disk")
}

var setsOwner = lazy.Regexp(`\bch(own|mod)\b`)

func (t *taskBuilder) mounts() {
	if f := t.container.get("volumeDevices"); f.isSet() {
		f.ignore()
		f.fail("block volumes are not supported: use volumeMounts")
	}
	var binds []string
	for _, m := range t.container.get("volumeMounts").list() {
		v, target := t.volumes[m.get("name").required()], path.Join("/", m.get("mountPath").required())
		m.get("mountPropagation").noEffect("mounts do not propagate between the host and the container", "None")
		m.get("recursiveReadOnly").noEffect("mounts below the volume keep their own mode", "Disabled", "IfPossible")
		subpath, readOnly := m.relativePath(m.get("subPath").str()), m.get("readOnly").bool()
		expression := m.get("subPathExpr")
		if v == nil {
			m.get("name").fail("the pod has no such volume: add it to volumes")
			continue
		}
		if expression.isSet() && v.typ != scratchVolume && v.typ != persistentVolume {
			expression.fail("only an emptyDir or a claim on a cluster volume supports it: use subPath")
		}
		readOnly = readOnly || v.readOnly
		v.mounted, v.written = true, v.written || !readOnly
		v.chowned = v.chowned || setsOwner().Match(t.container.node.Get("command").JSON()) || setsOwner().Match(t.container.node.Get("args").JSON())
		switch v.typ {
		case fileVolume:
			t.mountFiles(m, v, subpath, target)
		case hostVolume:
			source := path.Join(v.claim.hostPath, subpath)
			if !v.claim.creates && subpath != "." && !readOnly { // creating it would hide that a disk is not mounted
				m.get("subPath").warn("it is not created in a host path that must exist: run `mkdir -p %s` on the node", cluster.ShellWord(source))
			}
			if v.claim.creates && !strings.ContainsAny(source+target, ":$") { // only this form creates a source
				binds = append(binds, source+":"+target+map[bool]string{true: ":ro"}[readOnly])
			} else {
				t.bind(hclblock.Quote(source), target, readOnly)
			}
		case deviceVolume:
			device := t.config.Block("devices").Put("host_path", path.Join(v.claim.hostPath, subpath)).Put("container_path", target)
			if readOnly {
				device.Put("cgroup_permissions", "r")
			}
		default:
			mount := t.task.Block("volume_mount").Put("volume", v.name).Put("destination", t.expression(literal(target))).Set("read_only", readOnly)
			if expression.isSet() {
				mount.Put("subpath", t.expression(t.expand(expression, expression.str())))
			} else if subpath != "." {
				mount.Put("subpath", subpath)
			}
		}
	}
	t.config.Set("volumes", binds)
}

func (t *taskBuilder) bind(source hclblock.Expression, target string, readOnly bool) {
	t.config.Block("mount").Put("type", "bind").Put("source", source).Put("target", t.expression(literal(target))).Set("readonly", readOnly)
}

// volumeBlocks declares the volumes that containers mount.
func (b *jobBuilder) volumeBlocks() {
	change := b.pod.get("securityContext", "fsGroupChangePolicy").oneOf("Always", "OnRootMismatch")
	for _, name := range slices.Sorted(maps.Keys(b.volumes)) {
		switch v := b.volumes[name]; {
		case !v.mounted:
		case v.typ == scratchVolume:
			scratch := b.group.Block("scratch", name)
			if b.ownedByGroup(scratch); v.memory {
				scratch.Put("memory", true).Set("size", v.sizeMB)
			}
		case v.typ == hostVolume:
			b.hostPath(v)
			b.warnOfOwner(v)
		case v.typ == persistentVolume:
			block := b.group.Block("volume", name).Put("type", "host").Put("source", v.claim.name).Set("per_alloc", v.perReplica).Set("read_only", !v.written)
			if v.claim.singlePod && v.written {
				block.Put("access_mode", "single-node-single-writer")
			}
			if v.written && v.claim.share == nil && b.ownedByGroup(block) && change == "OnRootMismatch" {
				block.Put("fs_group_change", "on_root_mismatch")
			}
			b.requestVolumes(v)
		}
	}
	if len(b.job.BoundVolumes()) > 0 || len(b.job.HostPaths) > 0 { // they decide the node of all replicas
		for _, names := range b.job.ReplicaVolumes {
			b.job.Unbound = slices.DeleteFunc(b.job.Unbound, func(name string) bool { return slices.Contains(names, name) })
		}
		b.job.ReplicaVolumes = nil
	}
}

func (b *jobBuilder) ownedByGroup(volume *hclblock.Block) bool {
	if b.fsGroup >= 0 {
		volume.Put("fs_group", b.fsGroup)
	}
	return b.fsGroup >= 0
}

// warnOfOwner reports a host path that containers could write to in Kubernetes, but perhaps not here.
func (b *jobBuilder) warnOfOwner(v *podVolume) {
	if v.written && !v.chowned && b.fsGroup >= 0 && v.claim.isLocal {
		b.pod.get("securityContext", "fsGroup").warn("it does not change the files in %s: give group %d write access to them on the node", v.claim.hostPath, b.fsGroup)
	}
}

// hostPath keeps a single pod that writes to a host path on one node, unless its manifests choose the
// nodes. Elsewhere it would find other data.
func (b *jobBuilder) hostPath(v *podVolume) {
	for _, c := range v.claim.nodes {
		b.constrain(c)
	}
	if !v.written || b.constrained || b.Offline || b.object.Kind == DaemonSet || b.declared > 1 {
		return
	}
	if len(b.job.HostPaths) == 0 && !b.record.Node.IsZero() {
		b.group.Block("constraint").Put("attribute", hclblock.Reference("node.unique.id")).Put("value", b.record.Node.String())
	}
	b.job.HostPaths = append(b.job.HostPaths, v.claim.hostPath)
}

// maxReplicaVolumes limits those of a StatefulSet.
const maxReplicaVolumes = 1000

// requestVolumes adds the cluster volumes behind a pod's volume to the bundle.
func (b *jobBuilder) requestVolumes(v *podVolume) {
	if !v.perReplica {
		b.requestVolume(v, v.claim, v.claim.name)
		return
	}
	if len(b.job.Volumes)+b.count > maxReplicaVolumes {
		b.spec.get("volumeClaimTemplates").fail("the pods need more than %d volumes: lower replicas", maxReplicaVolumes)
		return
	}
	for i := range b.count {
		if i == len(b.job.ReplicaVolumes) {
			b.job.ReplicaVolumes = append(b.job.ReplicaVolumes, nil)
		}
		name := replicaVolume(v.claim.name, i)
		c := cmp.Or(b.claims[ClaimOf(name).Name], v.claim)
		b.job.ReplicaVolumes[i] = append(b.job.ReplicaVolumes[i], name)
		b.checkReplicaVolume(c, name)
		b.requestVolume(v, c, name)
	}
}

// claimMode is the mode of a claim's new volume, as on k3s. Many images start as root and change their user.
const claimMode = "0777"

func (b *jobBuilder) requestVolume(v *podVolume, c *claim, name string) {
	if slices.Contains(b.job.Volumes, name) {
		return
	}
	volume := &project.Volume{Name: name, Share: c.share, Size: c.size, External: c.external, Backup: c.backup}
	_, shared := b.record.Shared[name]
	if !b.Cluster.Volumes[name] {
		if volume.Class = c.class; c.share == nil {
			volume.Mode = claimMode
		}
	} else if !slices.Contains(b.record.Volumes, name) {
		volume.External, volume.Share = true, nil
	}
	if shared = shared || volume.Share != nil; shared && c.multiNode && !volume.External {
		volume.Access = project.MultiWriter
	}
	b.result.bundle.Volumes[name], b.job.Volumes = volume, append(b.job.Volumes, name)
	if v.perReplica || shared && (!v.written || volume.Access != "" || b.record.Shared[name] == project.MultiWriter) {
		b.job.Unbound = append(b.job.Unbound, name)
	} else if b.object.Kind == DaemonSet {
		b.pod.get("volumes").warn("volume %q is written from one node, so only that node runs a pod: use a ReadWriteMany claim on a share, or a hostPath", name)
	}
}
