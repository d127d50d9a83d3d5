// This file words the diagnosis of a project's job: with the project's names, the everyday commands and
// the terms of its format.

package cluster

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// MetaComposeProject is the meta key with the name of the Compose project that a job belongs to.
const MetaComposeProject = "compose_project"

// MetaComposeOneOff is the meta key that marks the job of `cluster compose run`.
const MetaComposeOneOff = "compose_one_off"

// MetaKubeObject is the meta key with the Kubernetes object that a job runs, such as Deployment/web.
const MetaKubeObject = "kube_object"

// thenUp ends a remedy that changes a project's files.
const thenUp = ", then run `cluster up`"

// advice returns the text for the kind of file that defines the job.
func (di *DiagnosisInput) advice(forJobFile, forCompose, forManifest string) string {
	switch {
	case di.Job.Meta[MetaKubeObject] != "":
		return forManifest
	case di.Job.IsComposeService():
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

// nameCommand returns a command line for a name in the job's namespace.
func (di *DiagnosisInput) nameCommand(verb, name string) string {
	if di.Job.Namespace != DefaultNamespace {
		verb += " -namespace=" + ShellWord(di.Job.Namespace)
	}
	return "cluster " + verb + " " + ShellWord(name)
}

func (di *DiagnosisInput) startRemedy() Remedy {
	if di.Job.ProjectName() != "" {
		return Remedy{di.nameCommand("start", di.Job.DisplayName()), "starts it again, unchanged"}
	}
	return Remedy{di.command("start"), "starts it again, unchanged"}
}

// rescheduleRemedy is for an allocation that has failed permanently.
func (di *DiagnosisInput) rescheduleRemedy() Remedy {
	switch {
	case di.Job.ProjectName() == "" || di.Job.Dispatched:
		return Remedy{di.command("eval -force-reschedule"), "forces a reschedule"}
	case di.Job.ParentID != "":
		return Remedy{di.nameCommand("job periodic force", di.Job.ParentID), "runs it again now"}
	}
	return di.startRemedy()
}

func (di *DiagnosisInput) revertRemedy(stable *Job) Remedy {
	if di.Job.ProjectName() != "" {
		return Remedy{di.nameCommand("rollback", di.Job.DisplayName()), "returns it to the previous deployment"}
	}
	return Remedy{di.command("revert", fmt.Sprint(stable.Version)), fmt.Sprintf("rolls back to stable version %d", stable.Version)}
}

func (di *DiagnosisInput) logsRemedy(a *Allocation, task string) Remedy {
	if di.Job.ProjectName() != "" {
		return Remedy{di.nameCommand("logs", a.ContainerName(task)), "shows the full log"}
	}
	return Remedy{commandLine("cluster", "alloc", "logs", "-stderr", a.ID.Short(), task), "shows the task's stderr; omit -stderr for stdout"}
}

// allocationNoun matches the noun after the words that precede it in a diagnosis. That spares the errors
// that a diagnosis quotes, such as "memory allocation failed".
var allocationNoun = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`\b(?:an|the|its|one|another|other|earlier|further|unhealthy|more|fewer|no|and|version's|\d+|:) allocations?\b`)
})

// replaceAllocationNoun replaces "allocation" with a noun that starts with a consonant.
func replaceAllocationNoun(text, noun string) string {
	return allocationNoun().ReplaceAllStringFunc(text, func(found string) string {
		before, plural, _ := strings.Cut(found, " allocation")
		if before == "an" {
			before = "a"
		}
		return before + " " + noun + plural
	})
}

// useProjectTerms rewords a finished diagnosis.
func (di *DiagnosisInput) useProjectTerms(d *Diagnosis) {
	d.Name = di.Job.DisplayName()
	var names []string
	for _, a := range di.Allocs {
		names = append(names, "allocation "+a.ID.Short(), a.ContainerName(""), a.Name(), a.ContainerName(""))
	}
	if len(di.Job.TaskGroups) == 1 {
		names = append(names, "group "+strconv.Quote(di.Job.TaskGroups[0].Name), d.Name)
	}
	noun := di.advice("", "replica", "pod")
	if noun != "" {
		names = append(names, "the job was", "it was", "a periodic job: it is launched on a schedule", "scheduled", "latest launch", "last run")
	}
	if di.Job.IsComposeService() {
		names = append(names, "service "+strconv.Quote(cmp.Or(di.Job.ParentID, di.Job.ID)), d.Name, "its image's HEALTHCHECK", "its health check")
	}
	replacer := strings.NewReplacer(names...)
	reword := func(text string) string {
		if text = replacer.Replace(text); noun == "" {
			return text
		}
		return replaceAllocationNoun(text, noun)
	}
	rewordAll := func(texts []string) []string {
		texts = slices.Clone(texts)
		for i := range texts {
			texts[i] = reword(texts[i])
		}
		return texts
	}
	d.Text, d.Notes = d.Name+reword(strings.TrimPrefix(d.Text, d.JobID)), rewordAll(d.Notes)
	for i := range d.Causes {
		c := &d.Causes[i]
		if a := di.alloc(c.AllocID); a != nil {
			c.ContainerName = a.ContainerName(c.Task)
			if rest, found := strings.CutPrefix(c.Text, "task "+strconv.Quote(c.Task)); found {
				c.Text = c.ContainerName + rest
			}
		}
		c.Text, c.Details, c.Remedies = reword(c.Text), rewordAll(c.Details), slices.Clone(c.Remedies)
		for k := range c.Remedies {
			c.Remedies[k].Text = reword(c.Remedies[k].Text)
		}
	}
}
