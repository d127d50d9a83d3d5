package kube

import (
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
)

func TestContainers(t *testing.T) {
	secret := obj(Secret, "db", "data: {a: aHVudGVyMQ==, b: aHVudGVyMg==}, stringData: {b: hunter3}")
	play(t, []scenario{
		{name: "defaults", manifests: web("", "ports: [{containerPort: 80}]"), want: want(`grace_period = "30s"`, "memory_hard_limit = -1",
			"healthchecks { disable = true }", "!entrypoint", "!args", "!user =", "!static", `hostname = "web-${NOMAD_SHORT_ALLOC_ID}"`)},
		{name: "command replaces the entrypoint", manifests: web("", "command: [a, b]"), want: want(`entrypoint = ["a", "b"]`, "!args")},
		{name: "args replace only the command", manifests: web("", "args: [a]"), want: want(`args = ["a"]`, "!entrypoint")},
		{name: "hostPort", manifests: web("", "ports: [{containerPort: 53, hostPort: 5353, protocol: UDP}]"), want: want(`static = 5353 to = 53 protocol = "udp"`)},
		{name: "Secret data is decoded, and stringData wins", manifests: secret + web("", "envFrom: [{secretRef: {name: db}, prefix: X_}], args: ['-p$(X_b)']"),
			want: want(`X_a = "${secret.kube.db.a}"`, `args = ["-p${secret.kube.db.b}"]`, "item db.a=hunter1", "item db.b=hunter3")},
		{name: "keys of two Secrets", manifests: obj(Secret, "a.b", "stringData: {c: hunter1}") + obj(Secret, "a", "stringData: {b.c: hunter2}") +
			web("", "envFrom: [{secretRef: {name: a}}, {secretRef: {name: a.b}}]"), want: want("=hunter1", "=hunter2")},
		{name: "misplaced protection", manifests: web("", "runAsNonRoot: true"), want: want("unprotected …misplaced")},
		{name: "invalid base64", manifests: obj(Secret, "db", "data: {a: hunter!}"), want: want("invalid f:2: secret/db: data.a: the value is not valid base64")},
		{name: "missing Secret", manifests: web("", "env: [{name: A, valueFrom: {secretKeyRef: {name: db, key: a}}}, {name: B, valueFrom: {secretKeyRef: {name: db, key: b}}}]"),
			want: want("missing …`cluster kube create secret generic db --from-literal=a=VALUE --from-literal=b=VALUE`", "!env[1]")},
		{name: "missing key", manifests: secret + web("", "env: [{name: A, valueFrom: {secretKeyRef: {name: db, key: c}}}]"), want: want(`missing …secret/db has no key "c"`)},
		{name: "optional references", manifests: web("", "envFrom: [{configMapRef: {name: c, optional: true}}], env: [{name: A, valueFrom: {secretKeyRef: {name: s, key: a, optional: true}}}]"),
			want: want("!env {")},
		{name: "downward API", manifests: workloadWith(StatefulSet, "db", "", "", "resources: {limits: {cpu: 1100m, memory: 1Gi}}, env: ["+
			"{name: A, valueFrom: {fieldRef: {fieldPath: metadata.name}}}, {name: B, valueFrom: {fieldRef: {fieldPath: status.podIP}}}, {name: C, value: '$(A).db'},"+
			"{name: D, valueFrom: {resourceFieldRef: {resource: limits.cpu}}}, {name: E, valueFrom: {resourceFieldRef: {resource: requests.memory, divisor: 1Mi}}}]"),
			want: want(`A = "db-${NOMAD_ALLOC_INDEX}" B = "${NOMAD_ALLOC_IP}" C = "db-${NOMAD_ALLOC_INDEX}.db" D = "2" E = "1024"`)},
		{name: "service links", manifests: webService + web("", "args: ['$(WEB_SERVICE_HOST):$(WEB_SERVICE_PORT)']"), want: want(`args = ["web:80"]`)},
		{name: "requests default to limits", manifests: web("", "resources: {limits: {cpu: 0.5, memory: 1G}}"), want: want("cpu_limit = 0.5", "cpu = 500 memory = 954", "!memory_hard_limit")},
		{name: "burstable", manifests: web("", "resources: {requests: {cpu: 1100m, memory: 64Mi}, limits: {memory: 128Mi}}"), want: want("memory_hard_limit = 128", "cpu = 1100 memory = 64")},
		{name: "bad quantity", manifests: web("", "resources: {limits: {memory: 1GB}}"), want: want("invalid …resources.limits.memory: expected a quantity")},
		{name: "security context", manifests: web("securityContext: {runAsUser: 1, runAsGroup: 2, fsGroup: 3, supplementalGroups: [4]},",
			"securityContext: {runAsUser: 5, readOnlyRootFilesystem: yes, allowPrivilegeEscalation: false, capabilities: {drop: [ALL], add: [NET_ADMIN]}}"),
			want: want(`user = "5:2"`, `group_add = ["3", "4"] readonly_rootfs = true cap_add = ["net_admin"] cap_drop = ["all"] security_opt = ["no-new-privileges"]`)},
		{name: "the image's user stays", manifests: web("securityContext: {runAsNonRoot: true, runAsGroup: 2},", ""), want: want("run_as_group = 2 run_as_non_root = true", "!user =")},
		{name: "misspelled protection", manifests: web("", "securityContext: {readOnlyRootFileSystem: true}"), want: want("unprotected …did you mean readOnlyRootFilesystem?")},
		{name: "misplaced field", manifests: workloadWith(Deployment, "web", "volumes: [{name: a}],", "", ""), want: want("warning f:2: deployment/web: spec.volumes: unknown or misplaced field")},
		{name: "probes need no binary", manifests: web("", "ports: [{name: http, containerPort: 8080}], startupProbe: {tcpSocket: {port: http}, failureThreshold: 300},"+
			"readinessProbe: {httpGet: {port: http, path: ready}}, livenessProbe: {exec: {command: [check, -q]}, initialDelaySeconds: 5}"),
			want: want(`startup_probe { type = "tcp" port = 8080`, `readiness_probe { type = "http" port = 8080 path = "/ready" interval = "10s" timeout = "1s" failure_threshold = 3 }`,
				`liveness_probe { type = "exec" command = "check" args = ["-q"] initial_delay = "5s"`, `healthy_deadline = "50m12s"`)},
		{name: "unknown probe port", manifests: web("", "readinessProbe: {httpGet: {port: http}}"), want: want(`invalid …no container has a TCP port named "http"`)},
		{name: "hooks", manifests: web("terminationGracePeriodSeconds: 300,", "lifecycle: {preStop: {sleep: {seconds: 5}}, postStart: {httpGet: {port: 80, path: /warm}}}"),
			want: want(`grace_period = "5m"`, `pre_stop { sleep = "5s" }`, `post_start { http_get = "http://:80/warm" }`)},
		{name: "init containers and sidecars", manifests: web("initContainers: [{name: a, image: a}, {name: b, image: b, restartPolicy: Always, startupProbe: {tcpSocket: {port: 1}}}],", ""),
			want: want(`task "a" …lifecycle { hook = "prestart" order = 1 }`, `task "b" …order = 2 sidecar = true …startup_probe`)},
		{name: "pull secret", manifests: obj(Secret, "pull", `stringData: {.dockerconfigjson: '{"auths":{"https://index.docker.io/v1/":{"auth":"YWRhOmh1bnRlcjI="}}}'}`) +
			obj(ServiceAccount, "default", "imagePullSecrets: [{name: pull}]") + web("", ""),
			want: want(`auth { username = "${secret.kube.pull_main.username}"`, "item pull_main.password=hunter2")},
		{name: "pull secret of another registry", manifests: obj(Secret, "pull", `stringData: {.dockerconfigjson: '{"auths":{"ghcr.io":{"username":"a","password":"hunter2"}}}'}`) +
			web("imagePullSecrets: [{name: pull}],", ""), want: want("!auth {", "!item")},
	})
}

// resolved returns the environment and the arguments that the first task of a manifest gets on a node.
func resolved(t testing.TB, manifests string) (env map[string]string, args []any) {
	objects, _ := load(t, manifests)
	j := (&Source{Namespace: "default", Objects: Merge(nil, objects, MergeOptions{}).Objects}).Translate(project.Record{}).Jobs[0]
	job, err := parseJob(j)
	if err != nil {
		t.Fatalf("%v\n%s", err, j.HCL)
	}
	secrets := map[string]string{}
	for key, item := range j.Items {
		secrets[secretBlock+"."+key] = item.Value
	}
	a := &cluster.Allocation{Job: job, TaskGroup: j.ID, Index: 7}
	scope := a.TaskScopeWith(new(cluster.Node), "main", cluster.TaskDirs{}, cluster.TaskInputs{Secrets: secrets})
	args, _ = scope.InterpolateValue(job.TaskGroups[0].Tasks[0].Config["args"]).([]any)
	return scope.Env(), args
}

func TestExpansion(t *testing.T) {
	for value, want := range map[string]string{
		"$(A)$(A)": "aa", "$$(A)": "$(A)", "$$$(A)": "$a", "$(UNKNOWN)": "$(UNKNOWN)", "$(A": "$(A", "$A$": "$A$", "$()": "$()",
		"${A} %{A}": "${A} %{A}", "${NOMAD_ALLOC_INDEX}": "${NOMAD_ALLOC_INDEX}", "$${A}": "${A}", "{{ a }}": "{{ a }}", "$(DOLLAR){A}": "${A}",
		"$(POD)": "db-7", "$$$(POD)": "$db-7", "$(DOLLAR)$(SECRET)": "$${A}", "e\u0301": "e\u0301", `\n"`: `\n"`,
	} {
		env, args := resolved(t, obj(Secret, "s", "stringData: {k: '${A}'}")+workloadWith(StatefulSet, "db", "", "", "args: ['"+value+"'], env: [{name: A, value: a}, {name: DOLLAR, value: $},"+
			"{name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}, {name: SECRET, valueFrom: {secretKeyRef: {name: s, key: k}}}, {name: X, value: '"+value+"'}]"))
		if env["X"] != want || args[0] != want {
			t.Errorf("%q becomes %q in env and %q in args, want %q", value, env["X"], args[0], want)
		}
	}
}

func TestEnvExpandsOnlyEarlierEntries(t *testing.T) {
	env, args := resolved(t, web("", "args: ['$(B)'], env: [{name: A, value: '$(B)'}, {name: B, value: b}, {name: B, value: '$(B)2'}]"))
	if env["A"] != "$(B)" || env["B"] != "b2" || args[0] != "b2" {
		t.Errorf("got A=%q, B=%q and the arguments %q", env["A"], env["B"], args)
	}
}

func TestExpansionIsLimited(t *testing.T) {
	entries := "{name: A, value: xx}," + strings.Repeat("{name: A, value: '$(A)$(A)'},", 40)
	scenario{manifests: web("", "env: ["+entries+"]"), want: want("invalid …exceeds 128 KB")}.check(t)
}

func TestLessCommonContainerSettings(t *testing.T) {
	fieldRef := func(name, path string) string {
		return "{name: " + name + `, valueFrom: {fieldRef: {fieldPath: "` + path + `"}}},`
	}
	login := func(registry string) string {
		return obj(Secret, "pull", `stringData: {.dockerconfigjson: '{"auths":{"`+registry+`":{"username":"a","password":"hunter2"}}}'}`)
	}
	pulled := func(image string) string {
		return strings.Replace(web("imagePullSecrets: [{name: pull}],", ""), "app:1", image, 1)
	}
	play(t, []scenario{
		{name: "pod fields", manifests: workloadWith(StatefulSet, "db", "", "", "env: ["+fieldRef("A", "metadata.namespace")+fieldRef("B", "spec.nodeName")+fieldRef("C", "status.hostIP")+
			fieldRef("D", "metadata.labels['app']")+fieldRef("E", "metadata.labels['apps.kubernetes.io/pod-index']")+fieldRef("F", "spec.serviceAccountName")+"]"),
			want: want(`A = "default" B = "${node.unique.name}" C = "${attr.unique.network.ip-address}" D = "db" E = "${NOMAD_ALLOC_INDEX}" F = "default"`)},
		{name: "unknown pod field", manifests: web("", "env: ["+fieldRef("A", "status.phase")+"]"), want: want("invalid …unknown field")},
		{name: "ConfigMap value", manifests: obj(ConfigMap, "c", "data: {k: v}") + web("", "env: [{name: A, valueFrom: {configMapKeyRef: {name: c, key: k}}}]"), want: want(`A = "v"`, "!item")},
		{name: "binary value", manifests: obj(Secret, "s", "data: {k: AAE=}") + web("", "envFrom: [{secretRef: {name: s}}]"), want: want("invalid …is binary")},
		{name: "nested stringData", manifests: obj(Secret, "s", "stringData: {k: {a: hunter1}}"), want: want("invalid …expected a single value")},
		{name: "private registry", manifests: login("registry:5000") + pulled("registry:5000/app:1"), want: want("auth {", "!force_pull")},
		{name: "latest is always pulled", manifests: login("docker.io") + pulled("ada/app:latest"), want: want("force_pull = true", "warning …failover")},
		{name: "no tag is always pulled", manifests: login("localhost") + pulled("localhost/app"), want: want("force_pull = true", "warning …failover")},
		{name: "missing pull secret", manifests: pulled("app:1"), want: want("warning …`cluster kube create secret docker-registry pull")},
		{name: "request above the limit", manifests: web("", "resources: {requests: {memory: 2Gi}, limits: {memory: 1Gi}}"), want: want("invalid …exceeds the limit")},
		{name: "GPU", manifests: web("", "resources: {limits: {nvidia.com/gpu: 2}}"), want: want(`device "nvidia/gpu" { count = 2 }`)},
		{name: "disk request", manifests: web("", "resources: {requests: {ephemeral-storage: 1Gi}}"), want: want("ephemeral_disk { size = 1324 }")},
		{name: "HTTPS and gRPC probes", manifests: web("", "readinessProbe: {httpGet: {port: 443, scheme: HTTPS, httpHeaders: [{name: Host, value: a}]}, successThreshold: 2}, livenessProbe: {grpc: {port: 9, service: s}}"),
			want: want(`protocol = "https" header = { Host = ["a"] }…success_threshold = 2`, `type = "grpc" port = 9 grpc_service = "s"`)},
		{name: "a hook does not expand variables", manifests: web("", "env: [{name: A, value: a}], lifecycle: {preStop: {exec: {command: [echo, '$(A)']}}}"), want: want(`pre_stop { command = "echo" args = ["$(A)"] }`)},
		{name: "profiles", manifests: web("securityContext: {seccompProfile: {type: Unconfined}, sysctls: [{name: net.core.somaxconn, value: '9'}]},", "securityContext: {appArmorProfile: {type: Localhost, localhostProfile: strict}}"),
			want: want(`security_opt = ["seccomp=unconfined", "apparmor=strict"]`, `"net.core.somaxconn" = "9"`)},
		{name: "seccomp profile on the node", manifests: web("", "securityContext: {seccompProfile: {type: Localhost, localhostProfile: a.json}}"), want: want("unprotected …seccompProfile")},
		{name: "user namespace", manifests: web("hostUsers: false,", ""), want: want("unprotected …hostUsers")},
		{name: "non-root user 0", manifests: web("securityContext: {runAsNonRoot: true},", "securityContext: {runAsUser: 0}"), want: want("invalid …contradicts")},
		{name: "own DNS servers", manifests: web("dnsPolicy: None, dnsConfig: {nameservers: [192.0.2.1], options: [{name: ndots, value: '1'}, {name: edns0}]}, hostAliases: [{ip: 192.0.2.2, hostnames: [a]}],", ""),
			want: want(`options = ["ndots:1", "edns0"] servers = ["192.0.2.1"]`, `extra_hosts = ["a:192.0.2.2"]`)},
		{name: "further DNS servers", manifests: web("dnsConfig: {nameservers: [192.0.2.1]},", ""), want: want("warning …set dnsPolicy to None", "!servers =")},
	})
}
