package builtin

import (
	"fmt"
	"slices"
	"testing"
	"time"

	engine "github.com/moby/moby/api/types/container"

	"github.com/cluster/cluster/driver/image"
)

func TestHealthchecksOverrideTheImageFieldByField(t *testing.T) {
	var img image.Config
	img.Shell = []string{"/bin/bash", "-ec"}
	img.Healthcheck = &engine.HealthConfig{Test: []string{"CMD", "probe"}, Interval: time.Minute, Retries: 7}
	for _, c := range []struct {
		block map[string]any
		want  string
	}{
		{nil, "probe [] every 1m0s within 30s, 7 retries after 1m0s"},
		{map[string]any{"timeout": "2s", "retries": 0}, "probe [] every 1m0s within 2s, 7 retries after 1m0s"},
		{map[string]any{"test": []any{"CMD-SHELL", "a | b"}, "retries": 1}, "/bin/bash [-ec a | b] every 1m0s within 30s, 1 retries after 1m0s"},
		{map[string]any{"start_period": "7s"}, "probe [] every 1m0s within 30s, 7 retries after 10s"},
		{map[string]any{"start_period": "8s", "start_interval": "2s"}, "probe [] every 1m0s within 30s, 7 retries after 8s"},
		{map[string]any{"test": []any{"NONE"}}, ""},
		{map[string]any{"test": []any{"CMD", "other"}, "disable": true}, ""},
	} {
		got := ""
		if k, grace := healthCheck(img, "docker", map[string]any{"healthchecks": c.block}); k != nil {
			got = fmt.Sprintf("%s %v every %v within %v, %d retries after %v", k.Command, k.Args, k.Interval, k.Timeout, k.FailuresBeforeCritical, grace)
		}
		if got != c.want {
			t.Errorf("%v: %q, want %q", c.block, got, c.want)
		}
	}
}

func TestEntrypointOverridesTheImage(t *testing.T) {
	var img image.Config
	img.Entrypoint, img.Cmd = []string{"init"}, []string{"serve"}
	for _, c := range []struct{ entrypoint, args, want []string }{
		{nil, nil, []string{"init", "serve"}},
		{nil, []string{"sh"}, []string{"init", "sh"}},
		{[]string{"sh"}, nil, []string{"sh"}},
		{[]string{""}, []string{"sh"}, []string{"sh"}},
		{[]string{""}, nil, nil},
	} {
		if got := resolveCommand(&engine.Config{Entrypoint: c.entrypoint, Cmd: c.args}, img); !slices.Equal(got, c.want) {
			t.Errorf("%q with %q: %q, want %q", c.entrypoint, c.args, got, c.want)
		}
	}
}
