package e2e

import (
	"errors"
	"fmt"
	"net"
	"testing"
)

// portRange is a row of ports that is one test's. A listener on the port before them tells that to all others, also to those of another run on this machine.
type portRange struct {
	lock        net.Listener
	first, last int
}

// reservePorts takes so many ports in a row between two others, the first that nobody has.
func reservePorts(from, until, count int) (*portRange, error) {
	for port := from; port+count < until; port += count + 1 {
		claim, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port))
		if err != nil {
			continue // somebody else's
		}
		look, err := net.Listen("tcp", fmt.Sprintf(":%d", port+1))
		if err == nil {
			return &portRange{lock: claim, first: port + 1, last: port + count}, look.Close()
		}
		claim.Close()
	}
	return nil, errors.New("no ports are left: too many agents live at once")
}

// release lets others have them.
func (p *portRange) release() { p.lock.Close() }

// freePort is a port that is the test's until it ends, and that neither the kernel nor an agent gives away.
func freePort(t *testing.T) int {
	t.Helper()
	one, err := reservePorts(10000, 20000, 1)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(one.release)
	return one.first
}

// Who has ports has them alone, until they are given back.
func TestPortReservationsAreExclusive(t *testing.T) {
	a, b := freePort(t), freePort(t)
	if a == b {
		t.Errorf("both have %d", a)
	}
	t.Run("given back", func(t *testing.T) { b = freePort(t) })
	c, err := reservePorts(b-1, b+1, 1)
	if err != nil {
		t.Fatalf("nobody gets port %d any more", b)
	}
	c.release()
}
