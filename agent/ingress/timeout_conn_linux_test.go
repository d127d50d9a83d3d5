package ingress

import (
	"io"
	"net"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// backendConnPair returns a connection from dialBackend and the backend's end of it.
func backendConnPair(t *testing.T) (c, there net.Conn) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if c, err = dialBackend(t.Context(), "tcp", l.Addr().String()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	if there, err = l.Accept(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { there.Close() })
	return c, there
}

// Data from the backend does not prove that it has read the request.
func TestBackendMayStallAfterSendingData(t *testing.T) {
	t.Parallel()
	c, there := backendConnPair(t)
	c.SetWriteDeadline(time.Now().Add(time.Second)) // all buffers are full by then
	sent, _ := c.Write(make([]byte, 32<<20))
	there.Write([]byte("x"))
	if _, err := c.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	<-time.After(deadPeerTimeout + 2*time.Second)
	there.SetReadDeadline(time.Now().Add(time.Minute))
	if n, err := io.CopyN(io.Discard, there, int64(sent)); err != nil {
		t.Errorf("the backend read %d bytes, want %d: %v", n, sent, err)
	}
}

// The test reads TCP_USER_TIMEOUT back from the kernel.
func TestUserTimeoutGrowsWithUnsentData(t *testing.T) {
	c, there := backendConnPair(t)
	for _, step := range []struct {
		bytes    int
		answered bool
		want     time.Duration
	}{{1000, false, deadPeerTimeout}, {smallWriteBytes, false, stalledPeerTimeout}, {1000, false, stalledPeerTimeout}, {0, true, deadPeerTimeout}, {1000, false, deadPeerTimeout}, {smallWriteBytes, true, deadPeerTimeout}} {
		c.Write(make([]byte, step.bytes))
		io.ReadFull(there, make([]byte, step.bytes))
		if step.answered {
			there.Write([]byte("x"))
			c.Read(make([]byte, 1))
		}
		var got int
		if err := c.(*adaptiveTimeoutConn).raw.Control(func(fd uintptr) { got, _ = unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT) }); err != nil {
			t.Fatal(err)
		}
		if got := time.Duration(got) * time.Millisecond; got != step.want {
			t.Errorf("step %+v: timeout = %s", step, got)
		}
	}
}
