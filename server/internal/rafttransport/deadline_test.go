package rafttransport

import (
	"net"
	"testing"
	"testing/synctest"
	"time"
)

// Without a reader, a write fails after its timeout plus the transfer time of its bytes.
func TestDeadlineConnTimesOutWithoutReader(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		localConn, peer := net.Pipe()
		defer peer.Close()
		conn := &DeadlineConn{Conn: localConn}
		defer conn.Close()
		start := time.Now()
		if err := conn.SetDeadline(start.Add(2 * time.Second)); err != nil {
			t.Fatal(err)
		}
		if _, err := conn.Write(make([]byte, minBandwidth)); err == nil || time.Since(start) != 3*time.Second {
			t.Errorf("got %v after %v, want a timeout after 3s", err, time.Since(start))
		}
	})
}
