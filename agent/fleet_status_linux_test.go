package agent

import (
	"testing"
	"time"

	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/state"
)

// A server and a client must both report the setting as it changes. Tools use it to decide whether
// to ask for a token.
func TestAgentSelfReportsACLEnabled(t *testing.T) {
	runFleet(t, 1, 1, 1, func(f *fleet) {
		f.advance(30 * time.Second)
		for _, closed := range []bool{false, true, false} {
			leader := f.leader().agent.server
			swap, err := acl.SetEnforced(leader.Snapshot(), closed, time.Now().UnixNano())
			if err == nil {
				_, err = leader.Apply(f.t.Context(), &state.SwapMeta{Swaps: []state.MetaSwap{swap}})
			}
			if err != nil {
				f.t.Fatal(err)
			}
			f.advance(time.Second)
			for _, n := range f.nodes {
				if got := n.agent.status.Self().Config["ACL"].(map[string]any)["Enabled"]; got != closed {
					f.t.Errorf("%s says %v, want %v", n.name, got, closed)
				}
			}
		}
	})
}
