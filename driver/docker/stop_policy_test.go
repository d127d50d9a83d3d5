package docker

import (
	"testing"
	"time"

	"github.com/cluster/cluster/driver/drivertest"
)

func TestEngineGetsStopPolicy(t *testing.T) {
	options, _, err := DecodeOptions(nil)
	if err != nil {
		t.Fatal(err)
	}
	task := drivertest.Task(t, "db")
	task.Config, task.KillSignal, task.KillTimeout = map[string]any{"image": "db"}, "SIGINT", 1500*time.Millisecond
	c, err := Config{Options: options}.Container(task, func(string) {})
	if err != nil {
		t.Fatal(err)
	}
	if got := c.Config; got.StopSignal != "2" || got.StopTimeout == nil || *got.StopTimeout != 2 {
		t.Errorf("got %+v, want signal 2 and 2 seconds", got)
	}
}
