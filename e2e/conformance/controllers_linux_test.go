// This file checks the controllers of pods that keep running, and scheduling.

package conformance

import (
	"fmt"
	"strings"
)

func replicaSets(s *scenario) {
	s.apply(pod("client", only(idle)))
	for name, kind := range map[string]string{"rs": "ReplicaSet", "rc": "ReplicationController"} {
		s.check(name+"-serves", func() {
			s.apply(workload(kind, name, "replicas: 2", serving("v1")), service(name, selects(name)))
			s.expect("pods", s.pods(name), readyPods(2))
			s.awaitOutput("client", "probe get tcp "+name+" 20", name+`-\w+,`+name+`-\w+`)
		})
		s.check(name+"-adopts", func() {
			s.apply(pod(name+"-owner", only(idle)))
			s.apply(workload(kind, name+"-owner", "replicas: 1", only(idle)))
			s.expect("pods", s.pods(name+"-owner"), readyPods(1))
		})
	}
	s.check("rc-scales", func() {
		for _, count := range []int{1, 2} {
			s.apply(workload("ReplicationController", "rc", fmt.Sprint("replicas: ", count), serving("v1")))
			s.awaitPods("rc", readyPods(count))
		}
	})
	s.check("rc-deleted", func() {
		s.apply(workload("ReplicationController", "brief", "replicas: 2", serving("v1")))
		s.awaitEvents("brief-.* start", 2)
		s.delete("rc/brief")
		s.awaitEvents("brief-.* stop", 2)
		s.awaitPods("brief", "")
	})
	s.check("two-tiers", func() {
		tiers := workload("Deployment", "front", "replicas: 2", serving("v1")) + service("front", selects("front")) +
			workload("Deployment", "back", "", serving("v1")) + service("back", selects("back"))
		s.apply(tiers)
		s.awaitOutput("client", "probe get tcp front/via/back 5", `back-\w+`)
		s.delete("deploy/front", "deploy/back", "svc/front", "svc/back")
		s.awaitEvents("(front|back)-.* stop", 3)
	})
}

func deployments(s *scenario) {
	deployment := func(name string, replicas int, strategy, version string) string {
		return workload("Deployment", name, fmt.Sprintf("replicas: %d, strategy: {%s}", replicas, strategy), serving(version, readiness))
	}
	const surge = "rollingUpdate: {maxSurge: 1, maxUnavailable: 0}"
	running := func(prefix string) int { return len(s.matching(prefix+" start")) - len(s.matching(prefix+" stop")) }
	s.respond(".* broken ready", 1)
	s.apply(deployment("recreate", 2, "type: Recreate", "v1"), deployment("rolling", 2, "", "v1"), deployment("rollover", 1, surge, "v1"), deployment("proportional", 2, surge, "v1"))
	s.check("recreate", func() {
		s.updateWithSlowStop("recreate-.*", "rollover-.* ready", deployment("recreate", 2, "type: Recreate", "v2"))
		s.expect("events", s.reported("recreate-.* (v1 stop|v2 start)"), `(\S+ v1 stop,){2}(\S+ v2 start,?){2}`)
	})
	s.check("rolling-update", func() {
		s.apply(deployment("rolling", 2, "", "v2"))
		s.awaitEvents("rolling-.* v1 stop", 2)
		s.awaitPods("rolling", readyPods(2))
		s.expect("new pods", running("rolling-.* v2"), "2")
	})
	s.check("deployment-deleted", func() {
		s.delete("deploy/rolling")
		s.awaitPods("rolling", "")
		s.await("the pods to stop", "0", func() string { return fmt.Sprint(running("rolling-.*")) })
	})
	s.check("rollover", func() {
		s.submit(deployment("rollover", 1, surge, "broken"))
		s.awaitProbes("rollover-.* broken ready")
		s.expect("stops", s.reported("rollover-.* stop"), "")
		s.apply(deployment("rollover", 1, surge, "v3"))
		s.awaitEvents("rollover-.* (v1|broken) stop", 2)
		s.awaitPods("rollover", readyPods(1))
	})
	s.check("proportional-scaling", func() {
		versions := func() string {
			return fmt.Sprintf("%d old, %d new", running("proportional-.* v1"), running("proportional-.* broken"))
		}
		s.submit(deployment("proportional", 2, surge, "broken"))
		s.await("the stuck update", "2 old, 1 new", versions)
		s.submit(deployment("proportional", 5, surge, "broken"))
		s.await("both versions to double", "4 old, 2 new", versions)
	})
}

func statefulSets(s *scenario) {
	set := func(name string, replicas int, version string, spec ...string) string {
		return workload("StatefulSet", name, members(fmt.Sprintf("serviceName: %s, replicas: %d", name, replicas), members(spec...)), serving(version, readiness))
	}
	// setReady waits until the pods' readiness has changed.
	setReady := func(name string, ready bool) {
		status, count := 1, 0
		if ready {
			status, count = 0, 1
		}
		s.respond(name+"-.* ready", status)
		s.awaitPods(name, fmt.Sprintf(`(\S+ %d/1 Running 0 \w,?)+`, count))
	}
	const parallel = "podManagementPolicy: Parallel"
	s.apply(set("ordered", 1, "v1"), set("burst", 1, "v1", parallel), set("updated", 3, "v1"), set("canary", 3, "v1"))
	s.check("ordered-scaling", func() {
		setReady("ordered", false)
		s.submit(set("ordered", 3, "v1"))
		s.awaitProbes("ordered-0 v1 ready")
		s.expect("starts while a pod is not ready", s.reported("ordered-[12] .* start"), "")
		setReady("ordered", true)
		s.awaitPods("ordered", readyPods(3))
		s.expect("starts", s.reported("ordered-.* start"), "ordered-0 v1 start,ordered-1 v1 start,ordered-2 v1 start")
		setReady("ordered", false)
		s.submit(set("ordered", 0, "v1"))
		probed := len(s.matching("ordered-0 v1 ready"))
		s.await("five probes or a stop", "true", func() string {
			return fmt.Sprint(len(s.matching("ordered-0 v1 ready")) >= probed+5 || s.reported("ordered-.* stop") != "")
		})
		s.expect("stops while pods are not ready", s.reported("ordered-.* stop"), "")
		s.respond("ordered-.* ready", 0)
		s.awaitEvents("ordered-.* stop", 3)
		s.expect("stops", s.reported("ordered-.* stop"), "ordered-2 v1 stop,ordered-1 v1 stop,ordered-0 v1 stop")
	})
	s.check("burst-scaling", func() {
		setReady("burst", false)
		s.submit(set("burst", 3, "v1", parallel))
		s.awaitEvents("burst-.* start", 3)
		s.submit(set("burst", 0, "v1", parallel))
		s.awaitEvents("burst-.* stop", 3)
	})
	s.check("statefulset-update", func() {
		s.updateWithSlowStop("updated-.*", "canary-0 v1 ready", set("updated", 3, "v2"))
		s.apply(set("updated", 3, "v1"))
		want := `(\S+ v1 start,){3}`
		for _, versions := range [][2]string{{"v1", "v2"}, {"v2", "v1"}} {
			for i := 2; i >= 0; i-- {
				want += fmt.Sprintf("updated-%d %s stop,updated-%[1]d %[3]s start,?", i, versions[0], versions[1])
			}
		}
		s.expect("events", s.reported("updated-.* (start|stop)"), want)
	})
	s.check("statefulset-partition", func() {
		partition := func(n int) string { return fmt.Sprintf("updateStrategy: {rollingUpdate: {partition: %d}}", n) }
		s.apply(set("canary", 3, "v2", partition(2)))
		s.delete("pod/canary-0")
		s.awaitEvents("canary-0 v1 start", 2)
		s.expect("updated pods", s.reported("canary-.* v2 start"), "canary-2 v2 start")
		s.apply(set("canary", 3, "v2", partition(0)))
		s.expect("updated pods", s.reported("canary-.* v2 start"), "canary-2 v2 start,canary-1 v2 start,canary-0 v2 start")
	})
}

func daemonSets(s *scenario) {
	daemon := func(name, version string, spec ...string) string {
		return workload("DaemonSet", name, "", serving(version, readiness), members(spec...))
	}
	const onBothNodes = `\S+ 1/1 Running 0 a,\S+ 1/1 Running 0 b|\S+ 1/1 Running 0 b,\S+ 1/1 Running 0 a`
	s.respond(".* broken ready", 1)
	s.apply(daemon("simple", "v1"), daemon("rollback", "v1"))
	s.check("daemonset", func() {
		s.awaitPods("simple", onBothNodes)
		s.delete("pod/" + strings.Fields(s.pods("simple"))[0])
		s.awaitEvents("simple-.* start", 3)
		s.awaitPods("simple", onBothNodes)
	})
	s.check("daemonset-update", func() {
		s.apply(daemon("simple", "v2"))
		s.awaitEvents("simple-.* v2 start", 2)
		s.awaitPods("simple", onBothNodes)
	})
	s.check("daemonset-rollback", func() {
		s.submit(daemon("rollback", "broken"))
		s.awaitProbes("rollback-.* broken ready")
		s.apply(daemon("rollback", "v1"))
		s.awaitPods("rollback", onBothNodes)
		s.expect("stops", s.reported("rollback-.* stop"), `\S+ v1 stop,\S+ broken stop`)
	})
	s.check("daemonset-selector", func() {
		s.apply(daemon("colored", "v1", "nodeSelector: {color: blue}"))
		s.expect("pods", s.pods("colored"), "")
		s.cluster("node", "meta", "apply", "-node-id", "b", "color=blue")
		s.awaitPods("colored", `\S+ 1/1 Running 0 b`)
		s.cluster("node", "meta", "apply", "-node-id", "b", "color=green")
		s.awaitPods("colored", "")
		s.apply(daemon("colored", "v1", "nodeSelector: {color: green}"))
		s.awaitPods("colored", `\S+ 1/1 Running 0 b`)
	})
	s.apply(daemon("colored", "v1", "nodeSelector: {color: red}"))
	s.expect("the pods without a selected node", s.pods("colored"), "")
	s.fails("hostPID|pid_mode", daemon("forbidden", "v1", "nodeSelector: {color: red}", "hostPID: true"))
}

// scheduling accepts that apply refuses a pod which Kubernetes would leave pending.
func scheduling(s *scenario) {
	const onB = "nodeSelector: {kubernetes.io/hostname: b}"
	large := serving("v1", fmt.Sprintf("resources: {requests: {cpu: %d}}", nodeCPUs*6/10))
	hostPort := func(port int, address string) string {
		return serving("v1", fmt.Sprintf("ports: [{containerPort: 8080, hostPort: %d, hostIP: '%s'}]", port, address))
	}
	s.check("node-selector", func() {
		s.cluster("node", "meta", "apply", "-node-id", "b", "disk=fast")
		s.apply(workload("Deployment", "selective", "replicas: 2", "nodeSelector: {disk: fast}", only(idle)))
		s.expect("pods", s.pods("selective"), `(\S+ 1/1 Running 0 b,?){2}`)
	})
	s.check("node-selector-unmatched", func() { s.fails("disk", pod("unmatched", "nodeSelector: {disk: none}", only(idle))) })
	s.check("host-port-conflict", func() {
		s.apply(pod("all-addresses", onB, hostPort(7001, "0.0.0.0")))
		s.fails("7001", pod("one-address", onB, hostPort(7001, s.b.Address().String())))
	})
	s.check("statefulset-after-conflict", func() {
		s.apply(pod("blocker", "nodeName: b", hostPort(7002, "")))
		s.submit(workload("StatefulSet", "blocked", "serviceName: blocked", "nodeName: b", hostPort(7002, "")))
		s.delete("pod/blocker")
		s.awaitPods("blocked", readyPods(1))
	})
	s.check("capacity", func() {
		s.apply(pod("fits", onB, large))
		s.fails("(?i)cpu", pod("excess", onB, large))
	})
	priorities := object("scheduling.k8s.io/v1", "PriorityClass", "low", "value: 1") + object("scheduling.k8s.io/v1", "PriorityClass", "high", "value: 1000")
	for _, c := range [][3]string{{"preemption", "Pod", "high"}, {"preemption-critical", "Pod", "system-cluster-critical"}, {"preemption-replicas", "ReplicaSet", "high"}} {
		manifest := func(name, class string) string {
			if c[1] == "Pod" {
				return pod(name, onB, large, "priorityClassName: "+class)
			}
			return workload(c[1], name, "", onB, large, "priorityClassName: "+class)
		}
		s.delete("-p", "checks")
		s.apply(priorities, manifest(c[0]+"-low", "low"))
		s.check(c[0], func() {
			s.apply(priorities, manifest(c[0]+"-high", c[2]))
			s.awaitEvents(c[0]+"-low.* stop", 1)
		})
	}
}

// evictions drains node b, where its pods prefer to run.
func evictions(s *scenario) {
	const prefersB = "affinity: {nodeAffinity: {preferredDuringSchedulingIgnoredDuringExecution: " +
		"[{weight: 100, preference: {matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [b]}]}}]}}"
	budget := func(available int) string {
		return object("policy/v1", "PodDisruptionBudget", "guarded", fmt.Sprintf("spec: {minAvailable: %d, selector: {matchLabels: {app: guarded}}}", available))
	}
	s.respond("disrupted-0 v1 run", never, 0)
	s.apply(workload("ReplicaSet", "guarded", "replicas: 1", prefersB, serving("v1", readiness)), budget(1))
	s.submit(workload("Job", "disrupted", "completionMode: Indexed, completions: 1, backoffLimit: 0, "+
		"podFailurePolicy: {rules: [{action: Ignore, onPodConditions: [{type: DisruptionTarget}]}]}", once, prefersB, only(reports("v1"))))
	s.awaitEvents("disrupted-0 v1 run", 1)
	s.expect("the nodes", s.pods("guarded")+","+s.pods("disrupted"), ".* b,.* b")
	s.check("disruption-budget", func() {
		s.cluster("node", "drain", "-enable", "-detach", "b")
		s.awaitProbes("guarded-.* ready")
		s.awaitProbes("guarded-.* ready")
		s.expect("events", s.reported("guarded-.* (start|stop)"), `\S+ v1 start`)
		s.submit(budget(0))
		s.awaitPods("guarded", `\S+ 1/1 Running 0 a`)
	})
	s.check("job-ignores-disruption", func() {
		s.cluster("node", "drain", "-enable", "-detach", "-force", "b")
		s.awaitPods("disrupted", `(.*,)?\S+ 0/1 Completed 0 a(,.*)?`)
	})
}

func namespaceDeletion(s *scenario) {
	namespace := object("v1", "Namespace", s.namespace)
	s.apply(namespace, pod("inside", serving("v1", "volumeMounts: [{name: v, mountPath: /v}]"),
		"volumes: [{name: v, persistentVolumeClaim: {claimName: data}}]"), service("inside", selects("inside")),
		object("v1", "PersistentVolumeClaim", "data", "spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}"))
	s.awaitEvents("inside v1 start", 1)
	_, err := s.run("", "kube", "delete", "namespace", s.namespace)
	s.expect("a deletion without a confirmation", err, `(?s).*pod/inside.*`)
	s.expect("pods", s.pods("inside"), readyPods(1))
	s.delete("-n", "default", "namespace", s.namespace)
	s.expect("the claim's volume", s.cluster("volume", "list"), `(?s).*\bdata\b.*`)
	s.apply(namespace)
	s.check("namespace-pods", func() {
		s.awaitEvents("inside v1 stop", 1)
		s.expect("pods", s.pods("inside"), "")
	})
	s.check("namespace-services", func() { s.expect("Services", s.cluster("kube", "get", "svc", "-o", "name"), "") })
}
