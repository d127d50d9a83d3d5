package kube

import "testing"

// annotatedPods returns a StatefulSet whose containers "db" and "agent", a sidecar, mount a claim.
func annotatedPods(annotations string) string {
	const data = "image: 'app:1', volumeMounts: [{name: d, mountPath: /d}]"
	return obj(StatefulSet, "db", `spec: {volumeClaimTemplates: [{metadata: {name: d}}], template: {
  metadata: {annotations: {`+annotations+`}},
  spec: {volumes: [{name: tmp, emptyDir: {}}],
    containers: [{name: db, `+data+`}, {name: proxy, image: 'app:1', volumeMounts: [{name: tmp, mountPath: /t}]}],
    initContainers: [{name: setup, `+data+`}, {name: agent, restartPolicy: Always, `+data+`}]}}}`)
}

func TestAnnotationsDefineBackupHooks(t *testing.T) {
	const pre, post = "pre.hook.backup.velero.io/", "post.hook.backup.velero.io/"
	play(t, []scenario{
		{name: "first container by default", manifests: annotatedPods(`x-cluster/before-backup: '["psql", "-c", "CHECKPOINT"]'`),
			want: want(`task "db" {…action "before-backup" { command = "psql" args = ["-c", "CHECKPOINT"] }…task "proxy"`, `!action…action`)},
		{name: "sidecar", manifests: annotatedPods(`x-cluster/after-backup: /resume, x-cluster/after-backup.container: agent`),
			want: want(`task "agent" {…action "after-backup" { command = "/resume" }`, `!action…action`)},
		{name: "variables are left to the shell", manifests: annotatedPods(`x-cluster/before-backup: '["sh", "-c", "lock ${A} $(B)"]'`),
			want: want(`"lock $${NOMAD_META_dollar}{A} $(B)"`, `dollar = "$"`)},
		{name: "Velero", manifests: annotatedPods(pre + `command: '["lock", "all"]', ` + pre + "on-error: Fail, " +
			post + "command: unlock, " + post + "container: agent"),
			want: want(`action "before-backup" { command = "lock" args = ["all"] }…task "agent" {…action "after-backup" { command = "unlock" }`)},
		{name: "own annotation replaces Velero's", manifests: annotatedPods("x-cluster/before-backup: own, " + pre + "command: other, " + pre + "container: agent"),
			want: want(`command = "own" }…task "proxy"`, `!"other"`)},
		{name: "Velero's options", manifests: annotatedPods(pre + "command: lock, " + pre + "on-error: Continue, " + pre + "timeout: 1h"),
			want: want("warning …on-error: has no effect", "warning …timeout: has no effect", `command = "lock"`)},
		{name: "fsfreeze", manifests: annotatedPods(pre + `command: '["/sbin/fsfreeze", "-f", "/d"]', ` + post + `command: '["sh", "-c", "fsfreeze -u /d"]'`),
			want: want("warning …pre.hook…freeze the node's disk", "warning …post.hook…freeze the node's disk", "!action")},
		{name: "no claim", manifests: annotatedPods("x-cluster/before-backup: sync, x-cluster/before-backup.container: proxy"),
			want: want(`warning …container "proxy" has no volume`, "!action")},
		{name: "init container", manifests: annotatedPods("x-cluster/before-backup: sync, x-cluster/before-backup.container: setup"),
			want: want("invalid …before-backup.container: …no such container")},
		{name: "invalid commands", manifests: annotatedPods(`x-cluster/before-backup: psql -c CHECKPOINT, x-cluster/after-backup: '[]'`),
			want: want("invalid …before-backup: …JSON array", "invalid …after-backup: …JSON array")},
		{name: "invalid Velero hooks do not stop the pod", manifests: annotatedPods(pre + "command: '[lock]', " + post + "command: unlock, " + post + "container: gone"),
			want: want("warning …JSON array", "warning …no such container", "!action")},
		{name: "misspelled", manifests: annotatedPods("x-cluster/before_backup: sync, x-cluster/after-backup.container: db"),
			want: want("warning …before_backup: unknown annotation", "warning …after-backup.container: has no effect")},
		{name: "on the workload", manifests: obj(Deployment, "web, annotations: {x-cluster/before-backup: sync}",
			"spec: {template: {spec: {containers: [{name: a, image: 'app:1'}]}}}"), want: want("warning …move it to the annotations of the pod template")},
		{name: "on a Pod", manifests: obj(Pod, "web, annotations: {x-cluster/before-backup: sync}",
			"spec: {volumes: [{name: d, nfs: {server: nas, path: /d}}], containers: [{name: a, image: 'app:1', volumeMounts: [{name: d, mountPath: /d}]}]}"),
			want: want(`action "before-backup"`)},
	})
}
