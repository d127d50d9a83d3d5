package cluster

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cluster/cluster/internal/policy/containerpolicy"
)

func jobWith(t *testing.T, group, task string) *Job {
	return decoded(t, `{"ID": "j", "TaskGroups": [{"Name": "g", `+group+` "Tasks": [{"Name": "t", "Driver": "docker", `+task+` "Config": {"image": "web"}}]}]}`)
}

func onLAN(fields string) string {
	return `"Networks": [{"Mode": "bridge", "Macvlans": [{"Parent": "eth0", ` + fields + `}]}],`
}

func TestMacvlansHooksAndAnonymousVolumesAreValidated(t *testing.T) {
	const address = `"Address": "192.168.1.50/24"`
	for _, c := range []struct{ group, task, want string }{
		{onLAN(address + `, "Gateway": "192.168.1.1"`), `"AnonymousVolumes": ["/db", "/db/logs"], "PreStop": [{"Command": "sync"}],`, ""},
		{onLAN(`"Address": "192.168.1.50"`), "", "with a prefix length"},
		{onLAN(`"Address": "192.168.1.0/24"`), "", "address of a host"},
		{onLAN(`"Address": "fd00::2/24"`), "", "IPv4 address"},
		{onLAN(address + `, "Gateway": "192.168.2.1"`), "", "not another address in 192.168.1.0/24"},
		{onLAN(address + `, "MACAddress": "01:00:00:00:00:01"`), "", "not a unicast"},
		{onLAN(address + `}, {"Parent": "eth1", "Address": "192.168.1.51/24"`), "", "another macvlan block"},
		{onLAN(address) + `"Count": 2,`, "", "cannot share the address"},
		{strings.Replace(onLAN(address), "bridge", "host", 1), "", "requires a bridge network"},
		{strings.Replace(onLAN(address), "eth0", "../eth0", 1), "", "not the name of an interface"},
		{"", `"AnonymousVolumes": ["db"],`, "clean absolute path"},
		{"", `"AnonymousVolumes": ["/secrets/db"],`, "clean absolute path"},
		{"", `"AnonymousVolumes": ["/db", "/db"],`, "mounted twice"},
		{`"Update": {"Canary": 1},`, `"AnonymousVolumes": ["/db"],`, "a canary cannot"},
		{"", `"PostStart": [{"Command": "true", "WorkDir": "here"}],`, "absolute path"},
	} {
		problems := jobWith(t, c.group, c.task).Validate()
		if got := fmt.Sprint(problems); c.want == "" && problems != nil || !strings.Contains(got, c.want) {
			t.Errorf("%s %s: got %s, want %q", c.group, c.task, got, c.want)
		}
	}
}

func TestMacvlanNeedsItsParentAndAnAllowance(t *testing.T) {
	j := jobWith(t, onLAN(`"Address": "192.168.1.50/24"`), "")
	allow := func(kind containerpolicy.Kind, value string) string {
		return containerpolicy.Allowance{{Kind: kind, Value: value}}.Encode()
	}
	for _, c := range []struct{ interfaces, allowable, allowance, want string }{
		{"eth0,eth1", "allow_privileged", "", "macvlan on eth0 is not allowed (macvlan=eth0)"},
		{"eth0,eth1", "allow_privileged", allow(containerpolicy.Macvlan, "eth1"), "macvlan on eth0 is not allowed (macvlan=eth0)"},
		{"eth0,eth1", "allow_privileged", allow(containerpolicy.Macvlan, "all"), "macvlan on eth0 is not allowed (macvlan=eth0)"},
		{"eth0,eth1", "allow_privileged", allow(containerpolicy.Macvlan, "eth0"), ""},
		{"eth0,eth1", "allow_privileged", allow(containerpolicy.Privileged, ""), ""},
		{"eth0,eth1", "volumes", allow(containerpolicy.Macvlan, "eth0"), "macvlan on eth0 is not allowed ()"},
		{"eth1", "allow_privileged", allow(containerpolicy.Macvlan, "eth0"), "the macvlan parent eth0 is missing or down ()"},
	} {
		n := &Node{Attributes: map[string]string{AttributeInterfaces: c.interfaces, "driver.docker." + AttributeAllowable: c.allowable, AttributeAllowance + j.Namespace: c.allowance}}
		got := ""
		for _, r := range j.Requirements(&j.TaskGroups[0]) {
			if reason := r.Check(n); reason != nil {
				got += fmt.Sprintf("%s (%s)", reason.Detail, r.MissingPermission(n))
			}
		}
		if refuses := n.CheckMacvlan(j.Namespace, "eth0") != nil; got != c.want || refuses != strings.Contains(c.want, "not allowed") {
			t.Errorf("%+v: the scheduler finds %q, and the node refuses: %t", c, got, refuses)
		}
	}
}
