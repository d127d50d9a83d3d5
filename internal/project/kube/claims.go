// This file reads PersistentVolumeClaims, and binds them to PersistentVolumes.

package kube

import (
	"cmp"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/kube/manifest"
	"github.com/cluster/cluster/internal/storage/sharespec"
)

// claim is the storage behind a claim: a cluster volume, or else a host path.
type claim struct {
	name      string // of the cluster volume
	class     string // "" is the default
	size      int64
	share     *project.Share
	external  bool // the user creates the volume
	multiNode bool
	singlePod bool
	readOnly  bool
	backup    *cluster.BackupPolicy

	hostPath string
	creates  bool        // a missing host path becomes a directory
	isLocal  bool        // it is a local PersistentVolume, to which Kubernetes applies fsGroup
	nodes    []condition // those that have the path

	isBound bool
	volume  Ref    // its PersistentVolume
	problem string // why no pod can use it
}

func (t *translator) readClaim(root field) {
	o := root.object
	c := t.readClaimSpec(root, t.volumeOf(o.Name))
	t.claims[o.Name] = c
	var candidates []*Object
	for _, v := range t.Objects {
		if v.Kind == PersistentVolume && len(candidates) < 2 && canBind(o, v) && !t.isReserved(v, o) {
			candidates = append(candidates, v)
		}
	}
	switch {
	case len(candidates) == 0 && c.external:
	case len(candidates) == 0:
		t.warnOfClass(root)
	case len(candidates) > 1 || t.hasRival(o, candidates[0]):
		c.problem = "it is unclear which PersistentVolume " + o.Ref.String() + " binds to: set its spec.volumeName"
	default:
		storage := t.storageOf(t.root(candidates[0]).get("spec"))
		c.isBound, c.volume, c.class = true, candidates[0].Ref, ""
		c.share, c.external, c.readOnly = storage.share, storage.external, storage.readOnly
		if !t.Cluster.Volumes[c.name] { // a claim keeps the volume that it has
			c.hostPath, c.creates, c.isLocal, c.nodes = storage.hostPath, storage.creates, storage.isLocal, storage.nodes
		}
		if c.hostPath != "" && c.backup != nil && !c.backup.Off {
			root.get("metadata", "annotations").warn("the backup policy has no effect, because the claim is bound to a host path: "+
				"register the path as the volume %s with `cluster volume register`", c.name)
		}
	}
}

// classAnnotation is the older form of a claim's storageClassName.
const classAnnotation = "volume.beta.kubernetes.io/storage-class"

func storageClassOf(root *manifest.Node) string {
	return cmp.Or(root.Str("spec", "storageClassName"), root.Str("metadata", "annotations", classAnnotation))
}

// readClaimSpec reads a claim or a claim template.
func (t *translator) readClaimSpec(root field, name string) *claim {
	spec := root.get("spec")
	c := &claim{name: name, size: int64(spec.get("resources", "requests", "storage").megabytes()) << 20}
	c.backup = readBackupPolicy(root)
	if named := spec.get("volumeName").str(); named != "" {
		c.volume = Ref{PersistentVolume, named}
	}
	// Kubernetes provisions no volume for a claim with a selector, or with "" as its class.
	selector, class := spec.get("selector").selector(), spec.get("storageClassName")
	c.external = c.volume != Ref{} || len(selector) > 0 || class.exists() && storageClassOf(root.node) == ""
	spec.get("resources").ignore("limits")
	for _, f := range spec.get("accessModes").list() {
		mode := f.oneOf("ReadWriteOnce", "ReadWriteOncePod", "ReadWriteMany", "ReadOnlyMany")
		c.multiNode, c.singlePod = c.multiNode || strings.HasSuffix(mode, "Many"), c.singlePod || mode == "ReadWriteOncePod"
	}
	if f := spec.get("volumeMode"); f.oneOf("Filesystem", "Block") == "Block" {
		f.fail("block volumes are not supported: use Filesystem")
	}
	if source := spec.get("dataSourceRef").or(spec.get("dataSource")); !t.Cluster.Volumes[name] {
		source.noEffect("the volume starts empty: fill it with `cluster volume copy` or `cluster volume restore`")
	} else {
		source.ignore()
	}
	if class := storageClassOf(root.node); t.hasClass(class) {
		c.class = class
	}
	if root.object.Kind == StatefulSet && !c.external {
		t.warnOfClass(root)
	}
	return c
}

func (t *translator) hasClass(class string) bool {
	return class == cluster.ClassLocal || class == cluster.ClassReplicated || slices.Contains(t.Cluster.StorageClasses, class)
}

// defaultClasses are the names of the default class in common distributions.
var defaultClasses = []string{"", "default", "standard", "local-path", "hostpath", "microk8s-hostpath"}

func (t *translator) warnOfClass(root field) {
	name := root.node.Str("metadata", "name")
	exists := t.Cluster.Volumes[name] || t.Cluster.Volumes[replicaVolume(name+"-"+root.object.Name, 0)]
	if class := storageClassOf(root.node); !t.hasClass(class) && !slices.Contains(defaultClasses, class) && !exists {
		root.get("spec", "storageClassName").warn("the cluster has no storage class %.60q, so a new volume gets the default class: "+
			"choose another with --storage-class %s=CLASS", class, cluster.ShellWord(class))
	}
}

// MapStorageClasses renames the classes of an object's claims.
func MapStorageClasses(o *Object, names map[string]string) {
	roots := o.Root.All("spec", "volumeClaimTemplates")
	if o.Kind == Claim || o.Kind == PersistentVolume {
		roots = []*manifest.Node{o.Root}
	}
	for _, root := range roots {
		if name, spec := names[storageClassOf(root)], root.Get("spec"); name != "" && spec != nil && spec.Type == manifest.Map {
			spec.Put("storageClassName", manifest.NewString(name))
		}
	}
}

// isExplicit reports whether a claim and a PersistentVolume name each other, in either direction.
func isExplicit(c, v *Object) bool {
	return c.Root.Str("spec", "volumeName") == v.Name || v.Root.Str("spec", "claimRef", "name") == c.Name && c.Root.Str("spec", "volumeName") == ""
}

// canBind reports whether a PersistentVolume satisfies a claim.
func canBind(c, v *Object) bool {
	want, have := c.Root.Get("spec"), v.Root.Get("spec")
	if want.Str("volumeName")+have.Str("claimRef", "name") != "" {
		return isExplicit(c, v)
	}
	size, _ := parseQuantity(want.Str("resources", "requests", "storage"))
	capacity, _ := parseQuantity(have.Str("capacity", "storage"))
	lacksMode := func(mode *manifest.Node) bool {
		return !slices.ContainsFunc(have.All("accessModes"), func(other *manifest.Node) bool { return other.Text == mode.Text })
	}
	return storageClassOf(c.Root) == storageClassOf(v.Root) && size <= capacity && !slices.ContainsFunc(want.All("accessModes"), lacksMode) &&
		newReader().root(c).get("spec", "selector").selector().Matches(v.Labels()) // readClaimSpec reports its problems
}

// noteReservation notes what a claim or a PersistentVolume names.
func (t *translator) noteReservation(root field) {
	t.reserved[Ref{PersistentVolume, root.node.Str("spec", "volumeName")}] = true
	t.reserved[Ref{Claim, root.node.Str("spec", "claimRef", "name")}] = true
}

// isReserved reports whether the volume or the claim is explicitly bound to another object.
func (t *translator) isReserved(v, c *Object) bool {
	return (t.reserved[v.Ref] || t.reserved[c.Ref]) && !isExplicit(c, v)
}

// hasRival reports whether another claim could bind to the volume instead. A choice between them could
// change with a later deployment, and give a pod other data.
func (t *translator) hasRival(c, v *Object) bool {
	return slices.ContainsFunc(t.Objects, func(o *Object) bool { return o.Kind == Claim && o != c && canBind(o, v) && !t.isReserved(v, o) })
}

func (t *translator) readPersistentVolume(root field) {
	spec := root.get("spec")
	spec.ignore("capacity", "accessModes", "storageClassName", "claimRef", "volumeMode")
	spec.ignore("persistentVolumeReclaimPolicy") // the files of a share or a host path always stay
	t.storageOf(spec)
}

// storageOf reads where a PersistentVolume has its data.
func (t *translator) storageOf(spec field) (c claim) {
	options := spec.get("mountOptions").strs()
	switch nfs, csi, host := spec.get("nfs"), spec.get("csi"), spec.get("hostPath").or(spec.get("local")); {
	case nfs.exists():
		c.share, c.readOnly = readShare(nfs, nfs.get("server").required(), nfs.get("path").required(), options), nfs.get("readOnly").bool()
	case csi.node.Str("driver") == "nfs.csi.k8s.io":
		csi.ignore()
		attributes := csi.get("volumeAttributes")
		export := strings.TrimSuffix(attributes.get("share").required()+"/"+attributes.get("subdir").or(attributes.get("subDir")).str(), "/")
		c.share, c.readOnly = readShare(csi, attributes.get("server").required(), export, options), csi.get("readOnly").bool()
	case host.exists():
		c = *readHostPath(host)
		c.isLocal = spec.get("local").exists()
		c.creates, c.nodes = c.creates && !c.isLocal, requiredNodes(spec.get("nodeAffinity", "required", "nodeSelectorTerms"))
	default:
		spec.ignore()
		c.external = true
	}
	return c
}

func readShare(f field, server, export string, options []string) *project.Share {
	spec, err := sharespec.Parse("nfs://"+server+"/"+strings.TrimPrefix(export, "/"), options...)
	if err != nil {
		f.report(Missing, "%v", err)
		return nil
	}
	return &project.Share{Share: spec.Share}
}

// findClaim returns the claim that a pod names. A cluster volume of that name can take its place.
func (b *jobBuilder) findClaim(f field) *claim {
	name := f.required()
	b.use(Ref{Claim, name})
	c := cmp.Or(b.claims[name], b.implicitClaim(name))
	switch {
	case c == nil:
		c = &claim{name: b.volumeOf(name), external: true}
		b.requireVolume(f, c.name, "there is no such claim, and no volume in its place")
	case c.name != name:
		b.checkReplicaVolume(c, c.name)
	default:
		b.checkClaim(f, c, name)
	}
	if c.volume != (Ref{}) {
		b.use(c.volume)
	}
	return c
}

// checkClaim reports a claim that would stay pending in Kubernetes, or whose storage is not supported.
func (b *jobBuilder) checkClaim(f field, c *claim, volume string) {
	switch {
	case c.problem != "":
		f.report(Missing, "%s", c.problem)
	case !c.external:
	case c.isBound:
		b.requireVolume(f, volume, c.volume.String()+" has a type of storage that is not supported, so a cluster volume takes its place")
	case c.volume != Ref{}:
		b.requireVolume(f, volume, "the claim's "+c.volume.String()+" is not in this namespace's manifests, so a cluster volume takes its place")
	default:
		b.requireVolume(f, volume, "the claim needs an existing PersistentVolume, and none matches in this namespace's manifests, so a cluster volume takes its place")
	}
}

func (b *jobBuilder) requireVolume(f field, name, reason string) {
	if !b.Cluster.Volumes[name] && name != "" {
		command := "cluster volume create" + b.namespaceFlag() + " -name " + cluster.ShellWord(name)
		if b.Cluster.LacksNamespace {
			command = "cluster namespace apply " + b.Namespace + " && " + command
		}
		f.report(Missing, "%s: run `%s`, or register existing data with `cluster volume register`", reason, command)
	}
}

// HasData reports whether the object is a claim, or has claim templates.
func (o *Object) HasData() bool {
	return o.Kind == Claim || len(o.Root.All("spec", "volumeClaimTemplates")) > 0
}

// HasExternalData reports whether the object stands for files that no command deletes: it is a
// PersistentVolume, or its pods mount a host path or an NFS export.
func (o *Object) HasExternalData() bool {
	isExternal := func(v *manifest.Node) bool { return v.Get("hostPath") != nil || v.Get("nfs") != nil }
	return o.Kind == PersistentVolume || slices.ContainsFunc(o.Root.Get(o.Kind.templatePath()...).All("spec", "volumes"), isExternal)
}

// HasVolume reports whether a cluster volume is that of the claim, or of one of the object's claim templates.
func (o *Object) HasVolume(name string) bool {
	return o.Ref == ClaimOf(name) || slices.ContainsFunc(o.Root.All("spec", "volumeClaimTemplates"), func(template *manifest.Node) bool {
		return strings.HasPrefix(name, template.Str("metadata", "name")+"-"+o.Name+"[")
	})
}
