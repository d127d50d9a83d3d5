// This file reads the users of basic authentication that tags refer to.

package routes

import (
	"fmt"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/route"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/vars"
)

// UsersOf returns the users that a job's basicauth.usersitem tags name. It reads only the variable that
// the job's tasks may read too, and returns nothing of it but password hashes with their names.
func UsersOf(sn *state.Snapshot, open vars.Open, job *cluster.Job) (all []api.IngressUsers, _ error) {
	if job.Stop || job.IsTemplate() {
		return nil, nil
	}
	var items []string
	for i := range job.TaskGroups {
		for _, s := range job.TaskGroups[i].AllServices() {
			for _, tags := range [...][]string{s.Tags, s.CanaryTags} {
				for _, tag := range tags {
					if item := route.UsersItem(tag); item != "" {
						items = lists.AppendUnique(items, item)
					}
				}
			}
		}
	}
	if len(items) == 0 {
		return nil, nil
	}
	v, err := vars.Get(sn, open, job.Namespace, acl.OwnPath(job))
	if err != nil {
		return nil, fmt.Errorf("read the users of job %q: %w", job.ID, err)
	}
	if v == nil {
		return nil, nil
	}
	for _, item := range items {
		if users, _ := route.ParseUsers(v.Items[item]); len(users) > 0 {
			all = append(all, api.IngressUsers{Namespace: job.Namespace, Job: job.ID, Item: item, Users: users})
		}
	}
	return all, nil
}
