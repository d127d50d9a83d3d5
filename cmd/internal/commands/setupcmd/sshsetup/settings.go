// This file reads and writes the two files that depend on the host: the agent settings that the
// setup chooses, and the environment of the agent's first start.

package sshsetup

import (
	"fmt"
	"regexp"
	"strings"
)

// settings is the content of settingsFile. Empty fields keep the agent's defaults.
type settings struct {
	name          string
	remoteAPI     bool
	advertise     string // for RPC and gossip
	advertiseHTTP string
}

// file returns the configuration file.
func (s settings) file() string {
	text := "# Written by `cluster init` or `cluster node add`. Other files in this directory override it.\n"
	if s.name != "" {
		text += fmt.Sprintf("\nname = %q\n", s.name)
	}
	if s.remoteAPI {
		text += "\n# Remote requests require HTTPS and a token.\naddresses {\n  http = \"0.0.0.0\"\n}\n"
	}
	block := ""
	if s.advertiseHTTP != "" {
		block += fmt.Sprintf("  http = %q\n", s.advertiseHTTP)
	}
	if s.advertise != "" {
		block += fmt.Sprintf("  rpc  = %q\n  serf = %[1]q\n", s.advertise)
	}
	if block != "" {
		text += "\nadvertise {\n" + block + "}\n"
	}
	return text
}

// parseSettings parses the output of [settings.file].
func parseSettings(text string) settings {
	value := func(key, in string) string {
		if match := regexp.MustCompile(`(?m)^\s*` + key + `\s*=\s*"([^"\\\n]*)"`).FindStringSubmatch(in); match != nil {
			return match[1]
		}
		return ""
	}
	rest, advertise, _ := strings.Cut(text, "\nadvertise {")
	return settings{name: value("name", rest), remoteAPI: value("http", rest) != "", advertise: value("rpc", advertise), advertiseHTTP: value("http", advertise)}
}

// The lines of envFile that only the first start needs.
const (
	bootstrapLine = "CLUSTER_FLAGS=-bootstrap"
	joinPrefix    = "CLUSTER_JOIN="
)

// withoutFirstStart returns the lines of an envFile that later starts need too.
func withoutFirstStart(env string) (rest string) {
	for line := range strings.Lines(env) {
		if text := strings.TrimSpace(line); text != "" && text != bootstrapLine && !strings.HasPrefix(text, joinPrefix) {
			rest += strings.TrimSuffix(line, "\n") + "\n"
		}
	}
	return rest
}
