// This file names the replicas of a Compose service. Its job has the alias JOB-1 whatever its count,
// because a change of the aliases would replace all allocations.

package cluster

import (
	"slices"
	"strconv"
)

// maxDeclaredReplicas limits the replica aliases that resolve before their allocations exist.
const maxDeclaredReplicas = 64

// replicaAlias returns the name of the replica with that index, or "" unless the job is a Compose
// service.
func (j *Job) replicaAlias(index int) string {
	if j.Meta[MetaComposeProject] == "" {
		return ""
	}
	return lowerASCII(j.ID) + "-" + strconv.Itoa(index+1)
}

// Attachments returns the allocation's named networks, as [TaskGroup.Attachments] does. A replica of
// a Compose service has its own number in the alias JOB-1.
func (a *Allocation) Attachments() []NetworkAttachment {
	all := a.Group().Attachments()
	for i := range all {
		aliases := all[i].Aliases
		if at := slices.Index(aliases, a.Job.replicaAlias(0)); at >= 0 {
			aliases[at] = a.Job.replicaAlias(int(a.Index))
			slices.Sort(aliases)
			all[i].Aliases = slices.Compact(aliases)
		}
	}
	return all
}

// withReplicaAliases returns the aliases of an attachment, and those of the group's further replicas.
func (j *Job) withReplicaAliases(g *TaskGroup, aliases []string) []string {
	if slices.Contains(aliases, j.replicaAlias(0)) {
		for index := 1; index < min(g.Count, maxDeclaredReplicas); index++ {
			aliases = append(slices.Clip(aliases), j.replicaAlias(index))
		}
	}
	return aliases
}
