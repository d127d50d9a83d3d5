package api

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

// parseServers builds a view from words such as "a:V b:- c:old". V is a reachable voter, - an
// unreachable one, old has an outdated epoch, n is a non-voter, full cannot write, and lost has no
// Raft data. epoch is the newest epoch.
func parseServers(text string, epoch uint64, leader string) *ClusterView {
	view := &ClusterView{Epoch: epoch}
	var voters []cluster.ID
	for i, word := range strings.Fields(text) {
		name, what, _ := strings.Cut(word, ":")
		id := cluster.ID{byte(i + 1)}
		s := ServerView{ID: id, Name: name, Address: fmt.Sprintf("10.0.0.%d:4647", i+1), Status: "alive"}
		if what != "n" {
			voters = append(voters, id)
		}
		switch what {
		case "-":
			s.Status = "failed"
		case "full":
			s.Copy = &Copy{Epoch: epoch, LastIndex: 20, Disk: "the disk is full"}
		case "lost":
			s.Copy = &Copy{Epoch: epoch, Rejoining: true}
		case "old":
			s.Copy = &Copy{Epoch: epoch - 1, LastIndex: 10, Outdated: true}
		default:
			s.Copy = &Copy{Epoch: epoch, LastIndex: 20}
		}
		if name == leader {
			view.Leader = id
		}
		view.Servers = append(view.Servers, s)
	}
	for i := range view.Servers {
		if k := view.Servers[i].Copy; k != nil {
			k.Voters = voters
		}
	}
	return view
}

func TestDiagnosis(t *testing.T) {
	for _, c := range []struct {
		servers string
		epoch   uint64
		leader  string
		healthy bool
		want    string // a part of the text, "" for no text
	}{
		{"a:V b:V c:V", 0, "a", true, ""},
		{"a:V b:V c:-", 0, "a", true, "2 of 3 voters are reachable; missing: c (10.0.0.3:4647)"},
		{"a:V b:V c:-", 0, "a", true, "Losing one more means losing quorum"},
		{"a:V b:V c:V d:V e:-", 0, "a", true, "4 of 5 voters"},
		{"a:V b:V c:-", 0, "", false, "No leader yet: 2 of 3 voters are reachable"},
		{"a:V b:- c:-", 0, "", false, "No leader: 1 of 3 voters are reachable, which is not a quorum"},
		{"a:V b:- c:-", 0, "", false, "Bring one of these back, and the cluster recovers automatically: b (10.0.0.2:4647), c (10.0.0.3:4647)"},
		{"a:V b:- c:-", 0, "", false, "`cluster recover` on a (10.0.0.1:4647)"},
		{"a:- b:- c:-", 0, "", false, "None of the 3 known servers is reachable"},
		{"", 0, "", false, "knows no servers"},
		{"a:- b:old c:old", 2, "", false, "recovered as epoch 2, and no server of that epoch is reachable"},
		{"a:- b:old c:old", 2, "", false, "b (10.0.0.2:4647) has state from epoch 1 and rejects all requests"},
		{"a:V b:old", 2, "a", true, "has state from epoch 1"},
		{"a:V b:V c:full", 0, "a", true, "Server c (10.0.0.3:4647) cannot write its Raft log: the disk is full."},
		{"a:full", 0, "", false, "No leader: 0 of 1 voters can write"},
		{"a:V b:lost", 0, "", false, "then run `cluster recover` on a"},
		{"a:lost b:lost c:V", 0, "", false, "2 of 3 voters have lost their Raft data"},
		{"a:V b:lost c:-", 0, "", false, "recovers automatically: c (10.0.0.3:4647)."},
		{"a:V b:V c:lost", 0, "a", true, "upgrade the leader"},
		{"a:V b:n", 0, "a", true, ""},
	} {
		lines, healthy := parseServers(c.servers, c.epoch, c.leader).Diagnose()
		text := strings.Join(lines, "\n")
		if healthy != c.healthy || !strings.Contains(text, c.want) || c.want == "" && text != "" {
			t.Errorf("%s, leader %q: healthy %t\n%s\nwant %q", c.servers, c.leader, healthy, text, c.want)
		}
	}
}
