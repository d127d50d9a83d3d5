// This file runs and interrupts CLI commands, and keeps the journal of a run.

package soak

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/cluster/cluster/e2e/fleet"
	"github.com/cluster/cluster/internal/timeutil"
)

// errInterrupted is the error of a command that the test has sent a signal.
var errInterrupted = errors.New("interrupted")

// interruption is a signal that a command gets once its output matches.
type interruption struct {
	signal syscall.Signal
	after  *regexp.Regexp
}

// step is what an operation or a fault acts through. Each goroutine has its own.
type step struct {
	*soak
	rng       *rand.Rand
	app       *app          // nil in the shared lane and in faults
	interrupt *interruption // applies to the commands of this operation, until one gets it
	onServer  bool          // the commands do not run on clients
}

// newStep must be called by the test's own goroutine.
func (s *soak) newStep() *step {
	return &step{soak: s, rng: rand.New(rand.NewPCG(s.rng.Uint64(), 0))}
}

// split returns a step for another goroutine.
func (s *step) split() *step {
	return &step{soak: s.soak, rng: rand.New(rand.NewPCG(s.rng.Uint64(), 0)), app: s.app}
}

func pick[T any](rng *rand.Rand, from ...T) T { return from[rng.IntN(len(from))] }

func between(rng *rand.Rand, least, most time.Duration) time.Duration {
	return least + time.Duration(rng.Int64N(int64(most-least)))
}

// randomInterruption returns Ctrl-C or, less often, a kill, after one of the first lines of output.
func randomInterruption(rng *rand.Rand) *interruption {
	return &interruption{pick(rng, syscall.SIGINT, syscall.SIGINT, syscall.SIGINT, syscall.SIGKILL),
		regexp.MustCompile(fmt.Sprintf(`^(.*\n){%d}`, 1+rng.IntN(12)))}
}

// run runs a command line, whose arguments have no spaces.
func (s *step) run(format string, args ...any) error {
	_, err := s.cli(format, args...)
	return err
}

// insist repeats a command line until it succeeds, without interruptions.
func (s *step) insist(format string, args ...any) error {
	s.interrupt = nil
	return s.await(fmt.Sprintf(format, args...), func(ctx context.Context) error {
		err := s.run(format, args...)
		if err != nil {
			timeutil.Sleep(ctx, time.Second)
		}
		return err
	})
}

// cli runs a command line on a random host whose agent runs, and returns all its output.
func (s *step) cli(format string, args ...any) (string, error) {
	line, choice := fmt.Sprintf(format, args...), s.rng.Int()
	var h *host
	err := s.await("an agent", func(context.Context) error {
		running := slices.DeleteFunc(s.running(), func(h *host) bool { return s.onServer && h.Role == fleet.Client })
		if len(running) == 0 {
			return errors.New("none is running")
		}
		h = running[choice%len(running)]
		return nil
	})
	if err != nil {
		return "", err
	}

	ctx, cancel := context.WithTimeout(s.t.Context(), *timeoutFlag)
	defer cancel()
	cmd := h.Program(ctx, strings.Fields(line)...)
	if h.Role == fleet.Client {
		cmd.Env = append(cmd.Env, "CLUSTER_TOKEN="+s.token)
	}
	output := &watchedOutput{}
	if i := s.interrupt; i != nil {
		output.pattern, output.matched = i.after, func() { _ = cmd.Process.Signal(i.signal) } // it may have exited
	}
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = output, output, 5*time.Second
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGQUIT) } // prints the stacks
	started := s.journal.age()
	err = cmd.Run()
	text := output.text.String()
	switch {
	case ctx.Err() != nil:
		err = fmt.Errorf("still running after %v", *timeoutFlag)
		before, _, _ := strings.Cut(text, "SIGQUIT")
		s.violation("commands end", fmt.Errorf("cluster %s: %w:\n%s", line, err, lastLines(before, 10)))
	case output.fired:
		err = fmt.Errorf("%w by %v", errInterrupted, s.interrupt.signal)
		s.interrupt = nil
	}
	s.journal.command(started, h.Name, line, err, text)
	if err != nil {
		return text, fmt.Errorf("cluster %s: %w:\n%s", line, err, lastLines(text, 10))
	}
	return text, nil
}

// watchedOutput collects output, and calls matched when it first matches the pattern, if there is one.
type watchedOutput struct {
	text    bytes.Buffer
	pattern *regexp.Regexp
	matched func()
	fired   bool
}

func (w *watchedOutput) Write(p []byte) (int, error) {
	w.text.Write(p)
	if w.pattern != nil && !w.fired && w.pattern.Match(w.text.Bytes()) {
		w.fired = true
		w.matched()
	}
	return len(p), nil
}

func lastLines(text string, count int) string {
	lines := strings.Split(strings.TrimSpace(text), "\n")
	return strings.Join(lines[max(0, len(lines)-count):], "\n")
}

// journal records commands and faults in a file, and their summaries in memory. It is safe for
// concurrent use.
type journal struct {
	started time.Time

	mu        sync.Mutex
	file      *os.File
	summaries []string
}

func newJournal(t *testing.T, path string) *journal {
	file, err := os.Create(path)
	must(t, err)
	t.Cleanup(func() { file.Close() })
	return &journal{started: time.Now(), file: file}
}

func (j *journal) age() time.Duration { return time.Since(j.started) }

func (j *journal) note(format string, args ...any) { j.add(fmt.Sprintf(format, args...), "") }

// command records a command when it has ended.
func (j *journal) command(started time.Duration, host, line string, err error, output string) {
	result := "ok"
	if err != nil {
		result = err.Error()
	}
	j.add(fmt.Sprintf("%s$ cluster %s (%s after %.1f s)", host, line, result, (j.age()-started).Seconds()), output)
}

func (j *journal) add(summary, detail string) {
	j.mu.Lock()
	defer j.mu.Unlock()
	summary = fmt.Sprintf("%7.1f %s", j.age().Seconds(), summary)
	first, _, _ := strings.Cut(summary, "\n")
	j.summaries = append(j.summaries, first)
	fmt.Fprintf(j.file, "## %s %s\n%s", time.Now().UTC().Format(time.TimeOnly), summary, detail)
}

// tail returns the latest summaries that it has not returned before.
func (j *journal) tail(count int) string {
	j.mu.Lock()
	defer j.mu.Unlock()
	latest := j.summaries[max(0, len(j.summaries)-count):]
	j.summaries = nil
	return strings.Join(latest, "\n")
}
