package api

import (
	"testing"

	"github.com/cluster/cluster/cluster"
)

func TestVolumeOperationErrorKeepsItsReason(t *testing.T) {
	for _, op := range []VolumeOperation{
		{Error: "reworded", ErrorReason: cluster.ErrorIdentityRequired},
		{Error: "it is encrypted, and needs the age identity (private key) of x"}, // from 0.3.0
	} {
		if got := cluster.ReasonOf(op.Err()); got != cluster.ErrorIdentityRequired {
			t.Errorf("reason of %q = %q, want %q", op.Error, got, cluster.ErrorIdentityRequired)
		}
	}
}
