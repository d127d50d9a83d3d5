package cluster

import (
	"strings"
	"testing"
)

func TestRemediesForMountsAndCapabilities(t *testing.T) {
	const tmpfs, zone = `"mount": {"type": "tmpfs", "target": "/run"}`, `"volumes": ["/etc/localtime:/etc/localtime:ro"]`
	for _, c := range []struct{ config, basicMounts, want string }{
		{tmpfs, "true", ""},
		{zone, "true", ""},
		{tmpfs, "", "upgrade a node, or set volumes { enabled = true }"},
		{zone, "", "upgrade a node, or set volumes { enabled = true }"},
		{tmpfs, "false", "remove volumes { enabled = false }"},
		{zone, "false", "remove volumes { enabled = false }"},
		{`"volumes": ["/etc/localtime:/etc/localtime"]`, "true", "mount it with only the mode ro"},
		{`"cap_add": ["NET_ADMIN", "chown", "sys_time", "${X}"]`, "true", `set allow_caps = ["chown", "kill", "net_admin", "sys_time"] in`},
	} {
		n := &Node{Attributes: map[string]string{AttributeTaskOptions: "1", "driver.docker.volumes.enabled": "false",
			"driver.docker.basic_mounts": c.basicMounts, "driver.docker.allow_caps": "chown,kill"}}
		got := ""
		for _, r := range groupWith(t, "docker", c.config, "").TaskGroups[0].Requirements() {
			got += r.Unmet(n)
		}
		if !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%s with basic_mounts %q: got %q, want %q", c.config, c.basicMounts, got, c.want)
		}
	}
}
