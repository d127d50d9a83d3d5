// This file validates the attach blocks, which join named networks.

package cluster

import (
	"slices"
	"strings"
)

// Limits of attach blocks. Each allocation gossips its networks and aliases to all nodes.
const (
	maxAttachments = 64
	maxAliases     = 256 // in all of a group's networks
	maxNetworkName = 128
)

// attachments checks the named networks of a group.
func (v *validator) attachments(at Path, g *TaskGroup) {
	const onlyFirst = "attach is only allowed in the group's first network block: move it there"
	for i := range g.Tasks {
		for k, n := range g.Tasks[i].Resources.Networks {
			v.check(len(n.Attachments) == 0, at.Label("task", g.Tasks[i].Name).Field("resources").Index("network", k), onlyFirst)
		}
	}
	for i, n := range g.Networks {
		v.check(i == 0 || len(n.Attachments) == 0, at.Index("network", i), onlyFirst)
	}
	if len(g.Networks) == 0 || len(g.Networks[0].Attachments) == 0 {
		return
	}
	all, path := g.Networks[0].Attachments, at.Index("network", 0)
	v.check(g.networkMode() == NetworkBridge, path.Label("attach", all[0].Name), `attach requires a bridge network: set mode = "bridge"`)
	v.check(len(all) <= maxAttachments, path, "the group attaches to %d networks; the limit is %d", len(all), maxAttachments)
	seen, aliases := map[string]bool{}, 0
	for _, a := range all {
		where := path.Label("attach", a.Name)
		v.check(a.Name != "" && len(a.Name) <= maxNetworkName && isAlphanumeric(a.Name, "_.-"), where,
			"network name %s is invalid: use 1 to %d letters, digits, dots, dashes and underscores", quote(a.Name), maxNetworkName)
		v.check(!seen[lowerASCII(a.Name)], where, "the group attaches to network %s twice: merge the blocks", quote(a.Name))
		seen[lowerASCII(a.Name)] = true
		for _, alias := range a.Aliases {
			v.check(isAlias(alias), where.Field("aliases"),
				"alias %s is not a valid host name: use letters, digits, dashes and underscores, at most 63 between two dots and 253 in all", quote(alias))
		}
		aliases += len(a.Aliases)
	}
	v.check(aliases <= maxAliases, path, "the group has %d aliases; the limit is %d", aliases, maxAliases)
	for i := range g.Tasks {
		t := &g.Tasks[i]
		v.warn(len(configStrings(t.Config["dns_servers"])) > 0, at.Label("task", t.Name).Field("config").Field("dns_servers"),
			"the task cannot resolve the aliases of its networks with dns_servers; set servers in the network's dns block instead")
	}
}

func isAlias(text string) bool {
	return len(text) <= 253 && !slices.ContainsFunc(strings.Split(text, "."), func(label string) bool {
		return label == "" || len(label) > 63 || !isAlphanumeric(label, "_-")
	})
}
