package gossip

import (
	"testing"
	"time"
)

func TestFindUDPBlocked(t *testing.T) {
	now := time.Now()
	for _, c := range []struct {
		silent []int // seconds since each peer's last ack
		all    bool
		some   int
	}{
		{nil, false, 0},
		{[]int{1}, false, 0},
		{[]int{4}, true, 0},
		{[]int{8}, true, 1},
		{[]int{1, 12}, false, 1},
		{[]int{2, 5, 9}, false, 0},
		{[]int{20, 20, 20}, true, 3},
	} {
		var peers []udpHealth
		for _, seconds := range c.silent {
			peers = append(peers, udpHealth{lastAck: now.Add(-time.Duration(seconds) * time.Second)})
		}
		if all, some := findUDPBlocked(peers, now); all != c.all || len(some) != c.some {
			t.Errorf("%v: all %t, %d of them; want %t, %d", c.silent, all, len(some), c.all, c.some)
		}
	}
}
