package cluster

import (
	"fmt"
	"slices"
	"strings"
)

// causeText returns the text of a cause that can cover several allocations.
func (di *DiagnosisInput) causeText(c *Cause) string {
	if c.Code != CauseNodeLost {
		return c.Text
	}
	var names []string
	for _, n := range di.Nodes {
		if n.Status != NodeStatusReady && slices.ContainsFunc(di.Allocs, func(a *Allocation) bool {
			return a.NodeID == n.ID && a.TaskGroup == c.TaskGroup && (a.ClientStatus == ClientLost && a.Details().NextAllocation.IsZero() || !a.ClientStatus.Terminal())
		}) {
			names = append(names, n.Name)
		}
	}
	switch {
	case len(names) == 0:
		return fmt.Sprintf("node %s was lost, along with its allocations", c.NodeName)
	case len(names) == 1:
		c.Remedies = append([]Remedy{{"cluster node status " + ShellWord(names[0]), "shows since when; check that the host is up and reachable, and it rejoins automatically"}}, c.Remedies...)
		return fmt.Sprintf("node %s is unreachable", names[0])
	}
	c.Remedies = append([]Remedy{{"cluster node status", "shows since when; check that the hosts are up and reachable, and they rejoin automatically"}}, c.Remedies...)
	return fmt.Sprintf("nodes %s are unreachable", strings.Join(names, ", "))
}

// addRemedies adds the remedies for a failing allocation.
func (di *DiagnosisInput) addRemedies(a *Allocation, c *Cause) {
	add := func(command, text string) { c.Remedies = append(c.Remedies, Remedy{command, text}) }
	spec := a.Group().Task(c.Task)
	switch c.Code {
	case CauseImageMissing:
		add("", di.advice("fix the task's image name in the job file, or push the image, then run the job again",
			"fix the service's image or build in the Compose file, or push the image"+thenUp,
			"fix the container's image or imagePullSecrets in the manifest, or push the image"+thenUp))
	case CauseFileMissing:
		add("", "check that the artifact's URL is correct and reachable from the node, fix the job file, then run the job again")
	case CauseStartFailed:
		add("", di.advice("fix the error in the job file or on the node, then run the job again",
			"fix the error in the Compose file or on the node"+thenUp, "fix the error in the manifest or on the node"+thenUp))
	case CausePortTaken:
		add("", "stop whatever uses the port on node "+a.NodeName+di.advice(", or remove the static port number from the job file to get a dynamic one",
			", or change the service's ports in the Compose file", ", or change hostPort in the manifest"))
	case CauseOutOfMemory:
		if spec != nil && spec.Resources.MemoryMB > 0 {
			add("", di.memoryAdvice(spec))
		}
		add(di.nameCommand("top", a.Job.DisplayName()), "shows its resource usage")
	case CauseCrashLoop, CauseTaskFailed:
		c.Remedies = append(c.Remedies, di.logsRemedy(a, c.Task))
		if spec != nil && spec.RestartPolicy.Attempts == 0 && di.Job.IsComposeService() && !di.Job.IsBatch() {
			add("", "to restart it after an exit or a reboot, set restart: unless-stopped in the Compose file"+thenUp)
		}
	case CauseCheckFailing, CauseUnhealthy:
		if di.Job.ProjectName() == "" {
			add("cluster alloc checks "+a.ID.Short(), "shows the result of each health check")
		}
		c.Remedies = append(c.Remedies, di.logsRemedy(a, c.Task))
	}
	if !c.Waits && c.Code != CauseWaitsForVariable && c.Code != CauseWaitsForOther && a.Job.Version == di.Job.Version {
		di.suggestRevert(c)
	}
}

// commandLine quotes and joins the non-empty words.
func commandLine(parts ...string) string {
	parts = slices.DeleteFunc(parts, func(word string) bool { return word == "" })
	for i := range parts {
		parts[i] = ShellWord(parts[i])
	}
	return strings.Join(parts, " ")
}

// suggestRevert suggests reverting to the newest older stable version, if there is one.
func (di *DiagnosisInput) suggestRevert(c *Cause) {
	if di.isStable() {
		return // this version has run well before, so the job file is not the cause
	}
	for _, v := range di.Versions {
		if v.Stable && v.Version < di.Job.Version {
			c.Remedies = append(c.Remedies, di.revertRemedy(v))
			return
		}
	}
}

// isStable reports whether the newest version is marked stable.
func (di *DiagnosisInput) isStable() bool {
	return slices.ContainsFunc(di.Versions, func(v *Job) bool { return v.Stable && v.Version == di.Job.Version })
}

// addDeploymentCause adds what the newest deployment is waiting for, or why it failed. old is the
// number of allocations on an older version.
func (di *DiagnosisInput) addDeploymentCause(d *Diagnosis, old int) {
	var newest *Deployment
	for _, one := range di.Deployments {
		if one.JobCreateIndex == di.Job.CreateIndex && one.JobVersion == di.Job.Version && (newest == nil || one.CreateIndex > newest.CreateIndex) {
			newest = one
		}
	}
	if newest == nil {
		return
	}
	c := Cause{Since: newest.ModifyTime}
	switch {
	case newest.Status == DeploymentFailed && (old > 0 || d.Running < d.Wanted || len(d.Causes) > 0):
		c.Code, c.Text = CauseRolloutFailed, fmt.Sprintf("the deployment of version %d failed: %s", newest.JobVersion, newest.StatusDescription)
		di.suggestRevert(&c)
	case !newest.Active():
		return
	case newest.Status == DeploymentPaused:
		c.Code, c.Waits, c.Text = CausePaused, true, "the deployment of the latest version was paused by a user"
		c.Remedies = []Remedy{{"cluster deployment resume " + newest.ID.Short(), "resumes it"}}
	case newest.canariesReady():
		c.Code, c.Waits, c.Text = CauseNotPromoted, true, fmt.Sprintf("canaries of version %d are running alongside the previous version and require manual promotion", newest.JobVersion)
		c.Remedies = []Remedy{{di.command("promote"), "promotes the new version"}, {"cluster deployment fail " + newest.ID.Short(), "stops the canaries and keeps the previous version"}}
	case len(d.Causes) == 0:
		healthy, wanted := 0, 0
		for _, g := range newest.TaskGroups {
			healthy, wanted = healthy+g.HealthyAllocs, wanted+g.DesiredTotal
		}
		c.Code, c.Waits, c.Since = CauseDeploying, true, newest.CreateTime
		c.Text = fmt.Sprintf("version %d is being deployed: %d of %s healthy so far", newest.JobVersion, healthy, pluralize(wanted, "allocation is", "allocations are"))
	default:
		return
	}
	d.Causes = append(d.Causes, c)
}

// canariesReady reports whether a group that needs manual promotion has healthy canaries.
func (d *Deployment) canariesReady() bool {
	for _, g := range d.TaskGroups {
		if g.AwaitsPromotion() && !g.AutoPromote && g.HealthyAllocs >= g.DesiredCanaries {
			return true
		}
	}
	return false
}
