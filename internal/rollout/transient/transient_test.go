package transient

import (
	"errors"
	"fmt"
	"io"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func TestOnlyOutagesAreTransient(t *testing.T) {
	for err, want := range map[error]bool{
		cluster.Errorf(cluster.CodeUnavailable, "no leader"): true,
		cluster.Errorf(cluster.CodeForbidden, "no"):          false,
		cluster.Errorf(cluster.CodeInternal, "bug"):          false,
		errors.New("connection reset"):                       true,
		fmt.Errorf("read: %w", io.ErrUnexpectedEOF):          true,
		fmt.Errorf("put: %w", &api.VariableConflict{}):       false,
		nil: false,
	} {
		if Is(err) != want {
			t.Errorf("Is(%v) = %t, want %t", err, !want, want)
		}
	}
}
