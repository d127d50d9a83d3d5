// This file reads the search domains and options of the host's resolv.conf, which tasks inherit.

package nodedns

import (
	"os"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// HostSettings returns the host's DNS search domains and resolver options.
func HostSettings() cluster.DNSConfig {
	text, _ := os.ReadFile(resolvConf) // without the file, the host has none
	return parseSettings(string(text))
}

// parseSettings returns the search domains and options in a resolv.conf. As in the C library, the
// last "search" or "domain" line applies, and options add up.
func parseSettings(text string) (settings cluster.DNSConfig) {
	for line := range strings.Lines(text) {
		if comment := strings.IndexAny(line, "#;"); comment >= 0 {
			line = line[:comment]
		}
		switch fields := strings.Fields(line); {
		case len(fields) < 2:
		case fields[0] == "search", fields[0] == "domain":
			settings.Searches = slices.DeleteFunc(fields[1:], func(domain string) bool { return domain == "." }) // systemd-resolved writes "." for none
		case fields[0] == "options":
			settings.Options = append(settings.Options, fields[1:]...)
		}
	}
	return settings
}
