// This file reports what a project asks for and does not get.

package compose

import (
	"errors"
	"fmt"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// Problem is a key of the project that does not work as in Docker Compose.
type Problem struct {
	// Key is the path of the key, such as services, web, ports. After the key of a list, it can have
	// a part of the item's text.
	Key   []string
	Text  string // ends with what to do
	Fatal bool   // the service must not run like this
	Cause error  `json:"-"` // of a file that cannot be read; may be nil
}

// Service returns the service that has the problem, or "" if it concerns the project.
func (p Problem) Service() string {
	if len(p.Key) > 1 && p.Key[0] == "services" {
		return p.Key[1]
	}
	return ""
}

func serviceKey(service string, key ...string) []string {
	return append([]string{"services", service}, key...)
}

func (t *translator) warn(key []string, format string, args ...any) {
	t.report(Problem{Key: key, Text: fmt.Sprintf(format, args...)})
}

func (t *translator) fail(key []string, format string, args ...any) {
	err := fmt.Errorf(format, args...)
	t.report(Problem{Key: key, Text: err.Error(), Fatal: true, Cause: errors.Unwrap(err)})
}

func (t *translator) report(p Problem) {
	if id := strings.Join(p.Key, "\x00") + "\x00" + p.Text; !t.reported[id] {
		t.reported[id] = true
		t.result.Problems = append(t.result.Problems, p)
	}
}

// composeKeys maps the names in a job to the Compose keys that they come from, where the two differ.
var composeKeys = map[string]string{
	"args": "command", "work_dir": "working_dir", "env": "environment", "unset_env": "environment", "mount": "volumes", "volume": "volumes", "volume_mount": "volumes",
	"network": "networks", "attach": "networks", "port": "ports", "reserved_ports": "ports", "healthchecks": "healthcheck", "sysctl": "sysctls", "ulimit": "ulimits",
	"pid_mode": "pid", "ipc_mode": "ipc", "uts_mode": "uts", "cgroupns": "cgroup", "dns_servers": "dns", "dns_search_domains": "dns_search",
	"dns_options": "dns_opt", "kill_signal": "stop_signal", "kill_timeout": "stop_grace_period", "service": "labels", "tags": "labels",
	"macvlan": "networks", "post_start": "post_start", "pre_stop": "pre_stop", "anonymous_volumes": "image", "action": extensionKey, "periodic": extensionKey,
	"update": "deploy", "constraint": "deploy", "resources": "deploy", "memory_hard_limit": "mem_limit", "cpu_limit": "cpus",
}

// Problem converts a problem of the job, as validation or a server reports it, to one of the project.
func (j *Job) Problem(at cluster.Path, text string, fatal bool) Problem {
	service, key := j.Services[0], ""
	for ; at != ""; at = at.Parent() {
		name, label, _ := strings.Cut(at.Last(), " ")
		name, _, _ = strings.Cut(name, "[")
		switch {
		case name == "task":
			service = strings.Trim(label, `"`)
		case key != "":
		case composeKeys[name] != "":
			key = composeKeys[name]
		case at.Parent().Last() == "config" || name == "user":
			key = name
		}
	}
	if key == "" {
		return Problem{Key: serviceKey(service), Text: text, Fatal: fatal}
	}
	return Problem{Key: serviceKey(service, key), Text: text, Fatal: fatal}
}
