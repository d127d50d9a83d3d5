package apiserver

import (
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/agent/supervise"
	"github.com/cluster/cluster/internal/testhost"
	"github.com/cluster/cluster/server/web"
)

func TestOperatorClassification(t *testing.T) {
	for _, c := range []struct {
		cred peerCred
		want web.HostIdentity
	}{
		{peerCred{uid: 0, name: "root"}, web.HostIdentity{Standing: web.Operator, Name: "root"}},
		{peerCred{uid: 1000, name: "ann", privileged: true}, web.HostIdentity{Standing: web.Operator, Name: "ann"}},
		{peerCred{uid: 1001, name: "bob"}, web.HostIdentity{Standing: web.User, Name: "bob"}},
		{peerCred{uid: 1002}, web.HostIdentity{Standing: web.User, Name: "1002"}},
		{peerCred{uid: 0, name: "root", confined: "a task"}, web.HostIdentity{Standing: web.User, Name: "root in a task"}},
		{peerCred{uid: 0, name: "root", confined: "a container"}, web.HostIdentity{Standing: web.User, Name: "root in a container"}},
		{peerCred{uid: 1000, name: "ann", privileged: true, confined: "a task"}, web.HostIdentity{Standing: web.User, Name: "ann in a task"}},
		{peerCred{uid: 0, name: "root", hiddenProcess: true}, web.HostIdentity{Standing: web.User, Name: "root, whose process is not visible,"}},
	} {
		if got := c.cred.visitor(); got != c.want {
			t.Errorf("%+v is %+v, want %+v", c.cred, got, c.want)
		}
	}
}

// envCaller makes the test binary act as a caller. Its value is "UID NETWORK ADDRESS".
const envCaller = "CLUSTER_TEST_VISIT"

func TestMain(m *testing.M) {
	if os.Getenv(envCaller) != "" {
		os.Exit(runCaller())
	}
	os.Exit(m.Run())
}

// runCaller opens a connection and waits until it is closed.
func runCaller() int {
	fields := strings.Fields(os.Getenv(envCaller))
	uid, _ := strconv.Atoi(fields[0])
	if uid != os.Getuid() {
		if err := syscall.Setgroups(nil); err != nil {
			fmt.Println(err)
			return 1
		}
		if err := syscall.Setuid(uid); err != nil {
			fmt.Println(err)
			return 1
		}
	}
	conn, err := dialAs(fields[1], fields[2])
	if err != nil {
		fmt.Println(err)
		return 1
	}
	io.Copy(io.Discard, conn)
	return 0
}

// dialAs connects. The network "mapped" uses an IPv6 socket with an IPv4-mapped address, as some
// runtimes do.
func dialAs(network, address string) (io.Reader, error) {
	if network != "mapped" {
		return net.Dial(network, address)
	}
	fd, err := unix.Socket(unix.AF_INET6, unix.SOCK_STREAM, 0)
	if err != nil {
		return nil, err
	}
	_, port, _ := net.SplitHostPort(address)
	to := &unix.SockaddrInet6{}
	to.Port, _ = strconv.Atoi(port)
	copy(to.Addr[:], net.ParseIP("127.0.0.1").To16())
	return os.NewFile(uintptr(fd), "mapped"), unix.Connect(fd, to)
}

// The callers are processes of several users, in tasks and in other namespaces.
func TestLocalCallersAreIdentified(t *testing.T) {
	testhost.NeedsRoot(t)
	dir, err := os.MkdirTemp("", "visitor-") // other users must be able to reach the socket
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	socket := filepath.Join(dir, "api.sock")
	s := &Server{cfg: Config{Logger: slog.New(slog.DiscardHandler)}}
	listeners := map[string]net.Listener{}
	for network, address := range map[string]string{"unix": socket, "tcp4": "127.0.0.1:0", "tcp6": "[::1]:0"} {
		listener, err := net.Listen(network, address)
		if err != nil && network == "tcp6" {
			t.Run(network, func(t *testing.T) { t.Skip("needs IPv6:", err) })
			continue
		}
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { listener.Close() })
		listeners[network] = listener
	}
	listeners["mapped"] = listeners["tcp4"]
	for _, mode := range []struct {
		path string
		mode os.FileMode
	}{{dir, 0o711}, {socket, 0o666}} {
		if err := os.Chmod(mode.path, mode.mode); err != nil {
			t.Fatal(err)
		}
	}
	for _, tc := range []struct {
		uid   int
		env   string
		clone uintptr
		want  web.HostIdentity
	}{
		{0, "", 0, web.HostIdentity{Standing: web.Operator, Name: "root"}},
		{54321, "", 0, web.HostIdentity{Standing: web.User, Name: "54321"}},
		{0, supervise.MarkerEnv + "=some/task/0", 0, web.HostIdentity{Standing: web.User, Name: "root in a task"}},
		{0, "", unix.CLONE_NEWPID, web.HostIdentity{Standing: web.User, Name: "root in a separate namespace"}},
		{0, "", unix.CLONE_NEWUSER, web.HostIdentity{Standing: web.User, Name: "root in a separate namespace"}},
	} {
		for network, listener := range listeners {
			cmd := exec.Command("/proc/self/exe")
			cmd.Env = append(os.Environ(), fmt.Sprintf("%s=%d %s %s", envCaller, tc.uid, network, listener.Addr()), tc.env)
			cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: tc.clone}
			if tc.clone == unix.CLONE_NEWUSER {
				all := []syscall.SysProcIDMap{{Size: 1 << 16}}
				cmd.SysProcAttr.UidMappings, cmd.SysProcAttr.GidMappings = all, all
			}
			output := &strings.Builder{}
			cmd.Stdout = output
			if err := cmd.Start(); err != nil {
				t.Run(tc.want.Name, func(t *testing.T) { t.Skip("cannot create the namespace:", err) })
				continue
			}
			go func() { // unblock Accept if the caller fails
				if cmd.Wait() != nil {
					listener.Close()
				}
			}()
			conn, err := listener.Accept()
			if err != nil {
				t.Fatalf("%+v over %s: %v %s", tc, network, err, output)
			}
			if got := s.identify(conn); got != tc.want {
				t.Errorf("%+v over %s: identity = %+v, want %+v", tc, network, got, tc.want)
			}
			conn.Close()
		}
	}
}

func BenchmarkIdentifyCaller(b *testing.B) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		b.Fatal(err)
	}
	defer listener.Close()
	client, err := net.Dial("tcp", listener.Addr().String())
	if err != nil {
		b.Fatal(err)
	}
	defer client.Close()
	conn, err := listener.Accept()
	if err != nil {
		b.Fatal(err)
	}
	defer conn.Close()
	s := &Server{cfg: Config{Logger: slog.New(slog.DiscardHandler)}}
	for b.Loop() {
		if got := s.identify(conn); got.Standing != web.Operator {
			b.Fatal(got)
		}
	}
}
