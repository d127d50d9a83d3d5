// This file is the code that runs in a copier process, and its messages.

package shares

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"syscall"
	"time"

	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/treecopy"
)

const (
	// cutoverThreshold ends the live passes: after a shorter pass, little is left for the final one.
	cutoverThreshold = 2 * time.Second
	maxLivePasses    = 5
	// copierInputFD is the descriptor of a copier's backup stream or archive.
	copierInputFD = 3
)

// copyStep is what a copier does.
type copyStep string

const (
	copyBackup copyStep = "backup" // extract a backup stream
	copyUpload copyStep = "upload" // extract a tar archive
	copyLive   copyStep = "live"   // copy a volume while its tasks run
	copyFinal  copyStep = "final"  // copy what has changed since copyLive
)

// copyRequest is the input of a copier.
type copyRequest struct {
	Step           copyStep
	Source, Target string // directories; only a move has a Source
}

// copyEvent is the progress of a request or, with Done, its result.
type copyEvent struct {
	Copied   int64           `json:",omitzero"` // bytes since the last event
	Done     bool            `json:",omitzero"`
	Failure  *copyError      `json:",omitzero"`
	Sum      volume.Sum      `json:",omitzero"` // of copyBackup
	Uploaded volume.Uploaded `json:",omitzero"` // of copyUpload
	Warning  string          `json:",omitzero"` // of a move
}

// copyError carries an error to the agent, with the parts that callers test for.
type copyError struct {
	Message string
	Code    cluster.Code
	Errno   syscall.Errno
}

func (e *copyError) Error() string { return e.Message }

func (e *copyError) Is(target error) bool { return target == e.Errno || e.Errno.Is(target) }

// err returns nil for a nil receiver.
func (e *copyError) err() error {
	if e == nil {
		return nil
	}
	return cluster.Errorf(e.Code, "%w", e)
}

// copierProcess is the state of a copier between two requests.
type copierProcess struct {
	events *json.Encoder
	mirror *treecopy.Mirror // nil before the first step of a move
}

// runCopier performs requests. It returns as soon as its input ends, even during a request, so that it
// does not write after the agent that holds the claim has died.
func runCopier(ctx context.Context) {
	p := &copierProcess{events: json.NewEncoder(os.Stdout)}
	pending := make(chan copyRequest)
	go func() { // ends with the process
		for r := range pending {
			result, err := p.perform(ctx, r)
			if result.Done = true; err != nil {
				number, _ := errors.AsType[syscall.Errno](err)
				result.Failure = &copyError{err.Error(), cluster.CodeOf(err), number}
			}
			p.report(result)
		}
	}()
	for requests := json.NewDecoder(os.Stdin); ; {
		var r copyRequest
		if requests.Decode(&r) != nil {
			return
		}
		pending <- r
	}
}

func (p *copierProcess) report(e copyEvent) { _ = p.events.Encode(e) } // fails only without the agent

func (p *copierProcess) perform(ctx context.Context, r copyRequest) (result copyEvent, err error) {
	if r.Step == copyLive || r.Step == copyFinal {
		return p.move(ctx, r)
	}
	input := os.NewFile(copierInputFD, "input")
	defer input.Close() // after a failure, this stops the sender
	if r.Step == copyBackup {
		result.Sum, err = volume.LocalWriter{}.ExtractBackup(ctx, input, r.Target)
	} else {
		result.Uploaded, err = volume.LocalWriter{}.ExtractUpload(ctx, input, r.Target)
	}
	return result, err
}

func (p *copierProcess) move(ctx context.Context, r copyRequest) (result copyEvent, err error) {
	if p.mirror == nil {
		p.mirror = treecopy.NewMirror(r.Source, r.Target)
		p.mirror.Copied = func(bytes int64) { p.report(copyEvent{Copied: bytes}) }
	}
	if r.Step == copyLive {
		err = runLivePasses(ctx, p.mirror)
	} else {
		err = finishCopy(ctx, p.mirror, r.Source, r.Target)
	}
	return copyEvent{Warning: p.mirror.Warning()}, err
}

// runLivePasses copies the volume while its tasks run.
func runLivePasses(ctx context.Context, mirror *treecopy.Mirror) error {
	for range maxLivePasses {
		start := time.Now()
		if err := mirror.Precopy(ctx); err != nil {
			return err
		}
		if time.Since(start) < cutoverThreshold {
			break
		}
	}
	if skipped := mirror.Skipped(); len(skipped) > 0 {
		return fmt.Errorf("the device files %.200s cannot be created there: remove them", strings.Join(skipped, ", "))
	}
	return nil
}

// finishCopy makes the target equal to a source that no longer changes, and durable.
func finishCopy(ctx context.Context, mirror *treecopy.Mirror, source, target string) error {
	if err := treecopy.Revalidate(ctx, source); err != nil {
		return err
	}
	if err := mirror.Update(ctx); err != nil {
		return err
	}
	if err := treecopy.SyncFilesystem(target); err != nil {
		return err
	}
	return treecopy.VerifyNames(ctx, source, target)
}
