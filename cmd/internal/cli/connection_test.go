package cli

import (
	"strings"
	"syscall"
	"testing"
)

func TestUnreachableErrorSuggestsLoginOnlyWithoutAnAddress(t *testing.T) {
	for address, want := range map[string]bool{DefaultAddress: true, "https://192.0.2.1:4646": false} {
		err := &UnreachableError{Address: address, cause: syscall.ECONNREFUSED}
		if strings.Contains(err.Error(), "`cluster login`") != want {
			t.Errorf("%s: got %q, want a hint to log in: %v", address, err, want)
		}
	}
}
