// Package grants lists the users and pipelines that have access, and warns about ACL changes that
// affect tasks' access to variables.
package grants

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/server/api"
)

// HasNoTokens reports whether the cluster has no tokens or binding rules yet. It returns false if
// the caller cannot list them.
func HasNoTokens(c *cli.Context, client *api.Client) bool {
	all, err := ListGrantees(c, client)
	return err == nil && len(all) == 0
}

// Report prints to standard error how the cluster's first token changed tasks' access to
// variables. first is the result of HasNoTokens before the token was created.
func Report(c *cli.Context, client *api.Client, token *cluster.ACLToken, first bool) {
	grants := token.VariableGrants
	if grants == nil {
		if first { // the leader runs a release that grants nothing
			WarnOfFirstToken(c, client, "this is the cluster's first token. Tasks that start from now on")
		}
		return
	}
	WarnOfFirstToken(c, client, "this is the cluster's first token. Registered jobs keep access to their variables; later jobs")
	for _, g := range grants.Granted {
		fmt.Fprintf(c.Out.ErrOut, "Granted %s read access to %s (policy %s)\n", describeJob(g.Namespace, g.JobID), strings.Join(g.Paths, ", "), g.Policy)
	}
	for _, u := range grants.Undetermined {
		c.Out.Warn("cannot determine all variables that %s reads (%s). Its tasks may not start again until you bind a policy to it: `%s`",
			describeJob(u.Namespace, u.JobID), strings.Join(u.Reasons, "; "), bindCommand(u.Namespace, u.JobID))
	}
	for _, u := range grants.Services {
		c.Out.Warn("%s appears to use services of other namespaces (%s). It finds them only while it has a policy with read-job there: `%s`",
			describeJob(u.Namespace, u.JobID), strings.Join(u.Services, ", "), bindCommand(u.Namespace, u.JobID))
	}
}

// needNoPolicy has the prefixes of jobs' own variables, and of those that store projects. Only deployments
// read the latter, and copy the secrets to the jobs' variables.
var needNoPolicy = []string{"nomad/jobs/", "compose/", "kube/", api.ProjectVariablePath("")}

// WarnOfFirstToken warns that tasks now need a policy, if any variable requires one.
func WarnOfFirstToken(c *cli.Context, client *api.Client, subject string) {
	known, _, _ := client.Variables(c.Ctx(), api.Query{Namespace: "*"}) // the token exists, so an error must not hide it
	for _, v := range known {
		if !slices.ContainsFunc(needNoPolicy, func(prefix string) bool { return strings.HasPrefix(v.Path+"/", prefix) }) {
			c.Out.Warn("%s need a policy for variables other than their own, such as %q: `cluster job plan` lists them, "+
				"and `cluster acl policy apply -job JOB NAME FILE` grants them", subject, v.Path)
			return
		}
	}
}

// WarnRebound warns if writing a policy removed its binding to some tasks. before is nil for a new
// policy.
func WarnRebound(c *cli.Context, before, after *cluster.ACLPolicy) {
	if before == nil || before.JobACL == nil {
		return
	}
	old := *before.JobACL
	if now := after.JobACL; now != nil && now.Namespace == old.Namespace && (now.JobID == "" || now.JobID == old.JobID) &&
		(now.Group == "" || now.Group == old.Group) && (now.Task == "" || now.Task == old.Task) {
		return
	}
	holder := describeJob(old.Namespace, old.JobID)
	if old.JobID == "" {
		holder = fmt.Sprintf("all jobs of namespace %q", old.Namespace)
	}
	if old.Group != "" {
		holder = fmt.Sprintf("group %q of %s", old.Group, holder)
	}
	if old.Task != "" {
		holder = fmt.Sprintf("task %q in %s", old.Task, holder)
	}
	c.Out.Warn("policy %q was bound to %s, and a policy has only one binding: those tasks lose its permissions. "+
		"To keep them, apply the rules under another name: `%s`", after.Name, holder, bindCommand(old.Namespace, old.JobID))
}

func describeJob(namespace, job string) string {
	if namespace == cluster.DefaultNamespace {
		return fmt.Sprintf("job %q", job)
	}
	return fmt.Sprintf("job %q in namespace %q", job, namespace)
}

func bindCommand(namespace, job string) string {
	command := "cluster acl policy apply"
	if namespace != cluster.DefaultNamespace {
		command += " -namespace " + cli.ShellQuote(namespace)
	}
	job = cmp.Or(job, "JOB")
	return command + " -job " + cli.ShellQuote(job) + " NAME FILE"
}
