// This file finds the services that share sockets through a host directory below /run.

package compose

import (
	"path"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cluster/cluster/internal/policy/containerpolicy"
)

// hostRuntimeNames are the entries of /run that belong to daemons of the host. Each node has its own.
var hostRuntimeNames = strings.Fields(`NetworkManager avahi-daemon containerd crio cups dbus docker libvirt lock log
	lvm netns pcscd podman systemd udev user utmp xtables.lock`)

// runtimeMount is a bind mount below /run.
type runtimeMount struct {
	source   string
	writable bool // it is a directory in which the service can create sockets
}

func (b *jobBuilder) runtimeMounts() (all []runtimeMount) {
	for _, name := range b.job.Services {
		for _, m := range b.serviceMounts(b.all[name], map[string]bool{}) {
			v := b.asBind(m.ServiceVolumeConfig)
			source := strings.TrimPrefix(path.Clean(v.Source), "/var")
			rest, inRun := strings.CutPrefix(source, "/run/")
			first, _, _ := strings.Cut(rest, "/")
			if v.Type == types.VolumeTypeBind && inRun && containerpolicy.HoldsNoData(source) && !slices.Contains(hostRuntimeNames, first) {
				all = append(all, runtimeMount{source, !v.ReadOnly && !containerpolicy.IsSocket(source)})
			}
		}
	}
	return all
}

// sharedSocketDir returns a directory that the server writes to and the client sees, or "".
func sharedSocketDir(server, client []runtimeMount) string {
	for _, m := range server {
		if m.writable && slices.ContainsFunc(client, func(other runtimeMount) bool { return overlaps(m.source, other.source) }) {
			return m.source
		}
	}
	return ""
}

// addSocketPeers adds the services that share a socket directory to peers, and returns
// Locality.SocketDir by Locality.Service.
func (t *translator) addSocketPeers(peers map[string][]string, builders []*jobBuilder) map[string]string {
	dirs, mounts := map[string]string{}, map[string][]runtimeMount{}
	var services []types.ServiceConfig
	for _, b := range builders {
		if own := b.runtimeMounts(); len(own) > 0 && b.oneOff == nil && !b.isGlobal() {
			services, mounts[b.owner.Name] = append(services, b.owner), own
		}
	}
	for i, a := range services {
		for _, b := range services[:i] {
			dir := max(sharedSocketDir(mounts[a.Name], mounts[b.Name]), sharedSocketDir(mounts[b.Name], mounts[a.Name]))
			switch here, there := t.serviceExtension(a).node, t.serviceExtension(b).node; {
			case dir == "" || slices.Contains(peers[a.Name], b.Name):
			case !t.hasOwnPlacement(a) || !t.hasOwnPlacement(b):
				peers[a.Name], peers[b.Name] = append(peers[a.Name], b.Name), append(peers[b.Name], a.Name)
				dirs[a.Name], dirs[b.Name] = dir, dir
			case here != there || here == "":
				t.warn(serviceKey(a.Name, "volumes"), "the service can run on another node than %q, and then does not share %s with it: "+
					"if it needs to, give both the same x-cluster.node", b.Name, dir)
			}
		}
	}
	return dirs
}
