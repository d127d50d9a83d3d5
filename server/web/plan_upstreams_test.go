package web

import (
	"strings"
	"testing"
)

func TestMissingUpstreamsWarn(t *testing.T) {
	w := newTestAPI(t)
	w.populate()
	const text = `{"ID": "dashboard", "TaskGroups": [{"Name": "web", "Networks": [{"Mode": "bridge"}], "Tasks": [{"Name": "t", "Driver": "raw_exec", "Config": {"command": "/bin/true"}}],
		"Services": [{"Name": "dash", "Connect": {"SidecarService": {"Proxy": {"Upstreams": [{"DestinationName": "count-api", "LocalBindPort": 1}, {"DestinationName": "DASH", "LocalBindPort": 2}]}}}}]}]}`
	const reported = `no job provides service "count-api" yet`
	if got := w.plan(text).Warnings; !strings.Contains(got, reported) || strings.Contains(got, "DASH") {
		t.Errorf("warnings are %s, want %q without DASH", got, reported)
	}
	other := strings.NewReplacer(`"ID": "dashboard"`, `"ID": "counting"`, `"Name": "dash"`, `"Name": "count-api"`).Replace(text)
	if got := w.do("PUT", "/v1/jobs", `{"Job": `+other+`}`); got.status != 200 {
		t.Fatalf("register: %s", got.body)
	}
	if got := w.plan(text).Warnings; strings.Contains(got, reported) {
		t.Errorf("with the service registered: %s, want no upstream warning", got)
	}
}
