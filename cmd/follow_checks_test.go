package cmd

import (
	"testing"

	"github.com/cluster/cluster/cluster"
)

// TestCheckTitle: people are told of checks by the names that they have written, and of others by what is checked.
func TestCheckTitle(t *testing.T) {
	for _, c := range []struct {
		check cluster.CheckStatus
		want  string
	}{
		{cluster.CheckStatus{Check: "alive", Service: "web"}, `check "alive" of service "web"`},
		{cluster.CheckStatus{Check: `service: "web" check`, Service: "web"}, `the check of service "web"`},
		{cluster.CheckStatus{Check: "health", Task: "db"}, `the image HEALTHCHECK of task "db"`},
	} {
		if got := checkTitle(c.check); got != c.want {
			t.Errorf("%+v is called %s, want %s", c.check, got, c.want)
		}
	}
}
