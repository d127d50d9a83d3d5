// This file implements the diagnosis of missing or unreadable variables.

package web

import (
	"fmt"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/jobspec/template"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/web/internal/joblint"
)

// flagBlockedRestart adds causes for a job whose tasks could not start again, because a variable is
// missing or they may not read it. Running tasks keep their files, so nothing else shows this.
func (h *apiHandler) flagBlockedRestart(r *request, sn *state.Snapshot, job *cluster.Job, d *cluster.Diagnosis) *cluster.Diagnosis {
	waiting := slices.ContainsFunc(d.Causes, func(c cluster.Cause) bool { return c.Code == cluster.CauseWaitsForVariable })
	if waiting || job.Stop || job.Status == cluster.JobStatusDead {
		return d
	}
	var causes []cluster.Cause
	for _, use := range joblint.DryRunTemplates(r.Context(), &h.variables.keys, r.authorizer, sn, job).Certain {
		if (use.Refused || use.Missing) && !use.Optional {
			causes = append(causes, blockedRestart(job, use))
		}
	}
	if len(causes) == 0 {
		return d
	}
	if d.Condition == cluster.ConditionUnhealthy {
		d.Causes = append(d.Causes, causes...)
		return d
	}
	d.Condition, d.Code, d.Since = cluster.ConditionUnhealthy, cluster.CauseWaitsForVariable, 0
	d.Text = d.JobID + " cannot start new tasks: a variable is missing or not readable"
	d.Causes = append(causes, d.Causes...)
	return d
}

func blockedRestart(job *cluster.Job, use api.VariableUse) cluster.Cause {
	c := cluster.Cause{Code: cluster.CauseWaitsForVariable, TaskGroup: use.Group, Task: use.Task}
	problem := "does not exist"
	if use.Refused {
		problem = "needs a policy"
		command := "cluster acl policy apply"
		if job.Namespace != cluster.DefaultNamespace {
			command += " -namespace " + cluster.ShellWord(job.Namespace)
		}
		c.Remedies = append(c.Remedies, cluster.Remedy{Command: command + " -job " + cluster.ShellWord(acl.Family(job)) + " NAME FILE", Text: "binds a policy to the job"})
		c.Details = []string{"The policy FILE needs these rules:", fmt.Sprintf("namespace %q {", use.Namespace), "  variables {",
			fmt.Sprintf(`    path %q { capabilities = ["read"] }`, use.Path), "  }", "}"}
	}
	if use.Missing {
		c.Remedies = append(c.Remedies, cluster.Remedy{Command: template.PutCommand(use.Namespace, use.Path, use.Items...), Text: "creates the variable"})
	}
	c.Text = fmt.Sprintf("task %q would wait at its next start: variable %q %s", use.Task, use.Path, problem)
	return c
}
