// This file writes manifests. Arguments are members of a YAML mapping in flow style.

package conformance

import (
	"fmt"
	"slices"
	"strings"
)

func members(all ...string) string {
	return strings.Join(slices.DeleteFunc(slices.Clone(all), func(m string) bool { return m == "" }), ", ")
}

// object returns a document. Further metadata can follow the name.
func object(apiVersion, kind, name string, rest ...string) string {
	return fmt.Sprintf("---\n{apiVersion: %s, kind: %s, metadata: {name: %s}, %s}\n", apiVersion, kind, name, members(rest...))
}

// data returns a ConfigMap or a Secret.
func data(kind, name, values string, rest ...string) string {
	key := map[string]string{"ConfigMap": "data", "Secret": "stringData"}[kind]
	return object("v1", kind, name, key+": {"+values+"}", members(rest...))
}

// pod returns a Pod with the label app=NAME.
func pod(name string, spec ...string) string {
	return podWith(name+", labels: {app: "+name+"}", spec...)
}

func podWith(metadata string, spec ...string) string {
	return object("v1", "Pod", metadata, "spec: {"+members(spec...)+"}")
}

func template(name string, spec ...string) string {
	return "template: {metadata: {labels: {app: " + name + "}}, spec: {" + members(spec...) + "}}"
}

// workload returns a controller whose pods have the label app=NAME.
func workload(kind, name, spec string, podSpec ...string) string {
	apiVersion, selector := "apps/v1", "selector: {matchLabels: {app: "+name+"}}"
	switch kind {
	case "ReplicationController":
		apiVersion, selector = "v1", "selector: {app: "+name+"}"
	case "Job":
		apiVersion, selector = "batch/v1", ""
	}
	return object(apiVersion, kind, name, "spec: {"+members(selector, spec, template(name, podSpec...))+"}")
}

func service(name string, spec ...string) string {
	return object("v1", "Service", name, "spec: {"+members(spec...)+"}")
}

// selects returns the spec of a Service for the probe's HTTP server.
func selects(app string) string {
	return "selector: {app: " + app + "}, ports: [{name: http, port: 80, targetPort: 8080}]"
}

func container(name string, rest ...string) string {
	return "{name: " + name + ", image: 'box:1', " + members(rest...) + "}"
}

// only returns the containers of a pod that has one.
func only(rest ...string) string { return "containers: [" + container("main", rest...) + "]" }

// serving returns the containers of a pod that runs the probe's server.
func serving(version string, rest ...string) string {
	return only("command: [probe, serve, SERVER, "+version+"]", members(rest...))
}

// reports returns a command that reports the event "run", and exits with the status in the response.
func reports(version string) string { return "command: [probe, report, SERVER, " + version + ", run]" }

func shell(script string) string {
	return "command: [sh, -ec, '" + strings.ReplaceAll(script, "'", "''") + "']"
}

const (
	idle = `command: [sh, -c, 'trap exit TERM; sleep 9999 & wait']`
	once = "restartPolicy: Never"
	// eachSecond is the timing of a probe.
	eachSecond = "periodSeconds: 1, timeoutSeconds: 30, failureThreshold: 1"
	// readiness reports the event "ready". The pod is ready while the response is 0.
	readiness = "readinessProbe: {httpGet: {path: /report/ready, port: 8080}, " + eachSecond + "}"
)
