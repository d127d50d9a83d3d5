// Package taskexec connects the user's terminal or standard streams to a command in a task.
package taskexec

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"golang.org/x/term"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/cmd/internal/cli/interrupt"
	"github.com/cluster/cluster/server/api"
)

// Flags returns the flags for standard input, the terminal and the escape character.
func Flags() []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{Name: "i", Usage: "pass standard input to the command (default: true)", Value: true},
		&cli.BoolFlag{Name: "t", Usage: "allocate a pseudo-terminal (default: true when run in a terminal)"},
		&cli.BoolFlag{Name: "it", Aliases: []string{"ti"}, Usage: "both", Hidden: true},
		&cli.StringFlag{Name: "e", Usage: "escape `CHARACTER`, or none; followed by a dot at the start of a line, it disconnects (default: ~)", Value: "~"},
	}
}

// errDisconnected is the cancellation cause when the user types the escape sequence.
var errDisconnected = errors.New("disconnected: the command was terminated")

// Interactive runs a command in a task, attached to the user's standard streams. The error
// carries the command's exit status.
func Interactive(c *cli.Context, client *api.Client, e api.Exec, q api.Query) error {
	return Attached(c, client, e, q, Streams{Stdin: c.Bool("i") || c.Bool("it"), terminal: c.Bool("t") || c.Bool("it"), AutoTerminal: !c.IsSet("t"), Escape: c.String("e")})
}

// Streams says how a command is attached to the user's standard streams.
type Streams struct {
	Stdin        bool
	terminal     bool // allocate a pseudo-terminal
	AutoTerminal bool // allocate one if the streams are a terminal
	Escape       string
}

// Attached is Interactive with explicit settings instead of Flags.
func Attached(c *cli.Context, client *api.Client, e api.Exec, q api.Query, streams Streams) error {
	ctx, cancel := context.WithCancelCause(c.Ctx())
	defer cancel(nil)
	ConnectStreams(c, &e, streams.Stdin)
	stdin, stdinIsTerminal := TerminalFile(c.App.Stdin)
	_, stdoutIsTerminal := TerminalFile(c.App.Stdout)
	size, hasSize := c.App.Terminal()
	if streams.terminal || streams.AutoTerminal && stdinIsTerminal && stdoutIsTerminal && e.Stdin != nil {
		sizes := make(chan cluster.TerminalSize, 1)
		e.Terminal = sizes
		if hasSize {
			sizes <- cluster.TerminalSize{Height: size.Height, Width: size.Width}
			var wg sync.WaitGroup
			wg.Go(func() { watchTerminalSize(c.App, ctx, size, sizes) })
			defer wg.Wait()
			defer cancel(nil)
		}
		if stdinIsTerminal && e.Stdin != nil {
			escape, err := parseEscapeChar(streams.Escape)
			if err != nil {
				return err
			}
			before, err := term.MakeRaw(int(stdin.Fd()))
			if err != nil {
				return fmt.Errorf("set up terminal: %w", err)
			}
			defer term.Restore(int(stdin.Fd()), before)
			e.Stdin = &escapeReader{from: stdin, escape: escape, disconnect: func() { cancel(errDisconnected) }, atLineStart: true}
		}
	}
	status, err := client.Exec(ctx, e, q)
	if errors.Is(err, errDisconnected) {
		fmt.Fprint(c.App.Stderr, "\r\n")
		return &cli.ExitStatus{Status: exitcode.Interrupted, Cause: err}
	}
	if err != nil || status == 0 {
		return err
	}
	return &cli.ExitStatus{Status: status}
}

// ConnectStreams gives the command the CLI's output streams, and its input if withInput is set.
func ConnectStreams(c *cli.Context, e *api.Exec, withInput bool) {
	e.Stdout, e.Stderr = interrupt.Writer(c.Ctx(), c.App.Stdout), interrupt.Writer(c.Ctx(), c.App.Stderr)
	if withInput && HasInput(c) {
		e.Stdin = interrupt.Reader(c.Ctx(), c.App.Stdin)
	}
}

// HasInput reports whether standard input is anything but the null device, which nohup opens so that
// reads fail.
func HasInput(c *cli.Context) bool {
	file, terminal := TerminalFile(c.App.Stdin)
	if file == nil || terminal {
		return c.App.Stdin != nil
	}
	info, err := file.Stat()
	null, nullErr := os.Stat(os.DevNull)
	return err == nil && (nullErr != nil || info.Mode()&os.ModeCharDevice == 0 || !os.SameFile(info, null))
}

// TerminalFile returns stream as a file and reports whether it is a terminal.
func TerminalFile(stream any) (*os.File, bool) {
	f, ok := stream.(*os.File)
	return f, ok && term.IsTerminal(int(f.Fd()))
}

// watchTerminalSize sends each change of the terminal's size until ctx is done.
func watchTerminalSize(app *cli.App, ctx context.Context, last cli.TerminalSize, sizes chan<- cluster.TerminalSize) {
	const pollInterval = 200 * time.Millisecond
	ticker := time.NewTicker(pollInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
		now, ok := app.Terminal()
		if !ok || now == last {
			continue
		}
		last = now
		select {
		case sizes <- cluster.TerminalSize{Height: now.Height, Width: now.Width}:
		case <-ctx.Done():
			return
		}
	}
}

func parseEscapeChar(text string) (byte, error) {
	switch {
	case text == "none" || text == "":
		return 0, nil
	case len(text) == 1:
		return text[0], nil
	}
	return 0, fmt.Errorf("read flag -e %q: expected a single character or none", cli.TruncateInput(text))
}

// escapeReader passes terminal input through, except for the disconnect sequence: the escape
// character and a dot at the start of a line. Typing the escape character twice sends it once.
type escapeReader struct {
	from          io.Reader
	escape        byte // 0 disables the escape sequence
	disconnect    func()
	atLineStart   bool
	pendingEscape bool // the escape character was typed at the start of a line and is held back
}

// Read implements [io.Reader].
func (r *escapeReader) Read(p []byte) (int, error) {
	if r.escape == 0 {
		return r.from.Read(p)
	}
	for len(p) > 1 {
		buf := make([]byte, len(p)-1) // leave space for a held escape character
		n, err := r.from.Read(buf)
		out := p[:0]
		for _, key := range buf[:n] {
			switch {
			case r.pendingEscape && key == '.':
				r.disconnect()
				return len(out), io.EOF
			case r.pendingEscape && key != r.escape:
				out = append(out, r.escape)
			case !r.pendingEscape && r.atLineStart && key == r.escape:
				r.pendingEscape = true
				continue
			}
			r.pendingEscape, r.atLineStart = false, key == '\r' || key == '\n'
			out = append(out, key)
		}
		if len(out) > 0 || err != nil {
			return len(out), err
		}
	}
	return 0, io.ErrShortBuffer
}
