// This file validates a job. The validate_*.go files check its blocks.

package cluster

import (
	"fmt"
	"maps"
	"math"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"
)

// Limits on the parts of a job. Names are checked before they are used.
const (
	MaxNameLength = 128   // bytes of a job's ID, and of the names of jobs, groups, tasks, ports and checks
	MaxJobCount   = 50000 // allocations per job, over all groups
	maxGroups     = 1000  // task groups per job
	maxTasks      = 100   // tasks per group
	maxServices   = 64    // services per group, including those of its tasks
	maxChecks     = 64    // checks per service
	maxPort       = 65535
	maxPattern    = 1000 // bytes of a constraint's value
	maxLaunchName = 200  // extra bytes in the ID of a child job, or of its child
)

// Validate returns all errors in a decoded job, in the job's order, or nil if it is valid. It does
// not check that the namespace, node pool and drivers exist.
func (j *Job) Validate() Problems { return j.validate().problems }

// Warnings returns warnings about a valid job: probable mistakes, and unsupported settings that are
// ignored. It omits unsupported settings that are refused; see [Job.CheckSupported].
func (j *Job) Warnings() Problems {
	_, missing := j.CheckSupported()
	return append(j.validate().warnings, missing...)
}

// UnknownSignals returns the subset of Warnings about signals that do not exist, and so could never
// be sent to the tasks.
func (j *Job) UnknownSignals() Problems { return j.validate().signals }

// ValidationResult is the complete validation result of a job.
type ValidationResult struct {
	Problems Problems // see Validate
	Refused  Problems // see Job.CheckSupported
	Warnings Problems // see Warnings
}

// Review combines Validate, [Job.CheckSupported] and Warnings.
func (j *Job) Review() ValidationResult {
	v := j.validate()
	refused, missing := j.CheckSupported()
	return ValidationResult{v.problems, refused, append(v.warnings, missing...)}
}

// validator collects the errors and warnings for a job.
type validator struct {
	job                *Job
	problems, warnings Problems
	signals            Problems // the warnings about unknown signals

	nodePorts map[TransportPort]string // the alias of each node port so far
}

// check adds a problem unless ok.
func (v *validator) check(ok bool, at Path, format string, args ...any) {
	if !ok {
		v.problems.add(at, format, args...)
	}
}

// warn adds a warning if the condition holds.
func (v *validator) warn(unexpected bool, at Path, format string, args ...any) {
	if unexpected {
		v.warnings.add(at, format, args...)
	}
}

func (j *Job) validate() *validator {
	v := &validator{job: j}
	v.jobName("job ID", j.ID)
	v.check(!strings.ContainsAny(j.ID, " \x00"), "id", "Job ID contains a space or a NUL: %s; use dashes instead", quote(j.ID))
	v.jobName("job name", j.Name)
	v.check(!strings.Contains(j.Name, "\x00"), "name", "Job name contains a NUL")
	v.enumsAndDeprecations()
	v.check(j.Priority >= 1 && j.Priority <= 100, "priority", "Job priority must be between [1, 100], got %d", j.Priority)
	for _, dc := range j.Datacenters {
		v.check(dc != "", "datacenters", `Datacenter must be non-empty string; use ["*"] for all`)
		v.warn(strings.Contains(dc, "${"), "datacenters", "datacenters are not interpolated: %s matches no datacenter", quote(dc))
	}
	v.maxLength("namespace", "namespace", j.Namespace)
	v.maxLength("node_pool", "node pool", j.NodePool)
	v.constraints("", j.Constraints, true)
	v.affinities("", j.Affinities)
	v.spreads("", j.Spreads)
	v.groups()
	v.periodic()
	v.parameterized()
	v.ui()
	v.apiClients()
	v.nodeDNSServers()
	return v
}

// allowedForType adds a problem unless the job's type allows the block, and returns ok.
func (v *validator) allowedForType(ok bool, at Path, block string) bool {
	v.check(ok, at, "Job type %q does not allow %s block; remove it", v.job.Type, block)
	return ok
}

// jobName checks the job's ID or name. Those of child jobs, which the servers generate, can be
// longer.
func (v *validator) jobName(what, name string) {
	if v.job.ParentID != "" && len(name) > MaxNameLength && len(name) <= MaxNameLength+maxLaunchName {
		return
	}
	v.name("", what, name)
}

// name checks a required name.
func (v *validator) name(at Path, what, name string) {
	v.check(name != "", at, "Missing %s", what)
	v.check(!strings.Contains(name, "${"), at, "The %s %s cannot be interpolated; use a literal value", what, quote(name))
	v.maxLength(at, what, name)
}

func (v *validator) maxLength(at Path, what, text string) {
	v.check(len(text) <= MaxNameLength, at, "The %s %s… is %d bytes long, the limit is %d", what, quote(text), len(text), MaxNameLength)
}

// quote marks a user's text for quoting in a message, truncated if it is long.
func quote(text string) quoted { return quoted(text) }

// quoted is quoted lazily, because most checks produce no message.
type quoted string

// String implements fmt.Stringer.
func (q quoted) String() string { return fmt.Sprintf("%.*q", maxQuoted, string(q)) }

// enumsAndDeprecations checks all enum fields and warns about deprecated fields. An inherited value
// is reported only where it was set.
func (v *validator) enumsAndDeprecations() {
	type invalid struct {
		at    Path
		noun  reflect.Type
		value string
	}
	var seen []invalid
	walkFields(reflect.ValueOf(v.job).Elem(), "", func(at Path, block reflect.Type, f Field, field reflect.Value) {
		if f.Deprecated != "" && !field.IsZero() {
			v.warn(true, firstPath(at, f, field), "%q is deprecated: %s", f.DisplayName(), f.Deprecated)
		}
		if len(f.Enum) == 0 || field.String() == "" || slices.Contains(f.Enum, field.String()) || f.Refers && strings.Contains(field.String(), "${") {
			return
		}
		value := f.DisplayName() + " = " + field.String()
		for _, w := range seen[max(0, len(seen)-100):] {
			if w.value == value && (at.Within(w.at) || w.noun == block && at.Within(w.at.Parent())) {
				return
			}
		}
		seen = append(seen, invalid{at, block, value})
		v.check(false, at.Field(f.DisplayName()), "%s must be %s, got %s%s", f.DisplayName(), oneOf(f.Enum), quote(field.String()), didYouMean(field.String(), f.Enum))
	})
}

func sortedNames[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }

// oneOf formats a list of alternatives: "a", "b" or "c".
func oneOf(parts []string) string {
	var b strings.Builder
	for i, word := range parts {
		switch {
		case i == 0:
		case i == len(parts)-1:
			b.WriteString(" or ")
		default:
			b.WriteString(", ")
		}
		b.WriteString(strconv.Quote(word))
	}
	return b.String()
}

// didYouMean suggests the known word that is closest to a misspelled one, if any.
func didYouMean(word string, known []string) string {
	if near := Nearest(word, known); near != "" {
		return fmt.Sprintf("; did you mean %q?", near)
	}
	return ""
}

func (v *validator) groups() {
	j := v.job
	v.check(len(j.TaskGroups) > 0, "", `Missing job task groups; add at least one "group" block`)
	v.check(len(j.TaskGroups) <= maxGroups, "", "The job has %d task groups, the limit is %d", len(j.TaskGroups), maxGroups)
	total := 0
	seen := map[string]bool{}
	for i := range j.TaskGroups {
		g := &j.TaskGroups[i]
		at := Path("").Label("group", g.Name)
		v.check(!seen[g.Name] || g.Name == "", at, "Job task group %s redefined; give each group a unique name", quote(g.Name))
		seen[g.Name] = true
		v.group(at, g)
		if g.Count > 0 {
			total += min(g.Count, MaxJobCount+1)
		}
	}
	v.check(total <= MaxJobCount, "", "The total count of the job's groups exceeds the limit of %d", MaxJobCount)
	v.updates()
}

func (v *validator) group(at Path, g *TaskGroup) {
	j := v.job
	v.name(at, "task group name", g.Name)
	v.check(!strings.Contains(g.Name, "\x00"), at, "Task group name contains a NUL")
	v.check(g.Count >= 0, at.Field("count"), "Task group count can't be negative, got %d", g.Count)
	v.check(j.Type != JobTypeSystem || g.Count <= 1, at.Field("count"), "Count cannot exceed 1 with system scheduler, got %d; it runs once on every node", g.Count)
	v.warn(j.Type == JobTypeSysBatch && g.Count > 1, at.Field("count"), "a sysbatch job runs once on every node: count = %d has no effect", g.Count)
	v.constraints(at, g.Constraints, true)
	v.affinities(at, g.Affinities)
	v.spreads(at, g.Spreads)
	v.ephemeralDisk(at, g)
	v.delay(at, g.ShutdownDelay)
	v.maxRunDuration(at, g)
	v.startLimits(at, g)
	v.terminationLogs(at, g)
	v.failurePolicy(at, g)
	v.restart(at.Field("restart"), &g.RestartPolicy, true)
	v.reschedule(at.Field("reschedule"), g.ReschedulePolicy)
	v.migrate(at.Field("migrate"), g.Migrate)
	v.disconnect(at.Field("disconnect"), g)
	v.scaling(at.Field("scaling"), g)
	ports := v.networks(at, g)
	v.volumes(at, g)
	v.scratchVolumes(at, g)
	v.tasks(at, g)
	v.services(at, g, ports)
}

// tasks checks a group's tasks. A group with a gateway service needs none, because the gateway is
// its task.
func (v *validator) tasks(at Path, g *TaskGroup) {
	gateway := slices.ContainsFunc(g.Services, func(s Service) bool { return s.Connect != nil && s.Connect.Gateway != nil })
	v.check(len(g.Tasks) > 0 || gateway, at, `Missing tasks for task group %s; add at least one "task" block`, quote(g.Name))
	v.check(len(g.Tasks) <= maxTasks, at, "The group has %d tasks, the limit is %d", len(g.Tasks), maxTasks)
	hasMain := slices.ContainsFunc(g.Tasks, func(t Task) bool { return t.Lifecycle == nil })
	v.check(hasMain || gateway || len(g.Tasks) == 0, at, "Task group %s must have at least one main task: one without a lifecycle block", quote(g.Name))
	seen, leader := map[string]bool{}, ""
	for i := range g.Tasks {
		t := &g.Tasks[i]
		path := at.Label("task", t.Name)
		v.check(!seen[t.Name] || t.Name == "", path, "Task %s redefined in the group; give each task a unique name", quote(t.Name))
		seen[t.Name] = true
		if t.Leader {
			v.check(leader == "", path.Field("leader"), "Only one task may be marked as leader, and %s is already", quote(leader))
			leader = t.Name
			v.warn(!t.Leads(), path.Field("leader"), "only a main task can be the leader, and %s has a lifecycle block", quote(t.Name))
		}
		v.task(path, g, t)
		v.variables(path.Field("env"), t)
		v.portReferences(path, g, t)
	}
}

func (v *validator) ephemeralDisk(at Path, g *TaskGroup) {
	at = at.Field("ephemeral_disk").Field("size")
	size := g.EphemeralDisk.SizeMB
	v.check(size >= 10, at, "Minimum DiskMB value is 10; got %d", size)
	v.check(size <= math.MaxInt32, at, "Disk size of %d MB is too large; the unit is MB", size)
}

const maxDescription = 1000 // characters

func (v *validator) ui() {
	ui := v.job.UI
	if ui == nil {
		return
	}
	length := utf8.RuneCountInString(ui.Description)
	v.check(length <= maxDescription, Path("ui").Field("description"), "UI description must be under %d characters, currently %d", maxDescription, length)
	for i, link := range ui.Links {
		v.warn(link.URL == "" || link.Label == "", Path("ui").Index("link", i), "a link needs a label and a url")
	}
}
