// This file implements `cluster alloc exec` and `cluster job action`.

package cmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"github.com/cluster/cluster/agent"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/exitcode"
	"github.com/cluster/cluster/cmd/internal/interrupt"
	"github.com/cluster/cluster/server/api"
	"github.com/urfave/cli/v2"
	"golang.org/x/term"
)

// execFlags returns the flags for standard input, the terminal and the escape character.
func execFlags() []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{Name: "i", Usage: "pass standard input to the command (default: true)", Value: true},
		&cli.BoolFlag{Name: "t", Usage: "allocate a pseudo-terminal (default: true when run in a terminal)"},
		&cli.BoolFlag{Name: "it", Aliases: []string{"ti"}, Usage: "both", Hidden: true},
		&cli.StringFlag{Name: "e", Usage: "escape `CHARACTER`, or none; followed by a dot at the start of a line, it disconnects (default: ~)", Value: "~"},
	}
}

func (app *application) allocExec(name string) *cli.Command {
	return app.newCommand(commandSpec{
		name: name, short: "run a command in a running task", args: "ID " + trailingCommandArgs, minArgs: 2, maxArgs: -1,
		long: "The command runs as the task's user, in the task's directory and container, with its environment\n" +
			"and resource limits. The exit status is that of the command. If you disconnect or the connection\n" +
			"breaks, the command and all its child processes are killed. In a terminal, type ~. at the start\n" +
			"of a line to disconnect.",
		example: "cluster alloc exec 8d3c1f7a sh\ncluster alloc exec -task db 8d3c1f7a pg_dump shop >shop.sql\ncluster alloc exec -job web ls -l local",
		flags: append([]cli.Flag{
			&cli.StringFlag{Name: "task", Usage: "run in task `NAME`, if the allocation has several"},
			byJobFlag(),
		}, execFlags()...),
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			id, err := c.resolveAllocOrJob(client, c.Args().First(), c.String("task"))
			if err != nil {
				return err
			}
			return c.execInteractive(client, api.Exec{Alloc: id, Task: c.String("task"), Command: c.Args().Tail()}, api.Query{})
		},
	})
}

func (app *application) jobAction() *cli.Command {
	return app.newCommand(commandSpec{
		name: "action", short: "run or list a job's actions", args: "[NAME]", maxArgs: 1,
		long: "An action is a named command, defined in a task as action \"NAME\" { command = … }. It runs in the\n" +
			"same way as `cluster alloc exec`. Without NAME, the job's actions are listed.",
		example: "cluster job action -job web\ncluster job action -job web flush-cache",
		flags: append([]cli.Flag{
			&cli.StringFlag{Name: "job", Usage: "`ID` of the job (required)"},
			&cli.StringFlag{Name: "alloc", Usage: "run in allocation `ID` (default: any running allocation)"},
			&cli.StringFlag{Name: "group", Usage: "run in group `NAME`, if several define the action"},
			&cli.StringFlag{Name: "task", Usage: "run in task `NAME`, if several define the action"},
		}, execFlags()...),
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			if c.String("job") == "" {
				return errors.New("run `cluster job action`: -job ID is required")
			}
			key, err := c.resolveJob(client, c.String("job"))
			if err != nil {
				return err
			}
			q := api.Query{Namespace: key.Namespace}
			if c.NArg() == 0 {
				return listActions(c, client, key)
			}
			e := api.Exec{Job: key.ID, Action: c.Args().First(), Task: c.String("task")}
			if input := c.String("alloc"); input != "" {
				if e.Alloc, err = c.resolveAllocID(client, input); err != nil {
					return err
				}
			}
			if group := c.String("group"); group != "" {
				q.Params = map[string][]string{"group": {group}}
			}
			return c.execInteractive(client, e, q)
		},
	})
}

func listActions(c *cmdContext, client *api.Client, key cluster.JobKey) error {
	all, err := client.Actions(c.ctx(), key.ID, api.Query{Namespace: key.Namespace})
	if err != nil {
		return err
	}
	if len(all) == 0 {
		c.out.Line("Job %q has no actions", key.ID)
		return nil
	}
	rows := [][]string{{"Name", "Task Group", "Task", "Command"}}
	for _, a := range all {
		rows = append(rows, []string{a.Name, a.TaskGroupName, a.TaskName, a.Command})
	}
	c.out.Table(rows)
	return nil
}

// errDisconnected is the cancellation cause when the user types the escape sequence.
var errDisconnected = errors.New("disconnected: the command was terminated")

// execInteractive runs a command in a task, attached to the user's standard streams. The error
// carries the command's exit status.
func (c *cmdContext) execInteractive(client *api.Client, e api.Exec, q api.Query) error {
	return c.execAttached(client, e, q, execStreams{stdin: c.Bool("i") || c.Bool("it"), terminal: c.Bool("t") || c.Bool("it"), autoTerminal: !c.IsSet("t"), escape: c.String("e")})
}

// execStreams says how a command is attached to the user's standard streams.
type execStreams struct {
	stdin        bool
	terminal     bool // allocate a pseudo-terminal
	autoTerminal bool // allocate one if the streams are a terminal
	escape       string
}

// execAttached is execInteractive with explicit settings instead of execFlags.
func (c *cmdContext) execAttached(client *api.Client, e api.Exec, q api.Query, streams execStreams) error {
	ctx, cancel := context.WithCancelCause(c.ctx())
	defer cancel(nil)
	c.connectStreams(&e, streams.stdin)
	stdin, stdinIsTerminal := terminalFile(c.app.stdin)
	_, stdoutIsTerminal := terminalFile(c.app.stdout)
	size, hasSize := c.app.terminal()
	if streams.terminal || streams.autoTerminal && stdinIsTerminal && stdoutIsTerminal && e.Stdin != nil {
		sizes := make(chan cluster.TerminalSize, 1)
		e.Terminal = sizes
		if hasSize {
			sizes <- cluster.TerminalSize{Height: size.height, Width: size.width}
			var wg sync.WaitGroup
			wg.Go(func() { c.app.watchTerminalSize(ctx, size, sizes) })
			defer wg.Wait()
			defer cancel(nil)
		}
		if stdinIsTerminal && e.Stdin != nil {
			escape, err := parseEscapeChar(streams.escape)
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
		fmt.Fprint(c.app.stderr, "\r\n")
		return &agent.ExitStatus{Status: exitcode.Interrupted, Cause: err}
	}
	if err != nil || status == 0 {
		return err
	}
	return &agent.ExitStatus{Status: status}
}

// connectStreams gives the command the CLI's output streams, and its input if withInput is set.
func (c *cmdContext) connectStreams(e *api.Exec, withInput bool) {
	e.Stdout, e.Stderr = interrupt.Writer(c.ctx(), c.app.stdout), interrupt.Writer(c.ctx(), c.app.stderr)
	if withInput && c.hasInput() {
		e.Stdin = interrupt.Reader(c.ctx(), c.app.stdin)
	}
}

// hasInput reports whether standard input is anything but the null device, which nohup opens so that
// reads fail.
func (c *cmdContext) hasInput() bool {
	file, terminal := terminalFile(c.app.stdin)
	if file == nil || terminal {
		return c.app.stdin != nil
	}
	info, err := file.Stat()
	null, nullErr := os.Stat(os.DevNull)
	return err == nil && (nullErr != nil || info.Mode()&os.ModeCharDevice == 0 || !os.SameFile(info, null))
}

// terminalFile returns stream as a file and reports whether it is a terminal.
func terminalFile(stream any) (*os.File, bool) {
	f, ok := stream.(*os.File)
	return f, ok && term.IsTerminal(int(f.Fd()))
}

// watchTerminalSize sends each change of the terminal's size until ctx is done.
func (app *application) watchTerminalSize(ctx context.Context, last terminalSize, sizes chan<- cluster.TerminalSize) {
	const pollInterval = 200 * time.Millisecond
	ticker := time.NewTicker(pollInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
		now, ok := app.terminal()
		if !ok || now == last {
			continue
		}
		last = now
		select {
		case sizes <- cluster.TerminalSize{Height: now.height, Width: now.width}:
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
	return 0, fmt.Errorf("read flag -e %q: expected a single character or none", truncateInput(text))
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
