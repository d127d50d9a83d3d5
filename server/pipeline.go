package server

import (
	"sync"

	"github.com/hashicorp/raft"
)

// maxPipelinedBytes is maxBatchBytes for a server that has caught up, to which Raft sends in a pipeline. There it rests after each request for up to
// twice commitTimeout if nothing new comes, be there more to send or not.
const maxPipelinedBytes = 4 << 20

// pipeline is the way to one server for several requests at a time, which ends at the first that is refused.
//
// Raft reads no answer after a refusal, but may go on sending. The library's pipeline then waits for ever for room, and that server gets no more entries
// from this leader, though its heartbeats go on (hashicorp/raft, issue 612).
type pipeline struct {
	raft.AppendPipeline
	responses chan raft.AppendFuture
	closed    chan struct{}
	forwarder sync.WaitGroup
}

// AppendEntriesPipeline opens one.
func (t *electionTransport) AppendEntriesPipeline(id raft.ServerID, target raft.ServerAddress) (raft.AppendPipeline, error) {
	inner, err := t.NetworkTransport.AppendEntriesPipeline(id, target)
	if err != nil {
		return nil, err
	}
	opened := &pipeline{AppendPipeline: inner, responses: make(chan raft.AppendFuture), closed: make(chan struct{})}
	opened.forwarder.Go(opened.forwardResponses)
	return opened, nil
}

// AppendEntries sends entries, or the first of them.
func (p *pipeline) AppendEntries(request *raft.AppendEntriesRequest, response *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	request.Entries = limitBatch(request.Entries, maxPipelinedBytes)
	return p.AppendPipeline.AppendEntries(request, response)
}

// Consumer has the answers.
func (p *pipeline) Consumer() <-chan raft.AppendFuture { return p.responses }

// forwardResponses hands answers on, up to the last that Raft reads.
func (p *pipeline) forwardResponses() {
	defer p.AppendPipeline.Close() // which has no error, and frees who sends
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

// Close ends it. Raft calls it once.
func (p *pipeline) Close() error {
	close(p.closed)
	p.forwarder.Wait()
	return nil
}
