// This file implements the generated policies that preserve jobs' access to variables.

package acl

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/text/wildcard"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/state"
)

// pathsPerGrant keeps a generated policy below the size limit of policies.
const pathsPerGrant = 300

// ReadsWithoutPolicy reports whether the variable is one that the task may always read.
func ReadsWithoutPolicy(job *cluster.Job, group, task, path string) bool {
	return slices.Contains(taskPaths(job, group, task), path)
}

// JobGrants returns the grants that let a job read the paths, under policy names that are not
// taken. Text that is not a valid path is left out, so a grant never contains a wildcard.
func JobGrants(sn *state.Snapshot, job cluster.JobKey, paths []string) []cluster.VariableGrant {
	paths = slices.DeleteFunc(slices.Sorted(slices.Values(paths)), func(path string) bool { return cluster.CheckVariablePath(path) != nil })
	var grants []cluster.VariableGrant
	serial := 0
	for part := range slices.Chunk(slices.Compact(paths), pathsPerGrant) {
		name := ""
		for ; name == "" || sn.Meta(metakey.ACLPolicyPrefix+name) != nil; serial++ {
			name = grantName(job, serial)
		}
		grants = append(grants, cluster.VariableGrant{Namespace: job.Namespace, JobID: job.ID, Policy: name, Paths: part})
	}
	return grants
}

// grantName is a policy name that shows the job. A hash tells apart jobs whose IDs differ only in
// characters that policy names cannot have.
func grantName(job cluster.JobKey, serial int) string {
	readable := strings.Map(func(r rune) rune {
		if cluster.IsName(string(r), "-") {
			return r
		}
		return '-'
	}, job.ID)
	return fmt.Sprintf("job-%.64s-variables-%.4x", readable, sha256.Sum256(fmt.Appendf(nil, "%s\x00%s\x00%d", job.Namespace, job.ID, serial)))
}

// GrantPolicy returns the policy that implements a grant.
func GrantPolicy(g cluster.VariableGrant) *cluster.ACLPolicy {
	var rules strings.Builder
	fmt.Fprintf(&rules, "namespace %q {\n  variables {\n", g.Namespace)
	for _, path := range g.Paths {
		fmt.Fprintf(&rules, "    path %q { capabilities = [\"read\"] }\n", path)
	}
	rules.WriteString("  }\n}\n")
	return &cluster.ACLPolicy{Name: g.Policy, Description: "Variables that the job read before the first token was created", Rules: rules.String(),
		JobACL: &cluster.JobACL{Namespace: g.Namespace, JobID: g.JobID}}
}

// OverriddenByGrant returns the policies of the job that reach its namespace only by a pattern. A
// rule that names the namespace, as a grant has, takes precedence over those.
func OverriddenByGrant(sn *state.Snapshot, job cluster.JobKey) (names []string) {
	for policy, err := range Policies(sn) {
		if err != nil || policy.JobACL == nil || !isBoundTo(policy.JobACL, job.Namespace, job.ID, policy.JobACL.Group, policy.JobACL.Task) {
			continue
		}
		rules, err := parseStored(policy.Rules)
		if err == nil && slices.ContainsFunc(rules.Namespaces, func(r NamespaceRule) bool { return wildcard.Match(r.Name, job.Namespace) }) &&
			!slices.ContainsFunc(rules.Namespaces, func(r NamespaceRule) bool { return r.Name == job.Namespace }) {
			names = append(names, policy.Name)
		}
	}
	return names
}
