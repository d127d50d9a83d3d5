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

// Inherited sockets stay open until start-up has finished, however long it takes, and no longer.
func TestInheritedSocketsSurviveSlowStart(t *testing.T) {
	const address = "127.0.0.1:53"
	var lines string
	for range 2 { // duplicates owned by this process, as the supervisor passes them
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
			t.Error("an unused socket was not closed")
			listener.Close()
		}
	})
}
