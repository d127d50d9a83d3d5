// This file validates termination logs.

package cluster

import (
	"path"
	"strings"
)

// DefaultTerminationLog is the termination log of a container in a pod.
const DefaultTerminationLog = "/dev/termination-log"

func (v *validator) terminationLogs(at Path, g *TaskGroup) {
	for i := range g.Tasks {
		t := &g.Tasks[i]
		if file := t.TerminationLog; file != "" {
			where := at.Label("task", t.Name).Field("termination_log")
			v.check(t.HasImage(), where, "termination_log requires a container; remove it")
			v.check(path.IsAbs(file) && file == path.Clean(file) && file != "/" && !strings.Contains(file, "${"), where,
				"termination_log %s is invalid: use the absolute path of a file, such as %s", quote(file), DefaultTerminationLog)
		}
	}
}
