// This file reads the x-cluster extension.

package compose

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cluster/cluster/internal/policy/backupaction"
)

const extensionKey = "x-cluster"

// extension holds the settings of x-cluster. At the top level, only paths applies, and node, pool
// and time_zone as defaults.
type extension struct {
	hosts      []string // of an ingress route
	port       int      // that the route leads to; 0: the service's first
	node, pool string
	schedule   string              // a cron expression; "" for a service that keeps running
	timeZone   string              // of schedule; "" means UTC
	paths      string              // see Input.Paths
	actions    map[string][]string // the commands of backupaction.All
}

// serviceExtensionKeys are the keys of a service's extension.
var serviceExtensionKeys = slices.Concat([]string{"host", "port", "node", "pool", "schedule", "time_zone"}, backupaction.All)

// serviceExtension returns the service's settings over the project's.
func (t *translator) serviceExtension(s types.ServiceConfig) extension {
	x, defaults := t.readExtension(serviceKey(s.Name), s.Extensions), t.readExtension(nil, t.Project.Extensions)
	x.node, x.pool = cmp.Or(x.node, defaults.node), cmp.Or(x.pool, defaults.pool)
	x.timeZone = cmp.Or(x.timeZone, defaults.timeZone)
	return x
}

// readExtension parses the extension of a service, or of the project if at is nil.
func (t *translator) readExtension(at []string, all types.Extensions) (x extension) {
	value, set := all[extensionKey]
	ofService := at != nil
	at = append(slices.Clone(at), extensionKey)
	settings, ok := value.(map[string]any)
	if set && !ok {
		t.fail(at, "expected a mapping, such as { host: shop.example.org } or { node: db1 }")
	}
	x.actions = map[string][]string{}
	for _, name := range sortedKeys(settings) {
		key := append(slices.Clone(at), name)
		values, ok := scalars(settings[name])
		switch {
		case !ofService && name == "paths":
			if x.paths = strings.Join(values, ""); x.paths != PathsInPlace && x.paths != PathsCopied {
				t.fail(key, "expected %s or %s", PathsInPlace, PathsCopied)
			}
		case !ofService && name != "node" && name != "pool" && name != "time_zone":
			t.fail(key, "unknown key: at the top level, the keys are node, pool, paths and time_zone")
		case !slices.Contains(serviceExtensionKeys, name):
			t.fail(key, "unknown key: the keys are %s", strings.Join(serviceExtensionKeys, ", "))
		case slices.Contains(backupaction.All, name):
			words, err := parseCommand(settings[name])
			if err != nil {
				t.fail(key, "%v", err)
			}
			x.actions[name] = words
		case !ok || len(values) == 0 || len(values) > 1 && name != "host":
			t.fail(key, "expected one value that is not empty")
		case name == "host":
			x.hosts = values
		case name == "node":
			x.node = values[0]
		case name == "pool":
			x.pool = values[0]
		case name == "schedule":
			x.schedule = t.readSchedule(key, values[0])
		case name == "time_zone":
			x.timeZone = t.readTimeZone(key, values[0])
		default:
			if x.port = parsePort(values[0]); x.port == 0 {
				t.fail(key, "expected a port number from 1 to 65535")
			}
		}
	}
	if x.port != 0 && x.hosts == nil {
		t.fail(append(at, "port"), "has no effect without host: add the host name to route to this port")
	}
	if ofService && x.timeZone != "" && settings["schedule"] == nil {
		t.fail(append(at, "time_zone"), "has no effect without schedule: add one, or set the container's time zone with TZ in environment")
	}
	return x
}

// scalars returns the texts of a scalar or of a list of scalars.
func scalars(value any) (texts []string, ok bool) {
	list, isList := value.([]any)
	if !isList {
		list = []any{value}
	}
	for _, item := range list {
		switch item.(type) {
		case nil, []any, map[string]any:
			return nil, false
		}
		texts = append(texts, fmt.Sprint(item))
	}
	return texts, !slices.Contains(texts, "")
}

// parsePort returns a port number, or 0 if text is not one.
func parsePort(text string) int {
	port, err := strconv.ParseUint(text, 10, 16)
	if err != nil {
		return 0
	}
	return int(port)
}
