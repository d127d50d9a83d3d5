package cluster

import "testing"

func TestGatedFeatureNamesEachNewSetting(t *testing.T) {
	for _, c := range []struct{ group, task, config, want string }{
		{config: `, "healthchecks": {"disable": true}, "memory_hard_limit": 512`, task: `"Artifacts": [{"GetterSource": "https://example.org/a"}],`},
		{group: `"Networks": [{"Mode": "bridge", "Attachments": [{"Name": "back"}]}],`, want: "attach"},
		{group: `"Networks": [{"ReservedPorts": [{"Label": "a", "Value": 80, "HostIP": "127.0.0.1"}]}],`, want: "host_ip"},
		{group: `"Networks": [{"DynamicPorts": [{"Label": "a", "Protocol": "udp"}]}],`, want: "a port's protocol"},
		{group: `"Update": {"StopFirst": true},`, want: "stop_first"},
		{task: `"RestartPolicy": {"OnlyOnFailure": true},`, want: "only_on_failure"},
		{task: `"RestartPolicy": {"MaxDelay": 60000000000},`, want: "max_delay in a restart block"},
		{group: `"Pod": true,`, want: "pod"},
		{group: `"Update": {"Strategy": "recreate"},`, want: "strategy in an update block"},
		{group: `"Aliases": [{"Name": "web", "Ports": [{"Port": 80, "Sticky": true}]}],`, want: "sticky in an alias block"},
		{group: `"Aliases": [{"Name": "first", "Index": 0}],`, want: "index in an alias block"},
		{task: `"TerminationLog": "/why",`, want: "termination_log"},
		{task: `"TerminationLogFallback": true,`, want: "termination_log_fallback"},
		{task: `"VolumeMounts": [{"Volume": "v", "Subpath": "a"}],`, want: "subpath"},
		{task: `"VolumeMounts": [{"Volume": "v", "Populate": true}],`, want: "populate"},
		{task: `"Artifacts": [{"GetterSource": "image://files:1"}],`, want: "image:// artifacts"},
		{config: `, "healthchecks": [{"retries": 1}]`, want: "healthchecks settings"},
		{task: `"Lifecycle": {"Hook": "poststart", "WaitForHealthy": true},`, want: "wait_for_healthy"},
		{task: `"AnonymousVolumes": ["/db"],`, want: "anonymous_volumes"},
		{task: `"PostStart": [{"Command": "true"}],`, want: "post_start"},
		{task: `"PreStop": [{"Command": "true"}],`, want: "pre_stop"},
		{config: `, "container_name": "db"`, want: "container_name"},
		{group: `"Networks": [{"Mode": "bridge", "Macvlans": [{"Parent": "eth0", "Address": "10.0.0.2/24"}]}],`, want: "macvlan"},
		{config: `, "cpu_limit": 0.5`, want: "cpu_limit"},
		{config: `, "memory_hard_limit": -1`, want: "memory_hard_limit = -1"},
	} {
		j := decoded(t, `{"ID": "j", "TaskGroups": [{"Name": "g", `+c.group+` "Tasks": [{"Name": "t", "Driver": "docker", `+c.task+` "Config": {"image": "web"`+c.config+`}}]}]}`)
		if got := j.GatedFeature(); got != c.want {
			t.Errorf("%+v: %q, want %q", c, got, c.want)
		}
	}
}

func TestContainerHealthGatesServicesWithoutChecks(t *testing.T) {
	g := &TaskGroup{
		Services: []Service{{Name: "all"}, {Name: "checked", Checks: []Check{{}}}, {Name: "of-b", TaskName: "b"}},
		Tasks: []Task{
			{Name: "a", Driver: "docker", Config: map[string]any{"healthchecks": map[string]any{"retries": 1}}, Services: []Service{{Name: "a"}}},
			{Name: "b", Driver: "docker", Services: []Service{{Name: "b"}}},
		},
	}
	if a, b := g.GatedServices(&g.Tasks[0]), g.GatedServices(&g.Tasks[1]); a != 0b01001 || b != 0 {
		t.Errorf("a gates %05b, b gates %05b; want 01001, 00000", a, b)
	}
	g.Networks = []Network{{Attachments: []NetworkAttachment{{Name: "back"}}}}
	if b := g.GatedServices(&g.Tasks[1]); b != 0b10101 {
		t.Errorf("in a named network, b gates %05b; want 10101", b)
	}
}
