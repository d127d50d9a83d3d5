package server

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"
	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

const (
	// applyTimeout is how long a command may wait to be taken by Raft before its caller is told to try again.
	applyTimeout = 10 * time.Second
	// maxInFlight bounds the commands that Raft has taken and not yet answered.
	maxInFlight = 256
)

// committer stands between callers, who may leave at any time, and Raft, whose answers must be waited for: its futures
// have no channel to select on. The committer's goroutines are those of run; a caller that leaves leaves nothing
// behind.
type committer struct {
	raft           *raft.Raft
	self           raft.ServerID
	acks           *leaderAcks
	commands       chan commitRequest
	verifyRequests chan chan<- verifyResult // that this server leads
	stopped        chan struct{}            // closed when run has returned
}

// commitRequest is one entry on its way into the log.
type commitRequest struct {
	data []byte
	done chan<- commitResult // has room for one
}

type commitResult struct {
	reply state.Reply
	err   error
}

// inflightCommit is a command that Raft has taken.
type inflightCommit struct {
	future raft.ApplyFuture
	done   chan<- commitResult
}

// verifyResult is the term in which this server leads, or why it may not.
type verifyResult struct {
	term uint64
	err  error
}

func newCommitter(r *raftNode) *committer {
	return &committer{raft: r.raft, self: r.self, acks: r.transport.acks, commands: make(chan commitRequest), verifyRequests: make(chan chan<- verifyResult), stopped: make(chan struct{})}
}

// run serves callers until ctx ends and Raft has answered for all it was given. It may be called once.
func (c *committer) run(ctx context.Context) error {
	defer close(c.stopped)
	group := new(errgroup.Group)
	inflight := make(chan inflightCommit, maxInFlight)
	group.Go(func() error { defer close(inflight); c.submit(ctx, inflight); return nil })
	group.Go(func() error { collectResults(inflight); return nil })
	group.Go(func() error { c.serveVerifyRequests(ctx); return nil })
	return group.Wait()
}

// submit hands commands to Raft in the order in which they come. Raft itself writes what waits there with one sync.
func (c *committer) submit(ctx context.Context, inflight chan<- inflightCommit) {
	for {
		select {
		case next := <-c.commands:
			inflight <- inflightCommit{c.raft.Apply(next.data, applyTimeout), next.done}
		case <-ctx.Done():
			return
		}
	}
}

// collectResults waits for Raft's answers, which come in order, and passes them on.
func collectResults(inflight <-chan inflightCommit) {
	for f := range inflight {
		if err := f.future.Error(); err != nil {
			f.done <- commitResult{err: translateRaftError(err)}
			continue
		}
		f.done <- commitResult{reply: f.future.Response().(state.Reply)}
	}
}

// serveVerifyRequests asks the other servers whether this one still leads, once for all callers who have come by then.
func (c *committer) serveVerifyRequests(ctx context.Context) {
	for {
		var waiting []chan<- verifyResult
		select {
		case request := <-c.verifyRequests:
			waiting = append(waiting, request)
		case <-ctx.Done():
			return
		}
		for more := true; more; {
			select {
			case request := <-c.verifyRequests:
				waiting = append(waiting, request)
			default:
				more = false
			}
		}
		probeReply := c.verifyLeader()
		for _, request := range waiting {
			request <- probeReply
		}
	}
}

// ackRecheckInterval is how long the others may take to agree before Raft is asked whether it leads at all by now.
const ackRecheckInterval = 50 * time.Millisecond

// verifyLeader asks the other servers. Raft sends the question, and says when this server leads no more.
func (c *committer) verifyLeader() verifyResult {
	round := c.acks.startRound()
	for {
		if err := translateRaftError(c.raft.VerifyLeader().Error()); err != nil {
			return verifyResult{err: err}
		}
		servers := c.raft.GetConfiguration()
		if err := servers.Error(); err != nil {
			return verifyResult{err: translateRaftError(err)}
		}
		for delay := time.After(ackRecheckInterval); delay != nil; {
			term := c.raft.CurrentTerm()
			ok, changed := c.acks.hasQuorum(c.self, servers.Configuration().Servers, round, term)
			if ok {
				return verifyResult{term: term}
			}
			select {
			case <-changed:
			case <-delay:
				delay = nil
			}
		}
	}
}

var (
	errBusy         = cluster.Errorf(cluster.CodeUnavailable, "commit command: the leader is too busy, try again")
	errShuttingDown = cluster.Errorf(cluster.CodeUnavailable, "commit command: this server is shutting down")
)

// apply commits one entry. See Server.Apply.
func (c *committer) apply(ctx context.Context, text []byte) (state.Reply, error) {
	done := make(chan commitResult, 1)
	timer := time.NewTimer(applyTimeout)
	defer timer.Stop()
	select {
	case c.commands <- commitRequest{text, done}:
	case <-timer.C:
		return state.Reply{}, errBusy
	case <-c.stopped:
		return state.Reply{}, errShuttingDown
	case <-ctx.Done():
		return state.Reply{}, context.Cause(ctx)
	}
	select {
	case result := <-done:
		return result.reply, result.err
	case <-ctx.Done():
		return state.Reply{}, context.Cause(ctx)
	}
}

// verify returns when the other servers have agreed, after the call, that this one leads, and in which term it does.
func (c *committer) verify(ctx context.Context) (term uint64, err error) {
	done := make(chan verifyResult, 1)
	select {
	case c.verifyRequests <- done:
	case <-c.stopped:
		return 0, errShuttingDown
	case <-ctx.Done():
		return 0, context.Cause(ctx)
	}
	select {
	case answer := <-done:
		return answer.term, answer.err
	case <-ctx.Done():
		return 0, context.Cause(ctx)
	}
}

// translateRaftError gives Raft's errors the cluster's codes and words.
func translateRaftError(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipLost), errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return cluster.Errorf(cluster.CodeUnavailable, "No cluster leader")
	case errors.Is(err, raft.ErrEnqueueTimeout):
		return errBusy
	case errors.Is(err, raft.ErrRaftShutdown):
		return errShuttingDown
	case isUnwritable(err):
		return cluster.Errorf(cluster.CodeUnavailable, "commit command: %w: %s", err, diskAdvice(err))
	}
	return fmt.Errorf("commit command: %w", err)
}
