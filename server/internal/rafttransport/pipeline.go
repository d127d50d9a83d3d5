// This file works around a deadlock in Raft's replication pipeline.

package rafttransport

import (
	"sync"

	"github.com/hashicorp/raft"
)

// maxPipelinedBytes replaces maxBatchBytes for a follower that has caught up, to which Raft sends
// in a pipeline. There Raft waits up to twice its commit timeout after each request unless new
// entries arrive, even if more are left to send.
const maxPipelinedBytes = 4 << 20

// pipeline sends several requests at a time to one follower, and closes at the first rejection.
//
// After a rejection Raft reads no more responses but may keep sending. The library's pipeline then
// blocks forever, and the follower gets no more entries from this leader, although heartbeats
// continue (hashicorp/raft, issue 612).
type pipeline struct {
	raft.AppendPipeline
	responses chan raft.AppendFuture
	closed    chan struct{}
	forwarder sync.WaitGroup
}

// AppendEntriesPipeline opens a pipeline to a follower.
func (t *Transport) AppendEntriesPipeline(id raft.ServerID, target raft.ServerAddress) (raft.AppendPipeline, error) {
	inner, err := t.NetworkTransport.AppendEntriesPipeline(id, target)
	if err != nil {
		return nil, err
	}
	opened := &pipeline{AppendPipeline: inner, responses: make(chan raft.AppendFuture), closed: make(chan struct{})}
	opened.forwarder.Go(opened.forwardResponses)
	return opened, nil
}

// AppendEntries sends the request, possibly with only the leading entries.
func (p *pipeline) AppendEntries(request *raft.AppendEntriesRequest, response *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	request.Entries = limitBatch(request.Entries, maxPipelinedBytes)
	return p.AppendPipeline.AppendEntries(request, response)
}

// Consumer returns the channel of responses.
func (p *pipeline) Consumer() <-chan raft.AppendFuture { return p.responses }

// forwardResponses forwards responses, up to the last one that Raft reads.
func (p *pipeline) forwardResponses() {
	defer p.AppendPipeline.Close() // cannot fail, and unblocks the sender
	for {
		var answer raft.AppendFuture
		select {
		case answer = <-p.AppendPipeline.Consumer():
		case <-p.closed:
			return
		}
		select {
		case p.responses <- answer:
		case <-p.closed:
			return
		}
		if response := answer.Response(); !response.Success || response.Term > answer.Request().Term {
			return
		}
	}
}

// Close closes the pipeline. Raft calls it once.
func (p *pipeline) Close() error {
	close(p.closed)
	p.forwarder.Wait()
	return nil
}
