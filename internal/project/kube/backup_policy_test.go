package kube

import "testing"

func TestClaimAnnotationsSetTheBackupPolicy(t *testing.T) {
	claim := func(annotations, spec string) string {
		return "---\n{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data, annotations: {" + annotations + "}}, spec: {" + spec + "}}\n" +
			mounting("persistentVolumeClaim: {claimName: data}", "")
	}
	play(t, []scenario{
		{name: "none", manifests: claim("other: x", ""), want: want("backup=<nil>")},
		{name: "settings", manifests: claim(`x-cluster/backup.destination: nas, x-cluster/backup.interval: 6h, x-cluster/backup.keep_weekly: "4", `+
			`x-cluster/backup.exclude: '["tmp", "*.log"]'`, ""), want: want(`backup=every 6h to nas, keep 1 + 4 weekly, exclude ["tmp" "*.log"]`)},
		{name: "one pattern", manifests: claim("x-cluster/backup.exclude: tmp", ""), want: want(`exclude ["tmp"]`)},
		{name: "defaults", manifests: claim(`x-cluster/backup: "true"`, ""), want: want("backup=every 24h to the default destination")},
		{name: "off", manifests: claim(`x-cluster/backup: "false"`, ""), want: want("backup=off")},
		{name: "off with settings", manifests: claim(`x-cluster/backup: "false", x-cluster/backup.keep: "3"`, ""), want: want("invalid …is off")},
		{name: "unknown key", manifests: claim("x-cluster/backup.every: 1h", ""), want: want("invalid …unknown key", "backup=<nil>")},
		{name: "broken array", manifests: claim(`x-cluster/backup.exclude: '["tmp"'`, ""), want: want("invalid …a list of patterns")},
		{name: "misspelled", manifests: claim(`x-cluster/backups: "true"`, ""), want: want("warning …unknown annotation", "backup=<nil>")},
		{name: "host path", manifests: claim(`x-cluster/backup: "true"`, "volumeName: a") + obj(PersistentVolume, "a", "spec: {hostPath: {path: /srv/a}}"),
			want: want("warning …bound to a host path")},
		{name: "claim template", manifests: workloadWith(StatefulSet, "db",
			`replicas: 2, volumeClaimTemplates: [{metadata: {name: data, annotations: {x-cluster/backup.keep: "3"}}}],`, "", "volumeMounts: [{name: data, mountPath: /d}]"),
			want: want("volume data-db[0] …keep 3", "volume data-db[1] …keep 3")},
	})
}
