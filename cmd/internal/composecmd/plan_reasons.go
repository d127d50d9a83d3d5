// This file explains updates that can come from a newer version of the CLI, instead of from the files.

package composecmd

import (
	"strings"

	"github.com/cluster/cluster/cluster"
)

// newSettings has the job fields that version 0.3.0 did not write, and the Compose keys that they apply.
var newSettings = []struct{ field, value, key string }{
	{"WaitForHealthy", "true", "service_healthy in a shared network"},
	{"[uid]", "", "the owner of its tmpfs"},
	{"[gid]", "", "the owner of its tmpfs"},
	{"unset_env", "", "a variable without a value"},
	{"Name", "_links", "links"},
	{"EndpointMode", "", "endpoint_mode"},
	{"IPv4Address", "", "ipv4_address"},
	{"Parent", "", "macvlan"},
	{"Subnet", "", "the subnet of its network"},
}

// newlyAppliedKeys returns the keys in newSettings that an update starts to apply. diff can be nil.
func newlyAppliedKeys(diff *cluster.JobDiff) (keys []string) {
	var visit func([]cluster.FieldDiff, []cluster.ObjectDiff)
	visit = func(fields []cluster.FieldDiff, objects []cluster.ObjectDiff) {
		for _, f := range fields {
			for _, s := range newSettings {
				if (f.Old == "" || f.Old == "false") && f.New != "" && strings.Contains(f.Name, s.field) && strings.HasSuffix(f.New, s.value) {
					keys = appendUnique(keys, s.key)
				}
			}
		}
		for _, o := range objects {
			visit(o.Fields, o.Objects)
		}
	}
	if diff == nil {
		return nil
	}
	for _, g := range diff.TaskGroups {
		visit(g.Fields, g.Objects)
		for _, task := range g.Tasks {
			visit(task.Fields, task.Objects)
		}
	}
	return keys
}
