//go:build linux

package rawexec_test

import (
	"sync"
	"testing"

	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/drivertest"
	"github.com/cluster/cluster/driver/rawexec"
)

func TestConformance(t *testing.T) {
	probe := drivertest.Probe(t)
	var mu sync.Mutex // guards nodes
	nodes := map[string]func(rawexec.Config) *rawexec.Driver{}
	drivertest.Test(t, drivertest.Config{
		Parallel: true,
		Open: func(t *testing.T) driver.Driver {
			mu.Lock()
			defer mu.Unlock()
			if nodes[t.Name()] == nil {
				nodes[t.Name()] = drivertest.Processes(t)
			}
			return nodes[t.Name()](rawexec.Config{Options: rawexec.Options{Enabled: true}})
		},
		Command: func(task *driver.Task, args ...string) {
			task.Config = map[string]any{"command": probe, "args": args}
		},
	})
}
