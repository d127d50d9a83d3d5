package work

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
)

// taskCommand records a user's restart or signal request, to make it idempotent. A request may
// arrive several times, because the forwarding server may have died before the response.
//
// A restart changes the record, and its ID is written with that change. A signal is journaled
// before and after it is sent. If the agent is killed in between, the outcome is unknown, and a
// repeated request returns an error that says so.
type taskCommand struct {
	ID   string // see commandID
	At   int64
	Done bool         // false: started, with an unknown outcome
	Code cluster.Code `json:",omitempty"` // of Err
	Err  string       `json:",omitempty"` // the error message, if it failed
}

const (
	// commandRetention is how long a command is remembered, the same as for requests on the
	// servers.
	commandRetention = int64(10 * time.Minute)
	maxCommands      = 64 // per allocation
	// maxRequestIDLength is the length of the longest request ID that the servers generate. Longer
	// ones are ignored.
	maxRequestIDLength = 128
)

// commandID returns the command's ID, or "" if the request has none. It includes a hash of the
// parameters, because one request ID may carry several commands.
func commandID(r *http.Request, verb string, params any) string {
	id := r.Header.Get(cluster.HeaderRequestID)
	if id == "" || len(id) > maxRequestIDLength {
		return ""
	}
	digest := sha256.Sum256(fmt.Appendf(nil, "%s %+v", verb, params))
	return id + "/" + hex.EncodeToString(digest[:8])
}

// findCommand returns the command with this ID, unless it has expired.
func (r allocRecord) findCommand(id string, now int64) (taskCommand, bool) {
	i := slices.IndexFunc(r.Commands, func(o taskCommand) bool { return o.ID == id && now-o.At <= commandRetention })
	if id == "" || i < 0 {
		return taskCommand{}, false
	}
	return r.Commands[i], true
}

// withCommand adds or replaces a command, and drops expired ones.
func (r allocRecord) withCommand(o taskCommand) allocRecord {
	if o.ID == "" {
		return r
	}
	kept := slices.DeleteFunc(slices.Clone(r.Commands), func(old taskCommand) bool { return old.ID == o.ID || o.At-old.At > commandRetention })
	kept = append(kept, o)
	r.Commands = kept[max(0, len(kept)-maxCommands):]
	return r
}

// result returns the command's outcome.
func (c taskCommand) result() error {
	switch {
	case !c.Done:
		return fmt.Errorf("the node's agent exited during the operation, so it may or may not have completed: check before retrying")
	case c.Err != "":
		return cluster.Errorf(c.Code, "%s", c.Err)
	}
	return nil
}

// activeCommand is a command in progress.
type activeCommand struct {
	done chan struct{} // closed when the command has finished
	err  error         // set before done is closed
}

const commandTimeout = 30 * time.Second

// runCommandOnce runs work once per command ID. Repeated calls wait for the first one and return
// its result. The work continues if ctx is done, because the caller may have been disconnected and
// may retry.
func (r *allocRunner) runCommandOnce(ctx context.Context, id string, work func(context.Context) error) error {
	if id == "" {
		return work(ctx)
	}
	if known, _ := r.record().findCommand(id, now()); known.Done {
		return known.result()
	}
	var current *activeCommand
	err := r.call(ctx, func() error {
		if current = r.commands[id]; current != nil {
			return nil
		}
		if known, seen := r.rec.findCommand(id, now()); seen {
			return known.result()
		}
		var err error
		current, err = r.startCommand(taskCommand{ID: id, At: now()}, work)
		return err
	})
	if err != nil || current == nil {
		return err
	}
	select {
	case <-current.done:
		return current.err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// persistOrRollBack journals a command's change before it takes effect, and undoes it if the write
// fails. Otherwise the next agent would repeat the command, and a stopped task could not start
// again.
func (r *allocRunner) persistOrRollBack(rec allocRecord) error {
	if failure := r.node.Self().DiskFailure; failure != nil {
		return cluster.Errorf(cluster.CodeRejected, "allocation %s: on its node, %s: nothing was changed; %s", r.id, failure, failure.Repair())
	}
	before := r.rec
	r.setRecord(rec, persistWrite)
	if r.awaitSave(commandTimeout / 2); r.saving != nil {
		r.setRecord(before, persistWrite)
		return cluster.Errorf(cluster.CodeRejected, "allocation %s: its node's disk does not respond: nothing was changed; try again", r.id)
	}
	if r.saveErr == nil {
		return nil
	}
	r.setRecord(before, persistNone)
	return cluster.Errorf(cluster.CodeRejected, "allocation %s: %s: nothing was changed; free up disk space on the node and retry", r.id, describeJournalError(r.saveErr))
}

// startCommand runs work outside the runner's loop.
func (r *allocRunner) startCommand(o taskCommand, work func(context.Context) error) (*activeCommand, error) {
	if err := r.persistOrRollBack(r.rec.withCommand(o)); err != nil {
		return nil, err
	}
	c := &activeCommand{done: make(chan struct{})}
	r.commands[o.ID] = c
	loop := r.loopCtx
	ctx, cancel := context.WithTimeout(loop, commandTimeout)
	r.runAsync(loop, func() {
		defer cancel()
		defer close(c.done)
		if c.err = work(ctx); c.err != nil && loop.Err() != nil {
			c.err = o.result()
		}
	}, func() {
		delete(r.commands, o.ID)
		o.Done = true
		if c.err != nil {
			o.Code, o.Err = cluster.CodeOf(c.err), c.err.Error()
		}
		r.setRecord(r.rec.withCommand(o), persistWrite)
	})
	return c, nil
}
