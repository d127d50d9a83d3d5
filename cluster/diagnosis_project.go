// This file words remedies for the jobs of Compose projects and Kubernetes manifests, whose
// users have no job file.

package cluster

import (
	"cmp"
	"fmt"
	"strconv"
)

// MetaComposeProject is the meta key with the name of the Compose project that a job belongs to.
const MetaComposeProject = "compose_project"

// MetaComposeOneOff is the meta key that marks the job of `cluster compose run`.
const MetaComposeOneOff = "compose_one_off"

// MetaKubeObject is the meta key with the Kubernetes object that a job runs, such as Deployment/web.
const MetaKubeObject = "kube_object"

// kubeApply ends a remedy that changes a manifest.
const kubeApply = ", then run `cluster kube apply`"

// composeUp ends a remedy that changes a Compose file.
const composeUp = ", then run `cluster compose up`"

// advice returns the text for the kind of file that defines the job.
func (di *DiagnosisInput) advice(forJobFile, forCompose, forManifest string) string {
	switch {
	case di.Job.Meta[MetaKubeObject] != "":
		return forManifest
	case di.Job.Meta[MetaComposeProject] != "":
		return forCompose
	}
	return forJobFile
}

// memoryAdvice names the setting that limits a task that ran out of memory.
func (di *DiagnosisInput) memoryAdvice(t *Task) string {
	const leak = ", or look for a memory leak"
	hard, _ := strconv.ParseFloat(fmt.Sprint(t.Config["memory_hard_limit"]), 64) // 0 if it is not set
	if hard < 0 {
		return "the node ran out of memory: reserve what the task needs with " +
			di.advice("resources { memory }", "mem_reservation or mem_limit in the Compose file", "resources.requests.memory in the manifest") + leak
	}
	limit, setting := cmp.Or(int(hard), t.Resources.MemoryMB), "resources { memory = %d }"
	if hard > 0 {
		setting = "memory_hard_limit = %d"
	}
	return fmt.Sprintf(di.advice("raise the limit in the job file: "+setting+" instead of %d",
		"raise mem_limit (or deploy.resources.limits.memory) in the Compose file: %dm instead of %dm",
		"raise resources.limits.memory in the manifest: %dMi instead of %dMi"), 2*limit, limit) + leak
}
