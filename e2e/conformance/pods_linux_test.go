// This file checks single pods: their environment, security, lifecycle and probes.

package conformance

import (
	"encoding/json"
	"fmt"
	"path"
	"regexp"
	"strings"
	"time"
)

func containers(s *scenario) {
	env := []string{"{name: A, value: a}", "{name: COMPOSED, value: '$(A);$(A)'}",
		"{name: MAP, valueFrom: {configMapKeyRef: {name: values, key: map-key}}}", "{name: SECRET, valueFrom: {secretKeyRef: {name: values, key: secret-key}}}"}
	for _, field := range []string{"metadata.name", "metadata.namespace", "metadata.uid", "status.podIP", "status.hostIP", "status.hostIPs"} {
		env = append(env, fmt.Sprintf("{name: %s, valueFrom: {fieldRef: {fieldPath: %[1]s}}}", field))
	}
	for resource := range resourceValues {
		env = append(env, fmt.Sprintf("{name: %s, valueFrom: {resourceFieldRef: {resource: %[1]s}}}", resource))
	}
	printEnv := func(name string, rest ...string) string {
		return pod(name, once, only("command: [env]", members(rest...)))
	}
	envFrom := func(reference string, prefixes ...string) string {
		var sources []string
		for _, prefix := range prefixes {
			sources = append(sources, "{prefix: '"+prefix+"', "+reference+": {name: values}}")
		}
		return "envFrom: [" + members(sources...) + "]"
	}
	s.apply(data("ConfigMap", "values", "map-key: map-value"), data("Secret", "values", "secret-key: secret-value"), service("linked", selects("env")))
	s.submit(pod("env", once, "nodeName: b", only(shell("ip -4 -o address; cat /proc/1/environ /proc/$$$$/environ | tr '\\0' '\\n'"), resources, "env: ["+members(env...)+"]")),
		printEnv("unlimited", "env: [{name: CPU, valueFrom: {resourceFieldRef: {resource: limits.cpu}}}, {name: MEMORY, valueFrom: {resourceFieldRef: {resource: limits.memory}}}]"),
		printEnv("from-map", envFrom("configMapRef", "", "p-")), printEnv("from-secret", envFrom("secretRef", "", "p-")),
		pod("commands", once, "containers: ["+members(container("defaults"), container("args", "args: [args]"), container("command", "command: [echo, command]"),
			container("both", "command: [echo, command], args: [args]"), container("streams", shell("echo out; echo err >&2")),
			container("expand-command", "command: [echo, '$(A)'], env: [{name: A, value: a}]"), container("expand-args", "args: ['$(A)'], env: [{name: A, value: a}]"))+"]"),
		pod("security", once, "securityContext: {runAsUser: 1001, runAsGroup: 2002}", "containers: ["+members(
			container("pod", shell("echo $$(id -u) $$(id -g)")),
			container("own", shell("echo $$(id -u) $$(id -g)"), "securityContext: {runAsUser: 1002, runAsGroup: 2003}"),
			container("nobody", "command: [id, -u], securityContext: {runAsUser: 65534}"),
			container("confined", "command: [probe, euid], securityContext: {allowPrivilegeEscalation: false}"),
			container("escalating", "command: [probe, euid]"),
			container("unprivileged", shell("ip link add dummy0 type dummy 2>&1 || :"), "securityContext: {runAsUser: 0, privileged: false}"),
			container("read-only", shell("touch /file 2>&1 || :"), "securityContext: {runAsUser: 0, readOnlyRootFilesystem: true}"),
			container("writable", shell("echo text >/file; cat /file"), "securityContext: {runAsUser: 0, readOnlyRootFilesystem: false}"))+"]"))

	// logs expects a line for each pattern in the log of a pod that completes.
	logs := func(target string, patterns ...string) string {
		s.awaitPods(path.Base(strings.Fields(target)[0]), `\S+ \S+ Completed 0 \w`)
		output := s.cluster(append([]string{"kube", "logs"}, strings.Fields(target)...)...)
		for _, pattern := range patterns {
			s.expect("the log of "+target, output, `(?s)(.*\n)?`+pattern+`(\n.*)?`)
		}
		return output
	}
	for _, c := range [][]string{ // the check, the container, and the lines
		{"env-configmap", "env", "MAP=map-value"},
		{"env-secret", "env", "SECRET=secret-value"},
		{"env-composed", "env", "COMPOSED=a;a"},
		{"env-host-ip", "env", "status.hostIP=" + s.b.Address().String()},
		{"env-host-ips", "env", "status.hostIPs=" + s.b.Address().String()},
		{"env-uid", "env", `metadata.uid=[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}`},
		{"env-resources", "env", "limits.cpu=2", "requests.cpu=1", "limits.memory=67108864", "requests.memory=33554432"},
		{"env-node-limits", "unlimited", `CPU=[1-9]\d*`, `MEMORY=[1-9]\d{8,}`},
		{"envfrom-configmap", "from-map", "map-key=map-value", "p-map-key=map-value"},
		{"envfrom-secret", "from-secret", "secret-key=secret-value", "p-secret-key=secret-value"},
		{"image-defaults", "commands -c defaults", "entrypoint cmd"},
		{"override-args", "commands -c args", "entrypoint args"},
		{"override-command", "commands -c command", "command"},
		{"override-both", "commands -c both", "command args"},
		{"expand-command", "commands -c expand-command", "a"},
		{"expand-args", "commands -c expand-args", "entrypoint a"},
		{"logs", "commands -c streams", "out", "err"},
		{"pod-user", "security -c pod", "1001 2002"},
		{"container-user", "security -c own", "1002 2003"},
		{"nobody", "security -c nobody", "65534"},
		{"unprivileged", "security -c unprivileged", ".*Operation not permitted"},
		{"read-only-root", "security -c read-only", ".*Read-only file system"},
		{"writable-root", "security -c writable", "text"},
	} {
		s.check(c[0], func() { logs(c[1], c[2:]...) })
	}
	s.check("env-pod", func() {
		output := logs("env", "metadata.name=env", "metadata.namespace="+s.namespace, `status.podIP=[\d.]+`)
		logs("env", ".* inet "+regexp.MustCompile(`status.podIP=(.*)`).FindStringSubmatch(output)[1]+"/.*")
	})
	s.check("no-escalation", func() {
		logs("security -c escalating", "0")
		logs("security -c confined", "1001")
	})
	for kind, reference := range map[string]string{"configmap": "configMapRef", "secret": "secretRef"} {
		s.check("env-prefixes-"+kind, func() {
			s.submit(printEnv("prefixes-"+kind, envFrom(reference, "1-", "$_-", "#@!")))
			logs("prefixes-"+kind, `1-\w+-key=\w+-value`, `\$_-\w+-key=\w+-value`, `#@!\w+-key=\w+-value`)
		})
	}
	s.check("service-links", func() {
		s.submit(workload("Job", "links", "", once, "enableServiceLinks: true", only("command: [env]")))
		logs("job/links", `LINKED_SERVICE_HOST=\S+`, "LINKED_SERVICE_PORT=80", `LINKED_PORT=tcp://\S+:80`, `LINKED_PORT_80_TCP=tcp://\S+:80`,
			"LINKED_PORT_80_TCP_PORT=80", "LINKED_PORT_80_TCP_PROTO=tcp", `LINKED_PORT_80_TCP_ADDR=\S+`)
	})
	s.check("sysctl", func() {
		s.submit(pod("sysctl", once, "securityContext: {sysctls: [{name: kernel.shm_rmid_forced, value: '1'}]}", only("command: [sysctl, kernel.shm_rmid_forced]")))
		logs("sysctl", "kernel.shm_rmid_forced = 1")
	})
}

// admission checks what Kubernetes refuses or changes when an object is created.
func admission(s *scenario) {
	for _, kind := range []string{"ConfigMap", "Secret"} {
		name := strings.ToLower(kind)
		s.check(name+"-empty-key", func() { s.fails("invalid key", data(kind, "empty", "'': value")) })
		s.check(name+"-immutable", func() {
			s.apply(data(kind, "fixed", "key: first"))
			s.apply(data(kind, "fixed", "key: second"))
			s.apply(data(kind, "fixed", "key: second", "immutable: true"))
			s.fails("immutable", data(kind, "fixed", "key: third", "immutable: true"))
			s.fails("immutable", data(kind, "fixed", "key: second", "immutable: false"))
			s.apply(data(kind, "fixed, labels: {a: b}", "key: second", "immutable: true"))
			s.delete(name + "/fixed")
		})
	}
	s.check("sysctl-invalid", func() {
		s.fails(`foo-.*bar\.\.|bar\.\..*foo-`, pod("sysctl", "securityContext: {sysctls: [{name: foo-, value: '1'}, {name: bar.., value: '1'}]}", only(idle)))
	})
	runtimeClass := func(name string, rest ...string) string {
		return object("node.k8s.io/v1", "RuntimeClass", name, "handler: runc", members(rest...))
	}
	s.check("runtime-class-missing", func() { s.fails("missing", pod("unknown", "runtimeClassName: missing", only(idle))) })
	s.check("runtime-class-deleted", func() {
		s.apply(runtimeClass("gone"))
		s.delete("runtimeclass/gone")
		s.fails("gone", pod("late", "runtimeClassName: gone", only(idle)))
	})
	overhead := func(name string) map[string]string {
		var p struct {
			Spec struct{ Overhead map[string]string }
		}
		s.must(json.Unmarshal([]byte(s.cluster("kube", "get", "pod/"+name, "-o", "json")), &p))
		return p.Spec.Overhead
	}
	s.check("runtime-class", func() {
		s.apply(runtimeClass("plain"))
		s.apply(pod("plain", "runtimeClassName: plain", only(idle)))
		s.expect("the overhead", len(overhead("plain")), "0")
	})
	s.check("runtime-class-overhead", func() {
		s.apply(runtimeClass("heavy", "overhead: {podFixed: {cpu: 10m, memory: 1Mi}}"), pod("heavy", "runtimeClassName: heavy", only(idle)))
		s.expect("the overhead", overhead("heavy"), `map\[cpu:10m memory:1Mi]`)
	})
	s.check("limit-range", func() {
		amounts := func(cpu, mb int) string {
			return fmt.Sprintf("{cpu: %dm, memory: %dMi, ephemeral-storage: %[2]dMi}", cpu, mb)
		}
		limitRange := func(least string) string {
			return object("v1", "LimitRange", "limits", "spec: {limits: [{type: Container, min: "+least+
				", max: "+amounts(500, 500)+", default: "+amounts(500, 500)+", defaultRequest: "+amounts(100, 200)+"}]}")
		}
		var env []string
		for i, resource := range []string{"requests.cpu", "requests.memory", "requests.ephemeral-storage", "limits.cpu", "limits.memory", "limits.ephemeral-storage"} {
			env = append(env, fmt.Sprintf("{name: R%d, valueFrom: {resourceFieldRef: {resource: %s, divisor: %s}}}", i, resource, []string{"1m", "1Mi", "1Mi"}[i%3]))
		}
		sized := func(name, resources string) string {
			return pod(name, only(idle, "resources: {"+resources+"}", "env: ["+members(env...)+"]"))
		}
		const show = "echo $R0 $R1 $R2 $R3 $R4 $R5"
		small, large := sized("small", "requests: "+amounts(10, 50)), sized("large", "requests: "+amounts(600, 600))
		s.apply(limitRange(amounts(50, 100)))
		s.apply(sized("unsized", ""), sized("partial", "requests: {memory: 150Mi, ephemeral-storage: 150Mi}, limits: {cpu: 300m}"))
		s.prints("unsized", show, "100 200 200 500 500 500")
		s.prints("partial", show, "300 150 150 300 500 500")
		s.fails("a min of", small)
		s.fails("a max of", large)
		s.apply(limitRange(amounts(9, 49)))
		s.apply(small)
		s.fails("a max of", large)
		s.delete("limitrange/limits")
		s.apply(large)
	})
	s.check("resource-quota", func() {
		s.delete("-p", "checks")
		s.submit(object("v1", "ResourceQuota", "quota", "spec: {hard: {pods: '2'}}"), workload("ReplicationController", "over", "replicas: 3", only(idle)))
		s.awaitPods("over", readyPods(2)+"|"+readyPods(3))
		s.expect("pods", s.pods("over"), readyPods(2))
	})
}

func restarts(s *scenario) {
	initialized := func(name, policy string) string {
		return pod(name, "restartPolicy: "+policy, "initContainers: ["+members(container("first", reports("first")), container("second", reports("second")))+"]", only(reports("main")))
	}
	terminates := func(name, script string, rest ...string) string {
		return pod(name, once, only(shell(script), members(rest...)))
	}
	const fallback = "terminationMessagePolicy: FallbackToLogsOnError"
	for _, name := range []string{"always", "on-failure", "never"} {
		s.respond(name+" v1 run", 1, 0, never)
	}
	s.respond("init-always main run", never)
	s.respond("bad-init-always first run|bad-init-never second run", 1)
	s.submit(pod("always", only(reports("v1"))), pod("on-failure", "restartPolicy: OnFailure", only(reports("v1"))), pod("never", once, only(reports("v1"))),
		initialized("init-always", "Always"), initialized("init-never", "Never"), initialized("bad-init-always", "Always"), initialized("bad-init-never", "Never"),
		terminates("message-empty", "echo log", fallback), terminates("message-log", "printf log; exit 1", fallback),
		terminates("message-file", "echo log; printf file >/dev/termination-log", fallback),
		terminates("message-path", "printf file >/dev/custom-log", nonRoot, "terminationMessagePath: /dev/custom-log"),
		pod("failing", only("command: ['false']")), pod("deadline", serving("v1")))
	s.check("restart-policies", func() {
		s.awaitPods("always", `always 1/1 Running 2 \w`)
		s.awaitPods("on-failure", `on-failure 0/1 Completed 1 \w`)
		s.awaitPods("never", `never 0/1 Error 0 \w`)
	})
	s.check("terminated-reason", func() { s.awaitPods("never", `never 0/1 Error 0 \w`) })
	for name, state := range map[string]string{"init-always": "1/1 Running", "init-never": "0/1 Completed"} {
		s.check(name, func() {
			s.awaitEvents(name+" main run", 1)
			s.awaitPods(name, name+" "+state+` 0 \w`)
			s.expect("runs", s.reported(name+" .*"), `\S+ first run,\S+ second run,\S+ main run`)
		})
	}
	s.check("bad-init-always", func() {
		s.awaitEvents("bad-init-always first run", 3)
		s.expect("later containers", s.reported("bad-init-always (second|main) run"), "")
	})
	s.check("bad-init-never", func() {
		s.awaitPods("bad-init-never", `\S+ 0/1 \S*Error 0 \w`)
		s.expect("runs", s.reported("bad-init-never .*"), `\S+ first run,\S+ second run`)
	})
	for _, c := range [][3]string{{"message-empty", "Completed", ""}, {"message-log", "Error", "log"}, {"message-file", "Completed", "file"}, {"message-path", "Completed", "file"}} {
		s.check(c[0], func() {
			s.awaitPods(c[0], `\S+ 0/1 (Completed|Error) 0 \w`)
			s.expect("the pod", s.pods(c[0]), ".* "+c[1]+" .*")
			var p struct {
				Status struct {
					ContainerStatuses []struct {
						State struct{ Terminated struct{ Message string } }
					}
				}
			}
			s.must(json.Unmarshal([]byte(s.cluster("kube", "get", "pod/"+c[0], "-o", "json")), &p))
			s.expect("container statuses", len(p.Status.ContainerStatuses), "1")
			s.expect("the message", p.Status.ContainerStatuses[0].State.Terminated.Message, c[2])
		})
	}
	s.check("delete-failing", func() {
		s.awaitPods("failing", `\S+ 0/1 \S+ [1-9]\d* \w`)
		s.delete("pod/failing")
		s.awaitPods("failing", "")
	})
	s.check("pod-deadline", func() {
		s.awaitEvents("deadline v1 start", 1)
		s.submit(pod("deadline", "activeDeadlineSeconds: 5", serving("v1")))
		s.awaitPods("deadline", `deadline 0/1 Error 0 \w`)
		cause, _ := s.run("", "job", "why", "deadline") // its status is that of the job
		s.expect("the cause", cause, `(?s).*deadline of 5s.*`)
		s.expect("events", s.reported("deadline .*"), "deadline v1 start,deadline v1 stop")
	})
}

// hooks expects each hook to reach the scenario's server, which stands for another pod.
func hooks(s *scenario) {
	for _, hook := range []string{"postStart", "preStop"} {
		for _, kind := range []string{"exec", "http"} {
			name := strings.ToLower(hook) + "-" + kind
			action := "exec: {command: [probe, report, SERVER, v1, hook]}"
			if kind == "http" {
				action = fmt.Sprintf("httpGet: {host: %s, port: %d, path: '/?pod=%s&version=v1&what=hook'}", s.server.IP, s.server.Port, name)
			}
			s.check(name, func() {
				s.submit(pod(name, serving("v1", "lifecycle: {"+hook+": {"+action+"}}")))
				if hook == "postStart" {
					s.awaitEvents(name+" v1 hook", 1)
					return
				}
				s.awaitEvents(name+" v1 start", 1)
				s.awaitPods(name, readyPods(1))
				s.delete("pod/" + name)
				s.awaitEvents(name+" v1 stop", 1)
				s.expect("events", s.reported(name+" .*"), `\S+ v1 start,\S+ v1 hook,\S+ v1 stop`)
			})
		}
	}
}

func probes(s *scenario) {
	const initialDelay = 15 * time.Second
	submitted := time.Now()
	s.submit(pod("delayed", serving("v1", fmt.Sprintf("readinessProbe: {httpGet: {path: /report/ready, port: 8080}, initialDelaySeconds: %.0f, %s}", initialDelay.Seconds(), eachSecond))))
	actions := map[string]string{"http": "httpGet: {path: /report/live, port: 8080}", "grpc": "grpc: {port: 8080}",
		"exec": "exec: {command: [probe, report, SERVER, v1, live]}", "tcp": "tcpSocket: {port: 8080}"}
	manifests := []string{pod("unready", serving("v1", readiness))}
	for kind, action := range actions {
		manifests = append(manifests, pod(kind, serving("v1", readiness,
			"startupProbe: {tcpSocket: {port: 8080}, periodSeconds: 1, failureThreshold: 120}", "livenessProbe: {"+action+", "+eachSecond+"}")))
	}
	s.respond("unready v1 ready", 1)
	s.submit(manifests...)
	for kind := range actions {
		s.check("live-"+kind, func() {
			if kind != "tcp" {
				s.awaitEvents(kind+" v1 live", 5)
			}
			s.awaitEvents(kind+" v1 ready", 10)
			s.expect("the pod", s.pods(kind), readyPods(1))
		})
	}
	s.respond("(grpc|exec|http) v1 live", 1)
	for _, kind := range []string{"http", "grpc", "exec"} {
		s.check("dead-"+kind, func() {
			s.awaitEvents(kind+" v1 start", 2)
			s.awaitPods(kind, `\S+ \S+ \S+ [1-9] \w`)
		})
	}
	s.check("restart-count", func() {
		last := "0"
		s.await("three restarts", "[3-9]", func() string {
			count := strings.Fields(s.pods("http"))[3]
			s.expect("the restart count", count, "["+last+"-9]")
			last = count
			return count
		})
	})
	s.check("never-ready", func() {
		s.awaitProbes("unready v1 ready")
		s.expect("the pod", s.pods("unready"), `unready 0/1 Running 0 \w`)
	})
	s.check("initial-delay", func() {
		s.awaitPods("delayed", readyPods(1))
		s.awaitEvents("delayed v1 ready", 1)
		s.expect("probed before the delay", s.matching("delayed v1 ready")[0].at.Sub(submitted) < initialDelay, "false")
	})
}
