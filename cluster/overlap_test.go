package cluster

import "testing"

func TestOverlap(t *testing.T) {
	group := func(change func(*TaskGroup, map[string]any)) string {
		config := map[string]any{"image": "web:1"}
		g := &TaskGroup{Name: "web", Services: []Service{{Name: "web"}}, Tasks: []Task{{Name: "web", Driver: "docker", Config: config}}}
		change(g, config)
		return g.NoOverlapReason()
	}
	for _, c := range []struct {
		name, why string
		change    func(*TaskGroup, map[string]any)
	}{
		{"a container with a service", "", func(*TaskGroup, map[string]any) {}},
		{"no service", "it has no service", func(g *TaskGroup, _ map[string]any) { g.Services = nil }},
		{"stop first", "its update block sets stop_first", func(g *TaskGroup, _ map[string]any) { g.Update = &UpdateStrategy{StopFirst: true} }},
		{"a process", `task "web" is a host process, which can write anywhere`, func(g *TaskGroup, _ map[string]any) { g.Tasks[0].Driver = "raw_exec" }},
		{"sticky disk", "the new allocation inherits the previous one's ephemeral disk", func(g *TaskGroup, _ map[string]any) { g.EphemeralDisk.Sticky = true }},
		{"a volume", `task "web" writes to volume "data"`, func(g *TaskGroup, _ map[string]any) { g.Tasks[0].VolumeMounts = []VolumeMount{{Volume: "data"}} }},
		{"a read-only volume", "", func(g *TaskGroup, _ map[string]any) {
			g.Volumes = map[string]*VolumeRequest{"data": {ReadOnly: true}}
			g.Tasks[0].VolumeMounts = []VolumeMount{{Volume: "data"}}
		}},
		{"a scratch volume", "", func(g *TaskGroup, _ map[string]any) {
			g.ScratchVolumes, g.Tasks[0].VolumeMounts = []ScratchVolume{{Name: "tmp"}}, []VolumeMount{{Volume: "tmp"}}
		}},
		{"ordered", "it is ordered", func(g *TaskGroup, _ map[string]any) { g.Ordered = true }},
		{"a bind mount of task files", "", func(_ *TaskGroup, c map[string]any) {
			c["volumes"] = []any{"local/nginx.conf:/etc/nginx.conf", "../alloc/data:/data", "${NOMAD_ALLOC_DIR}/x:/x"}
		}},
		{"a host directory", `task "web" writes to host path /srv/data`, func(_ *TaskGroup, c map[string]any) { c["volumes"] = []any{"/srv/data:/data"} }},
		{"a read-only host directory", "", func(_ *TaskGroup, c map[string]any) { c["volumes"] = []any{"/srv/data:/data:z,ro"} }},
		{"a path outside the task directory", `task "web" writes to host path ../../other`, func(_ *TaskGroup, c map[string]any) { c["volumes"] = "../../other:/data" }},
		{"a path from a node variable", `task "web" writes to host path ${meta.data}`, func(_ *TaskGroup, c map[string]any) { c["volumes"] = "${meta.data}:/data" }},
		{"an engine volume", `task "web" writes to host path data`, func(_ *TaskGroup, c map[string]any) {
			c["mount"] = []map[string]any{{"type": "tmpfs"}, {"type": "volume", "source": "data"}}
		}},
		{"an engine volume without a type", `task "web" writes to host path data`, func(_ *TaskGroup, c map[string]any) {
			c["mount"] = []map[string]any{{"target": "/data", "source": "data"}}
		}},
		{"privileged", `task "web" is privileged`, func(_ *TaskGroup, c map[string]any) { c["privileged"] = "true" }},
		{"host network", `task "web" uses the host network`, func(_ *TaskGroup, c map[string]any) { c["network_mode"] = "host" }},
		{"a device", `task "web" uses host devices`, func(_ *TaskGroup, c map[string]any) {
			c["devices"] = []any{map[string]any{"host_path": "/dev/ttyUSB0"}}
		}},
		{"a device in podman syntax", `task "web" uses host devices`, func(_ *TaskGroup, c map[string]any) { c["devices"] = []any{"/dev/ttyUSB0"} }},
		{"host network in containerd syntax", `task "web" uses the host network`, func(_ *TaskGroup, c map[string]any) { c["host_network"] = true }},
	} {
		if got := group(c.change); got != c.why {
			t.Errorf("%s: %q, want %q", c.name, got, c.why)
		}
	}
}
