package docker

import "testing"

func TestFindEntry(t *testing.T) {
	const passwd = "root:x:0:0:root:/root:/bin/sh\ngrafana:x:472:0::/:/bin/false\n\nbroken\n1000:x:5:6::/:\r\nnode:x:1000:1001::/home/node:/bin/sh"
	for name, want := range map[string]string{
		"grafana": "grafana", "472": "grafana", "1000": "1000", "1001": "", "nobody": "", "node": "node",
	} {
		if got, _ := findEntry(passwd, name); got.Name != want {
			t.Errorf("entry for %s = %q, want %q", name, got.Name, want)
		}
	}
}
