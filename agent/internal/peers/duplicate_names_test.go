package peers

import (
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func TestDuplicateNameWarnings(t *testing.T) {
	member := func(n byte, name string, state cluster.MemberState, left bool) cluster.Member {
		return cluster.Member{Record: cluster.Record{Node: cluster.ID{n}, Name: name, RPC: "10.0.0." + string('0'+n) + ":4647", Left: left}, State: state}
	}
	const alive = cluster.MemberAlive
	for _, c := range []struct {
		name    string
		members []cluster.Member
		want    string
	}{
		{"unique names", []cluster.Member{member(1, "a", alive, false), member(2, "b", alive, false), member(3, "", alive, false), member(4, "", alive, false)}, ""},
		{"duplicate names", []cluster.Member{member(2, "Web", alive, false), member(1, "web", alive, false), member(3, "b", alive, false)},
			"2 nodes have the same name web: 01000000 (10.0.0.1:4647), 02000000 (10.0.0.2:4647). web.node.cluster.internal resolves to all of them: give each a unique -name."},
		{"duplicate is dead", []cluster.Member{member(1, "a", alive, false), member(2, "a", cluster.MemberDead, false)}, ""},
		{"duplicate is leaving", []cluster.Member{member(1, "a", alive, false), member(2, "a", alive, true)}, ""},
	} {
		if got := strings.Join(duplicateMemberNames(c.members), "\n"); got != c.want {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
	list := []api.NodeListStub{{ID: cluster.ID{1}, Name: "a", Status: cluster.NodeStatusReady}, {ID: cluster.ID{2}, Name: "a", Status: cluster.NodeStatusDown}}
	if lines := FormatDuplicateNames(list); len(lines) > 0 {
		t.Errorf("warnings with a duplicate that is down = %q, want none", lines)
	}
	for i := range 30 {
		list = append(list, api.NodeListStub{ID: cluster.ID{byte(10 + i)}, Name: "A", Status: cluster.NodeStatusReady})
	}
	if lines := FormatDuplicateNames(list); len(lines) != 1 || !strings.HasPrefix(lines[0], "31 nodes have the same name a: 01000000") || !strings.Contains(lines[0], ", 11 more.") {
		t.Errorf("warnings for 31 duplicates = %q, want one truncated line", lines)
	}
}
