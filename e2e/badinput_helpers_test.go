package e2e

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"
)

// errorCase is a command line that must fail, with its complete error output. Arguments are split
// at spaces. In the texts, <dir> is the test's directory, <n> a number, <id> an ID or ID prefix,
// and <any> any text.
type errorCase struct {
	name       string
	args       string
	file       string // contents of the file "in", or "" for none
	stdin      string
	status     int
	wantStderr string // without "Error: "; a trailing newline matches any further output
}

var placeholders = strings.NewReplacer("<n>", "[0-9]+", "<id>", "[0-9a-f-]+", "<any>", "(?s:.*)")

// matches reports whether text matches want, which can contain errorCase's placeholders.
func (e *testEnv) matches(text, want string) bool {
	want = regexp.QuoteMeta(strings.ReplaceAll(want, "<dir>", e.dir))
	return regexp.MustCompile("^" + placeholders.Replace(want) + "$").MatchString(text)
}

// runWithStdin runs a CLI command with the given standard input.
func (e *testEnv) runWithStdin(stdin string, args ...string) (stdout, stderr string, status int) {
	ctx, cancel := context.WithTimeout(context.Background(), commandTimeout)
	defer cancel()
	cmd := e.command(ctx, args...)
	cmd.WaitDelay = 5 * time.Second
	var out, errs bytes.Buffer
	cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(stdin), &out, &errs
	status = -1
	if err := cmd.Run(); err == nil || errors.As(err, new(*exec.ExitError)) {
		status = cmd.ProcessState.ExitCode()
	}
	return out.String(), errs.String(), status
}

// runErrorCase runs the case and checks its exit status and output.
func (e *testEnv) runErrorCase(t *testing.T, m errorCase) {
	t.Helper()
	if m.file != "" {
		if err := os.WriteFile(filepath.Join(e.dir, "in"), []byte(m.file), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	stdout, stderr, status := e.runWithStdin(m.stdin, strings.Fields(strings.ReplaceAll(m.args, "<dir>", e.dir))...)
	output := strings.TrimSuffix(errorText(stderr), "\n")
	if status != m.status || !e.matches(output, m.wantStderr) {
		t.Errorf("cluster %s\nexit status = %d, want %d; error:\n%s\nwant\n%s\nstandard output:\n%s", m.args, status, m.status, output, m.wantStderr, stdout)
	}
	if strings.Contains(stderr, "goroutine ") {
		t.Errorf("the command crashed:\n%s", stderr)
	}
}

// errorText returns stderr without log lines and without the "Error: " prefix.
func errorText(stderr string) string {
	var out strings.Builder
	for line := range strings.Lines(stderr) {
		if !strings.HasPrefix(line, "time=") {
			out.WriteString(strings.TrimPrefix(line, "Error: "))
		}
	}
	return out.String()
}

// startAgent starts the agent "one" and waits until it is ready.
func (e *testEnv) startAgent(t *testing.T, flags ...string) {
	t.Helper()
	if err := e.launch("one", flags...); err != nil {
		t.Fatal(err)
	}
	if err := e.awaitReady(); err != nil {
		t.Fatal(err)
	}
}

// checkAgentAlive fails the test if the agent has crashed or does not respond.
func (e *testEnv) checkAgentAlive(t *testing.T) {
	t.Helper()
	if out, stderr, status := e.runWithStdin("", "node", "status"); status != 0 || !strings.Contains(out, "ready") {
		t.Errorf("the agent does not respond: %s%s", out, stderr)
	}
	log, err := os.ReadFile(e.logPath("one"))
	if err != nil {
		t.Fatal(err)
	}
	if bytes.Contains(log, []byte("goroutine ")) || bytes.Count(log, []byte(`msg="agent started"`)) != 1 {
		t.Errorf("the agent crashed:\n%s", log)
	}
}

// mountTmpfs mounts a tmpfs in the test's directory. It skips the test unless run as root.
func (e *testEnv) mountTmpfs(t *testing.T, name, options string) string {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("only root can mount a file system")
	}
	dir := filepath.Join(e.dir, name)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Mount("tmpfs", dir, "tmpfs", 0, options); err != nil {
		t.Skipf("cannot mount on this host: %v", err)
	}
	t.Cleanup(func() {
		e.killAll() // no process may still use the mount
		if err := syscall.Unmount(dir, syscall.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
	return dir
}

// usedDataDir returns an environment whose data directory "one" belongs to an agent that has run a
// job and exited.
func usedDataDir(t *testing.T) *testEnv {
	t.Helper()
	w := tempEnv(t)
	w.startAgent(t)
	w.writeFile(t, "in", jobFile("batch", `command = "/bin/true"`, ""))
	if _, stderr, status := w.runWithStdin("", "job", "run", "in"); status != 0 {
		t.Fatal(stderr)
	}
	if err := w.terminate("one"); err != nil {
		t.Fatal(err)
	}
	delete(w.agents, "one")
	return w
}

func (e *testEnv) writeFile(t *testing.T, name, text string) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(e.dir, name), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// jobFile returns a job "a" with one raw_exec task that is never restarted.
func jobFile(kind, config, more string) string {
	return `job "a" {
  type = "` + kind + `"
  group "g" {
    restart {
      attempts = 0
      mode     = "fail"
    }
    task "t" {
      driver = "raw_exec"
      config {
        ` + config + `
      }
` + more + `
    }
  }
}
`
}

// fakeEngine is a fake Docker engine on a Unix socket.
type fakeEngine struct {
	path   string
	server *http.Server
}

// newFakeEngine serves every request with the given handler.
func newFakeEngine(t *testing.T, w *testEnv, response http.HandlerFunc) *fakeEngine {
	t.Helper()
	e := &fakeEngine{path: filepath.Join(w.dir, "docker.sock")}
	listener, err := net.Listen("unix", e.path)
	if err != nil {
		t.Fatal(err)
	}
	e.server = &http.Server{Handler: response}
	done := make(chan struct{})
	go func() { defer close(done); _ = e.server.Serve(listener) }() // returns http.ErrServerClosed
	t.Cleanup(func() { e.server.Close(); <-done })
	return e
}

// agentConfig returns the agent configuration that selects this engine.
func (e *fakeEngine) agentConfig() string {
	return `plugin "docker" {
  config {
    endpoint = "unix://` + e.path + `"
  }
}
`
}

// sendRaw sends bytes to a port and returns the start of the response.
func sendRaw(network, address, text string, within time.Duration) (string, error) {
	conn, err := net.DialTimeout(network, address, 5*time.Second)
	if err != nil {
		return "", err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(within)); err != nil {
		return "", err
	}
	_, _ = io.WriteString(conn, text) // the peer need not read all of it
	response := make([]byte, 100)
	n, _ := io.ReadAtLeast(conn, response, len(response)) // nor does it have to respond
	return string(response[:n]), nil
}
