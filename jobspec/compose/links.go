// This file translates links between services on Docker's default network. That network is shared by
// all projects and has no names, so each service with links gets a private network for them.

package compose

import (
	"cmp"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cluster/cluster/internal/text/hclblock"
)

func onDefaultBridge(s types.ServiceConfig) bool {
	return s.NetworkMode == defaultBridge || s.NetworkMode == "default"
}

// linkNetworks attaches the job to the network for its links, and to those of the services that link
// to it. They are internal, so that they give no member access to the outside.
func (b *jobBuilder) linkNetworks(network *hclblock.Block) {
	for _, name := range sortedKeys(b.all) {
		source := b.all[name]
		if !onDefaultBridge(source) || len(source.Links) == 0 {
			continue
		}
		if aliases := b.linkAliases(source); name == b.owner.Name || len(aliases) > 0 {
			network.Block("attach", JobID(b.Project.Name, name)+"_links").Set("aliases", aliases).Put("internal", true).Set("endpoint_mode", b.endpointMode())
		}
	}
}

// linkAliases returns the names that the links of source give to the job's services.
func (b *jobBuilder) linkAliases(source types.ServiceConfig) []string {
	var names []string
	for _, link := range source.Links {
		target, alias, _ := strings.Cut(link, ":")
		if b.oneOff == nil && b.networkOwner(b.all[target]).Name == b.owner.Name {
			names = append(names, cmp.Or(alias, target), b.containerName())
		}
	}
	return distinctNames(names)
}

// checkLinks reports the links that give no name.
func (b *jobBuilder) checkLinks() {
	s := b.owner
	for _, link := range s.Links {
		target, _, _ := strings.Cut(link, ":")
		if mode := b.networkOwner(b.all[target]).NetworkMode; onDefaultBridge(s) && slices.Contains([]string{"host", "none"}, mode) {
			b.warn(serviceKey(s.Name, "links", link), "has no effect, because %q has network_mode: %s: remove one of them", target, mode)
		}
	}
	for _, link := range s.ExternalLinks {
		at := serviceKey(s.Name, "external_links", link)
		if name, alias, found := strings.Cut(link, ":"); onDefaultBridge(s) {
			b.warn(at, "has no effect with network_mode: %s: use the name %q, on a network that both projects join", s.NetworkMode, name)
		} else if found && alias != name {
			b.warn(at, "the alias has no effect: use the name %q, on a network that both projects join", name)
		}
	}
}
