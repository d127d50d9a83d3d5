package nodedns

import (
	"fmt"
	"log/slog"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/agent/supervise"
	"golang.org/x/sys/unix"
)

// TestInheritedSocketsSurviveSlowStart: they are there until the agent has started, and no longer than its start needs.
func TestInheritedSocketsSurviveSlowStart(t *testing.T) {
	const address = "127.0.0.1:53"
	var lines string
	for range 2 { // as the supervisor leaves them: copies that are this process's own
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer listener.Close()
		file, err := listener.(*net.TCPListener).File()
		if err != nil {
			t.Fatal(err)
		}
		defer file.Close()
		fd, err := unix.Dup(int(file.Fd()))
		if err != nil {
			t.Fatal(err)
		}
		lines += fmt.Sprintf("%d tcp %s\n", fd, address)
	}
	t.Setenv("CLUSTER_HELD_SOCKETS", lines)
	synctest.Test(t, func(t *testing.T) {
		held := InheritSockets(new(supervise.Client), slog.New(slog.DiscardHandler))
		time.Sleep(time.Minute)
		if listener, _ := held.Take(address); listener == nil {
			t.Error("after a slow start the socket is gone")
		} else {
			listener.Close()
		}
		held.CloseUnused()
		if listener, _ := held.Take(address); listener != nil {
			t.Error("a socket that nobody wants is kept")
			listener.Close()
		}
	})
}
