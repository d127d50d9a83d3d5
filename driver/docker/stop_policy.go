// This file sets the stop signal and grace period that Docker Engine uses at a host shutdown.

package docker

import (
	"math"
	"strconv"

	"github.com/moby/moby/api/types/container"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

func setStopPolicy(config *container.Config, t driver.Task) {
	// The engine does not know every name that a job can use.
	if number, err := cluster.SignalNumber(t.KillSignal); err == nil && number != 0 {
		config.StopSignal = strconv.Itoa(number)
	}
	if t.KillTimeout > 0 {
		config.StopTimeout = new(int(math.Ceil(t.KillTimeout.Seconds())))
	}
}
