// This file explains why a build is not placed yet, or no longer runs.

package buildjob

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// Pending returns why the scheduler could not place a job, or "" if it has not tried yet.
func Pending(d *cluster.Diagnosis) string {
	for _, c := range d.Causes {
		if c.Code != cluster.CausePlanning && c.Code != cluster.CauseStarting {
			if len(c.Details) == 0 {
				return c.Text
			}
			return c.Text + " (" + strings.Join(c.Details, "; ") + ")"
		}
	}
	return ""
}

// Ended returns why a build's allocation no longer runs, or "". node is nil if it was purged.
func Ended(a *cluster.Allocation, node *cluster.Node) string {
	details, failure := a.Details(), lastFailure(a)
	var reason string
	switch {
	case a.ClientStatus == cluster.ClientComplete && !a.ServerTerminal():
		reason = "the build task has exited"
	case a.ClientStatus == cluster.ClientFailed:
		reason, failure = "the build task failed on node "+a.NodeName, cmp.Or(failure, details.ClientDescription)
	case node == nil:
		reason = fmt.Sprintf("node %s was removed", a.NodeName)
	case !node.Alive():
		reason = fmt.Sprintf("node %s is %s", a.NodeName, node.Status)
	case a.ClientStatus == cluster.ClientLost:
		reason = fmt.Sprintf("node %s was lost", a.NodeName)
	case a.Terminal():
		reason, failure = "the allocation was stopped", cmp.Or(details.DesiredDescription, failure)
	default:
		return ""
	}
	if failure == "" {
		return reason
	}
	return reason + ": " + failure
}

// lastFailure returns the newest event of the build task that explains a failure, or "".
func lastFailure(a *cluster.Allocation) string {
	task := a.Task(TaskName)
	if task == nil {
		return ""
	}
	exit := ""
	for _, e := range slices.Backward(task.Events) {
		switch e.Type {
		case cluster.EventSetupFailure, cluster.EventDriverFailure, cluster.EventFailedValidation, cluster.EventFailedRestoring, cluster.EventKilling:
			return e.DisplayMessage()
		case cluster.EventTerminated:
			if task.Failed {
				exit = cmp.Or(exit, e.DisplayMessage())
			}
		}
	}
	return exit
}
