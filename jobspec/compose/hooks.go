// This file translates the hooks post_start and pre_stop. The loader turns pre_start into services.

package compose

import (
	"fmt"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cluster/cluster/internal/text/hclblock"
)

// HookExtension marks a depends_on entry for the service of a pre_start hook. Its value is the name of
// the service that has the hook.
const HookExtension = "x-cluster-hook"

func (t *taskBuilder) hooks(kind string, all []types.ServiceHook) {
	if t.oneOff != nil && kind == "pre_stop" { // Compose runs it only for a service's own containers
		return
	}
	for i, h := range all {
		if len(h.Command) == 0 {
			t.fail(t.key(kind), "hook %d has no command: add one", i+1)
			continue
		}
		if h.Privileged && !t.service.Privileged {
			t.warn(t.key(kind, "privileged"), "has no effect, and the hook has the container's capabilities: use user: root, or cap_add in the service")
		}
		key, env := fmt.Sprintf("%s%d", kind, i), map[string]hclblock.Expression{}
		for _, name := range sortedKeys(h.Environment) {
			if value := h.Environment[name]; value != nil {
				env[name] = t.value(t.Literals[name+"="+*value], key+".env."+name, *value)
			}
		}
		words := t.arguments(key, h.Command)
		t.task.Block(kind).Put("command", words[0]).Set("args", words[1:]).Set("user", h.User).Set("work_dir", h.WorkingDir).Set("env", env)
	}
}
