// This file adapts Raft's batch sizes and timeouts to slow network links.

package rafttransport

import (
	"net"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

const (
	// maxBatchBytes limits the entry bytes in a request that has more than one entry. Raft itself
	// only counts entries, and one entry can be as large as a job.
	maxBatchBytes = 128 << 10
	// minBandwidth is the lowest speed, in bytes per second, at which a request of any size still
	// arrives in time.
	minBandwidth = 64 << 10
)

// limitBatch returns the leading entries that fit into maxBytes, but at least one. Raft sends the
// rest in the next request, because it checks which entries a request contained.
func limitBatch(entries []*raft.Log, maxBytes int) []*raft.Log {
	size := 0
	for i, entry := range entries {
		if size += len(entry.Data) + len(entry.Extensions); size > maxBytes && i > 0 {
			return entries[:i]
		}
	}
	return entries
}

// AppendEntries sends the request, possibly with only the leading entries.
func (t *Transport) AppendEntries(id raft.ServerID, target raft.ServerAddress, request *raft.AppendEntriesRequest, response *raft.AppendEntriesResponse) error {
	request.Entries = limitBatch(request.Entries, maxBatchBytes)
	round := t.acks.currentRound()
	err := t.NetworkTransport.AppendEntries(id, target, request, response)
	if err == nil && response.Term == request.Term {
		t.acks.recordAck(id, round, request.Term)
	}
	return err
}

// DeadlineConn extends its deadlines by the time that the written bytes take at minBandwidth. Raft
// uses the same timeout for requests of any size, so a server behind a slow link would otherwise
// receive the same entries repeatedly and never catch up.
type DeadlineConn struct {
	net.Conn
	mu          sync.Mutex // guards the fields below
	read, write time.Time  // deadlines; zero means none
	deliveredBy time.Time  // latest time at which all written bytes reach a live peer
}

// SetDeadline implements net.Conn.
func (c *DeadlineConn) SetDeadline(t time.Time) error { return c.set(t, &c.read, &c.write) }

// SetReadDeadline implements net.Conn.
func (c *DeadlineConn) SetReadDeadline(t time.Time) error { return c.set(t, &c.read) }

// SetWriteDeadline implements net.Conn.
func (c *DeadlineConn) SetWriteDeadline(t time.Time) error { return c.set(t, &c.write) }

func (c *DeadlineConn) set(t time.Time, deadlines ...*time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, d := range deadlines {
		*d = t
	}
	return c.extendLocked(max(0, time.Until(c.deliveredBy)), deadlines...)
}

// Write implements net.Conn.
func (c *DeadlineConn) Write(p []byte) (int, error) {
	transferTime := time.Duration(len(p)) * time.Second / minBandwidth
	c.mu.Lock()
	if now := time.Now(); c.deliveredBy.Before(now) {
		c.deliveredBy = now
	}
	c.deliveredBy = c.deliveredBy.Add(transferTime)
	err := c.extendLocked(transferTime, &c.read, &c.write)
	c.mu.Unlock()
	if err != nil {
		return 0, err
	}
	return c.Conn.Write(p)
}

// extendLocked extends those of the given deadlines that are set, and applies both deadlines to the
// connection.
func (c *DeadlineConn) extendLocked(by time.Duration, deadlines ...*time.Time) error {
	for _, d := range deadlines {
		if !d.IsZero() {
			*d = d.Add(by)
		}
	}
	if err := c.Conn.SetReadDeadline(c.read); err != nil {
		return err
	}
	return c.Conn.SetWriteDeadline(c.write)
}
