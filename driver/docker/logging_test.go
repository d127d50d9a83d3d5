package docker

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/drivertest"
	"github.com/cluster/cluster/internal/container/logdriver"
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

func TestTaskLogDriverReplacesTheNodeDefault(t *testing.T) {
	o, unsupported, err := DecodeOptions(map[string]any{"logging": map[string]any{"type": "journald", "config": map[string]any{"tag": "node", "max-size": "1m"}}})
	if err != nil || fmt.Sprint(unsupported) != "[logging.config.max-size]" {
		t.Fatal(unsupported, err)
	}
	for _, c := range []struct {
		block    loggingConfig
		disabled bool
		want     string
	}{
		{loggingConfig{}, false, "journald node"},
		{loggingConfig{Type: "syslog", Config: map[string]string{"tag": "{{.Name}}"}}, false, "syslog front"},
		{loggingConfig{Type: "json-file"}, false, ""},
		{loggingConfig{Type: "syslog"}, true, `warning: nothing is sent to syslog, because log collection is disabled for the task or the node`},
		{loggingConfig{Type: "syslog", Config: map[string]string{"syslog-tls-key": "key"}}, false,
			`warning: option "logging": syslog-tls-key: use an absolute path on the node; the output goes only to the task's log files`},
	} {
		got, task := "", drivertest.Task(t, "web")
		task.LogConfig.Disabled = c.disabled
		task.SetLogTarget = func(target driver.LogTarget) { got += target.Type + " " + target.Tag }
		o.forwardLogs(o.Logging.applyTo(c.block), logdriver.Container{Task: task, Name: "front"}, func(text string) { got += text })
		if strings.TrimSpace(got) != c.want {
			t.Errorf("%v: got %q, want %q", c.block, got, c.want)
		}
	}
}

func TestNodeLogDriverIsValidated(t *testing.T) {
	if _, unsupported, err := DecodeOptions(map[string]any{"logging": map[string]any{"type": "gelf"}}); err != nil || fmt.Sprint(unsupported) != "[logging]" {
		t.Errorf("gelf: %v, %v", unsupported, err)
	}
	_, _, err := DecodeOptions(map[string]any{"logging": map[string]any{"type": "syslog", "config": map[string]any{"syslog-address": "logs:514"}}})
	if err == nil || !strings.Contains(err.Error(), "udp://HOST:PORT") {
		t.Errorf("an address without a scheme: %v", err)
	}
}
