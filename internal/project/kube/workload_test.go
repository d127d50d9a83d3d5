package kube

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/kube/manifest"
)

func TestWorkloads(t *testing.T) {
	deployment := func(spec string) string { return workloadWith(Deployment, "web", spec, "", "") }
	hpa := obj(Autoscaler, "web", "spec: {scaleTargetRef: {kind: Deployment, name: web}, minReplicas: 2, maxReplicas: 9,"+
		"metrics: [{type: Resource, resource: {name: memory, target: {type: Utilization, averageUtilization: 70}}}]}")
	deployed := Cluster{Counts: map[string]int{"web": 5}}
	play(t, []scenario{
		{name: "rolling update", manifests: deployment("replicas: 10,"), want: want("count = 10", "update { max_parallel = 3 min_healthy_time")},
		{name: "no surge", manifests: deployment("replicas: 4, strategy: {rollingUpdate: {maxSurge: 0, maxUnavailable: 50%}},"), want: want("max_parallel = 2 stop_first = true")},
		{name: "Recreate", manifests: deployment("replicas: 3, strategy: {type: Recreate},"), want: want("max_parallel = 3 stop_first = true")},
		{name: "no replicas keeps the count", manifests: deployment(""), cluster: deployed, want: want("count = 5")},
		{name: "replicas reset the count", manifests: deployment("replicas: 2,"), cluster: deployed, want: want("count = 2")},
		{name: "autoscaler", manifests: hpa + deployment("replicas: 1,"), want: want("count = 2", `scaling { min = 2 max = 9 …query = "avg_memory-allocated" …target = 70`)},
		{name: "autoscaler keeps its count", manifests: hpa + deployment("replicas: 1,"), cluster: deployed, want: want("count = 5")},
		{name: "disruption budget", manifests: obj(DisruptionBudget, "web", "spec: {minAvailable: 50%, selector: {matchLabels: {app: web}}}") + deployment("replicas: 5,"),
			want: want("migrate { max_parallel = 2 }")},
		{name: "wrong selector", manifests: deployment("selector: {matchLabels: {app: db}},"), want: want("invalid …spec.selector: it does not match")},
		{name: "StatefulSet", manifests: workloadWith(StatefulSet, "db", "replicas: 3, serviceName: dbs,", "", ""),
			want: want("ordered = true", "max_parallel = 1 stop_first = true", `hostname = "db-${NOMAD_ALLOC_INDEX}"`, `subdomain = "dbs"`)},
		{name: "Parallel", manifests: workloadWith(StatefulSet, "db", "podManagementPolicy: Parallel,", "", ""), want: want("!ordered")},
		{name: "partition", manifests: workloadWith(StatefulSet, "db", "updateStrategy: {rollingUpdate: {partition: 1}},", "", ""), want: want("invalid …partitioned updates")},
		{name: "DaemonSet", manifests: workloadWith(DaemonSet, "agent", "", "hostNetwork: True, hostPID: true,", ""), want: want(`type = "system"`, `network_mode = "host"`, `pid_mode = "host"`, "!attach")},
		{name: "Job with a TTL", manifests: workloadWith(Job, "once", "ttlSecondsAfterFinished: 60,", "restartPolicy: Never,", ""),
			want: want("warning …ttlSecondsAfterFinished: has no effect")},
		{name: "Job", manifests: workloadWith(Job, "once", "completions: 5, parallelism: 2, backoffLimit: 1, activeDeadlineSeconds: 60, completionMode: Indexed,", "restartPolicy: Never,", ""),
			want: want(`type = "batch"`, `count = 5 parallelism = 2 deadline = "1m"`, "reschedule { attempts = 1", "restart { attempts = 0", `JOB_COMPLETION_INDEX = "${NOMAD_ALLOC_INDEX}"`)},
		{name: "Job that restarts its container", manifests: workloadWith(Job, "once", "", "restartPolicy: OnFailure,", ""), want: want("reschedule { attempts = 0", "restart { attempts = 6")},
		{name: "Job without a restart policy", manifests: workloadWith(Job, "once", "", "", ""), want: want("invalid …a job needs OnFailure or Never")},
		{name: "CronJob", manifests: obj(CronJob, "nightly", "spec: {schedule: '0 3 * * *', timeZone: Europe/Berlin, concurrencyPolicy: Forbid,"+
			"jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: a, image: a}]}}}}}"),
			want: want(`periodic { crons = ["0 3 * * *"] prohibit_overlap = true time_zone = "Europe/Berlin" enabled = true }`)},
		{name: "equal names", manifests: obj(Pod, "web", "spec: {containers: [{name: a, image: a}]}") + deployment(""),
			want: want(`job "web" …deployment/web`, `job "web-pod" …pod/web…hostname = "web"`)},
		{name: "node affinity", manifests: web("nodeSelector: {kubernetes.io/arch: arm64, example.org/disk: ssd}, affinity: {nodeAffinity: {"+
			required+": {nodeSelectorTerms: [{matchExpressions: [{key: rack, operator: In, values: [a, b.c]}]}]},"+
			preferred+": [{weight: 9, preference: {matchExpressions: [{key: slow, operator: DoesNotExist}]}}]}},", ""),
			want: want(`attribute = "${meta.example.org.disk}" value = "ssd"`, `"${attr.cpu.arch}" value = "arm64"`, `operator = "regexp" value = "^(a|b\\.c)$"`, `"${meta.slow}" …weight = -9`)},
		{name: "anti-affinity and spread", manifests: web("affinity: {podAntiAffinity: {"+required+": [{topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: web}}}]}},"+
			"topologySpreadConstraints: [{maxSkew: 1, topologyKey: topology.kubernetes.io/zone, whenUnsatisfiable: ScheduleAnyway, labelSelector: {}}],", ""),
			want: want("distinct_hosts = true", `spread { attribute = "${node.datacenter}" }`)},
	})
}

func TestLoad(t *testing.T) {
	other := func(version, kind, fields string) string {
		return fmt.Sprintf("---\n{apiVersion: %s, kind: %s, metadata: {name: a}, %s}\n", version, kind, fields)
	}
	binding := other("rbac.authorization.k8s.io/v1", "RoleBinding", "roleRef: {kind: Role, name: a}")
	play(t, []scenario{
		{name: "removed version", manifests: strings.Replace(web("", ""), "apps/v1", "extensions/v1beta1", 1), want: want("warning …removed extensions/v1beta1", `job "web"`)},
		{name: "unknown kind", manifests: other("apps/v1", "Deploymnet", ""), want: want("warning …did you mean Deployment?")},
		{name: "policy of a network plugin", manifests: other("projectcalico.org/v3", "NetworkPolicy", ""), want: want("unprotected …not enforced")},
		{name: "bound role", manifests: binding + other("rbac.authorization.k8s.io/v1", "Role", "rules: [{verbs: [get]}]"), want: want("warning …Kubernetes API")},
		{name: "role without rules", manifests: binding + other("rbac.authorization.k8s.io/v1", "Role", "") + obj(ServiceAccount, "a", "")},
		{name: "delete hook of Argo CD", manifests: strings.Replace(workloadWith(Job, "a", "", "restartPolicy: Never,", ""), "{name: a}", "{name: a, annotations: {argocd.argoproj.io/hook: PostDelete}}", 1),
			want: want("warning …only install and upgrade hooks", `!job "a"`)},
		{name: "invalid name", manifests: obj(ConfigMap, "../a", ""), want: want("invalid …metadata.name")},
		{name: "output of kubectl get", manifests: strings.Replace(webService, "{name: web}, spec: {", "{name: web, uid: u, resourceVersion: '1'}, status: {a: b}, spec: {clusterIP: 10.0.0.1,", 1) + web("", "") +
			strings.Replace(workloadWith(ReplicaSet, "web-1", "", "", ""), "{name: web-1}", "{name: web-1, ownerReferences: [{kind: Deployment, controller: true}]}", 1),
			want: want(`alias "web"`, "!web-1")},
	})
}

func TestPodsBackOffIfTheRecordAllows(t *testing.T) {
	objects, _ := load(t, web("", ""))
	source := &Source{Namespace: "default", Objects: Merge(nil, objects, MergeOptions{Project: "shop"}).Objects}
	for listed, want := range map[string][3]time.Duration{"other": {3 * time.Second}, "web": {5 * time.Second, 5 * time.Minute, 10 * time.Minute}} {
		j := source.Run(project.Record{Level3: []string{listed}}).Bundle().Jobs[0]
		job, err := parseJob(j)
		if err == nil {
			err = job.Validate().Err()
		}
		if err != nil {
			t.Fatal(err)
		}
		if p := job.TaskGroups[0].Tasks[0].RestartPolicy; !j.UsesLevel3 || [3]time.Duration{p.Delay, p.MaxDelay, p.ResetAfter} != want {
			t.Errorf("with %s listed: UsesLevel3 = %t and the policy is %+v, want true and the delays %v", listed, j.UsesLevel3, p, want)
		}
	}
}

// FuzzTranslate requires that objects without errors give job files that can be parsed.
func FuzzTranslate(f *testing.F) {
	f.Add(webService + web("volumes: [{name: a, configMap: {name: c}}, {name: b}],", "args: ['$(A)${B}'], volumeMounts: [{name: a, mountPath: /a}, {name: b, mountPath: /b}]") + obj(ConfigMap, "c", "data: {k: '{{ x }}'}"))
	f.Add(webService + web("", "") + obj(Ingress, "i", "spec: {rules: [{host: a.example.org, http: {paths: [{path: /a, backend: {serviceName: web, servicePort: 80}}]}}]}") +
		obj(NetworkPolicy, "p", "spec: {ingress: [{from: [{podSelector: {}}], ports: [{port: 80}]}]}"))
	f.Add(workloadWith(StatefulSet, "db", "volumeClaimTemplates: [{metadata: {name: d}}],", "", "volumeMounts: [{name: d, mountPath: /d}]"))
	f.Add(annotatedPods(`x-cluster/before-backup: '["a", "${B}"]', post.hook.backup.velero.io/command: c`))
	f.Fuzz(func(t *testing.T, text string) {
		var r manifest.Reader
		if r.Add("f", []byte(text)) != nil {
			return
		}
		namespaces, _ := Load(r.Documents, "default", false)
		for name, objects := range namespaces {
			bundle := (&Source{Namespace: name, Objects: Merge(nil, objects, MergeOptions{}).Objects}).Translate(project.Record{})
			for _, j := range bundle.Jobs {
				if _, err := parseSyntax(j); err != nil && len(bundle.Problems) == 0 {
					t.Errorf("%v\n%s", err, j.HCL)
				}
			}
		}
	})
}

func TestLessCommonWorkloadSettings(t *testing.T) {
	hpa := func(spec string) string {
		return obj(Autoscaler, "web", "spec: {scaleTargetRef: {kind: Deployment, name: web}, maxReplicas: 9, "+spec+"}") + web("", "")
	}
	antiAffinity := func(kind, term string) string { return web("affinity: {podAntiAffinity: {"+kind+": ["+term+"]}},", "") }
	const ownZone = "{topologyKey: topology.kubernetes.io/zone, labelSelector: {matchLabels: {app: web}}}"
	play(t, []scenario{
		{name: "default metric", manifests: hpa(""), want: want(`query = "avg_cpu-allocated" …target = 80`)},
		{name: "average value", manifests: hpa("metrics: [{type: Resource, resource: {name: cpu, target: {averageValue: 500m}}}]"), want: want(`query = "avg_cpu" …target = 50`)},
		{name: "custom metric", manifests: hpa("metrics: [{type: Pods, pods: {}}]"), want: want("warning …only the resources cpu and memory", "!query")},
		{name: "maxUnavailable", manifests: obj(DisruptionBudget, "web", "spec: {maxUnavailable: 2, selector: {}}") + workloadWith(Deployment, "web", "replicas: 5,", "", ""), want: want("migrate { max_parallel = 2 }")},
		{name: "Pod that finishes", manifests: obj(Pod, "p", "spec: {restartPolicy: Never, activeDeadlineSeconds: 60, containers: [{name: a, image: a}]}"),
			want: want(`type = "batch"`, `deadline = "1m"`, "restart { attempts = 0")},
		{name: "suspended Job", manifests: workloadWith(Job, "once", "suspend: true,", "restartPolicy: Never,", ""), want: want("count = 0")},
		{name: "Deployment that finishes", manifests: web("restartPolicy: Never,", ""), want: want("invalid …needs Always")},
		{name: "one pod per zone", manifests: antiAffinity(required, ownZone), want: want(`attribute = "${node.datacenter}" operator = "distinct_property" value = "1"`)},
		{name: "zones preferred", manifests: antiAffinity(preferred, "{weight: 1, podAffinityTerm: "+ownZone+"}"), want: want(`spread { attribute = "${node.datacenter}" }`)},
		{name: "other workloads", manifests: antiAffinity(required, strings.Replace(ownZone, "web", "db", 1)), want: want("warning …other workloads", "!constraint")},
		{name: "wrong type", manifests: web("", "args: a"), want: want("invalid …args: expected a list")},
		{name: "wrong number", manifests: workloadWith(Deployment, "web", "replicas: -1,", "", ""), want: want("invalid …replicas: expected a whole number")},
	})
}

func TestOnlySomeProblemsPreventADeployment(t *testing.T) {
	for severity, want := range map[Severity]string{Warning: "false false false", Unprotected: "true false false", Missing: "true true false", Invalid: "true true true"} {
		p := Problem{Severity: severity}
		if got := fmt.Sprint(p.ForEngine(false, false).Fatal, p.ForEngine(false, true).Fatal, p.ForEngine(true, false).Fatal); got != want {
			t.Errorf("%s is fatal in apply, when accepted and in convert: %s, want %s", severities[severity], got, want)
		}
	}
}

func TestProblemsOfAJobPointAtTheManifest(t *testing.T) {
	objects, _ := load(t, web("", ""))
	s := &Source{Objects: Merge(nil, objects, MergeOptions{}).Objects}
	group := cluster.Path("").Label("group", "web")
	for path, want := range map[cluster.Path]string{"": "deployment/web", group.Label("task", "main"): `deployment/web: container "main"`} {
		if p := s.Explain(project.Problem{Service: "web", Path: path}); p.Key != want || p.Position != "f:2" {
			t.Errorf("a problem at %q is at %s: %s, want f:2: %s", path, p.Position, p.Key, want)
		}
	}
	if p := s.Explain(project.Problem{Service: "web", Text: "failed"}); p.Text != "failed" {
		t.Errorf("a problem of the whole job became %q", p.Text)
	}
	for option, want := range map[string]string{"pid_mode": "hostPID: host is not allowed", "runtime": "host is not allowed (in the job's runtime)"} {
		refused := project.Problem{Code: project.ProblemUnrunnable, Path: group.Label("task", "main").Field("config").Field(option), Text: "host is not allowed"}
		if got := s.Explain(refused).Text; got != want {
			t.Errorf("the refused option %s became %q, want %q", option, got, want)
		}
	}
	if p := s.Explain(project.Problem{Service: "other"}); p.Key != "" {
		t.Errorf("a problem of another job is at %s", p.Key)
	}
}
