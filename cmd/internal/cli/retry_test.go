package cli

import (
	"errors"
	"fmt"
	"io"
	"testing"

	"github.com/cluster/cluster/cluster"
)

func TestIsTransient(t *testing.T) {
	for err, want := range map[error]bool{
		cluster.Errorf(cluster.CodeUnavailable, "no leader"): true,
		cluster.Errorf(cluster.CodeForbidden, "no"):          false,
		cluster.Errorf(cluster.CodeInternal, "bug"):          false,
		errors.New("connection reset"):                       true,
		fmt.Errorf("read: %w", io.ErrUnexpectedEOF):          true,
	} {
		if IsTransient(err) != want {
			t.Errorf("IsTransient(%v) = %t, want %t", err, !want, want)
		}
	}
}
