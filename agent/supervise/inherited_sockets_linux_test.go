package supervise

import (
	"context"
	"errors"
	"net"
	"os"
	"strconv"
	"syscall"
	"testing"
	"time"
)

// startEchoServer replies to packets with this process's PID. It uses the previous agent's socket,
// or opens one and writes its address to the file.
func startEchoServer(c *Client, file string) error {
	left := InheritedSockets()
	defer left.Close()
	if all := left.Packets("echo"); len(all) == 1 {
		return serveEcho(c, all[0])
	}
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	if err := os.WriteFile(file, []byte(conn.LocalAddr().String()), 0o600); err != nil {
		return err
	}
	return serveEcho(c, conn)
}

func serveEcho(c *Client, conn net.PacketConn) error {
	raw, err := conn.(*net.UDPConn).SyscallConn()
	if err != nil {
		return err
	}
	var held error
	if err := raw.Control(func(fd uintptr) { held = c.Hold(context.Background(), []InheritedSocket{{"echo", int(fd)}}) }); err != nil || held != nil {
		return held
	}
	go func() {
		buffer := make([]byte, 10)
		for {
			_, from, err := conn.ReadFrom(buffer)
			if err != nil {
				return
			}
			_, _ = conn.WriteTo([]byte(strconv.Itoa(os.Getpid())), from)
		}
	}()
	return nil
}

// The next agent replies to packets that arrive while no agent is running, also across a supervisor
// upgrade.
func TestSocketsOutliveAgent(t *testing.T) {
	h := newHarness(t, func(h *harness) { h.rc.AgentArgs = []string{"echo"} }).startAndConnect()
	address, err := os.ReadFile(h.rc.Socket + ".udp")
	if err != nil {
		t.Fatal(err)
	}
	conn, err := net.Dial("udp", string(address))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if deadline, ok := h.ctx().Deadline(); ok {
		_ = conn.SetDeadline(deadline)
	}
	do := func() string {
		t.Helper()
		buffer := make([]byte, 10)
		if _, err := conn.Write([]byte("?")); err != nil {
			t.Fatal(err)
		}
		n, err := conn.Read(buffer)
		if err != nil {
			t.Fatal(err)
		}
		return string(buffer[:n])
	}
	first := do()
	h.crashAgent(1)
	second := do()
	if second == first || second != strconv.Itoa(h.agentPID()) {
		t.Errorf("responses came from PID %s and then %s, want the new agent's second", first, second)
	}
	h.connect()
	_ = h.cmd.Process.Signal(syscall.SIGHUP)
	h.eventually("another agent", func() bool {
		if _, err := conn.Write([]byte("?")); err != nil {
			t.Fatal(err)
		}
		_ = conn.SetReadDeadline(time.Now().Add(time.Second)) // an exiting agent may consume the packet
		buffer := make([]byte, 10)
		n, err := conn.Read(buffer)
		if err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Fatal(err)
		}
		return err == nil && string(buffer[:n]) != second
	})
}
