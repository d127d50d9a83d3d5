package allochost

import (
	"testing"

	"github.com/cluster/cluster/cluster"
)

func TestNameIsNeverANumber(t *testing.T) {
	for id, want := range map[cluster.ID]string{
		{0x52, 0x53, 0x90, 0x74}: "a52539074", // a resolver would return 3.33.174.194
		{0x00, 0x00, 0x00, 0x17}: "a00000017", // octal
		{0x52, 0x5e, 0x90, 0x74}: "525e9074",
		{0xa2, 0x53, 0x90, 0x74}: "a2539074",
		{}:                       "",
	} {
		if got := Name(id); got != want {
			t.Errorf("Name(%s) = %q, want %q", id, got, want)
		}
	}
}
