// This file starts and reuses helper processes. Starting one costs much more than checking a share.

package shares

import (
	"context"
	"encoding/json"
	"fmt"
	"os/exec"
	"sync/atomic"
	"time"

	"github.com/cluster/cluster/cluster"
)

const (
	// helperWait is how long a request waits for a busy helper, which may be stuck, before it gets its own.
	helperWait = time.Second
	// helperIdleTime is how long an idle helper is kept. It spans the time between two checks.
	helperIdleTime = 2 * checkInterval
)

// helperProcess is a running helper.
type helperProcess struct {
	call func(request) (result, error)
	kill func()
	wait func() // returns when it has exited, which can take for ever
}

// helperCommand returns the command for a helper, which the end of ctx kills.
func helperCommand(ctx context.Context, role string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "/proc/self/exe", "agent", "-dev")
	cmd.Args[0] = "cluster-share-" + role
	// Preemption uses signals, after which the SMB client can report that a directory is missing.
	cmd.Env = []string{envHelper + "=" + role, "GODEBUG=asyncpreemptoff=1"}
	return cmd
}

// startWithPipes starts a helper, and returns its standard input and output.
func startWithPipes(cmd *exec.Cmd) (*json.Encoder, *json.Decoder, error) {
	input, err := cmd.StdinPipe()
	if err != nil {
		return nil, nil, err
	}
	output, err := cmd.StdoutPipe()
	if err != nil {
		input.Close()
		return nil, nil, err
	}
	return json.NewEncoder(input), json.NewDecoder(output), cmd.Start()
}

// startHelper returns once the helper is ready.
func startHelper() (helperProcess, error) {
	cmd := helperCommand(context.Background(), roleHelper)
	cmd.Dir = "/"
	requests, results, err := startWithPipes(cmd)
	if err != nil {
		return helperProcess{}, err
	}
	call := func(r request) (out result, err error) {
		if err = requests.Encode(r); err == nil {
			err = results.Decode(&out)
		}
		return out, err
	}
	h := helperProcess{call, func() { _ = cmd.Process.Kill() }, func() { _ = cmd.Wait() }}
	if err = results.Decode(new(result)); err != nil {
		h.kill()
		h.wait()
	}
	return h, err
}

// helperPool has a helper for each request in progress, and at most one that is idle.
type helperPool struct {
	start   func() (helperProcess, error)
	calls   chan helperCall
	stopped context.Context
	stop    context.CancelFunc // ends the idle helper, and the others after their requests
	running atomic.Int32
	hasIdle atomic.Bool
	// starting is set while a helper starts. On an overloaded host, more would only delay it.
	starting atomic.Bool
}

// helperCall is a request on its way to a helper.
type helperCall struct {
	ctx     context.Context
	request request
	done    chan result
}

func newHelperPool(start func() (helperProcess, error)) *helperPool {
	p := &helperPool{start: start, calls: make(chan helperCall)}
	p.stopped, p.stop = context.WithCancel(context.Background())
	return p
}

// perform carries out a request in a helper. It kills the helper when ctx is done, and returns when that
// has exited, which can take for ever.
func (p *helperPool) perform(ctx context.Context, r request) result {
	call := helperCall{ctx, r, make(chan result, 1)}
	for waited := false; !waited && p.running.Load() > 0 || !p.starting.CompareAndSwap(false, true); waited = true {
		select {
		case p.calls <- call:
			return <-call.done
		case <-ctx.Done():
			return helperFailure(ctx.Err())
		case <-time.After(helperWait):
		}
	}
	p.running.Add(1)
	go func() { // ends with its helper, for which the agent does not wait
		defer p.running.Add(-1)
		p.serve(call)
	}()
	return <-call.done
}

func helperFailure(err error) result {
	return result{Failure: fmt.Sprintf("its helper process failed: %v", err), Code: cluster.CodeUnavailable}
}

// serve runs a helper for the call, and for those that follow it.
func (p *helperPool) serve(call helperCall) {
	h, err := p.start()
	if p.starting.Store(false); err != nil {
		call.done <- helperFailure(err)
		return
	}
	for reused, more := false, true; more; reused = true {
		if err := call.ctx.Err(); err != nil {
			call.done <- helperFailure(err)
			call, more = p.next()
			continue
		}
		stopKill := context.AfterFunc(call.ctx, h.kill)
		out, err := h.call(call.request)
		if !stopKill() {
			err = call.ctx.Err()
		}
		if err == nil {
			call.done <- out
			call, more = p.next()
			continue
		}
		h.kill()
		if h.wait(); reused && call.ctx.Err() == nil { // it can have exited while it was idle
			p.serve(call)
		} else {
			call.done <- helperFailure(err)
		}
		return
	}
	h.kill()
	h.wait()
}

// next returns a helper's next call, or false if the helper is not needed.
func (p *helperPool) next() (call helperCall, found bool) {
	if !p.hasIdle.CompareAndSwap(false, true) {
		return call, false
	}
	defer p.hasIdle.Store(false)
	select {
	case call = <-p.calls:
		return call, true
	case <-time.After(helperIdleTime):
	case <-p.stopped.Done():
	}
	return call, false
}
