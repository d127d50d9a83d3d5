// This file commits commands to the Raft log and verifies leadership on behalf of callers.

package server

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"
	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
	"github.com/cluster/cluster/server/internal/raftstore"
	"github.com/cluster/cluster/server/internal/rafttransport"
	"github.com/cluster/cluster/server/state"
)

const (
	// applyTimeout is how long a command may wait for Raft to accept it before the caller is asked
	// to retry.
	applyTimeout = 10 * time.Second
	// maxInFlight limits the commands that Raft has accepted and not yet completed.
	maxInFlight = 256
)

// committer sits between callers, which may cancel at any time, and Raft, whose futures must be
// waited for and have no channel to select on. All of its goroutines belong to run, so a caller
// that cancels leaks nothing.
type committer struct {
	raft           *raft.Raft
	self           raft.ServerID
	acks           *rafttransport.LeaderAcks
	logs           *handoverLog
	heartbeatNow   chan struct{} // has capacity 1; signaled to make Raft send heartbeats
	commands       chan commitRequest
	verifyRequests chan chan<- verifyResult // requests to verify leadership
	stopped        chan struct{}            // closed when run has returned
}

// commitRequest is an encoded entry that waits to be appended to the log.
type commitRequest struct {
	data []byte
	done chan<- commitResult // has capacity 1
}

type commitResult struct {
	reply state.Reply
	err   error
}

// inflightCommit is a command that Raft has accepted.
type inflightCommit struct {
	future raft.ApplyFuture
	done   chan<- commitResult
}

// verifyResult is the term in which this server is the leader, or the reason why that could not be
// verified.
type verifyResult struct {
	term uint64
	err  error
}

func newCommitter(r *raftNode) *committer {
	return &committer{raft: r.raft, self: r.self, acks: r.transport.Acks(), logs: r.logs, heartbeatNow: make(chan struct{}, 1),
		commands: make(chan commitRequest), verifyRequests: make(chan chan<- verifyResult), stopped: make(chan struct{})}
}

// run serves callers until ctx is done and Raft has completed all submitted commands. It must be
// called only once.
func (c *committer) run(ctx context.Context) error {
	defer close(c.stopped)
	group := new(errgroup.Group)
	inflight := make(chan inflightCommit, maxInFlight)
	group.Go(func() error { defer close(inflight); c.submit(ctx, inflight); return nil })
	group.Go(func() error { collectResults(inflight); return nil })
	group.Go(func() error { c.serveVerifyRequests(ctx); return nil })
	group.Go(func() error { c.triggerHeartbeats(ctx); return nil })
	return group.Wait()
}

// submit passes commands to Raft in arrival order. Raft batches the waiting commands into one sync.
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

// collectResults waits for Raft's results, which arrive in order, and delivers them to the callers.
func collectResults(inflight <-chan inflightCommit) {
	for f := range inflight {
		if err := f.future.Error(); err != nil {
			f.done <- commitResult{err: translateRaftError(err)}
			continue
		}
		f.done <- commitResult{reply: f.future.Response().(state.Reply)}
	}
}

// serveVerifyRequests verifies leadership once for each batch of waiting callers.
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

const (
	// ackRecheckInterval is how long to wait for a quorum of acknowledgements before asking Raft
	// again whether this server is still the leader.
	ackRecheckInterval = 50 * time.Millisecond
	// verifyTimeout limits that wait. Without a quorum, Raft steps down sooner unless it waits for
	// the disk.
	verifyTimeout = 4 * raftTimeout
	// blockedCheckInterval is how often a waiting request checks whether the leader's disk is broken.
	blockedCheckInterval = 250 * time.Millisecond
)

// triggerHeartbeats makes Raft send heartbeats on request, until ctx is done.
func (c *committer) triggerHeartbeats(ctx context.Context) {
	for {
		select {
		case <-c.heartbeatNow:
			c.raft.VerifyLeader().Error() // verifyLeader counts the responses itself
		case <-ctx.Done():
			return
		}
	}
}

// verifyLeader waits until a quorum acknowledges this server as the leader. It does not wait for
// Raft's main loop: while that is writing, the periodic heartbeats bring the acknowledgements.
func (c *committer) verifyLeader() verifyResult {
	round, term := c.acks.StartRound(), c.raft.CurrentTerm()
	for range verifyTimeout / ackRecheckInterval {
		if c.raft.State() != raft.Leader || c.raft.CurrentTerm() != term {
			break
		}
		wakeup.Send(c.heartbeatNow)
		servers := c.raft.GetConfiguration().Configuration().Servers
		for recheck := time.After(ackRecheckInterval); recheck != nil; {
			ok, changed := c.acks.HasQuorum(c.self, servers, round, term)
			if ok {
				return verifyResult{term: term}
			}
			select {
			case <-changed:
			case <-recheck:
				recheck = nil
			}
		}
	}
	return verifyResult{err: errNoLeader}
}

var (
	errBusy         = cluster.Errorf(cluster.CodeUnavailable, "commit command: the leader is too busy, try again")
	errShuttingDown = cluster.Errorf(cluster.CodeUnavailable, "commit command: this server is shutting down")
)

// apply commits one entry. See Server.Apply.
func (c *committer) apply(ctx context.Context, text []byte) (state.Reply, error) {
	// Only requests give up on a broken disk. The leader's tasks must learn the outcome.
	var checkBlocked <-chan time.Time
	if ctx.Value(committedKey{}) != nil {
		if err := c.logs.blockedError(); err != nil {
			return state.Reply{}, err
		}
		checkBlocked = time.Tick(blockedCheckInterval)
	}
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
	for {
		select {
		case result := <-done:
			return result.reply, result.err
		case <-checkBlocked:
			if err := c.logs.blockedError(); err != nil {
				return state.Reply{}, err
			}
		case <-ctx.Done():
			return state.Reply{}, context.Cause(ctx)
		}
	}
}

// verify waits until a quorum has acknowledged this server as the leader after the call began, and
// returns the term.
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

// translateRaftError converts Raft's errors to the cluster's error codes and messages.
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
	case raftstore.IsUnwritable(err):
		return cluster.Errorf(cluster.CodeUnavailable, "commit command: %w: %s", err, raftstore.DiskAdvice(err))
	}
	return fmt.Errorf("commit command: %w", err)
}
