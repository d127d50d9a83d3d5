// This file asks the user for confirmations and secrets.

package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"golang.org/x/term"

	"github.com/cluster/cluster/cluster"
)

// readPassword reads a line from the terminal without echo. It restores the terminal even if the
// command is interrupted.
func (c *Context) readPassword(at *os.File) ([]byte, error) {
	fd := int(at.Fd()) // the reading goroutine can outlive the file
	before, err := term.GetState(fd)
	if err = cmp.Or(err, c.Ctx().Err()); err != nil {
		return nil, err
	}
	type line struct {
		text []byte
		err  error
	}
	read := make(chan line, 1)
	go func() {
		text, err := term.ReadPassword(fd)
		read <- line{text, err}
	}()
	select {
	case got := <-read:
		return got.text, got.err
	case <-c.Ctx().Done():
		_ = term.Restore(fd, before) // best effort: the command is exiting
		return nil, c.Ctx().Err()
	}
}

// Confirm repeats a yes/no question until it gets an answer. EOF and an interrupt count as no.
func (c *Context) Confirm(question string) bool {
	for {
		fmt.Fprintf(c.Out.Out, "%s [y/n] ", question)
		lines := make(chan string, 1)
		go func() { lines <- ReadLine(c.App.Stdin) }() // the read cannot be canceled: it ends with its line or with the process
		select {
		case line := <-lines:
			switch strings.ToLower(strings.TrimSpace(line)) {
			case "y", "yes":
				return true
			case "n", "no":
				return false
			}
			if line == "" {
				return false
			}
		case <-c.Ctx().Done():
			c.Out.Line("")
			return false
		}
	}
}

// ReadLine reads one line without reading ahead. It returns "" at EOF.
func ReadLine(in io.Reader) string {
	var line []byte
	for one := make([]byte, 1); len(line) < 100; {
		n, err := in.Read(one)
		line = append(line, one[:n]...)
		if err != nil || n == 1 && one[0] == '\n' {
			break
		}
	}
	return string(line)
}

// StdinIsTerminal reports whether the user can be prompted.
func (c *Context) StdinIsTerminal() bool {
	f, ok := c.App.Stdin.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// PromptSecret prompts for a line without echo.
func (c *Context) PromptSecret(prompt string) (string, error) {
	fmt.Fprint(c.App.Stderr, prompt)
	text, err := c.readPassword(c.App.Stdin.(*os.File))
	fmt.Fprintln(c.App.Stderr)
	return string(text), err
}

// EnvPassphrase holds the snapshot passphrase if -passphrase-file is not set.
const EnvPassphrase = "CLUSTER_BACKUP_PASSPHRASE"

// PromptPassphrase prompts for a passphrase on the terminal.
func (c *Context) PromptPassphrase(question string) (string, error) {
	f, ok := c.App.Stdin.(*os.File)
	if !ok || !term.IsTerminal(int(f.Fd())) {
		return "", cluster.Errorf(cluster.CodeInvalid, "read passphrase: a passphrase is required: use -passphrase-file FILE or set %s", EnvPassphrase)
	}
	fmt.Fprint(c.App.Stderr, question)
	text, err := c.readPassword(f)
	fmt.Fprintln(c.App.Stderr)
	if err == nil && len(text) == 0 {
		err = errors.New("the input is empty")
	}
	if err != nil {
		return "", fmt.Errorf("read passphrase: %w", err)
	}
	return string(text), nil
}
