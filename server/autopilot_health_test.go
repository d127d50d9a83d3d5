package server

import (
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func TestAutopilotHealthNamesTheReason(t *testing.T) {
	leader, second, third := cluster.ID{1}, cluster.ID{2}, cluster.ID{3}
	peers := []api.RaftServer{{ID: leader, Leader: true, Voter: true}, {ID: second, Voter: true}, {ID: third, Voter: true}}
	const clock = int64(time.Hour)
	for reason, edit := range map[string]func(*cluster.Member, *Progress){
		"":                        func(*cluster.Member, *Progress) {},
		"gossip status is failed": func(m *cluster.Member, p *Progress) { m.State, *p = cluster.MemberDead, Progress{} },
		"gossip status is left":   func(m *cluster.Member, _ *Progress) { m.Left = true },
		"does not respond":        func(_ *cluster.Member, p *Progress) { *p = Progress{} },
		"no space":                func(_ *cluster.Member, p *Progress) { p.Disk = "no space" },
		"no contact":              func(_ *cluster.Member, p *Progress) { p.Leader = cluster.ID{} },
		"not received the CA key": func(_ *cluster.Member, p *Progress) { p.NoCAKey = true },
		"more than 700ms":         func(_ *cluster.Member, p *Progress) { p.Heard = clock - int64(time.Second) },
		"501 entries behind":      func(_ *cluster.Member, p *Progress) { p.Last = 499 },
	} {
		members, progress := map[cluster.ID]cluster.Member{}, map[cluster.ID]Progress{}
		for _, peer := range peers {
			m, p := cluster.Member{State: cluster.MemberAlive}, Progress{Node: peer.ID, Leader: leader, Last: 1000, Clock: clock, Heard: clock - 1}
			if peer.ID == third {
				edit(&m, &p)
			}
			if members[peer.ID] = m; !p.Node.IsZero() {
				progress[peer.ID] = p
			}
		}
		got := autopilotHealth(peers, members, progress, defaultAutopilotConfig)
		healthy, tolerance := reason == "", 0
		if healthy {
			tolerance = 1
		}
		if got.Healthy != healthy || got.FailureTolerance != tolerance || got.Servers[2].Healthy != healthy || !strings.Contains(got.Servers[2].Reason, reason) ||
			!got.Servers[0].Healthy || !got.Servers[1].Healthy || got.Leader != leader || len(got.Voters) != 3 {
			t.Errorf("%q: got %+v, want 3 voters, the first two healthy and the third with that reason", reason, got)
		}
	}
}

// Otherwise the loss of the CA key would also block maintenance and upgrades.
func TestAutopilotHealthIgnoresCAKeyThatTheLeaderLacks(t *testing.T) {
	leader, second := cluster.ID{1}, cluster.ID{2}
	peers := []api.RaftServer{{ID: leader, Leader: true, Voter: true}, {ID: second, Voter: true}}
	members := map[cluster.ID]cluster.Member{leader: {State: cluster.MemberAlive}, second: {State: cluster.MemberAlive}}
	progress := map[cluster.ID]Progress{leader: {Leader: leader, NoCAKey: true}, second: {Leader: leader, NoCAKey: true}}
	if got := autopilotHealth(peers, members, progress, defaultAutopilotConfig); !got.Healthy {
		t.Errorf("got %+v, want healthy servers", got)
	}
}
