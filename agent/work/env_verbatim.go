package work

import (
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// A job may refer to the host's environment, as in PATH = "/opt/bin:${PATH}", and drivers expand
// that. The same text inside a secret is data. To tell the two apart, the environment is built a
// second time with every "$" in data replaced by a mark that no environment can contain.
const dataMark = "\x00"

func markData(value string) string { return strings.ReplaceAll(value, "$", dataMark) }

// verbatim returns the value of driver.Task.Verbatim for a task that was given these values.
func (s *taskSetup) verbatim(given cluster.TaskInputs) map[string][]int {
	marked := cluster.TaskInputs{Env: given.Env, Secrets: map[string]string{}, Files: map[string]string{}}
	for name, value := range given.Secrets {
		marked.Secrets[name] = markData(value)
	}
	for name, value := range given.Files {
		marked.Files[name] = markRendered(s.spec.Templates, name, value)
	}
	offsets := map[string][]int{}
	for name, value := range withMarkedMeta(s.alloc).TaskScopeWith(s.node, s.spec.Name, s.taskDirs, marked).Env() {
		for at := range len(value) {
			if value[at] == dataMark[0] {
				offsets[name] = append(offsets[name], at)
			}
		}
	}
	return offsets
}

// withMarkedMeta returns the allocation with its dispatch metadata marked as data.
func withMarkedMeta(a *cluster.Allocation) *cluster.Allocation {
	if !a.Job.Dispatched || a.Job.ParameterizedJob == nil {
		return a
	}
	alloc, job := *a, *a.Job
	alloc.Job, job.Meta = &job, maps.Clone(job.Meta)
	for _, key := range slices.Concat(job.ParameterizedJob.MetaOptional, job.ParameterizedJob.MetaRequired) {
		if value, set := job.Meta[key]; set {
			job.Meta[key] = markData(value)
		}
	}
	return &alloc
}

var envReference = regexp.MustCompile(`\$\{\w+\}`)

// markRendered marks a variable that an env template rendered. References stay if the job's author
// wrote all of them on the template's line for that variable.
func markRendered(templates []cluster.Template, name, value string) string {
	references := envReference.FindAllString(value, -1)
	if len(references) == 0 {
		return markData(value)
	}
	assignment := regexp.MustCompile(`(?m)(?:^|[\s}])` + regexp.QuoteMeta(name) + `[ \t]*=.*`)
	for _, t := range templates {
		if !t.Envvars {
			continue
		}
		for _, line := range assignment.FindAllString(t.EmbeddedTmpl, -1) {
			if slices.Equal(envReference.FindAllString(line, -1), references) {
				return value
			}
		}
	}
	return markData(value)
}
