// This file finds the services that need a particular host, and ties them to the node chosen for them.

package compose

import (
	"net/netip"
	"path"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cluster/cluster/internal/policy/containerpolicy"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/text/hclblock"
)

// universalDevices are the same on every host.
var universalDevices = strings.Fields(`/dev/null /dev/zero /dev/full /dev/random /dev/urandom /dev/kmsg
	/dev/net /dev/net/tun /dev/ppp /dev/fuse`)

// pinJobs sets the Locality of the jobs, and adds the constraints and affinities of Record.Pins.
func (t *translator) pinJobs(builders []*jobBuilder) {
	peers := t.loopbackPeers(builders)
	socketDirs := t.addSocketPeers(peers, builders)
	for _, b := range builders {
		owner := t.networkOwner(b.owner)
		if b.oneOff != nil { // it runs where its service does
			owner = t.networkOwner(t.all[b.owner.Name])
		}
		l := project.Locality{Service: owner.Name, Peers: peers[owner.Name], SocketDir: socketDirs[owner.Name], Node: t.serviceExtension(owner).node}
		if hasOneReplica(owner) && !t.hasOwnPlacement(owner) && len(b.job.HostPaths) == 0 {
			l.Devices, l.Paths = b.hostResources()
		}
		if len(l.Devices)+len(l.Paths)+len(l.Peers) == 0 {
			continue
		}
		b.job.Locality = l
		if pin, pinned := t.Record.Pins[l.Service]; pinned && !t.Offline {
			b.pin(pin)
		}
	}
}

func (b *jobBuilder) pin(pin project.Pin) {
	added := new(hclblock.Block)
	if b.job.Locality.Requires(pin) {
		added.Block("constraint").Put("attribute", hclblock.Reference("node.unique.id")).Put("value", pin.Node.String())
	} else {
		added.Block("affinity").Put("attribute", hclblock.Reference("node.unique.id")).Put("value", pin.Node.String()).Put("weight", 100)
	}
	isSame := func(own *hclblock.Block) bool { return own.Text() == added.Blocks[0].Text() }
	if !slices.ContainsFunc(b.group.Blocks, isSame) { // host paths and shared volumes can add the same
		b.group.Blocks = slices.Concat(added.Blocks, b.group.Blocks)
	}
}

func hasOneReplica(s types.ServiceConfig) bool {
	return s.GetScale() <= 1 && (s.Deploy == nil || !strings.HasPrefix(s.Deploy.Mode, "global"))
}

// hasOwnPlacement reports whether the files say which nodes can run the service, or one that shares
// its network.
func (t *translator) hasOwnPlacement(owner types.ServiceConfig) bool {
	for _, s := range t.Project.Services {
		if t.networkOwner(s).Name == owner.Name && t.serviceExtension(s).node != "" {
			return true
		}
	}
	return owner.Deploy != nil && len(owner.Deploy.Placement.Constraints) > 0
}

// hostResources returns the job's devices and read-only host paths that not every host has.
func (b *jobBuilder) hostResources() (devices, paths []string) {
	for _, name := range b.job.Services {
		for _, d := range b.all[name].Devices {
			if !slices.Contains(universalDevices, path.Clean(d.Source)) {
				devices = append(devices, d.Source)
			}
		}
		for _, m := range b.serviceMounts(b.all[name], map[string]bool{}) {
			v := b.asBind(m.ServiceVolumeConfig)
			if source := path.Clean(v.Source); v.Type == types.VolumeTypeBind && !isRelative(source) && !containerpolicy.BelongsToHost(source) &&
				b.volumeRoot(source) == "" && !b.staysInPlace(source) {
				paths = append(paths, source)
			}
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(devices))), slices.Compact(slices.Sorted(slices.Values(paths)))
}

// loopbackPeers returns Locality.Peers by Locality.Service.
func (t *translator) loopbackPeers(builders []*jobBuilder) map[string][]string {
	peers := map[string][]string{}
	services := slices.DeleteFunc(slices.Clone(builders), func(b *jobBuilder) bool { return b.oneOff != nil || !hasOneReplica(b.owner) })
	for _, client := range services {
		for _, server := range services {
			from, to := client.owner, server.owner
			if client == server || !client.mayUseLoopbackOf(server) || slices.Contains(peers[from.Name], to.Name) {
				continue
			}
			if !t.hasOwnPlacement(from) || !t.hasOwnPlacement(to) {
				peers[from.Name], peers[to.Name] = append(peers[from.Name], to.Name), append(peers[to.Name], from.Name)
			} else if here, there := t.serviceExtension(from).node, t.serviceExtension(to).node; here != there && here != "" && there != "" &&
				slices.ContainsFunc(to.Ports, isLoopbackPort) {
				t.warn(serviceKey(from.Name, "network_mode"), "the service runs on node %s, so it cannot reach the ports that %q publishes "+
					"on the loopback address of %s: if it needs them, give both the same node", here, to.Name, there)
			}
		}
	}
	return peers
}

// mayUseLoopbackOf reports whether the job is on the host network, where services have no names, and
// probably connects to the other one as localhost.
func (b *jobBuilder) mayUseLoopbackOf(server *jobBuilder) bool {
	if b.owner.NetworkMode != "host" {
		return false
	}
	onHost := server.owner.NetworkMode == "host"
	if !onHost && slices.ContainsFunc(server.owner.Ports, isLoopbackPort) {
		return true
	}
	return (onHost || server.fixedPort) && slices.ContainsFunc(b.job.Services, func(name string) bool {
		return slices.ContainsFunc(sortedKeys(b.all[name].DependsOn), func(target string) bool { return slices.Contains(server.job.Services, target) })
	})
}

func isLoopbackPort(p types.ServicePortConfig) bool {
	address, err := netip.ParseAddr(strings.Trim(p.HostIP, "[]"))
	return err == nil && address.IsLoopback() && p.Published != ""
}
