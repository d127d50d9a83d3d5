package cluster

import (
	"strings"
	"testing"
)

func TestDNSServerOnTheNodeIsWarnedOf(t *testing.T) {
	block := func(servers ...string) []Network { return []Network{{DNS: &DNSConfig{Servers: servers}}} }
	option := func(servers ...any) []Task {
		return []Task{{Name: "t", Config: map[string]any{"dns_servers": servers}}}
	}
	ownServer := TaskGroup{Name: "dns", Networks: []Network{{ReservedPorts: []Port{{Label: "dns", Value: 53}}}}}
	for name, c := range map[string]struct {
		groups []TaskGroup
		want   string // "": no warning
	}{
		"Docker's gateway":    {[]TaskGroup{{Networks: block("8.8.8.8", "172.17.0.1")}}, "172.17.0.1 is the node itself"},
		"the node's address":  {[]TaskGroup{{Networks: block("${attr.unique.network.ip-address}")}}, "remove servers"},
		"a container option":  {[]TaskGroup{{Tasks: option("${attr.driver.docker.bridge_ip}")}}, "remove dns_servers"},
		"other hosts":         {[]TaskGroup{{Networks: block("1.1.1.1"), Tasks: option("${meta.dns}")}}, ""},
		"the job has port 53": {[]TaskGroup{{Networks: block("172.17.0.1")}, ownServer}, ""},
	} {
		v := &validator{job: &Job{TaskGroups: c.groups}}
		v.nodeDNSServers()
		if c.want == "" && len(v.warnings) > 0 || c.want != "" && (len(v.warnings) != 1 || !strings.Contains(v.warnings[0].Text, c.want)) {
			t.Errorf("%s: warnings are %v, want %q", name, v.warnings, c.want)
		}
	}
}
