package gossip

import (
	"slices"
	"testing"
)

func TestLagIsDetectedAlsoIfFewPeersAreAhead(t *testing.T) {
	// Each ack has this node's sum and the peer's. Only the last one may start a repair.
	for name, c := range map[string]struct {
		acks   [][2]uint64
		repair bool
	}{
		"all peers are ahead":               {[][2]uint64{{5, 6}, {5, 7}, {6, 8}}, true},
		"few peers have a record":           {slices.Concat([][2]uint64{{5, 6}}, slices.Repeat([][2]uint64{{5, 5}}, lastingLagAcks), [][2]uint64{{5, 6}}), true},
		"some peers notice a failure later": {[][2]uint64{{5, 6}, {5, 5}, {5, 6}, {5, 5}, {5, 5}, {5, 6}}, false},
		"each broadcast arrives later":      {[][2]uint64{{5, 6}, {6, 6}, {6, 7}, {7, 7}, {7, 8}}, false},
		"peers are behind":                  {[][2]uint64{{6, 5}, {6, 5}, {6, 5}}, false},
	} {
		var d lagDetector
		for i, ack := range c.acks {
			if got, want := d.observe(version{edition: ack[0]}, version{edition: ack[1]}), c.repair && i == len(c.acks)-1; got != want {
				t.Errorf("%s: ack %d starts a repair: %t, want %t", name, i, got, want)
			}
		}
	}
}
