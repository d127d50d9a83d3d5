// This file deduplicates concurrent pulls and reports their progress.

package image

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distribution/reference"

	"github.com/cluster/cluster/driver/internal/cause"
)

// Pulls deduplicates concurrent pulls. Tasks with the same image and credentials share one pull.
type Pulls struct {
	Idle        time.Duration // a pull is canceled after this long without progress
	NoticeEvery time.Duration // interval between progress notices

	mu     sync.Mutex
	active map[string]*activePull
}

type activePull struct {
	waiters  int
	cancel   context.CancelFunc
	done     chan struct{}
	err      error // set before done is closed
	progress atomic.Pointer[string]
}

// Do pulls an image by calling run, or joins a running pull with the same image and secret. The
// pull is canceled when its last caller stops waiting. run must report all progress. The secret is
// never printed.
func (p *Pulls) Do(ctx context.Context, ref reference.Named, secret string, notice func(string), run func(ctx context.Context, onProgress func(progress string)) error) error {
	key := ref.String() + "\x00" + secret
	p.mu.Lock()
	pull := p.active[key]
	if pull == nil {
		background, cancel := context.WithCancel(context.WithoutCancel(ctx))
		pull = &activePull{cancel: cancel, done: make(chan struct{})}
		if p.active == nil {
			p.active = map[string]*activePull{}
		}
		p.active[key] = pull
		go func() {
			pull.err = p.run(background, pull, run)
			p.mu.Lock()
			if p.active[key] == pull {
				delete(p.active, key)
			}
			p.mu.Unlock()
			close(pull.done)
		}()
	}
	pull.waiters++
	p.mu.Unlock()

	err := pull.wait(ctx, reference.FamiliarString(ref), p.NoticeEvery, notice)

	p.mu.Lock()
	pull.waiters--
	last := pull.waiters == 0
	if last && p.active[key] == pull {
		delete(p.active, key) // later callers start a new pull
	}
	p.mu.Unlock()
	if last {
		pull.cancel()
		<-pull.done
	}
	return err
}

func (p *activePull) wait(ctx context.Context, image string, interval time.Duration, notice func(string)) error {
	if notice == nil {
		notice = func(string) {}
	}
	tick := time.NewTicker(interval)
	defer tick.Stop()
	notice("pulling image " + image)
	reported := ""
	for {
		select {
		case <-p.done:
			return p.err
		case <-ctx.Done():
			return cause.Image(fmt.Errorf("pull image %q: %w", image, context.Cause(ctx)))
		case <-tick.C:
			if now := p.progress.Load(); now != nil && *now != reported {
				reported = *now
				notice(fmt.Sprintf("pulling image %s: %s", image, reported))
			}
		}
	}
}

// run runs a pull with the idle timeout.
func (p *Pulls) run(ctx context.Context, g *activePull, run func(context.Context, func(string)) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stalled := fmt.Errorf("no progress for %v; check that the node can reach the registry", p.Idle)
	watch := time.AfterFunc(p.Idle, func() { cancel(stalled) })
	defer watch.Stop()

	return run(ctx, func(progress string) {
		watch.Reset(p.Idle)
		g.progress.Store(&progress)
	})
}

// Progress tracks the download progress of an image's layers. It is safe for concurrent use.
type Progress struct {
	mu     sync.Mutex
	layers map[string]layerProgress
}

type layerProgress struct {
	current, total int64
	done           bool
}

// Layer records the progress of a layer in bytes. A total of 0 keeps the previous total, and a
// negative current means that all bytes have arrived.
func (p *Progress) Layer(id string, current, total int64, done bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	one := p.layers[id]
	if total > 0 {
		one.total = total
	}
	if current < 0 { // the bytes so far are the size, if none was reported
		one.total = max(one.total, one.current)
		current = one.total
	}
	one.current, one.done = current, done
	if one.total > 0 {
		one.total = max(one.total, one.current)
	}
	if p.layers == nil {
		p.layers = map[string]layerProgress{}
	}
	p.layers[id] = one
}

// String returns a summary such as "2 of 5 layers, 40 % of 120 MB". It has a percentage only if
// the sizes of all unfinished layers are known.
func (p *Progress) String() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	var current, total int64
	done, sized := 0, true
	for _, part := range p.layers {
		current, total = current+part.current, total+part.total
		sized = sized && (part.done || part.total > 0)
		if part.done {
			done++
		}
	}
	text := fmt.Sprintf("%d of %d layers", done, len(p.layers))
	switch {
	case !sized && current > 0:
		text += fmt.Sprintf(", %.1f MB", float64(current)/1e6)
	case sized && total > 0:
		text += fmt.Sprintf(", %d %% of %.1f MB", current*100/total, float64(total)/1e6)
	}
	return text
}
