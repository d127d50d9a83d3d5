package allocnet

import (
	"errors"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
)

func TestNodePortIsLeftToRestartingHostProcess(t *testing.T) {
	ports := []cluster.TransportPort{{Port: 8080}}
	var scan listenerScan
	for i, step := range []struct {
		second    int64
		listeners []cluster.TransportPort
		err       error
		taken     bool
	}{
		{100, nil, errors.New("no /proc"), true},
		{105, ports, nil, true},
		{110, nil, nil, true},
		{111, nil, nil, true}, // no search is due
		{115, nil, nil, false},
		{116, ports, nil, false},
		{120, ports, nil, true},
	} {
		_ = scan.update(ports, time.Unix(step.second, 0), func([]cluster.TransportPort) ([]cluster.TransportPort, error) { return step.listeners, step.err })
		if got := scan.isTaken(ports[0]); got != step.taken {
			t.Errorf("step %d: taken is %v, want %v", i, got, step.taken)
		}
	}
}
