// This file explains failed checks.

package checks

import (
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// PortHint returns a hint to append to a connection error, naming the container port. A wrong port
// mapping otherwise shows only as a broken connection.
func PortHint(a *cluster.Allocation, label, output string) string {
	broken := slices.ContainsFunc([]string{"connection reset by peer", "connection refused", "EOF"},
		func(end string) bool { return strings.HasSuffix(output, end) })
	i := slices.IndexFunc(a.Ports, func(p cluster.AllocatedPort) bool { return p.Label == label && p.To > 0 })
	if i < 0 || a.Group().Listens() || !broken || !strings.HasPrefix(output, "nomad: ") { // or it is the task's output
		return ""
	}
	return fmt.Sprintf(": does the task listen on container port %d, which port %q maps to?", a.Ports[i].To, label)
}

// FailureMessage describes a failing check in one line.
func FailureMessage(s cluster.CheckStatus) string {
	text := fmt.Sprintf("Check %q of service %q is failing", s.Check, s.Service)
	if s.StatusCode != 0 {
		return fmt.Sprintf("%s: status code %d", text, s.StatusCode)
	}
	if reason, isOurs := strings.CutPrefix(s.Output, "nomad: "); isOurs { // the task's own output may be long or secret
		return text + ": " + reason
	}
	return text
}
