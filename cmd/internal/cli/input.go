// This file reads input files and standard input, with size limits and support for interrupts.

package cli

import (
	"context"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// maxInputFile is the default size limit of a file that a command reads, in bytes.
const maxInputFile = 1 << 20

// ReadFile reads a file of at most maxInputFile bytes, or standard input for "-". shown is its
// name for messages.
func ReadFile(c *Context, name string) (text []byte, shown string, err error) {
	return ReadFileUpTo(c, name, maxInputFile)
}

// ReadFileUpTo is ReadFile with another limit, a multiple of 1 MB.
func ReadFileUpTo(c *Context, name string, limit int) (text []byte, shown string, err error) {
	text, shown, err = ReadPrefix(c, name, limit+1)
	if err == nil && len(text) > limit {
		return nil, shown, cluster.Errorf(cluster.CodeTooLarge, "%s exceeds the limit of %d MB: check that it is the right file, or split it", shown, limit>>20)
	}
	return text, shown, err
}

// ReadPrefix reads at most n bytes. The caller must detect that the input was longer.
func ReadPrefix(c *Context, name string, n int) (text []byte, shown string, err error) {
	from, shown := c.Stdin(), "<stdin>"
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

// Stdin returns a reader of standard input that fails when the user interrupts the command. The
// underlying read cannot be canceled, so its goroutine is abandoned until the process exits.
func (c *Context) Stdin() io.Reader { return &interruptibleReader{c.Ctx(), c.App.Stdin} }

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

// ReadText reads a file, or standard input for "-", and decodes it from any supported encoding.
func ReadText(c *Context, name string) (string, error) {
	raw, shown, err := ReadFile(c, name)
	if err != nil {
		return "", err
	}
	text, err := cluster.DecodeText(raw)
	if err != nil {
		return "", fmt.Errorf("%s: %w", shown, err)
	}
	return string(text), nil
}

// IsURL reports whether a file argument is an HTTP or HTTPS URL.
func IsURL(name string) bool {
	return strings.HasPrefix(name, "https://") || strings.HasPrefix(name, "http://")
}
