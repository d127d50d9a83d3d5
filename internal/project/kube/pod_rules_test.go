package kube

import (
	"strings"
	"testing"

	"github.com/cluster/cluster/internal/project"
)

// A conversion has the rules of pods, as a job does that the record lists.
func TestPodRules(t *testing.T) {
	recreate := workloadWith(Deployment, "web", "strategy: {type: Recreate},", "", "")
	play(t, []scenario{
		{name: "Recreate", manifests: recreate, offline: true, want: want("pod = true", `strategy = "recreate"`)},
		{name: "Parallel StatefulSet", manifests: workloadWith(StatefulSet, "db", "podManagementPolicy: Parallel,", "", ""), offline: true, want: want(`strategy = "stateful"`, "!ordered")},
		{name: "Job", manifests: workloadWith(Job, "once", "", "restartPolicy: Never,", ""), offline: true, want: want("pod = true", `attempts = 6 …"exponential" max_delay = "10m"`)},
		{name: "termination log", manifests: web("", "terminationMessagePath: /why"), offline: true, want: want(`termination_log = "/why"`)},
		{name: "default termination log", manifests: web("", "terminationMessagePath: /dev/termination-log"), offline: true, want: want("!termination")},
		{name: "jobs of version 0.4.0", manifests: recreate + workloadWith(StatefulSet, "db", "", "", "terminationMessagePath: /why") + workloadWith(Job, "once", "", "restartPolicy: Never,", ""),
			want: want("!pod =", "!strategy", "!termination", "!exponential")},
		{name: "dnsPolicy Default", manifests: web("dnsPolicy: Default,", ""), want: want("warning …dnsPolicy: has no effect")},
		{name: "dnsPolicy None without servers", manifests: web("dnsPolicy: None,", ""), want: want("invalid …at least one name server")},
		{name: "Multus", manifests: annotatedPods("k8s.v1.cni.cncf.io/networks: iot"), want: want("warning …cni.cncf.io…macvlan")},
	})
}

func TestReloaderReplacesPodsButNotAfterAnUpgradeAlone(t *testing.T) {
	for _, c := range []struct {
		annotation                string
		listed, changing, follows bool
	}{
		{"reloader.stakater.com/auto: 'true'", true, false, true},
		{"configmap.reloader.stakater.com/reload: c", true, false, true},
		{"reloader.stakater.com/auto: 'false'", true, true, false},
		{"reloader.stakater.com/auto: 'true'", false, false, false},
		{"reloader.stakater.com/auto: 'true'", false, true, true},
	} {
		text := web("volumes: [{name: v, configMap: {name: c}}],", "volumeMounts: [{name: v, mountPath: /v}]")
		objects, _ := load(t, strings.Replace(text, "{name: web}", "{name: web, annotations: {"+c.annotation+"}}", 1)+obj(ConfigMap, "c", "data: {k: content}"))
		objects = Merge(nil, objects, MergeOptions{Project: "shop"}).Objects
		var record project.Record
		if c.listed {
			record.Backoff = []string{"web"}
		}
		if c.changing {
			objects[1].Affects = []string{"web"}
		}
		j := (&Source{Namespace: "default", Objects: objects}).Run(record).Bundle().Jobs[0]
		if follows := strings.Contains(string(j.HCL), "content"); follows != c.follows {
			t.Errorf("%+v: the job has the file's content: %t", c, follows)
		}
	}
}
