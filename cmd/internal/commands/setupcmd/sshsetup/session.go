// This file runs a root shell on a host over one SSH connection.

package sshsetup

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"strings"
	"time"
)

// SSHOptions configures the connections to hosts.
type SSHOptions struct {
	ConfigFile   string    // for ssh -F; "" uses the user's configuration
	IdentityFile string    // for ssh -i; may be ""
	Stderr       io.Writer // receives the messages of ssh, such as banners and errors
	// SudoPassword is called when sudo asks for a password. attempt starts at 0 on each host.
	SudoPassword func(host Destination, attempt int) (string, error)
}

// args returns the options of ssh. None of them affects host key checking or authentication methods.
func (o SSHOptions) args() []string {
	args := []string{"-T", "-o", "RemoteCommand=none", "-o", "ClearAllForwardings=yes", "-o", "ServerAliveInterval=15"}
	if o.ConfigFile != "" {
		args = append(args, "-F", o.ConfigFile)
	}
	if o.IdentityFile != "" {
		args = append(args, "-i", o.IdentityFile)
	}
	return args
}

const (
	// maxOutput limits the output of one script, in bytes.
	maxOutput = 1 << 20
	// closeTimeout is how long the remote shell has to clean up before ssh is killed.
	closeTimeout = 5 * time.Second
)

// session is a POSIX shell on a host. The shell signals with "MARKER:WORD;", which sets its replies
// apart from whatever login scripts print. The next input is sent only after a signal, so the
// shell's read-ahead never takes data that is meant for another program.
type session struct {
	process *exec.Cmd
	cancel  context.CancelFunc
	input   io.WriteCloser
	output  *bufio.Reader
	marker  string
}

// startSession starts a command that provides a shell. The session ends when ctx is done.
func startSession(ctx context.Context, stderr io.Writer, program string, args ...string) (*session, error) {
	ctx, cancel := context.WithCancel(ctx)
	s := &session{process: exec.CommandContext(ctx, program, args...), cancel: cancel, marker: rand.Text()}
	s.process.Stderr, s.process.WaitDelay = stderr, time.Second // a ControlPersist master keeps stderr open
	output, err := s.process.StdoutPipe()
	if err == nil {
		s.input, err = s.process.StdinPipe()
	}
	if err == nil {
		err = s.process.Start()
	}
	if err != nil {
		cancel()
		if errors.Is(err, exec.ErrNotFound) {
			return nil, errors.New("run ssh: it is not in PATH: install the OpenSSH client")
		}
		return nil, fmt.Errorf("run ssh: %w", err)
	}
	s.output = bufio.NewReader(output)
	return s, nil
}

// close ends the shell and waits for ssh.
func (s *session) close() {
	s.input.Close()
	defer time.AfterFunc(closeTimeout, s.cancel).Stop()
	_ = s.process.Wait() // each script has reported its own result
	s.cancel()
}

// signal returns the command that sends a word to await. The command itself is not a signal, because
// sudo quotes it in errors.
func (s *session) signal(word string) string {
	return `printf "%s:%s;" ` + s.marker + ` "` + word + `"`
}

// errClosed means that the shell exited or the connection broke.
var errClosed = errors.New("the SSH connection closed")

// await returns the next signal and the output before it.
func (s *session) await() (word, output string, err error) {
	var text []byte
	for len(text) < maxOutput {
		chunk, err := s.output.ReadSlice(';')
		text = append(text, chunk...)
		if errors.Is(err, bufio.ErrBufferFull) {
			continue
		}
		if err != nil {
			return "", string(text), errClosed
		}
		tail := max(0, len(text)-len(s.marker)-32) // words are short
		if at := bytes.Index(text[tail:], []byte(s.marker+":")); at >= 0 {
			at += tail
			return string(text[at+len(s.marker)+1 : len(text)-1]), string(text[:at]), nil
		}
	}
	return "", "", errors.New("the host sent too much output")
}

// exchange sends a line and awaits the next signal.
func (s *session) exchange(line string) (word, output string, err error) {
	_, _ = io.WriteString(s.input, line+"\n") // await reports a closed connection, with the last output
	return s.await()
}

// greet waits for the shell, and returns the host's own address in the SSH connection and whether
// the user is root.
func (s *session) greet() (address string, root bool, err error) {
	if _, output, err := s.exchange(s.signal("hello")); err != nil {
		return "", false, withOutput(err, output)
	}
	uid, connection, err := s.exchange(`printf "%s" "${SSH_CONNECTION:-}"; ` + s.signal("$(id -u)"))
	if fields := strings.Fields(connection); len(fields) == 4 {
		address = fields[2]
	}
	return address, uid == "0", err
}

// becomeRoot replaces the shell with one that sudo starts. No other shell remains that could take a
// late password for a command.
func (s *session) becomeRoot(password func(attempt int) (string, error)) error {
	word, output, err := s.exchange(fmt.Sprintf(`if command -v sudo >/dev/null; then exec sudo -S -p '%s:password;' sh -c '%s; exec sh' 2>&1; fi; %s`,
		s.marker, s.signal("root"), s.signal("missing")))
	for attempt := 0; err == nil && word == "password"; attempt++ {
		text, passwordErr := password(attempt)
		if passwordErr != nil {
			return passwordErr
		}
		word, output, err = s.exchange(strings.TrimRight(firstLine(text), "\r"))
	}
	switch {
	case word == "missing":
		return errors.New("sudo is not installed: connect as root")
	case err != nil:
		return fmt.Errorf("%w: connect as root, or as a user who may run any command with sudo", withOutput(errors.New("sudo failed"), output))
	}
	return nil
}

// run runs a script until a command fails, and returns its stdout and stderr.
func (s *session) run(script string) (string, error) {
	status, output, err := s.exchange("(set -e\n" + script + "\n) </dev/null 2>&1; " + s.signal("$?"))
	switch {
	case err != nil:
		return output, withOutput(err, output)
	case status == "0":
		return output, nil
	case strings.TrimSpace(output) == "":
		return output, fmt.Errorf("exit status %s", status)
	}
	return output, errors.New(strings.TrimPrefix(strings.TrimSpace(output), "Error: "))
}

// upload writes a file that only its owner can read. If that fails the shell exits, because it would
// otherwise run the rest of the content.
func (s *session) upload(path string, content io.Reader, size int64) error {
	_, output, err := s.exchange(fmt.Sprintf("(umask 077; %s; head -c %d >%s) 2>&1 || exit 1; %s", s.signal("ready"), size, quote(path), s.signal("done")))
	if err != nil {
		return withOutput(err, output)
	}
	if _, err := io.CopyN(s.input, content, size); err != nil {
		s.input.Close()
		_, output, _ = s.await()
		return withOutput(fmt.Errorf("the transfer stopped (%w)", err), output)
	}
	_, output, err = s.await()
	return withOutput(err, output)
}

// withOutput adds the host's last output to an error, which may be nil.
func withOutput(err error, output string) error {
	lines := strings.Split(strings.TrimSpace(output), "\n")
	if text := strings.Join(lines[max(0, len(lines)-3):], "; "); err != nil && text != "" {
		return fmt.Errorf("%w: %s", err, text)
	}
	return err
}

func firstLine(text string) string {
	line, _, _ := strings.Cut(text, "\n")
	return line
}

// quote returns text as one word for a POSIX shell.
func quote(text string) string { return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'" }
