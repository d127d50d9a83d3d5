// This file reads TCP entry points as users type them.

package ingresssetup

import (
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// ParseTCP returns the ports by name for items of the form NAME=PORT. The servers check the names, and
// port 0 removes an entry point.
func ParseTCP(items []string) (map[string]int, error) {
	ports := map[string]int{}
	for _, item := range items {
		name, text, _ := strings.Cut(item, "=")
		name = strings.TrimSpace(name)
		port, err := strconv.ParseUint(strings.TrimSpace(text), 10, 16)
		if err != nil || name == "" {
			return nil, cluster.Errorf(cluster.CodeInvalid, "the TCP entry point %.80q is invalid: use NAME=PORT with a port up to 65535, such as postgres=5432", item)
		}
		if _, repeated := ports[name]; repeated {
			return nil, cluster.Errorf(cluster.CodeInvalid, "the TCP entry point %.80q is given twice: give each port its own name", name)
		}
		ports[name] = int(port)
	}
	return ports, nil
}
