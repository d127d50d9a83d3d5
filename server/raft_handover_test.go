package server

import (
	"testing"

	"github.com/cluster/cluster/cluster"
)

func TestLeaderHandsOverOnlyToAQuorum(t *testing.T) {
	// One letter per other voter: working, down, unwritable, or without its Raft data (empty).
	for peers, want := range map[string]bool{
		"": false, "w": false, "ww": true, "wd": false, "wu": false, "we": false, "wwd": false, "wwwd": true, "wwud": false,
	} {
		var others []cluster.ID
		progress := map[cluster.ID]Progress{}
		for i, condition := range peers {
			id := cluster.ID{byte(i + 1)}
			others = append(others, id)
			switch condition {
			case 'w':
				progress[id] = Progress{Voters: others}
			case 'u':
				progress[id] = Progress{Voters: others, Disk: "full"}
			case 'e':
				progress[id] = Progress{}
			}
		}
		if got := othersHaveQuorum(others, progress); got != want {
			t.Errorf("othersHaveQuorum(%q) = %v, want %v", peers, got, want)
		}
	}
}
