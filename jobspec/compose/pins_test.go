package compose

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
)

func TestLocality(t *testing.T) {
	const host, loopback, device = "network_mode: host", `ports: ["127.0.0.1:5432:5432"]`, `devices: ["/dev/ttyUSB0:/dev/stick"]`
	const tied = "it shares localhost with b"
	const sockets, sharing = `volumes: ["/run/php:/s"]`, "it shares /run/php with b"
	for _, c := range []struct{ a, b, want string }{
		{host, loopback, tied},
		{loopback, host, tied},
		{host + ", x-cluster: {node: n1}", loopback, tied},
		{host + ", depends_on: [b]", `ports: ["80:80"]`, tied},
		{host + ", depends_on: [b]", host, tied},
		{host + ", depends_on: [b]", "", ""},
		{host, `ports: ["80:80"]`, ""},
		{"depends_on: [b]", loopback, ""},
		{host + ", deploy: {mode: global}", loopback, ""},
		{host, loopback + ", scale: 2", ""},
		{host + ", x-cluster: {node: n1}", loopback + ", x-cluster: {node: n2}", ""},
		{sockets, sockets, sharing},
		{sockets + ", scale: 2", sockets + ", x-cluster: {node: n1}", sharing},
		{`volumes: ["/var/run/php/fpm.sock:/s:ro"]`, sockets, sharing},
		{sockets, `volumes: ["/run/php2:/s", "/run:/host:ro"]`, ""},
		{sockets, sockets + ", deploy: {mode: global}", ""},
		{`volumes: ["/run/php:/s:ro"]`, `volumes: ["/run/php:/s:ro"]`, ""},
		{`volumes: ["/run/dbus:/s", "/run/x.sock:/x"]`, `volumes: ["/run/dbus:/s", "/run/x.sock:/x"]`, ""},
		{device, "", "it uses /dev/ttyUSB0"},
		{device + ", x-cluster: {node: n1}", "", ""},
		{`devices: ["/dev/net/tun:/dev/net/tun"]`, "", ""},
		{`volumes: ["/srv/media:/media:ro"]`, "", "it reads /srv/media"},
		{`volumes: ["/etc/localtime:/etc/localtime:ro", "./conf:/conf:ro"]`, "", ""},
	} {
		in := newInput(t, fmt.Sprintf("services: {a: {image: i, %s}, b: {image: i, %s}}", c.a, c.b))
		in.Record.Pins = map[string]project.Pin{"a": {Node: cluster.ID{7}}}
		job, got := Translate(in).Job("a"), ""
		if job.Locality.Service != "" {
			got = job.Locality.Reason()
		}
		g := parse(t, job).TaskGroups[0]
		prefers, requires := strings.Contains(fmt.Sprint(g.Affinities), "07000000"), strings.Contains(fmt.Sprint(g.Constraints), "07000000")
		if reads := strings.HasPrefix(c.want, "it reads"); got != c.want || prefers != reads || requires != (c.want != "" && !reads) {
			t.Errorf("a {%s}, b {%s}: reason %q, affinity %t, constraint %t; want %q", c.a, c.b, got, prefers, requires, c.want)
		}
	}
}

func TestNameWithoutValueUnsetsOnlyVariablesOfTheImage(t *testing.T) {
	in := newInput(t, "services: {s: {image: i, environment: [MODE, OTHER, SET=1]}}")
	in.Record.Images = map[string]project.Image{"i": {Env: []string{"MODE", "PATH", "SET"}}}
	expect(t, describe(t, Translate(in)), `unset_env = ["MODE"]`)
}
