package backendcheck

import (
	"errors"
	"net"
	"slices"
	"syscall"
	"testing"
)

func TestSocketIsListedAndAcceptsUntilItIsClosed(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	address := listener.Addr().(*net.TCPAddr).AddrPort()
	if sockets, err := Listeners(""); err != nil || !slices.Contains(sockets, address) {
		t.Errorf("Listeners = %v, %v; want %s among them", sockets, err, address)
	}
	if err := Dial(t.Context(), address); err != nil {
		t.Error(err)
	}
	listener.Close()
	if err := Dial(t.Context(), address); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("after Close, Dial returns %v, want a refusal", err)
	}
}
