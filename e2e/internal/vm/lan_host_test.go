//go:build linux

package vm

import (
	"net"
	"testing"

	"github.com/cluster/cluster/e2e/lan"
)

// The link of a host that has begun to boot is an ordinary machine of the LAN.
func TestBootingHostDoesNotReachAnotherGuest(t *testing.T) {
	t.Parallel()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	network := lan.New(t, lan.Config{})
	link, err := network.Machine("booting")
	check(err)
	other, err := network.Machine("other")
	check(err)
	check(other.Command(t.Context(), "ip", "address", "add", ControlAddress+"/32", "dev", "lo").Run())
	listener, err := other.Listen(t.Context(), "tcp", ControlAddress+":0")
	check(err)
	defer listener.Close()

	conn, err := link.DialContext(t.Context(), "tcp", listener.Addr().String())
	check(err) // otherwise the test proves nothing
	conn.Close()
	host := &LANHost{Link: link}
	if conn, err := host.DialControl(t.Context(), uint16(listener.Addr().(*net.TCPAddr).Port)); err == nil {
		conn.Close()
		t.Error("the control connection went to another guest")
	}
}
