//go:build unix

package docker

import (
	"testing"

	"github.com/moby/moby/api/types/container"

	"github.com/cluster/cluster/driver"
)

// Only containers whose image has a health check report a status.
func TestConvertHealth(t *testing.T) {
	log := func(text string, status int) []*container.HealthcheckResult {
		return []*container.HealthcheckResult{{Output: "older"}, {Output: text, ExitCode: status}}
	}
	for name, c := range map[string]struct {
		health *container.Health
		want   driver.Health
	}{
		"no health check": {nil, driver.Health{}},
		"disabled":        {&container.Health{Status: container.NoHealthcheck}, driver.Health{}},
		"not checked yet": {&container.Health{Status: container.Starting}, driver.Health{Status: "pending"}},
		"well":            {&container.Health{Status: container.Healthy, Log: log("fine\n", 0)}, driver.Health{Status: "success", Output: "fine"}},
		"paused":          {&container.Health{Status: container.Unhealthy}, driver.Health{Status: "pending"}},
		"silent":          {&container.Health{Status: container.Unhealthy, FailingStreak: 3, Log: log("", 7)}, driver.Health{Status: "failure", Output: "exited with status 7"}},
	} {
		if got := convertHealth(c.health); got != c.want {
			t.Errorf("%s: %+v, want %+v", name, got, c.want)
		}
	}
}
