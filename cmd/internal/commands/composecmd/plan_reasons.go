// This file explains updates that can come from a newer version of the CLI, instead of from the files.

package composecmd

import (
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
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
	{"HostAccess", "approved", "the approval of its host access"},
	{"Subnet", "", "the subnet of its network"},
}

// newBlocks is like newSettings for whole blocks.
var newBlocks = map[string]string{"PostStart": "post_start", "PreStop": "pre_stop"}

// newlyAppliedKeys returns the keys in newSettings and newBlocks that an update starts to apply. diff
// can be nil.
func newlyAppliedKeys(diff *cluster.JobDiff) (keys []string) {
	var visit func([]cluster.FieldDiff, []cluster.ObjectDiff)
	visit = func(fields []cluster.FieldDiff, objects []cluster.ObjectDiff) {
		for _, f := range fields {
			for _, s := range newSettings {
				if (f.Old == "" || f.Old == "false") && f.New != "" && strings.Contains(f.Name, s.field) && strings.HasSuffix(f.New, s.value) {
					keys = lists.AppendUnique(keys, s.key)
				}
			}
		}
		for _, o := range objects {
			if key := newBlocks[o.Name]; key != "" && o.Type == cluster.DiffAdded {
				keys = lists.AppendUnique(keys, key)
			}
			visit(o.Fields, o.Objects)
		}
	}
	if diff == nil {
		return nil
	}
	visit(diff.Fields, nil)
	for _, g := range diff.TaskGroups {
		visit(g.Fields, g.Objects)
		for _, task := range g.Tasks {
			visit(task.Fields, task.Objects)
		}
	}
	return keys
}
