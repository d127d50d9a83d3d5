package rafttransport

import (
	"testing"

	"github.com/hashicorp/raft"
)

// The test delays the response to a request that was sent before the round started, as the socket
// buffers of a suspended host do.
func TestLeaderAcksIgnoreStaleResponses(t *testing.T) {
	servers := []raft.Server{{ID: "a"}, {ID: "b"}, {ID: "c"}, {ID: "d", Suffrage: raft.Nonvoter}}
	c := newLeaderAcks()
	before := c.currentRound()
	question := c.StartRound()
	most := func(term uint64) bool { enough, _ := c.HasQuorum("a", servers, question, term); return enough }
	_, changed := c.HasQuorum("a", servers, question, 7)
	c.recordAck("b", before, 7)
	if most(7) {
		t.Error("a response from before the round counts toward the quorum")
	}
	<-changed
	c.recordAck("d", c.currentRound(), 7)
	if most(7) {
		t.Error("a non-voter counts toward the quorum")
	}
	c.recordAck("c", c.currentRound(), 6)
	if most(7) {
		t.Error("a response from an older term counts toward the quorum")
	}
	c.recordAck("b", c.currentRound(), 7)
	if !most(7) {
		t.Error("two of three voters are not a quorum")
	}
	c.recordAck("b", before, 7) // a late response on another connection
	if !most(7) {
		t.Error("an older response replaced a newer one")
	}
	if enough, _ := c.HasQuorum("a", servers[:1], c.StartRound(), 7); !enough {
		t.Error("a single server has no quorum")
	}
}
