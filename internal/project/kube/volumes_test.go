package kube

import (
	"strings"
	"testing"
)

// mounting returns the Deployment "web" with the volume "v" at /v.
func mounting(source, mount string) string {
	return web("securityContext: {fsGroup: 7}, volumes: [{name: v, "+source+"}],", "volumeMounts: [{name: v, mountPath: /v, "+mount+"}]")
}

func TestFileVolumes(t *testing.T) {
	config := obj(ConfigMap, "c", "data: {a.conf: 'x {{ y }} ${z}', empty: ''}, binaryData: {b: /wA=}")
	play(t, []scenario{
		{name: "a whole ConfigMap changes in place", manifests: config + mounting("configMap: {name: c, defaultMode: 0500}", ""),
			want: want(`source = "local/volumes/v" target = "/v" readonly = true`, `destination = "local/volumes/v/a.conf" change_mode = "noop" gid = 7 perms = "0540"`,
				"item file_configmap_c.a.conf=x {{ y }} ${z} live=true", "item file_configmap_c.b=/wA= live=true", "| base64Decode", "local/volumes/v/empty")},
		{name: "a subPath is in the job", manifests: config + mounting("configMap: {name: c}", "subPath: a.conf"),
			want: want(`source = "local/volumes/v.subpaths/a.conf"`, `left_delimiter = "{{…data = "x {{ y }} $${z}"`, "!item", "!subpaths/b")},
		{name: "a converted job has the files", manifests: config + mounting("configMap: {name: c}", ""), offline: true, want: want("base64Decode `/wA=`", "!item")},
		{name: "a large file is in the job", manifests: obj(ConfigMap, "c", "data: {big: "+strings.Repeat("x", 70_000)+", small: s}") + mounting("configMap: {name: c}", ""),
			want: want(`data = "xxx`, "item file_configmap_c.small", "!item file_configmap_c.big")},
		{name: "items select keys", manifests: config + mounting("configMap: {name: c, items: [{key: b, path: d/e}]}", ""), want: want("local/volumes/v/d/e", "!a.conf")},
		{name: "an item cannot leave the volume", manifests: config + mounting("configMap: {name: c, items: [{key: b, path: ../e}]}", ""), want: want("invalid …relative path")},
		{name: "empty ConfigMap", manifests: obj(ConfigMap, "c", "") + mounting("configMap: {name: c}", ""), want: want(`source = "${NOMAD_TASK_DIR}/empty" target = "/v"`, "!template {")},
		{name: "projection", manifests: config + obj(Secret, "s", "stringData: {k: hunter2}") +
			mounting("projected: {sources: [{secret: {name: s}}, {configMap: {name: c}}, {downwardAPI: {items: [{path: pod, fieldRef: {fieldPath: metadata.name}}]}}]}", ""),
			want: want(`source = "secrets/volumes/v"`, "secrets/volumes/v/a.conf", "item file_s.k=hunter2 live=true", `env \"NOMAD_SHORT_ALLOC_ID\"`)},
		{name: "a checksum annotation replaces the pods", manifests: obj(Secret, "s", "stringData: {k: hunter2}") +
			strings.Replace(mounting("secret: {secretName: s}", ""), "labels: {app: web}", "annotations: {checksum/secret: hunter}", 1), want: want("item s.k=hunter2 live=false", "!kube_annotations")},
	})
}

func TestPersistentVolumes(t *testing.T) {
	claim := func(name, spec string) string {
		return obj(Claim, name, "spec: {"+spec+" resources: {requests: {storage: 1Gi}}}")
	}
	volume := func(name, spec string) string {
		return obj(PersistentVolume, name, "spec: {capacity: {storage: 2Gi}, "+spec+"}")
	}
	user := mounting("persistentVolumeClaim: {claimName: data}", "")
	exists := Cluster{Volumes: map[string]bool{"data": true}}
	twoUsers := func(command string) string {
		const mount = "volumeMounts: [{name: v, mountPath: /v}]"
		return claim("data", "") + web("volumes: [{name: v, persistentVolumeClaim: {claimName: data}}], initContainers: [{name: i, image: a, command: ["+command+"], "+mount+"}],",
			"securityContext: {runAsUser: 1000}, "+mount)
	}
	play(t, []scenario{
		{name: "emptyDir", manifests: mounting("emptyDir: {medium: Memory, sizeLimit: 64Mi}", "subPath: a/b"),
			want: want(`scratch "v" { fs_group = 7 memory = true size = 64 }`, `volume_mount { volume = "v" destination = "/v" subpath = "a/b" }`)},
		{name: "claim", manifests: claim("data", "storageClassName: replicated,") + user,
			want: want(`volume "v" { type = "host" source = "data" fs_group = 7 }`, "volume data [-class replicated -mode 0777] external=false size=1024", "bound [data]")},
		{name: "unknown class", manifests: claim("data", "storageClassName: longhorn,") + user, want: want("warning …--storage-class longhorn=CLASS", "volume data [-mode 0777] ")},
		{name: "an existing volume keeps its class", manifests: claim("data", "storageClassName: replicated,") + user, cluster: exists, want: want("volume data [] ")},
		{name: "missing claim", manifests: user, want: want("missing …`cluster volume create -name data`")},
		{name: "a volume takes the place of a claim", manifests: user, cluster: exists, want: want("volume data [] external=true")},
		{name: "NFS by name", manifests: claim("data", "volumeName: b, accessModes: [ReadWriteMany],") + volume("a", "nfs: {server: nas, path: /a}") +
			volume("b", "nfs: {server: nas, path: /b}, mountOptions: [nfsvers=4.1]") + user, want: want("volume data [-share nfs://nas/b …-access multi-node-multi-writer]", "bound []")},
		{name: "host path by class", manifests: claim("data", "storageClassName: manual,") + volume("a", "storageClassName: manual, hostPath: {path: /srv/a}") +
			volume("b", "hostPath: {path: /srv/b}") + user, want: want(`volumes = ["/srv/a:/v"]`, "host paths [/srv/a]", "!volume data")},
		{name: "ambiguous binding", manifests: claim("data", "") + claim("other", "") + volume("a", "hostPath: {path: /srv/a}") + user, want: want("missing …set its spec.volumeName")},
		{name: "a selector needs a PersistentVolume", manifests: claim("data", "selector: {matchLabels: {a: b}},") + user, want: want("missing …none matches…-name data`")},
		{name: "an empty class needs a PersistentVolume", manifests: claim("data", "storageClassName: '',") + user, want: want("missing …none matches")},
		{name: "a volume takes the place of that one", manifests: claim("data", "storageClassName: '',") + user, cluster: exists, want: want("external=true")},
		{name: "a null class is the default", manifests: claim("data", "storageClassName: null, selector: {},") + user, want: want("external=false")},
		{name: "selector with expressions", manifests: claim("data", "selector: {matchExpressions: [{key: a, operator: Exists}]},") + volume("a", "hostPath: {path: /srv/a}") + user,
			want: want("missing …none matches", "!/srv/a")},
		{name: "foreign storage", manifests: claim("data", "volumeName: a,") + volume("a", "csi: {driver: ebs.csi.aws.com, volumeHandle: x}") + user, want: want("missing …not supported")},
		{name: "claim templates", manifests: workloadWith(StatefulSet, "db", "replicas: 2, volumeClaimTemplates: [{metadata: {name: data}}],", "", "volumeMounts: [{name: data, mountPath: /d}]"),
			want: want(`source = "data-db" per_alloc = true`, "bound [], per replica [[data-db[0]] [data-db[1]]]")},
		{name: "device", manifests: mounting("hostPath: {path: /dev/ttyUSB0}", ""), want: want(`devices { host_path = "/dev/ttyUSB0" container_path = "/v" }`)},
		{name: "a host path that must exist", manifests: mounting("hostPath: {path: /dev/shm/a, type: Directory}", ""), want: want(`source = "/dev/shm/a" target = "/v"`)},
		{name: "a subPath does not create that host path", manifests: mounting("hostPath: {path: /mnt/nas, type: Directory}", "subPath: db"),
			want: want(`source = "/mnt/nas/db" target = "/v"`, "warning …`mkdir -p /mnt/nas/db`")},
		{name: "a subPath of another host path is created", manifests: mounting("hostPath: {path: /srv}", "subPath: db"), want: want(`volumes = ["/srv/db:/v"]`)},
		{name: "fsGroup on a local volume", manifests: claim("data", "") + volume("a", "local: {path: /mnt/d}") + user, want: want("warning …fsGroup: …/mnt/d…group 7")},
		{name: "two users", manifests: twoUsers("cp"), want: want("volume data [-mode 0777]")},
		{name: "two users of an existing volume", manifests: twoUsers("cp"), cluster: exists, want: want("volume data [] ")},
		{name: "two users, and one sets the owner", manifests: twoUsers("chown")},
		{name: "read-only device", manifests: mounting("hostPath: {path: /dev/sda}", "readOnly: true"), want: want(`cgroup_permissions = "r"`)},
		{name: "unknown volume", manifests: web("", "volumeMounts: [{name: v, mountPath: /v}]"), want: want("invalid …no such volume")},
	})
}

func TestClaimTemplates(t *testing.T) {
	db := func(spec string) string {
		return workloadWith(StatefulSet, "db", "replicas: 2, volumeClaimTemplates: [{metadata: {name: data}, spec: {"+spec+"}}],", "", "volumeMounts: [{name: data, mountPath: /d}]")
	}
	volume := func(spec string) string {
		return obj(PersistentVolume, "pv", "spec: {nfs: {server: nas, path: /db}, "+spec+"}")
	}
	backup := func(claim string) string { return mounting("persistentVolumeClaim: {claimName: "+claim+"}", "") }
	has := func(a, b string) Cluster { return Cluster{Volumes: map[string]bool{a: true, b: true}} }
	play(t, []scenario{
		{name: "reserved volume", manifests: db("") + volume("storageClassName: a, claimRef: {name: data-db-1}"), want: want("missing …cannot bind to persistentvolume/pv")},
		{name: "volume without a class", manifests: db("storageClassName: ''") + volume(""), want: want("missing …cannot bind to persistentvolume/pv")},
		{name: "volume of another claim", manifests: db("") + volume("") + obj(Claim, "other", "spec: {volumeName: pv}")},
		{name: "claim that names a volume", manifests: db("") + obj(Claim, "data-db-0", "spec: {volumeName: old}"), want: want("missing …cannot bind to persistentvolume/old")},
		{name: "absent volumes", manifests: db("selector: {matchLabels: {a: b}}"), want: want("missing …none matches…-name 'data-db[1]'")},
		{name: "registered data", manifests: db("storageClassName: ''") + volume(""), cluster: has("data-db[0]", "data-db[1]")},
		{name: "data under the claim's name", manifests: db(""), cluster: has("data-db-0", ""), want: want("missing …`cluster volume restore 'data-db[0]' DIR/FILE`")},
		{name: "another pod uses a replica's claim", manifests: db("storageClassName: replicated") + backup("data-db-1"),
			want: want(`source = "data-db[1]"`, "volume data-db[1] [-class replicated -mode 0777] external=false", "!data-db-1")},
		{name: "a claim takes the place of the template", manifests: db("") + obj(Claim, "data-db-0", "spec: {storageClassName: replicated}") + backup("data-db-0"),
			want: want(`source = "data-db[0]"`, "volume data-db[0] [-class replicated -mode 0777]", "volume data-db[1] [-mode 0777] ", "!data-db-0")},
		{name: "claim of a deleted StatefulSet", manifests: backup("data-db-0"), cluster: has("data-db[0]", ""), want: want(`source = "data-db[0]"`)},
		{name: "claim of no replica", manifests: db("") + backup("data-db-2"), want: want("missing …no such claim…-name 'data-db[2]'")},
	})
	namespaces, _ := Load(read(t, strings.Replace(db("storageClassName: a"), "{name: db}", "{name: db, namespace: shop}", 1)+volume("storageClassName: a")), "default", false)
	if len(namespaces["shop"]) != 2 {
		t.Error("the PersistentVolume is not in the namespace of the StatefulSet")
	}
}

func TestLessCommonVolumes(t *testing.T) {
	mounted := func(pod, volume, mount string) string {
		return web(pod+"volumes: [{name: v, "+volume+"}],", "volumeMounts: [{name: v, mountPath: /v, "+mount+"}], env: [{name: A, value: a}]")
	}
	const claimed = "persistentVolumeClaim: {claimName: data}"
	play(t, []scenario{
		{name: "NFS", manifests: mounted("", "nfs: {server: nas, path: /media, readOnly: true}", ""), want: want("read_only = true", "nfs://nas/media")},
		{name: "NFS through CSI", manifests: obj(PersistentVolume, "pv", "spec: {csi: {driver: nfs.csi.k8s.io, volumeAttributes: {server: nas, share: /a, subDir: b}}}") +
			obj(Claim, "data", "spec: {volumeName: pv}") + mounted("", claimed, ""), want: want("volume data …nfs://nas/a/b")},
		{name: "other access mode", manifests: obj(PersistentVolume, "pv", "spec: {accessModes: [ReadOnlyMany], nfs: {server: nas, path: /a}}") +
			obj(Claim, "data", "spec: {accessModes: [ReadWriteOnce]}") + mounted("", claimed, ""), want: want("volume data", "!nfs://")},
		{name: "unsupported type", manifests: mounted("", "iscsi: {lun: 0}", ""), want: want("missing …`cluster volume create -name web-v`")},
		{name: "one writer", manifests: obj(Claim, "data", "spec: {accessModes: [ReadWriteOncePod]}") + mounted("securityContext: {fsGroup: 7, fsGroupChangePolicy: OnRootMismatch},", claimed, "subPathExpr: '$(A)/b'"),
			want: want(`access_mode = "single-node-single-writer" fs_group = 7 fs_group_change = "on_root_mismatch"`, `subpath = "a/b"`)},
		{name: "block volume", manifests: obj(Claim, "data", "spec: {volumeMode: Block}"), want: want("invalid …block volumes")},
		{name: "absolute subPath", manifests: mounted("", "emptyDir: {}", "subPath: /a"), want: want("invalid …relative path")},
		{name: "subPath above the volume", manifests: mounted("", "emptyDir: {}", "subPath: a/../.."), want: want("invalid …relative path")},
		{name: "a DaemonSet is not pinned by its host path", manifests: workloadWith(DaemonSet, "agent", "", "volumes: [{name: v, hostPath: {path: /a}}],", "volumeMounts: [{name: v, mountPath: /v}]"),
			want: want("host paths []")},
		{name: "relative host path", manifests: mounted("", "hostPath: {path: ../a}", ""), want: want("invalid …absolute path")},
		{name: "API token", manifests: mounted("", "projected: {sources: [{serviceAccountToken: {path: t}}]}", ""), want: want("warning …no Kubernetes API", "!template {")},
	})
}

func TestObjectsWithData(t *testing.T) {
	objects, _ := load(t, obj(Claim, "data", "")+workloadWith(StatefulSet, "db", "volumeClaimTemplates: [{metadata: {name: d}}],", "", "")+web("", ""))
	for _, o := range objects {
		if o.HasData() != (o.Kind != Deployment) || o.HasVolume("data") != (o.Kind == Claim) || o.HasVolume("d-db[1]") != (o.Kind == StatefulSet) || o.HasVolume("d-db2[1]") {
			t.Errorf("%s has the wrong volumes", o.Ref)
		}
	}
}

func TestMapStorageClasses(t *testing.T) {
	objects, _ := load(t, obj(Claim, "a", "spec: {storageClassName: longhorn}")+obj(Claim, "b", "spec: {storageClassName: other}")+
		workloadWith(StatefulSet, "c", "volumeClaimTemplates: [{spec: {storageClassName: longhorn}}],", "", ""))
	for _, o := range objects {
		MapStorageClasses(o, map[string]string{"longhorn": "replicated"})
		if text := string(o.Root.JSON()); strings.Contains(text, `"replicated"`) != (o.Name != "b") {
			t.Errorf("got %s", text)
		}
	}
}
