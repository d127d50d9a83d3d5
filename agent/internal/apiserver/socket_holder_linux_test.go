package apiserver

import (
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"testing"

	"github.com/cluster/cluster/agent/supervise"
	"github.com/cluster/cluster/server/web"
)

// startCaller starts a process that connects over TCP. It returns the server's end of the connection.
func startCaller(t testing.TB, env ...string) (*exec.Cmd, *net.TCPConn) {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	cmd := exec.Command("/proc/self/exe")
	cmd.Env = slices.Concat(os.Environ(), env, []string{fmt.Sprintf("%s=%d tcp %s", envCaller, os.Getuid(), listener.Addr())})
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cmd.Process.Kill()
		cmd.Wait()
	})
	conn, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return cmd, conn.(*net.TCPConn)
}

// peerInode returns the inode of the socket at the other end.
func peerInode(t testing.TB, conn *net.TCPConn) uint32 {
	t.Helper()
	_, inode, err := socketOwner(conn.RemoteAddr().(*net.TCPAddr), conn.LocalAddr().(*net.TCPAddr))
	if err != nil {
		t.Fatal("find the socket's owner (the kernel needs CONFIG_INET_DIAG):", err)
	}
	return inode
}

func TestRecentCallersDoNotDecideIdentity(t *testing.T) {
	s := &Server{cfg: Config{Logger: slog.New(slog.DiscardHandler)}}
	_, operator := startCaller(t)
	_, task := startCaller(t, supervise.MarkerEnv+"=some/task/0")
	peerInode(t, task)
	for range 2 { // the second time, both are recent callers
		if got := s.identify(operator); got.Standing != web.Operator {
			t.Errorf("the agent's user is %+v, want an operator", got)
		}
		if got := s.identify(task); got.Standing != web.User {
			t.Errorf("the agent's user in a task is %+v, want an ordinary user", got)
		}
	}
}

func TestSearchSkipsThreadsAndStalePIDs(t *testing.T) {
	cmd, conn := startCaller(t)
	threads, err := os.ReadDir(fmt.Sprintf("/proc/%d/task", cmd.Process.Pid))
	if err != nil {
		t.Fatal(err)
	}
	search := holderSearch{recent: []socketHolder{{pid: os.Getpid()}, {pid: 1 << 30}}}
	for _, thread := range threads {
		if id, _ := strconv.Atoi(thread.Name()); id != cmd.Process.Pid {
			search.recent = append(search.recent, socketHolder{pid: id})
		}
	}
	if holder, ok := search.find(peerInode(t, conn)); !ok || holder.pid != cmd.Process.Pid {
		t.Errorf("found %+v, %v, want process %d", holder, ok, cmd.Process.Pid)
	}
	if want := []int{cmd.Process.Pid, os.Getpid()}; !slices.EqualFunc(search.recent, want, func(h socketHolder, pid int) bool { return h.pid == pid }) {
		t.Errorf("the recent callers are %v, want %v", search.recent, want)
	}
}

func TestSearchFindsOldProcess(t *testing.T) {
	cmd, conn := startCaller(t)
	for range newestPIDs {
		if err := exec.Command("true").Run(); err != nil {
			t.Fatal(err)
		}
	}
	if holder, ok := new(holderSearch).find(peerInode(t, conn)); !ok || holder.pid != cmd.Process.Pid {
		t.Errorf("found %+v, %v, want process %d", holder, ok, cmd.Process.Pid)
	}
}

func TestNearbySearchIsLimited(t *testing.T) {
	_, conn := startCaller(t)
	holder, ok := new(holderSearch).find(peerInode(t, conn))
	if !ok {
		t.Fatal("the caller was not found")
	}
	for distance, want := range map[int]bool{0: true, -1: true, nearbyFDs: true, nearbyFDs + 1: false} {
		got, ok := findNearby(socketHolder{pid: holder.pid, fd: holder.fd + distance}, holder.link)
		if ok != want || ok && got.fd != holder.fd {
			t.Errorf("from a distance of %d: found %+v, %v, want %v", distance, got, ok, want)
		}
	}
}

func TestCallerThatExitedIsNoOperator(t *testing.T) {
	s := &Server{cfg: Config{Logger: slog.New(slog.DiscardHandler)}}
	cmd, conn := startCaller(t)
	holder, ok := s.holders.find(peerInode(t, conn))
	if !ok || !holder.isCurrent() {
		t.Fatalf("the running caller is %+v, %v; want a current socket holder", holder, ok)
	}
	cmd.Process.Kill()
	cmd.Wait()
	if holder.isCurrent() {
		t.Error("a process that has exited still holds its socket")
	}
	if got := s.identify(conn); got.Standing != web.User {
		t.Errorf("a recent caller that has exited is %+v, want an ordinary user", got)
	}
}
