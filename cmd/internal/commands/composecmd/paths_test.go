package composecmd

import "testing"

func TestOnlyLoopbackAndSocketsAreLocal(t *testing.T) {
	for address, want := range map[string]bool{"unix:///run/cluster.sock": true, "http://127.0.0.1:4646": true, "localhost:4646": true,
		"http://[::1]:4646": true, "https://10.0.0.1:4646": false, "nas.lan": false} {
		if got := isLocalAddress(address); got != want {
			t.Errorf("isLocalAddress(%q) = %t, want %t", address, got, want)
		}
	}
}
