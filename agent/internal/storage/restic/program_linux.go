// This file finds restic, and runs it with limits.

package restic

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/storage/resticspec"
	"github.com/cluster/cluster/internal/text/oneline"
)

// Program is the restic in PATH. It is safe for concurrent use, and the zero value is ready.
type Program struct {
	mu      sync.Mutex
	file    os.FileInfo // of the program that printed version
	version string
}

// Find returns the path and version of restic, or an error with the remedy. It runs restic only if its
// file has changed.
func (p *Program) Find(ctx context.Context) (path, version string, err error) {
	var file os.FileInfo
	if path, err = exec.LookPath("restic"); err == nil {
		file, err = os.Stat(path)
	}
	if err != nil {
		return "", "", cluster.Errorf(cluster.CodeRejected, "restic is not installed: %s", resticspec.InstallAdvice)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.file == nil || !os.SameFile(p.file, file) || !p.file.ModTime().Equal(file.ModTime()) {
		ctx, cancel := context.WithTimeout(ctx, stopTimeout)
		defer cancel()
		out, err := exec.CommandContext(ctx, path, "version").Output()
		if err == nil {
			_, err = fmt.Sscanf(string(out), "restic %s", &p.version)
		}
		if err != nil {
			return "", "", cluster.Errorf(cluster.CodeRejected, "run %s version: %v: %s", path, err, resticspec.InstallAdvice)
		}
		p.file = file
	}
	if !resticspec.IsSupported(p.version) {
		return "", "", cluster.Errorf(cluster.CodeRejected, "restic %.20s is too old: %s", p.version, resticspec.InstallAdvice)
	}
	return path, p.version, nil
}

// The exit codes of restic that need their own handling.
const (
	exitIncomplete    = 3
	exitNoRepository  = 10
	exitLocked        = 11
	exitWrongPassword = 12 // 0.17.0 exits with 1
)

// stopTimeout is how long restic has to remove its lock after an interrupt.
const stopTimeout = 10 * time.Second

// limits keep restic from competing with the node's tasks. The memory limit is soft, because restic must
// hold the repository's index.
var limits = []string{"GOMAXPROCS=2", "GOMEMLIMIT=256MiB"}

// inherited are the agent's environment variables that restic and ssh get.
var inherited = []string{"PATH", "HOME", "SSL_CERT_FILE", "SSL_CERT_DIR",
	"HTTPS_PROXY", "HTTP_PROXY", "NO_PROXY", "https_proxy", "http_proxy", "no_proxy"}

// runError is a run of restic that did not exit with 0.
type runError struct {
	command string
	code    int // -1 after a signal
	message string
}

func (e *runError) Error() string { return "restic " + e.command + ": " + e.message }

// exitCode returns restic's exit code, or 0 if err is not from a run.
func exitCode(err error) int {
	if e, ok := errors.AsType[*runError](err); ok {
		return e.code
	}
	return 0
}

// printed reports whether err is from a run whose output has the text. Most errors have no exit code.
func printed(err error, text string) bool {
	e, ok := errors.AsType[*runError](err)
	return ok && strings.Contains(e.message, text)
}

// invocation is one run of restic.
type invocation struct {
	args   []string
	dir    string // the working directory, or ""
	stdin  string
	stdout io.Writer // may be nil
	// onFileError, if set, is called when restic reports a file that it could not process.
	onFileError func()
}

// run runs restic on the repository, and waits until it has exited. Secrets are in its environment.
func (r *Repository) run(ctx context.Context, in invocation) error {
	path, _, err := r.Program.Find(ctx)
	if err != nil {
		return err
	}
	backend, err := openBackend(r.Destination, r.Name)
	if err != nil {
		return err
	}
	defer backend.Close()
	temp, err := r.Dir.newTemp()
	if err != nil {
		return err
	}
	defer os.RemoveAll(temp)
	cmd := exec.CommandContext(ctx, path, slices.Concat(backend.args, in.args)...)
	cmd.Env = slices.Concat(limits, backend.env, []string{"RESTIC_PASSWORD=" + r.Destination.RepositoryPasswords[r.Name],
		"RESTIC_CACHE_DIR=" + r.cacheDir(), "TMPDIR=" + temp, "TZ=UTC", "RESTIC_PROGRESS_FPS=2"})
	for _, name := range inherited {
		if value, ok := os.LookupEnv(name); ok {
			cmd.Env = append(cmd.Env, name+"="+value)
		}
	}
	var messages messageLog
	cmd.Dir, cmd.Stdin, cmd.Stdout = in.dir, strings.NewReader(in.stdin), in.stdout
	cmd.Stderr = &lineWriter{each: func(line []byte) {
		if messages.add(line) && in.onFileError != nil {
			in.onFileError()
		}
	}}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGKILL} // ssh must not find a terminal
	cmd.Cancel, cmd.WaitDelay = func() error { return cmd.Process.Signal(os.Interrupt) }, stopTimeout
	runtime.LockOSThread() // the parent-death signal is sent when this thread exits
	defer runtime.UnlockOSThread()
	if err = cmd.Start(); err == nil {
		lowerPriority(cmd.Process.Pid)
		err = cmd.Wait()
	}
	if err == nil {
		return nil
	}
	_, _ = cmd.Stderr.Write(backend.sshMessages()) // it cannot fail
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		err = errors.New("the destination has not responded in time")
	} else if ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	return &runError{in.args[0], cmd.ProcessState.ExitCode(), strings.Join(append(messages.lines, err.Error()), "; ")}
}

// lowerPriority lets tasks go first for the CPU and the disk, and has restic killed first if memory runs
// out. It works without that, so errors are ignored.
func lowerPriority(group int) {
	const nice, ioGroup, ioLowestBestEffort = 10, 2, 2<<13 | 7
	_ = unix.Setpriority(unix.PRIO_PGRP, group, nice)
	_, _, _ = unix.Syscall(unix.SYS_IOPRIO_SET, ioGroup, uintptr(group), ioLowestBestEffort)
	_ = os.WriteFile(fmt.Sprintf("/proc/%d/oom_score_adj", group), []byte("1000"), 0)
}

// messageLog keeps the first and the last lines of restic's standard error, for an error message.
type messageLog struct{ lines []string }

// add reports whether the line is about a file that restic could not process.
func (l *messageLog) add(line []byte) (aboutFile bool) {
	const maxLines, maxLength = 4, 300
	var event struct {
		Type    string `json:"message_type"`
		Message string
		Item    string
		Error   struct{ Message string } // empty in 0.17.0
	}
	text := string(line)
	if json.Unmarshal(line, &event) == nil {
		text, aboutFile = event.Message, event.Type == "error"
	}
	if aboutFile {
		text = strings.TrimSuffix("error in "+event.Item+": "+event.Error.Message, ": ")
	}
	isTrace := strings.HasPrefix(text, "\t") || !strings.Contains(text, " ")
	text = oneline.Clean(strings.TrimPrefix(text, "Fatal: "), maxLength)
	if !isTrace && !slices.Contains(l.lines, text) {
		if l.lines = append(l.lines, text); len(l.lines) > maxLines {
			l.lines = slices.Delete(l.lines, 1, 2)
		}
	}
	return aboutFile
}

// lineWriter calls each for every complete line. It cuts long ones.
type lineWriter struct {
	each func(line []byte)
	line []byte
}

func (w *lineWriter) Write(p []byte) (int, error) {
	const maxLine = 64 << 10
	for part := range bytes.Lines(p) {
		w.line = append(w.line, part[:min(len(part), maxLine-len(w.line))]...)
		if part[len(part)-1] == '\n' {
			w.each(bytes.TrimRight(w.line, "\r\n"))
			w.line = w.line[:0]
		}
	}
	return len(p), nil
}

// output runs restic, and decodes its standard output as JSON.
func (r *Repository) output(ctx context.Context, into any, args ...string) error {
	var out bytes.Buffer
	if err := r.run(ctx, invocation{args: args, stdout: &out}); err != nil {
		return err
	}
	if err := json.Unmarshal(out.Bytes(), into); err != nil {
		return fmt.Errorf("read the output of restic %s: %w", args[0], err)
	}
	return nil
}
