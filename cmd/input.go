// This file reads input files and standard input, with size limits and support for interrupts.

package cmd

import (
	"context"
	"io"
	"os"

	"golang.org/x/term"

	"github.com/cluster/cluster/cluster"
)

// maxInputFile is the default size limit of a file that a command reads, in bytes.
const maxInputFile = 1 << 20

// readFile reads a file of at most maxInputFile bytes, or standard input for "-". shown is its
// name for messages.
func readFile(c *cmdContext, name string) (text []byte, shown string, err error) {
	return readFileUpTo(c, name, maxInputFile)
}

// readFileUpTo is readFile with another limit, a multiple of 1 MB.
func readFileUpTo(c *cmdContext, name string, limit int) (text []byte, shown string, err error) {
	text, shown, err = readPrefix(c, name, limit+1)
	if err == nil && len(text) > limit {
		return nil, shown, cluster.Errorf(cluster.CodeTooLarge, "%s exceeds the limit of %d MB: check that it is the right file, or split it", shown, limit>>20)
	}
	return text, shown, err
}

// readPrefix reads at most n bytes. The caller must detect that the input was longer.
func readPrefix(c *cmdContext, name string, n int) (text []byte, shown string, err error) {
	from, shown := c.stdin(), "<stdin>"
	if name != "-" {
		f, err := os.Open(name)
		if err != nil {
			return nil, name, err
		}
		defer f.Close()
		from, shown = f, name
	}
	text, err = io.ReadAll(io.LimitReader(from, int64(n)))
	return text, shown, err
}

// stdin returns a reader of standard input that fails when the user interrupts the command. The
// underlying read cannot be canceled, so its goroutine is abandoned until the process exits.
func (c *cmdContext) stdin() io.Reader { return &interruptibleReader{c.ctx(), c.app.stdin} }

type interruptibleReader struct {
	ctx  context.Context
	from io.Reader
}

// stdinChunkSize is the maximum size of one read.
const stdinChunkSize = 64 << 10

func (r *interruptibleReader) Read(p []byte) (int, error) {
	type piece struct {
		text []byte
		err  error
	}
	read := make(chan piece, 1)
	go func() {
		text := make([]byte, min(len(p), stdinChunkSize)) // not p, which the caller owns again after an interrupt
		n, err := r.from.Read(text)
		read <- piece{text[:n], err}
	}()
	select {
	case got := <-read:
		return copy(p, got.text), got.err
	case <-r.ctx.Done():
		return 0, r.ctx.Err()
	}
}

// readPassword reads a line from the terminal without echo. It restores the terminal even if the
// command is interrupted.
func (c *cmdContext) readPassword(at *os.File) ([]byte, error) {
	before, err := term.GetState(int(at.Fd()))
	if err != nil {
		return nil, err
	}
	type line struct {
		text []byte
		err  error
	}
	read := make(chan line, 1)
	go func() {
		text, err := term.ReadPassword(int(at.Fd()))
		read <- line{text, err}
	}()
	select {
	case got := <-read:
		return got.text, got.err
	case <-c.ctx().Done():
		_ = term.Restore(int(at.Fd()), before) // best effort: the command is exiting
		return nil, c.ctx().Err()
	}
}
