package composecmd

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

func TestPlanNamesKeysThatNowApply(t *testing.T) {
	job := func(attachments, lifecycle, tmpfs, config string) *cluster.Job {
		j, err := cluster.DecodeDraft(fmt.Appendf(nil, `{"ID": "j", "TaskGroups": [{"Name": "g",
			"Networks": [{"Mode": "bridge", "Attachments": [{"Name": "back"%s}]}],
			"Tasks": [{"Name": "t", "Driver": "docker", "Lifecycle": {"Hook": "poststart"%s},
				"Config": {"mount": [{"type": "tmpfs", "tmpfs_options": [{"size": 1%s}]}]%s}}]}]}`, attachments, lifecycle, tmpfs, config))
		if err != nil {
			t.Fatal(err)
		}
		return j
	}
	edited := func(edit func(*cluster.Job, *cluster.Task)) *cluster.Job {
		j := job("", "", "", "")
		edit(j, &j.TaskGroups[0].Tasks[0])
		return j
	}
	hooks := []cluster.TaskHook{{Command: "sync"}}
	for want, next := range map[string]*cluster.Job{
		"post_start, pre_stop": edited(func(_ *cluster.Job, t *cluster.Task) { t.PostStart, t.PreStop = hooks, hooks }),
		"macvlan": edited(func(j *cluster.Job, _ *cluster.Task) {
			j.TaskGroups[0].Networks[0].Macvlans = []cluster.Macvlan{{Parent: "eth0"}}
		}),
		"the approval of its host access":     edited(func(j *cluster.Job, _ *cluster.Task) { j.HostAccess = cluster.HostAccessApproved }),
		"":                                    job(`}, {"Name": "front"`, `, "Sidecar": true`, `, "exec": true`, `, "image": "new"`),
		"links":                               job(`}, {"Name": "app_links"`, "", "", ""),
		"endpoint_mode":                       job(`, "EndpointMode": "dnsrr"`, "", "", ""),
		"ipv4_address":                        job(`, "IPv4Address": "172.29.0.2"`, "", "", ""),
		"service_healthy in a shared network": job("", `, "WaitForHealthy": true`, "", ""),
		"the owner of its tmpfs":              job("", "", `, "uid": 1, "gid": 1`, ""),
		"a variable without a value":          job("", "", "", `, "unset_env": ["A"]`),
	} {
		diff := cluster.Diff(job("", "", "", ""), next, true)
		if got := strings.Join(newlyAppliedKeys(diff), ", "); got != want {
			t.Errorf("keys = %q, want %q", got, want)
		}
	}
}
