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

// taskCommand is something that a person wants done once with the tasks of an allocation, a restart or a signal. Its request
// may come several times: who carried it may have died before it had the answer.
//
// A restart changes the record, and its ID is written with the change. A signal is on record before it is sent, and
// again when it was. Only if the agent is killed between the two does nobody know whether it was sent, and who repeats
// the order is told so.
type taskCommand struct {
	ID   string // commandID
	At   int64
	Done bool         // false: it was begun, and what came of it is not known
	Code cluster.Code `json:",omitempty"` // of Err
	Err  string       `json:",omitempty"` // why it failed
}

const (
	// commandRetention is how long an order is remembered: as long as the servers remember requests.
	commandRetention = int64(10 * time.Minute)
	maxCommands      = 64 // of one allocation
	// maxRequestIDLength is the length of the longest ID that is remembered; the servers make no longer one.
	maxRequestIDLength = 128
)

// commandID is the ID of the request's order, "" if it has none. What is wished belongs to it: one ID may come with several orders.
func commandID(r *http.Request, verb string, params any) string {
	id := r.Header.Get(cluster.HeaderRequestID)
	if id == "" || len(id) > maxRequestIDLength {
		return ""
	}
	digest := sha256.Sum256(fmt.Appendf(nil, "%s %+v", verb, params))
	return id + "/" + hex.EncodeToString(digest[:8])
}

// findCommand is what the record still knows of the order.
func (r allocRecord) findCommand(id string, now int64) (taskCommand, bool) {
	i := slices.IndexFunc(r.Commands, func(o taskCommand) bool { return o.ID == id && now-o.At <= commandRetention })
	if id == "" || i < 0 {
		return taskCommand{}, false
	}
	return r.Commands[i], true
}

// withCommand is the record with the order, in place of what it knew of it, and without those that nobody will repeat.
func (r allocRecord) withCommand(o taskCommand) allocRecord {
	if o.ID == "" {
		return r
	}
	kept := slices.DeleteFunc(slices.Clone(r.Commands), func(old taskCommand) bool { return old.ID == o.ID || o.At-old.At > commandRetention })
	kept = append(kept, o)
	r.Commands = kept[max(0, len(kept)-maxCommands):]
	return r
}

// result is what the order came to.
func (c taskCommand) result() error {
	switch {
	case !c.Done:
		return fmt.Errorf("the node's agent exited during the operation, so it may or may not have completed: check before retrying")
	case c.Err != "":
		return cluster.Errorf(c.Code, "%s", c.Err)
	}
	return nil
}

// activeCommand is an order that is being carried out.
type activeCommand struct {
	done chan struct{} // closed at the end
	err  error         // set before
}

// commandTimeout bounds how long an order takes.
const commandTimeout = 30 * time.Second

// runCommandOnce does what an order wants, if that was not begun before; else it waits for the end of that. It gives the first result again
// and again. The work goes on if ctx ends: whoever asked may have been cut off, and asks again another way.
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

// persistOrRollBack puts on record what an order changes, before anything is done about it, or nothing: what cannot be written would be done
// again by the next process, and a task that is ended could not be started.
func (r *allocRunner) persistOrRollBack(rec allocRecord) error {
	before := r.rec
	r.setRecord(rec, persistWrite)
	if r.saveErr == nil {
		return nil
	}
	r.setRecord(before, persistNone)
	return cluster.Errorf(cluster.CodeRejected, "allocation %s: %s: nothing was changed; free up disk space on the node and retry", r.id, describeJournalError(r.saveErr))
}

// startCommand begins the work beside the loop.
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
