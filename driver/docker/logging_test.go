package docker

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/cluster/cluster/driver/drivertest"
)

func TestLogDriverIsUsedIfTheEngineHasIt(t *testing.T) {
	d := new(Driver)
	d.features.Store(&engineFeatures{logDrivers: []string{"syslog", "loki:latest"}})
	for _, c := range []struct{ block, want, warning string }{
		{`{"type": "syslog", "config": {"tag": "web", "cache-disabled": "true"}}`, "{syslog map[tag:web]}", ""},
		{`{"driver": "loki"}`, "{loki map[]}", ""},
		{`{"type": "gelf", "config": {"tag": "web"}}`, "{json-file map[max-file:3 max-size:20971520]}", `has no log driver "gelf"`},
		{`{"config": {"labels": "a", "max-file": "1"}}`, "{json-file map[labels:a max-file:3 max-size:20971520]}", ""},
		{`{"type": "none"}`, "{none map[]}", ""},
	} {
		task := drivertest.Task(t, "web")
		create, err := translate(t, DefaultOptions(), task, `"image": "web", "logging": `+c.block)
		if err != nil {
			t.Fatal(err)
		}
		if err := json.Unmarshal([]byte(`{"image": "web", "logging": `+c.block+`}`), &task.Config); err != nil {
			t.Fatal(err)
		}
		config, err := DefaultOptions().decodeTask(task)
		if err != nil {
			t.Fatal(err)
		}
		warning := d.setLogDriver(config.Logging, create.HostConfig)
		if got := fmt.Sprint(create.HostConfig.LogConfig); got != c.want || !strings.Contains(warning, c.warning) || (warning == "") != (c.warning == "") {
			t.Errorf("%s: %s with warning %q, want %s with %q", c.block, got, warning, c.want, c.warning)
		}
	}
}
