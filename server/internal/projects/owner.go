// This file decides who can own a project. Runs have the owner's permissions, so a change of settings
// must neither leave an owner who cannot sync, nor use permissions that the caller lacks.

package projects

import (
	"cmp"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/kube"
	"github.com/cluster/cluster/internal/project/kube/kubedeploy"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/vars"
)

// minOwnerLifetime is how long a token must still be valid to replace an owner that outlasts it. The
// tokens of pipelines and of single sign-on expire sooner.
const minOwnerLifetime = 24 * time.Hour

// Permission is a capability on a resource.
type Permission struct {
	Capability api.Capability
	Resource   acl.Resource
}

// MissingPermission returns a permission that a sync needs and that the authorizer lacks, or nil. It knows
// what every sync reads and writes, and what the project's jobs use now. format can be "".
func MissingPermission(sn *state.Snapshot, key Key, format api.ProjectFormat, a *acl.Authorizer) *Permission {
	missing := func(variable string, capabilities ...api.Capability) *Permission {
		resource := acl.Resource{Namespace: key.Namespace, Variable: variable}
		if i := slices.IndexFunc(capabilities, func(c api.Capability) bool { return !a.May(c, resource) }); i >= 0 {
			return &Permission{capabilities[i], resource}
		}
		return nil
	}
	writable := func(variable string) *Permission { return missing(variable, api.ReadVariable, api.WriteVariable) }
	found := cmp.Or(missing("", api.SubmitJob, api.ListJobs, api.ReadJob, api.ReadVolume), missing(api.ProjectVariablePath(key.Name), api.ReadVariable))
	for _, job := range Jobs(sn, key) {
		if format = api.FormatCompose; isFromManifest(job) {
			format = api.FormatKubernetes
		}
		if ref, ok := kube.ParseRef(job.Meta[cluster.MetaKubeObject]); ok && format == api.FormatKubernetes {
			found = cmp.Or(found, writable(kubedeploy.ObjectPath(ref)))
		}
		if resource := (acl.Resource{Namespace: key.Namespace, Job: job.ID}); !a.May(api.SubmitJob, resource) {
			found = cmp.Or(found, &Permission{api.SubmitJob, resource})
		}
		for range vars.Records(sn, key.Namespace, project.VariablePath(job.ID)) {
			found = cmp.Or(found, writable(project.VariablePath(job.ID)))
		}
		for i := range job.TaskGroups {
			for _, v := range job.TaskGroups[i].Volumes {
				if !v.ReadOnly && !a.Volume(v.SourceFor(0), true) {
					found = cmp.Or(found, missing("", api.WriteVolume))
				}
			}
		}
	}
	record, kubeRecord := writable(project.RecordPath(key.Name)), writable(project.RecordPath(kube.EngineName(key.Name)))
	if format == api.FormatKubernetes || format == "" && record != nil && kubeRecord == nil {
		record = kubeRecord
	}
	return cmp.Or(found, record)
}

// NextOwner returns the owner after a user has changed the settings. That is the user, unless their token
// is about to expire and the present owner outlasts it. That owner then stays if the user gains nothing
// by it, and otherwise the change is refused. token is the user's, or nil.
func (e *Edit) NextOwner(settings api.ProjectSettings, user api.ProjectOwner, token *cluster.ACLToken, now time.Time) (api.ProjectOwner, error) {
	if token == nil || !acl.IsExpired(token, now.Add(minOwnerLifetime)) || e.Source() != api.SourceGit || settings.Git == nil {
		return user, nil
	}
	if _, err := OwnerAuthorizer(e.sn, e.Key, e.Owner, now.Add(minOwnerLifetime)); err != nil {
		return user, nil // the present owner does not last either
	}
	present := &cluster.ACLToken{Type: cluster.ACLTokenManagement} // an operator of a host
	if e.Owner.Token != "" {
		record, err := acl.Token(e.sn, e.Owner.Token)
		if err != nil {
			return user, err
		}
		present = &record.ACLToken
	}
	// With another URL, the user could read a repository with the owner's credentials.
	if haveSamePermissions(token, present) && settings.Git.URL == e.Settings.Git.URL {
		return e.Owner, nil
	}
	return user, cluster.Errorf(cluster.CodeRejected, "write project %q: %s would become its owner and expires at %s, which would stop all syncs, so nothing was changed: "+
		"use a lasting token, or have an administrator hand the project to one with the same policies as this token (`%s -owner ACCESSOR_ID`), "+
		"after which this token can change all settings but the URL", e.Name, user.Name, token.ExpirationTime.UTC().Format(time.RFC3339), e.Command("update"))
}

func haveSamePermissions(a, b *cluster.ACLToken) bool {
	grants := func(t *cluster.ACLToken) []string {
		all := slices.Clone(t.Policies)
		for _, role := range t.Roles {
			all = append(all, "role "+role.ID)
		}
		slices.Sort(all)
		return all
	}
	return a.Type == b.Type && slices.Equal(grants(a), grants(b))
}
