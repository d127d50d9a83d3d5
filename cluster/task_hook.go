// This file interprets and validates the post_start and pre_stop hooks of a task.

package cluster

import (
	"strconv"
	"strings"
	"time"
)

// maxGracePeriod limits grace_period, and the sleep of a hook.
const maxGracePeriod = 30 * 24 * time.Hour

// HTTPTarget splits HTTPGet. ok is false unless that is an http or https URL without a host.
func (h *TaskHook) HTTPTarget() (protocol string, port int, path string, ok bool) {
	protocol, rest, found := strings.Cut(h.HTTPGet, "://")
	port = map[string]int{"http": 80, "https": 443}[protocol]
	if !found || port == 0 {
		return "", 0, "", false
	}
	end := strings.IndexAny(rest+"/", "/?")
	if authority := rest[:end]; authority != "" {
		digits, hostless := strings.CutPrefix(authority, ":")
		number, err := strconv.ParseUint(digits, 10, 16)
		if !hostless || err != nil || number == 0 {
			return "", 0, "", false
		}
		port = int(number)
	}
	return protocol, port, rest[end:], true
}

func (v *validator) hooks(task Path, block string, g *TaskGroup, t *Task, all []TaskHook) {
	for i, h := range all {
		at := task.Index(block, i)
		kinds := boolToInt(h.Command != "") + boolToInt(h.Sleep != 0) + boolToInt(h.HTTPGet != "")
		v.check(kinds == 1, at, "%s needs exactly one of command, sleep and http_get", block)
		v.check(h.Sleep >= 0 && h.Sleep <= maxGracePeriod, at.Field("sleep"), "sleep must be between 0 and %s, got %s", maxGracePeriod, h.Sleep)
		if _, port, _, ok := h.HTTPTarget(); ok {
			v.reachablePort(at.Field("http_get"), g, t, port)
		} else {
			v.check(h.HTTPGet == "", at.Field("http_get"), "http_get must be a URL without a host, such as http://:8080/drain, because it goes to the allocation; got %s", quote(h.HTTPGet))
		}
		if h.Command == "" {
			v.check(kinds == 0 || len(h.Args)+len(h.Env) == 0 && h.User == "" && h.WorkDir == "", at, "args, env, user and work_dir apply only to a command; remove them")
			continue
		}
		v.check(t.HasImage(), at, "a command in %s requires a container driver: use a task with a lifecycle block", block)
		v.check(h.WorkDir == "" || strings.HasPrefix(h.WorkDir, "/") || strings.HasPrefix(h.WorkDir, "${"), at.Field("work_dir"), "work_dir %s must be an absolute path", quote(h.WorkDir))
		v.maxLength(at.Field("user"), "user", h.User)
		v.environment(at.Field("env"), h.Env)
	}
}
