package e2e

import (
	"errors"
	"fmt"
	"net"
	"testing"
)

// portRange is a range of ports that is reserved for one test. A listener on the port before the
// range acts as a lock, also against other test runs on this host.
type portRange struct {
	lock        net.Listener
	first, last int
}

// reservePorts reserves the first free range of count ports between from and until.
func reservePorts(from, until, count int) (*portRange, error) {
	for port := from; port+count < until; port += count + 1 {
		claim, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port))
		if err != nil {
			continue // reserved by another test
		}
		look, err := net.Listen("tcp", fmt.Sprintf(":%d", port+1))
		if err == nil {
			return &portRange{lock: claim, first: port + 1, last: port + count}, look.Close()
		}
		claim.Close()
	}
	return nil, errors.New("no ports are left: too many agents live at once")
}

// release frees the range.
func (p *portRange) release() { p.lock.Close() }

// freePort reserves a port until the test ends. Neither the kernel nor an agent assigns ports in
// its range.
func freePort(t *testing.T) int {
	t.Helper()
	one, err := reservePorts(10000, 20000, 1)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(one.release)
	return one.first
}

func TestPortReservationsAreExclusive(t *testing.T) {
	a, b := freePort(t), freePort(t)
	if a == b {
		t.Errorf("both reservations have port %d", a)
	}
	t.Run("given back", func(t *testing.T) { b = freePort(t) })
	c, err := reservePorts(b-1, b+1, 1)
	if err != nil {
		t.Fatalf("port %d cannot be reserved again", b)
	}
	c.release()
}
