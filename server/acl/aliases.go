// This file implements permission aliases such as "read logs", and their conversion to policies.

package acl

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// everything is the permission that stands for a management token instead of rules.
const everything = "everything"

// manageProjects is the permission to deploy projects, which also have variables and volumes.
const manageProjects = "manage projects"

// permissionAlias is a short name for a set of capabilities.
type permissionAlias struct {
	name         string
	kind         string // "job" for all jobs or the one named after it; "namespace" for all jobs and variables; otherwise the kind that level applies to
	capabilities []api.Capability
	level        string
	Means        string
}

var viewCapabilities = []api.Capability{api.ListJobs, api.ReadJob, api.ReadJobScaling}

var deployCapabilities = append([]api.Capability{api.SubmitJob, api.ParseJob, api.DispatchJob, api.ScaleJob, api.AllocLifecycle, api.ReadLogs}, viewCapabilities...)

// permissionAliases are the aliases that Rules accepts. An alias must precede any that is its
// prefix.
var permissionAliases = []permissionAlias{
	{name: "read logs", kind: "job", capabilities: append([]api.Capability{api.ReadLogs}, viewCapabilities...), Means: "view jobs and their task logs"},
	{name: "read files", kind: "job", capabilities: append([]api.Capability{api.ReadFS, api.ReadLogs}, viewCapabilities...), Means: "view jobs and their task files"},
	{name: "read nodes", kind: "node", level: "read", Means: "view nodes"},
	{name: "read metrics", kind: "agent", level: "read", Means: "view cluster metrics and members"},
	{name: "read", kind: "job", capabilities: viewCapabilities, Means: "view jobs"},
	{name: "restart", kind: "job", capabilities: append([]api.Capability{api.AllocLifecycle}, viewCapabilities...), Means: "restart, stop and signal allocations"},
	{name: "exec", kind: "job", capabilities: append([]api.Capability{api.AllocExec}, viewCapabilities...), Means: "run commands in tasks"},
	{name: "launch", kind: "job", capabilities: append([]api.Capability{api.DispatchJob}, viewCapabilities...), Means: "launch parameterized and periodic jobs"},
	{name: "scale", kind: "job", capabilities: append([]api.Capability{api.ScaleJob}, viewCapabilities...), Means: "change the number of allocations"},
	{name: "deploy", kind: "job", capabilities: deployCapabilities,
		Means: "run, update and stop jobs, and all of the above except reading files and running commands in tasks"},
	{name: manageProjects, kind: "namespace", capabilities: append([]api.Capability{api.ManageProjects}, deployCapabilities...),
		Means: "deploy Compose files, manifests and repositories; read all secrets of the namespace, and change those that give no host access"},
	{name: "drain nodes", kind: "node", level: "write", Means: "drain nodes and make them eligible again"},
}

// Phrases returns the permissions that Rules accepts with their descriptions, those for jobs first.
func Phrases() [][2]string {
	jobs, others := [][2]string{}, [][2]string{}
	for _, p := range permissionAliases {
		switch {
		case p.kind == "job":
			jobs = append(jobs, [2]string{p.name + " [JOB]", p.Means})
		case p.kind == "namespace":
			jobs = append(jobs, [2]string{p.name, p.Means})
		default:
			others = append(others, [2]string{p.name, p.Means})
		}
	}
	return append(append(jobs, others...), [2]string{everything, "all permissions, in all namespaces"})
}

// Rules converts comma-separated permissions, such as "read logs,restart web", to the rules of a
// policy for the namespace. all is true for "everything", which needs no policy.
func Rules(words, namespace string) (rules string, all bool, err error) {
	ofAll, levels := []string{}, map[string]string{}
	ofJobs, jobs := map[string][]string{}, []string{}
	for entry := range strings.SplitSeq(words, ",") {
		entry = strings.Join(strings.Fields(entry), " ")
		if entry == "" {
			continue
		}
		if strings.EqualFold(entry, everything) {
			return "", true, nil
		}
		p, name, err := parsePermission(entry)
		switch {
		case err != nil:
			return "", false, err
		case p.kind == "namespace":
			ofAll = append(ofAll, capabilityNames(p.capabilities)...)
		case p.kind != "job":
			if levels[p.kind] != "write" {
				levels[p.kind] = p.level
			}
		case name == "":
			ofAll = append(ofAll, capabilityNames(p.capabilities)...)
		default:
			if ofJobs[name] == nil {
				jobs = append(jobs, name)
			}
			ofJobs[name] = append(ofJobs[name], capabilityNames(p.capabilities)...)
		}
	}
	if len(ofAll)+len(jobs)+len(levels) == 0 {
		return "", false, cluster.Errorf(cluster.CodeInvalid, "invalid permission %q: it grants no permissions", words)
	}
	var b strings.Builder
	if len(ofAll)+len(jobs) > 0 {
		fmt.Fprintf(&b, "namespace %q {\n", namespace)
		if len(ofAll) > 0 {
			fmt.Fprintf(&b, "  capabilities = %s\n", formatList(ofAll))
		}
		for _, job := range jobs {
			fmt.Fprintf(&b, "  job %q {\n    capabilities = %s\n  }\n", job, formatList(ofJobs[job]))
		}
		b.WriteString("}\n")
	}
	for _, kind := range []string{"node", "agent"} {
		if levels[kind] != "" {
			fmt.Fprintf(&b, "%s {\n  policy = %q\n}\n", kind, levels[kind])
		}
	}
	return b.String(), false, nil
}

// PhraseFor returns the narrowest permission of Rules that has the capability.
func PhraseFor(c api.Capability) string {
	kind, level, _ := strings.Cut(string(c), ":")
	best, fewest := everything, math.MaxInt
	for _, p := range permissionAliases {
		has := slices.Contains(p.capabilities, c) || p.kind == kind && p.level == level || p.name == manageProjects && (kind == "variables" || slices.Contains(projectVolumeCapabilities, c))
		if has && len(p.capabilities) < fewest {
			best, fewest = p.name, len(p.capabilities)
		}
	}
	return best
}

// JobOf returns the job that one permission names, or "".
func JobOf(entry string) string {
	_, name, _ := parsePermission(strings.Join(strings.Fields(entry), " "))
	return name
}

// parsePermission returns the alias that words starts with, and the job name that follows it.
func parsePermission(words string) (permissionAlias, string, error) {
	for _, p := range permissionAliases {
		begin := words[:min(len(words), len(p.name))]
		rest := words[len(begin):]
		name := strings.TrimPrefix(rest, " ")
		switch {
		case !strings.EqualFold(begin, p.name) || rest != "" && name == rest:
			continue
		case name != "" && p.kind == "job" && !slices.ContainsFunc(strings.Fields(name), isJobName):
			return p, "", cluster.Errorf(cluster.CodeInvalid, "invalid permission %q: use %q for all jobs in the namespace", words, p.name)
		case strings.ContainsAny(name, " \"\\${%"):
			return p, "", cluster.Errorf(cluster.CodeInvalid, "invalid permission %q: %q is not a job name: separate permissions with commas", words, name)
		case slices.ContainsFunc(permissionAliases, func(q permissionAlias) bool { return q.name == p.name+" "+name+"s" }):
			return p, "", cluster.Errorf(cluster.CodeInvalid, "invalid permission %q: did you mean %q?", words, p.name+" "+name+"s")
		case name != "" && p.kind != "job":
			return p, "", cluster.Errorf(cluster.CodeInvalid, "invalid permission %q: unexpected text after %q", words, p.name)
		}
		return p, name, nil
	}
	known := []string{}
	for _, p := range permissionAliases {
		known = append(known, p.name)
	}
	for _, meant := range known {
		if strings.HasSuffix(meant, " "+words) {
			return permissionAlias{}, "", cluster.Errorf(cluster.CodeInvalid, "invalid permission %q: did you mean %q?", words, meant)
		}
	}
	return permissionAlias{}, "", cluster.Errorf(cluster.CodeInvalid, "invalid permission %q: expected one of %s, %s", words, strings.Join(known, ", "), everything)
}

// isJobName reports whether word can be a job name, unlike the words of "all jobs".
func isJobName(word string) bool {
	return !slices.Contains([]string{"all", "any", "every", "jobs", everything}, word)
}

func formatList(names []string) string {
	slices.Sort(names)
	return `["` + strings.Join(slices.Compact(names), `", "`) + `"]`
}
