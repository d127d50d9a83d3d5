package docker

import (
	"strings"
	"testing"
)

func TestFindEntry(t *testing.T) {
	const passwd = "root:x:0:0:root:/root:/bin/sh\ngrafana:x:472:0::/:/bin/false\n\nbroken\n1000:x:5:6::/:\r\nnode:x:1000:1001::/home/node:/bin/sh"
	for name, want := range map[string]string{
		"grafana": "grafana:x:472:0::/:/bin/false", "472": "grafana:x:472:0::/:/bin/false", "1000": "1000:x:5:6::/:", "1001": "", "nobody": "", "node": "node:x:1000:1001::/home/node:/bin/sh",
	} {
		if got := strings.Join(findEntry(passwd, name), ":"); got != want {
			t.Errorf("%s: %q, want %q", name, got, want)
		}
	}
}
