// This file starts the helper processes that write files to a share: for a restore, an upload or a move.
//
// Closing a file waits until the server has its cached writes, and cannot be interrupted. If the agent
// had such a file open on a dead share, it could neither exit nor start any program, because a child
// closes its copies of the agent's descriptors.

package shares

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"sync"
	"syscall"

	"github.com/cluster/cluster/agent/volume"
)

// copier is a helper that serves one operation. Only one goroutine may send it requests.
type copier struct {
	cmd      *exec.Cmd
	requests *json.Encoder
	events   *json.Decoder
	wait     func() error // cmd.Wait, for several callers
}

// startCopier starts a copier that can read input, unless that is nil. The end of ctx kills it.
func startCopier(ctx context.Context, input *os.File) (*copier, error) {
	cmd := helperCommand(ctx, roleCopier)
	cmd.Stderr = os.Stderr // a panic appears in the agent's log
	if input != nil {
		cmd.ExtraFiles = []*os.File{input}
	}
	requests, events, err := startWithPipes(cmd)
	if err != nil {
		return nil, copierFailure(ctx, err)
	}
	return &copier{cmd, requests, events, sync.OnceValue(cmd.Wait)}, nil
}

// copierFailure has no error code, because a request whose body has been read must not be retried.
func copierFailure(ctx context.Context, err error) error {
	return cmp.Or(context.Cause(ctx), errors.New(helperFailure(err).Failure))
}

// close kills the copier, and returns once it cannot write any more. On a dead share that takes for ever.
func (c *copier) close() {
	_ = c.cmd.Process.Kill() // it may have exited
	_ = c.wait()
}

func (c *copier) send(r copyRequest) { _ = c.requests.Encode(r) } // await reports a copier that has exited

// await returns the result of the last request. It kills the copier when ctx is done. progress is needed
// only for the steps of a move.
func (c *copier) await(ctx context.Context, progress func(bytes int64)) (copyEvent, error) {
	defer context.AfterFunc(ctx, func() { _ = c.cmd.Process.Kill() })()
	for {
		var event copyEvent
		if err := c.events.Decode(&event); err != nil {
			c.close()
			return event, copierFailure(ctx, cmp.Or(c.wait(), err))
		}
		if event.Done {
			return event, event.Failure.err()
		}
		progress(event.Copied)
	}
}

// copierWriter implements [volume.FileWriter] with a copier for each call.
type copierWriter struct{}

func (copierWriter) ExtractBackup(ctx context.Context, from io.Reader, dir string) (volume.Sum, error) {
	input, feed, err := os.Pipe()
	if err != nil {
		return volume.Sum{}, err
	}
	defer feed.Close()
	c, err := startCopier(ctx, input)
	if input.Close(); err != nil {
		return volume.Sum{}, err
	}
	defer c.close()
	c.send(copyRequest{Step: copyBackup, Target: dir})
	// Parsing the stream here too finds its end, and keeps the errors of its source.
	if _, err := volume.Verify(ctx, io.TeeReader(from, feed)); err != nil && !errors.Is(err, syscall.EPIPE) {
		return volume.Sum{}, err
	}
	feed.Close()
	result, err := c.await(ctx, nil)
	return result.Sum, err
}

func (copierWriter) ExtractUpload(ctx context.Context, archive *os.File, dir string) (volume.Uploaded, error) {
	c, err := startCopier(ctx, archive)
	if err != nil {
		return volume.Uploaded{}, err
	}
	defer c.close()
	c.send(copyRequest{Step: copyUpload, Target: dir})
	result, err := c.await(ctx, nil)
	if !result.Done {
		err = fmt.Errorf("%w: files may be missing or incomplete, so run the command again", err)
	}
	return result.Uploaded, err
}
