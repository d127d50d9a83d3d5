// This file decides when a container's own health check controls the readiness of services.

package cluster

import "slices"

// ContainerCheckName is the name under which a container's own health check is reported.
const ContainerCheckName = "HEALTHCHECK"

// IsContainerHealth reports whether this is the status of the container health check of s.Task.
// [CheckPending] is Docker's "starting", [CheckSuccess] "healthy" and [CheckFailure] "unhealthy".
func (s CheckStatus) IsContainerHealth() bool {
	return s.Service == "" && s.Check == ContainerCheckName
}

// ConfiguresHealthcheck reports whether the task is a container whose healthchecks block sets
// anything other than disable.
func (t *Task) ConfiguresHealthcheck() bool {
	if !t.HasImage() {
		return false
	}
	for _, block := range configBlocks(t.Config["healthchecks"]) {
		for name, value := range block {
			if name != "disable" && value != nil {
				return true
			}
		}
	}
	return false
}

// RequiresContainerHealth reports whether the health of the task's container, if it has a health
// check, decides the readiness of services: if the task configures that check, or the group attaches
// to a network. Other jobs rely on their services being available whatever the image reports.
func (g *TaskGroup) RequiresContainerHealth(t *Task) bool {
	return t.HasImage() && t.IsLongRunning() &&
		(t.ConfiguresHealthcheck() || slices.ContainsFunc(g.Networks, func(n Network) bool { return len(n.Attachments) > 0 }))
}

// GatedServices returns a bit, in the order of [TaskGroup.AllServices], for each service that is
// ready only while the task's container is healthy. These are the services without checks that belong
// to the task, or to the group without naming another task.
func (g *TaskGroup) GatedServices(t *Task) (bits uint64) {
	if !g.RequiresContainerHealth(t) {
		return 0
	}
	next := 0
	add := func(services []Service, owner string) {
		for i := range services {
			s := &services[i]
			if len(s.Checks) == 0 && (owner == t.Name || owner == "" && (s.TaskName == "" || s.TaskName == t.Name)) {
				bits |= bitRange(next, 1)
			}
			next++
		}
	}
	add(g.Services, "")
	for i := range g.Tasks {
		add(g.Tasks[i].Services, g.Tasks[i].Name)
	}
	return bits
}

// isGatedService reports whether any container's health gates the service with that index.
func (g *TaskGroup) isGatedService(number int) bool {
	for i := range g.Tasks {
		if hasServiceBit(g.GatedServices(&g.Tasks[i]), number) {
			return true
		}
	}
	return false
}

// hasConfiguredGate is like isGatedService, for the health checks that the job itself configures.
// Only a node knows whether an image has one.
func (g *TaskGroup) hasConfiguredGate(number int) bool {
	for i := range g.Tasks {
		if t := &g.Tasks[i]; t.ConfiguresHealthcheck() && hasServiceBit(g.GatedServices(t), number) {
			return true
		}
	}
	return false
}
