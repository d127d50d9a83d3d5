package kube

import (
	"strings"
	"testing"

	"github.com/cluster/cluster/internal/project"
)

// A conversion has the rules of pods, as a job does that the record lists.
func TestPodRules(t *testing.T) {
	recreate := workloadWith(Deployment, "web", "strategy: {type: Recreate},", "", "")
	replacing := obj(CronJob, "tick", "spec: {schedule: '@daily', concurrencyPolicy: Replace, "+
		"jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: main, image: 'app:1'}]}}}}}")
	limited := obj(Pod, "p", "spec: {activeDeadlineSeconds: 5, containers: [{name: main, image: 'app:1'}]}")
	play(t, []scenario{
		{name: "deadline", manifests: limited, offline: true, want: want(` deadline = "5s"`, "!batch")},
		{name: "deadline of version 0.4.0", manifests: limited, cluster: Cluster{OlderJobs: map[string]bool{"p": true}}, want: want("warning …activeDeadlineSeconds", "! deadline =")},
		{name: "Recreate", manifests: recreate, offline: true, want: want("pod = true", `strategy = "recreate"`)},
		{name: "Parallel StatefulSet", manifests: workloadWith(StatefulSet, "db", "podManagementPolicy: Parallel,", "", ""), offline: true, want: want(`strategy = "stateful"`, "!ordered")},
		{name: "Job", manifests: workloadWith(Job, "once", "", "restartPolicy: Never,", ""), offline: true, want: want("pod = true", `attempts = 6 …"exponential" max_delay = "10m"`)},
		{name: "CronJob with Replace", manifests: replacing, offline: true, want: want("stop_previous = true", "!prohibit_overlap")},
		{name: "CronJob with Replace of version 0.4.0", manifests: replacing, want: want("prohibit_overlap = true", "!stop_previous")},
		{name: "termination log", manifests: web("", "terminationMessagePath: /why"), offline: true, want: want(`termination_log = "/why"`)},
		{name: "logs as the termination message", manifests: web("", "terminationMessagePolicy: FallbackToLogsOnError"), offline: true, want: want("termination_log_fallback = true")},
		{name: "default termination log", manifests: web("", "terminationMessagePath: /dev/termination-log"), offline: true, want: want("!termination")},
		{name: "jobs of version 0.4.0", manifests: recreate + workloadWith(StatefulSet, "db", "", "", "terminationMessagePath: /why, terminationMessagePolicy: FallbackToLogsOnError") + workloadWith(Job, "once", "", "restartPolicy: Never,", ""),
			want: want("!pod =", "!strategy", "!termination", "!exponential")},
		{name: "dnsPolicy Default", manifests: web("dnsPolicy: Default,", ""), want: want("warning …dnsPolicy: has no effect")},
		{name: "dnsPolicy None without servers", manifests: web("dnsPolicy: None,", ""), want: want("invalid …at least one DNS server")},
		{name: "Multus", manifests: annotatedPods("k8s.v1.cni.cncf.io/networks: iot"), want: want("warning …cni.cncf.io…macvlan")},
	})
}

func TestDifferencesFromKubernetesAreReported(t *testing.T) {
	lone := obj(Pod, "lone, labels: {app: web}", "spec: {containers: [{name: main, image: 'app:1'}]}")
	play(t, []scenario{
		{name: "a ReplicaSet adopts no Pod", manifests: lone + workloadWith(ReplicaSet, "web", "selector: {matchLabels: {app: web}},", "", ""), want: want("warning …pod/lone matches but is not adopted")},
		{name: "nor does a ReplicationController", manifests: lone + workloadWith(ReplicationController, "web", "", "", ""), want: want("warning …not adopted")},
		{name: "a Deployment would not either", manifests: lone + workloadWith(Deployment, "web", "selector: {matchLabels: {app: web}},", "", "")},
		{name: "absent optional volume", manifests: mounting("secret: {secretName: s, optional: true}", ""), want: want("warning …secret/s does not exist…only in a new pod")},
		{name: "present optional volume", manifests: obj(Secret, "s", "") + mounting("secret: {secretName: s, optional: true}", "")},
		{name: "service links", manifests: web("enableServiceLinks: true,", ""), want: want("warning …not in the environment")},
		{name: "defaults", manifests: web("enableServiceLinks: false,", "terminationMessagePolicy: File")},
		{name: "an API server's default", manifests: strings.Replace(lone, "spec: {", "spec: {enableServiceLinks: true, ", 1)},
	})
}

func TestMemoryLimitDefaultsToTheNodes(t *testing.T) {
	manifests := web("", "env: [{name: M, valueFrom: {resourceFieldRef: {resource: limits.memory}}}]")
	play(t, []scenario{
		{name: "new job", manifests: manifests, offline: true, want: want(`M = "${attr.memory.totalbytes}"`)},
		{name: "job of version 0.4.0", manifests: manifests, want: want("warning …no such limit", "!totalbytes")},
	})
}

func TestSessionAffinity(t *testing.T) {
	manifests := web("", "") + strings.Replace(webService, "spec: {", "spec: {sessionAffinity: ClientIP, ", 1)
	play(t, []scenario{
		{name: "ClientIP", manifests: manifests, want: want("sticky = true")},
		{name: "default", manifests: web("", "") + webService, want: want("!sticky")},
		{name: "older nodes", manifests: manifests, cluster: Cluster{FeatureLevel: 2}, want: want("warning …until all agents are upgraded", "!sticky")},
	})
}

func TestPodAnnotationsChangeInPlace(t *testing.T) {
	translate := func(value string, record project.Record) *project.Job {
		objects, _ := load(t, obj(Pod, "p, annotations: {a: "+value+"}", "spec: {containers: [{name: main, image: 'app:1', volumeMounts: [{name: v, mountPath: /v}]}], "+
			"volumes: [{name: v, downwardAPI: {items: [{path: a, fieldRef: {fieldPath: metadata.annotations}}]}}]}"))
		return (&Source{Namespace: "default", Objects: Merge(nil, objects, MergeOptions{Project: "shop"}).Objects}).Run(record).Bundle().Jobs[0]
	}
	current := project.Record{Level3: []string{"p"}}
	before, after := translate("one", current), translate("two", current)
	if string(before.HCL) != string(after.HCL) || len(after.Items) != 1 {
		t.Fatalf("the job changes, or has %d items:\n%s", len(after.Items), after.HCL)
	}
	for _, item := range after.Items {
		if item.Value != `a="two"` || !item.Live {
			t.Errorf("got the item %+v", item)
		}
	}
	if old := translate("one", project.Record{}); len(old.Items) > 0 || !strings.Contains(string(old.HCL), "kube_annotations") {
		t.Errorf("a job of version 0.4.0 changes:\n%s", old.HCL)
	}
}

func TestFailurePolicies(t *testing.T) {
	job := func(spec string) string {
		return workloadWith(Job, "once", "completionMode: Indexed, completions: 3, "+spec+",", "restartPolicy: Never,", "")
	}
	rule := func(text string) string { return "podFailurePolicy: {rules: [" + text + "]}" }
	const exits = "onExitCodes: {containerName: main, operator: NotIn, values: [3, 4]}"
	play(t, []scenario{
		{name: "per index", manifests: job("backoffLimitPerIndex: 2, maxFailedIndexes: 0"), offline: true,
			want: want("failure_policy { per_index = true max_failed_indexes = 0 }", "reschedule { attempts = 2")},
		{name: "exit codes", manifests: job(rule("{action: FailJob, " + exits + "}")), offline: true,
			want: want(`rule { action = "fail_group" task = "main" exit_codes = [3, 4] invert = true }`, "!per_index")},
		{name: "version 0.4.0", manifests: job("backoffLimitPerIndex: 2, " + rule("{action: FailIndex, "+exits+"}")), want: want("!failure_policy", "attempts = 6")},
		{name: "disruptions are ignored anyway", manifests: job(rule("{action: Ignore, onPodConditions: [{type: DisruptionTarget}]}")), offline: true, want: want("!failure_policy")},
		{name: "other conditions", manifests: job(rule("{action: FailJob, onPodConditions: [{type: ConfigIssue}]}")), want: want("warning …no conditions")},
		{name: "ignored exit codes", manifests: job(rule("{action: Ignore, " + exits + "}")), want: want("warning …always counts")},
		{name: "FailIndex alone", manifests: job(rule("{action: FailIndex, " + exits + "}")), want: want("invalid …needs backoffLimitPerIndex")},
		{name: "maxFailedIndexes alone", manifests: job("maxFailedIndexes: 1"), want: want("invalid …needs backoffLimitPerIndex")},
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
			record.Level3 = []string{"web"}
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
