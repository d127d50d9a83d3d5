package link

import (
	"io"
	"net"
	"testing"
	"time"
)

// Data from the node, such as a keep-alive, does not prove that it has read the request.
func TestBulkWriteTimeoutSurvivesEarlyResponse(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	plain, err := (&net.Dialer{Control: setUserTimeout}).DialContext(t.Context(), "tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	c := newTimeoutConn(plain)
	defer c.Close()
	there, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer there.Close()
	c.SetWriteDeadline(time.Now().Add(time.Second)) // by then all buffers are full
	sent, _ := c.Write(make([]byte, 32<<20))
	there.Write([]byte("x"))
	if _, err := c.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	<-time.After(tcpUserTimeout + 2*time.Second)
	there.SetReadDeadline(time.Now().Add(time.Minute))
	if n, err := io.CopyN(io.Discard, there, int64(sent)); err != nil {
		t.Fatalf("the node read %d bytes, want %d: %v", n, sent, err)
	}
	there.Write([]byte("x"))
	if _, err := c.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	if now := swapUserTimeout(c.raw, tcpUserTimeout); now != tcpUserTimeout {
		t.Errorf("TCP user timeout after the transfer = %s, want %s", now, tcpUserTimeout)
	}
}
