// This file translates a container's probes and lifecycle hooks.

package kube

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/text/hclblock"
)

// probeTiming has the defaults of Kubernetes.
type probeTiming struct {
	initialDelay, period, timeout time.Duration
	successes, failures           int
}

func readTiming(p field) probeTiming {
	return probeTiming{initialDelay: p.get("initialDelaySeconds").seconds(0),
		period: cmp.Or(p.get("periodSeconds").seconds(0), 10*time.Second), timeout: cmp.Or(p.get("timeoutSeconds").seconds(0), time.Second),
		successes: cmp.Or(p.get("successThreshold").int(0), 1), failures: cmp.Or(p.get("failureThreshold").int(0), 3)}
}

// startupAllowance returns the longest time that a container's probes let it take to become ready.
func (b *jobBuilder) startupAllowance() (longest time.Duration) {
	const limit = 24 * time.Hour
	for _, c := range b.pod.get("containers").list() {
		allowance := readTiming(c.get("readinessProbe")).initialDelay
		if p := c.get("startupProbe"); p.exists() {
			timing := readTiming(p)
			allowance = max(allowance, timing.initialDelay+min(timing.period, time.Hour)*time.Duration(min(timing.failures, 100_000)))
		}
		longest = max(longest, min(allowance, limit))
	}
	return longest
}

func (t *taskBuilder) probes() {
	for _, names := range [][2]string{{"startupProbe", cluster.StartupProbe}, {"readinessProbe", cluster.ReadinessProbe}, {"livenessProbe", cluster.LivenessProbe}} {
		p := t.container.get(names[0])
		if !p.isSet() {
			continue
		}
		probe := t.task.Block(names[1])
		t.probeAction(probe, p)
		timing := readTiming(p)
		probe.Set("initial_delay", timing.initialDelay).Put("interval", timing.period).Put("timeout", timing.timeout).Put("failure_threshold", timing.failures)
		if timing.successes > 1 {
			probe.Put("success_threshold", timing.successes)
		}
		p.get("terminationGracePeriodSeconds").noEffect("the pod's terminationGracePeriodSeconds applies")
	}
}

func (t *taskBuilder) probeAction(probe *hclblock.Block, p field) {
	switch http, tcp, grpc, exec := p.get("httpGet"), p.get("tcpSocket"), p.get("grpc"), p.get("exec"); {
	case http.exists():
		probe.Put("type", "http").Put("port", t.ownPort(http)).Put("path", t.expression(literal(urlPath(http))))
		if http.get("scheme").oneOf("HTTP", "HTTPS") == "HTTPS" {
			probe.Put("protocol", "https")
		}
		headers := map[string][]string{}
		for _, h := range http.get("httpHeaders").list() {
			name := h.get("name").required()
			headers[name] = append(headers[name], h.get("value").str())
		}
		probe.Set("header", headers)
	case tcp.exists():
		probe.Put("type", "tcp").Put("port", t.ownPort(tcp))
	case grpc.exists():
		probe.Put("type", "grpc").Put("port", t.ownPort(grpc)).Set("grpc_service", grpc.get("service").str())
	case exec.exists():
		t.command(probe.Put("type", "exec"), exec, t.arguments(exec.get("command")))
	default:
		p.fail("a probe needs httpGet, tcpSocket, grpc or exec")
	}
}

func urlPath(http field) string { return "/" + strings.TrimPrefix(http.get("path").str(), "/") }

// ownPort reads the port of a probe or hook, by number or name.
func (t *taskBuilder) ownPort(action field) int {
	action.get("host").noEffect("the node connects to the pod's own address")
	f := action.get("port")
	if f.required(); !f.isName() {
		return f.port()
	}
	port := t.namedPort(f.str(), "tcp")
	if port == 0 {
		f.fail("no container has a TCP port named %.60q: add it to ports, or use a number", f.str())
	}
	return port
}

func (t *taskBuilder) command(block *hclblock.Block, exec field, words []hclblock.Expression) {
	if len(words) == 0 {
		exec.get("command").required()
		return
	}
	block.Put("command", words[0]).Set("args", words[1:])
}

func (t *taskBuilder) hooks() {
	lifecycle := t.container.get("lifecycle")
	t.task.Set("kill_signal", lifecycle.get("stopSignal").str())
	for _, names := range [][2]string{{"postStart", "post_start"}, {"preStop", "pre_stop"}} {
		h := lifecycle.get(names[0])
		switch exec, http, sleep := h.get("exec"), h.get("httpGet"), h.get("sleep", "seconds").seconds(0); {
		case exec.exists():
			var words []hclblock.Expression
			for _, word := range exec.get("command").strs() { // Kubernetes does not expand $(VAR) here
				words = append(words, t.expression(literal(word)))
			}
			t.command(t.task.Block(names[1]), exec, words)
		case http.exists():
			http.get("httpHeaders").noEffect("a hook's request has no further headers")
			t.task.Block(names[1]).Put("http_get", fmt.Sprintf("%s://:%d%s", strings.ToLower(http.get("scheme").oneOf("HTTP", "HTTPS")), t.ownPort(http), urlPath(http)))
		case sleep > 0:
			t.task.Block(names[1]).Put("sleep", sleep)
		}
	}
}
