// Package rafttransport is the Raft transport between servers. It wraps the library's network
// transport to start elections on demand, to verify leadership for consistent reads, and to keep
// replication working on slow links.
package rafttransport

import (
	"errors"
	"time"

	"github.com/hashicorp/raft"
)

// Transport is a Raft transport that can make its own server start an election immediately,
// instead of waiting for a leader that cannot exist. A single-server cluster is then ready several
// hundred milliseconds earlier. It also limits batch sizes and records followers' acknowledgements.
type Transport struct {
	*raft.NetworkTransport
	acks    *LeaderAcks
	stalled func() bool
	inbox   chan raft.RPC
	stop    chan struct{}
	done    chan struct{}
}

// New wraps the network transport. It starts a goroutine, which Close waits for. stalled reports
// whether Raft may be waiting for a hung disk.
func New(network *raft.NetworkTransport, stalled func() bool) *Transport {
	t := &Transport{network, newLeaderAcks(), stalled, make(chan raft.RPC), make(chan struct{}), make(chan struct{})}
	go t.forward()
	return t
}

// Consumer returns the channel of requests, from peers and from ElectNow.
func (t *Transport) Consumer() <-chan raft.RPC { return t.inbox }

// forward forwards the requests of peers until Close is called.
func (t *Transport) forward() {
	defer close(t.done)
	for {
		select {
		case rpc := <-t.NetworkTransport.Consumer():
			if !t.deliver(rpc) {
				return
			}
		case <-t.stop:
			return
		}
	}
}

// stallCheckInterval is how long a request waits for Raft before the disk is checked.
const stallCheckInterval = 250 * time.Millisecond

// deliver passes a request to Raft, and reports false if the transport is closed first. It rejects
// a request that waits for a hung disk, because each one holds a connection.
func (t *Transport) deliver(rpc raft.RPC) bool {
	for {
		select {
		case t.inbox <- rpc:
			return true
		case <-t.stop:
			return false
		case <-time.After(stallCheckInterval):
			if t.stalled() {
				rpc.Respond(nil, errors.New("the server's disk does not respond"))
				return true
			}
		}
	}
}

// ElectNow makes the server a candidate. It returns when Raft has handled the request.
func (t *Transport) ElectNow() {
	reply := make(chan raft.RPCResponse, 1)
	header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}
	if t.deliver(raft.RPC{Command: &raft.TimeoutNowRequest{RPCHeader: header}, RespChan: reply}) {
		<-reply
	}
}

// Close closes the transport. Raft calls it once, after it has shut down.
func (t *Transport) Close() error {
	err := t.NetworkTransport.Close()
	t.CloseStreams()
	close(t.stop)
	<-t.done
	return err
}

// Acks returns the acknowledgements that followers have sent through this transport.
func (t *Transport) Acks() *LeaderAcks { return t.acks }
