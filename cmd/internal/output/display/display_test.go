package display

import (
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/scheduler"
)

func TestStoredValuesAreRewordedForDisplay(t *testing.T) {
	eval := scheduler.Step(&cluster.Deployment{}, &cluster.Job{}, [16]byte{})
	for _, c := range [][2]string{
		{EvalDescription(eval), "triggered by a manual change to the deployment"},
		{EvalDescription(&cluster.Evaluation{StatusDescription: "other"}), "other"},
		{Reach(cluster.ExposureHost), "this host"},
		{Reach(cluster.ExposureLAN), "the LAN"},
		{NetworkCheckName("packet rules"), "nftables"},
		{NetworkCheckName("node names"), "node names"},
	} {
		if c[0] != c[1] {
			t.Errorf("got %q, want %q", c[0], c[1])
		}
	}
}
