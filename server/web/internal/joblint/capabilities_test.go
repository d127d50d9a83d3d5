package joblint

import (
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/policy/containerpolicy"
)

func TestMissingDefaultCapsAreReportedUnlessDropped(t *testing.T) {
	defaults := strings.ToLower(cluster.AttributeList(containerpolicy.DefaultCaps()))
	withoutChown := strings.Replace(defaults, "chown,", "", 1)
	for _, c := range []struct {
		allowed string
		dropped []any
		want    string
	}{
		{"net_admin", nil, `set allow_caps = ["net_admin", "audit_write", "chown", `},
		{"none", nil, `set allow_caps = ["audit_write", "chown", `},
		{withoutChown, []any{"kill"}, "lacks the default capabilities chown, so"},
		{withoutChown, []any{"chown"}, ""},
		{"net_admin", []any{"all"}, ""},
		{defaults, nil, ""},
		{"all", nil, ""},
		{"", nil, ""},
	} {
		g := &cluster.TaskGroup{Tasks: []cluster.Task{{Driver: "docker", Config: map[string]any{"cap_drop": c.dropped}}}}
		got := missingDefaultCaps(g, &cluster.Node{Attributes: map[string]string{"driver.docker.allow_caps": c.allowed}}).Lines()
		if !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("allowed %q, dropped %v: got %q, want %q", c.allowed, c.dropped, got, c.want)
		}
	}
}
