package builtin

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver/docker"
	"github.com/cluster/cluster/driver/drivertest"
	"github.com/cluster/cluster/internal/policy/containerpolicy"
)

func TestAllowanceExtendsOnlyDefaultSettings(t *testing.T) {
	dir, err := filepath.EvalSymlinks(t.TempDir())
	data, media := filepath.Join(dir, "data"), filepath.Join(dir, "media")
	if err := errors.Join(err, os.Mkdir(data, 0o755), os.Symlink(dir, filepath.Join(data, "link"))); err != nil {
		t.Fatal(err)
	}
	allowance := containerpolicy.Allowance{{Kind: containerpolicy.Privileged}, {Kind: containerpolicy.Capability, Value: "net_admin"},
		{Kind: containerpolicy.Path, Value: data, Target: data}, {Kind: containerpolicy.ReadOnlyPath, Value: media, Target: media}}.Encode()
	explicit := map[string]any{"allow_privileged": false, "allow_caps": []any{}, "volumes": map[string]any{"enabled": false}}
	// check returns the scheduler's reason and the missing permission, and the driver's error.
	check := func(plugin map[string]any, namespace, config string) (reason, missing string, _ error) {
		options, _, err := docker.DecodeOptions(plugin)
		task := drivertest.Task(t, "web")
		if err := errors.Join(err, json.Unmarshal([]byte(`{"image": "web", `+strings.ReplaceAll(config, "DIR", dir)+`}`), &task.Config)); err != nil {
			t.Fatal(err)
		}
		node := &cluster.Node{Attributes: options.Attributes()}
		node.Attributes[cluster.AttributeTaskOptions], node.Attributes[cluster.AttributeAllowance+"home"] = "1", allowance
		task.Allowance = node.Attributes[cluster.AttributeAllowance+namespace]
		group := &cluster.TaskGroup{Tasks: []cluster.Task{{Name: "web", Driver: "docker", Config: task.Config}}}
		for _, r := range (&cluster.Job{Namespace: namespace}).Requirements(group) {
			reason, missing = reason+r.Unmet(node), missing+r.MissingPermission(node)
		}
		_, err = docker.Config{Options: options}.Container(task, func(string) {})
		return reason, strings.ReplaceAll(missing, dir, "DIR"), err
	}
	for _, c := range []struct {
		config, permission string
		allowed            bool
	}{
		{`"privileged": true`, "privileged", true},
		{`"pid_mode": "host"`, "privileged", true},
		{`"security_opt": ["seccomp=unconfined"]`, "privileged", true},
		{`"cap_add": ["NET_ADMIN"]`, "cap=net_admin", true},
		{`"cap_add": ["sys_time"]`, "cap=sys_time", false},
		{`"volumes": ["DIR/data/new:/x"]`, "path=DIR/data/new", true},
		{`"mount": {"type": "bind", "source": "DIR/media", "target": "/x", "readonly": true}`, "read-only-path=DIR/media", true},
		{`"volumes": ["DIR/media:/x"]`, "path=DIR/media", false},
		{`"volumes": ["DIR:/x:ro"]`, "read-only-path=DIR", false},
	} {
		if reason, _, err := check(nil, "home", c.config); (reason == "") != c.allowed || (err == nil) != c.allowed {
			t.Errorf("%s: scheduler: %q, driver: %v; want allowed = %t", c.config, reason, err, c.allowed)
		}
		if _, missing, err := check(nil, "other", c.config); missing != c.permission || err == nil {
			t.Errorf("%s in another namespace: lacks %q, driver: %v; want %q and an error", c.config, missing, err, c.permission)
		}
		if reason, missing, err := check(explicit, "home", c.config); reason == "" || missing != "" || err == nil {
			t.Errorf("%s with explicit settings: scheduler: %q, lacks %q, driver: %v; want a final refusal", c.config, reason, missing, err)
		}
	}
	if _, _, err := check(nil, "home", `"volumes": ["DIR/data/link:/x"]`); err == nil || !strings.Contains(err.Error(), "leads to "+dir+",") {
		t.Errorf("a link out of an allowed path: error = %v", err)
	}
}
