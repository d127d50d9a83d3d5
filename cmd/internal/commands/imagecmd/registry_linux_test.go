package imagecmd

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/url"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli/clitest"
	"github.com/cluster/cluster/server/api"
)

// loginTerminal runs `cluster registry login` on a pseudo-terminal.
type loginTerminal struct {
	t           *testing.T
	master, tty *os.File
	screen      string
	interrupt   context.CancelFunc
	status      chan int
	sent        chan api.RegistryCredentials
}

func startLogin(t *testing.T) *loginTerminal {
	l := &loginTerminal{t: t, status: make(chan int, 1), sent: make(chan api.RegistryCredentials, 1)}
	fd, err := unix.Open("/dev/ptmx", unix.O_RDWR|unix.O_NOCTTY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	l.must(err)
	l.master = os.NewFile(uintptr(fd), "master")
	t.Cleanup(func() { l.master.Close() })
	l.must(l.master.SetReadDeadline(time.Now().Add(time.Minute)))
	l.must(unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0))
	number, err := unix.IoctlGetInt(fd, unix.TIOCGPTN)
	l.must(err)
	l.tty, err = os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0)
	l.must(err)
	t.Cleanup(func() { l.tty.Close() })

	s := clitest.NewSession(t, Registry)
	s.Fake.Handlers[api.RegistryLogin] = func(registry string, _ url.Values, body []byte) (any, error) {
		var credentials api.RegistryCredentials
		err := json.Unmarshal(body, &credentials)
		l.sent <- credentials
		return api.RegistryLoginResponse{Registry: registry}, err
	}
	app := s.App(l.tty, l.tty)
	app.Stdin = l.tty
	ctx, cancel := context.WithCancel(t.Context())
	l.interrupt = cancel
	go func() { l.status <- app.Run(ctx, []string{"registry", "login", "https://index.docker.io/v1/"}) }()
	l.await("Username: ")
	return l
}

func (l *loginTerminal) must(err error) {
	l.t.Helper()
	if err != nil {
		l.t.Fatalf("%v; the screen has %q", err, l.screen)
	}
}

func (l *loginTerminal) await(text string) {
	l.t.Helper()
	for buffer := make([]byte, 1024); !strings.Contains(l.screen, text); {
		n, err := l.master.Read(buffer)
		l.screen += string(buffer[:n])
		l.must(err)
	}
}

func (l *loginTerminal) enter(line string) {
	_, err := io.WriteString(l.master, line+"\r")
	l.must(err)
}

func (l *loginTerminal) echoes() bool {
	state, err := unix.IoctlGetTermios(int(l.tty.Fd()), unix.TCGETS)
	l.must(err)
	return state.Lflag&unix.ECHO != 0
}

// reachPassword enters a user name, and returns once the input is hidden.
func (l *loginTerminal) reachPassword() {
	l.enter("ci")
	l.await("(input is hidden): ")
	for deadline := time.Now().Add(time.Minute); l.echoes(); { // a terminal has no event for this
		if time.Now().After(deadline) {
			l.t.Fatal("the terminal echoes the password")
		}
	}
}

func (l *loginTerminal) exitStatus() int {
	select {
	case status := <-l.status:
		return status
	case <-time.After(time.Minute):
		l.t.Fatalf("the command does not end; the screen has %q", l.screen)
		return 0
	}
}

func TestLoginPromptHidesThePassword(t *testing.T) {
	l := startLogin(t)
	l.reachPassword()
	l.enter("s3cret pw")
	l.await(`Logged in to docker.io for namespace "default"`)
	if sent := <-l.sent; l.exitStatus() != 0 || sent != (api.RegistryCredentials{Username: "ci", Password: "s3cret pw"}) || strings.Contains(l.screen, "s3cret") || !l.echoes() {
		t.Errorf("sent %+v; the screen has %q, and echoes: %t", sent, l.screen, l.echoes())
	}
}

func TestLoginPromptCanBeLeft(t *testing.T) {
	for name, leave := range map[string]func(*loginTerminal){
		"interrupt at the user name": func(l *loginTerminal) { l.interrupt() },
		"interrupt at the password":  func(l *loginTerminal) { l.reachPassword(); l.interrupt() },
		"empty user name":            func(l *loginTerminal) { l.enter(""); l.await("user name: it is empty") },
		"empty password":             func(l *loginTerminal) { l.reachPassword(); l.enter(""); l.await("token: it is empty") },
	} {
		t.Run(name, func(t *testing.T) {
			l := startLogin(t)
			if leave(l); l.exitStatus() == 0 || len(l.sent) > 0 || !l.echoes() {
				t.Errorf("want a failure, no request, and a terminal that echoes; the screen has %q", l.screen)
			}
		})
	}
}

func TestRegistryCommandsExplainAnOldServer(t *testing.T) {
	s := clitest.NewSession(t, Registry)
	s.Stdin = "s3cret-pw"
	for route, args := range map[api.Route]string{api.RegistryLogin: "login -username ci -password-stdin", api.RegistriesList: "list", api.RegistryLogout: "logout"} {
		s.Fake.Handlers[route] = func(string, url.Values, []byte) (any, error) {
			return nil, cluster.Errorf(cluster.CodeNotFound, "404 page not found")
		}
		if out, status := s.Run(strings.Fields("registry " + args)...); status == 0 || !strings.Contains(out, "`cluster upgrade`") {
			t.Errorf("%s: status %d, output %q", args, status, out)
		}
	}
}
