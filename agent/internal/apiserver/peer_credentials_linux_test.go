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

	"github.com/cluster/cluster/agent/internal/agenttest"
	"github.com/cluster/cluster/agent/supervise"
	"github.com/cluster/cluster/server/web"
)

func TestWhoIsAnOperator(t *testing.T) {
	for _, c := range []struct {
		asking asking
		want   web.Visitor
	}{
		{asking{uid: 0, name: "root"}, web.Visitor{Standing: web.Operator, Name: "root"}},
		{asking{uid: 1000, name: "ann", keeper: true}, web.Visitor{Standing: web.Operator, Name: "ann"}},
		{asking{uid: 1001, name: "bob"}, web.Visitor{Standing: web.User, Name: "bob"}},
		{asking{uid: 1002}, web.Visitor{Standing: web.User, Name: "1002"}},
		{asking{uid: 0, name: "root", confined: "a task"}, web.Visitor{Standing: web.User, Name: "root in a task"}},
		{asking{uid: 0, name: "root", confined: "a container"}, web.Visitor{Standing: web.User, Name: "root in a container"}},
		{asking{uid: 1000, name: "ann", keeper: true, confined: "a task"}, web.Visitor{Standing: web.User, Name: "ann in a task"}},
		{asking{uid: 0, name: "root", unseen: true}, web.Visitor{Standing: web.User, Name: "root, whose process is not visible,"}},
	} {
		if got := c.asking.visitor(); got != c.want {
			t.Errorf("%+v is %+v, want %+v", c.asking, got, c.want)
		}
	}
}

// envVisit says to a visitor of the tests where to go and as whom: UID NETWORK ADDRESS.
const envVisit = "CLUSTER_TEST_VISIT"

func TestMain(m *testing.M) {
	if os.Getenv(envVisit) != "" {
		os.Exit(visit())
	}
	os.Exit(m.Run())
}

// visit is a process that opens a connection and waits until it is closed.
func visit() int {
	words := strings.Fields(os.Getenv(envVisit))
	uid, _ := strconv.Atoi(words[0])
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
	conn, err := dialAs(words[1], words[2])
	if err != nil {
		fmt.Println(err)
		return 1
	}
	io.Copy(io.Discard, conn)
	return 0
}

// dialAs connects; "mapped" is to an address of IPv4 by a socket of IPv6, as some runtimes do.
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

// TestVisitorsAreWhoTheyAre lets processes of several users and from several places knock.
func TestVisitorsAreWhoTheyAre(t *testing.T) {
	agenttest.NeedsRoot(t)
	dir, err := os.MkdirTemp("", "visitor-") // others must reach the socket by its path
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	socket := filepath.Join(dir, "api.sock")
	s := &Server{cfg: Config{Logger: slog.New(slog.DiscardHandler)}}
	doors := map[string]net.Listener{}
	for network, address := range map[string]string{"unix": socket, "tcp4": "127.0.0.1:0", "tcp6": "[::1]:0"} {
		door, err := net.Listen(network, address)
		if err != nil && network == "tcp6" {
			t.Log("no IPv6 here:", err)
			continue
		}
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { door.Close() })
		doors[network] = door
	}
	doors["mapped"] = doors["tcp4"]
	for _, mode := range []struct {
		path string
		mode os.FileMode
	}{{dir, 0o711}, {socket, 0o666}} {
		if err := os.Chmod(mode.path, mode.mode); err != nil {
			t.Fatal(err)
		}
	}
	for _, v := range []struct {
		uid   int
		env   string
		clone uintptr
		want  web.Visitor
	}{
		{0, "", 0, web.Visitor{Standing: web.Operator, Name: "root"}},
		{54321, "", 0, web.Visitor{Standing: web.User, Name: "54321"}},
		{0, supervise.MarkerEnv + "=some/task/0", 0, web.Visitor{Standing: web.User, Name: "root in a task"}},
		{0, "", unix.CLONE_NEWPID, web.Visitor{Standing: web.User, Name: "root in a separate namespace"}},
		{0, "", unix.CLONE_NEWUSER, web.Visitor{Standing: web.User, Name: "root in a separate namespace"}},
	} {
		for network, door := range doors {
			visitor := exec.Command("/proc/self/exe")
			visitor.Env = append(os.Environ(), fmt.Sprintf("%s=%d %s %s", envVisit, v.uid, network, door.Addr()), v.env)
			visitor.SysProcAttr = &syscall.SysProcAttr{Cloneflags: v.clone}
			if v.clone == unix.CLONE_NEWUSER {
				all := []syscall.SysProcIDMap{{Size: 1 << 16}}
				visitor.SysProcAttr.UidMappings, visitor.SysProcAttr.GidMappings = all, all
			}
			said := &strings.Builder{}
			visitor.Stdout = said
			if err := visitor.Start(); err != nil {
				t.Logf("%+v: %v", v, err) // a machine that lets nobody have such a namespace
				continue
			}
			go func() { // one that cannot come is not waited for
				if visitor.Wait() != nil {
					door.Close()
				}
			}()
			conn, err := door.Accept()
			if err != nil {
				t.Fatalf("%+v by %s: %v %s", v, network, err, said)
			}
			if got := s.visitor(conn); got != v.want {
				t.Errorf("%+v by %s is %+v", v, network, got)
			}
			conn.Close()
		}
	}
}

func BenchmarkVisitor(b *testing.B) {
	door, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		b.Fatal(err)
	}
	defer door.Close()
	there, err := net.Dial("tcp", door.Addr().String())
	if err != nil {
		b.Fatal(err)
	}
	defer there.Close()
	conn, err := door.Accept()
	if err != nil {
		b.Fatal(err)
	}
	defer conn.Close()
	s := &Server{cfg: Config{Logger: slog.New(slog.DiscardHandler)}}
	for b.Loop() {
		if v := s.visitor(conn); v.Standing != web.Operator {
			b.Fatal(v)
		}
	}
}
