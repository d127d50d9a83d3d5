package server

import (
	"net"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

const (
	// maxBatchBytes is how many bytes of entries go into one request, if it has more than one entry. Raft itself counts entries alone, of which
	// one may be as large as a job.
	maxBatchBytes = 128 << 10
	// minBandwidth is the speed, in bytes a second, at which a request of any size still arrives in time.
	minBandwidth = 64 << 10
)

// limitBatch is what goes into one request of the entries that are to be sent. The rest follows in the next: Raft looks at what the
// request had.
func limitBatch(entries []*raft.Log, maxBytes int) []*raft.Log {
	size := 0
	for i, entry := range entries {
		if size += len(entry.Data) + len(entry.Extensions); size > maxBytes && i > 0 {
			return entries[:i]
		}
	}
	return entries
}

// AppendEntries sends entries, or the first of them.
func (t *electionTransport) AppendEntries(id raft.ServerID, target raft.ServerAddress, request *raft.AppendEntriesRequest, response *raft.AppendEntriesResponse) error {
	request.Entries = limitBatch(request.Entries, maxBatchBytes)
	round := t.acks.currentRound()
	err := t.NetworkTransport.AppendEntries(id, target, request, response)
	if err == nil && response.Term == request.Term {
		t.acks.recordAck(id, round, request.Term)
	}
	return err
}

// deadlineConn is a connection whose deadlines are later by what the bytes that were written take on the slowest line. Raft gives a request
// one time whatever its size: behind a slow line a server would get the same entries again and again, and never catch up.
type deadlineConn struct {
	net.Conn
	mu          sync.Mutex // guards what follows
	read, write time.Time  // the deadlines; zero: none
	deliveredBy time.Time  // when all that was written has arrived at the latest, if somebody is there
}

// SetDeadline implements net.Conn.
func (c *deadlineConn) SetDeadline(t time.Time) error { return c.set(t, &c.read, &c.write) }

// SetReadDeadline implements net.Conn.
func (c *deadlineConn) SetReadDeadline(t time.Time) error { return c.set(t, &c.read) }

// SetWriteDeadline implements net.Conn.
func (c *deadlineConn) SetWriteDeadline(t time.Time) error { return c.set(t, &c.write) }

func (c *deadlineConn) set(t time.Time, deadlines ...*time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, d := range deadlines {
		*d = t
	}
	return c.extendLocked(max(0, time.Until(c.deliveredBy)), deadlines...)
}

// Write implements net.Conn.
func (c *deadlineConn) Write(p []byte) (int, error) {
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

// extendLocked makes those of the deadlines that there are later, and has the connection keep all.
func (c *deadlineConn) extendLocked(by time.Duration, deadlines ...*time.Time) error {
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
