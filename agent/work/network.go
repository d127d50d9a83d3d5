// This file sets up and tears down the bridge networks of allocations.

package work

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"unicode"

	"github.com/cluster/cluster/agent/network"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/text/allochost"
	"github.com/cluster/cluster/internal/timeutil"
)

// Networks creates and removes the network namespaces of allocations, for bridge networking.
type Networks interface {
	Join(ctx context.Context, s network.Spec) (network.Network, error)
	Leave(ctx context.Context, alloc cluster.ID) error
	Known(func(cluster.ID) bool)
	// Offers declares the allocation's services before its tasks start, because network policies
	// refer to them.
	Offers(alloc cluster.ID, endpoints []cluster.Endpoint)
}

// NetworkDNS is optionally implemented by [Networks].
type NetworkDNS interface {
	// HostDNS returns the host's search domains and resolver options.
	HostDNS() cluster.DNSConfig
	// AwaitServiceNames waits briefly until the service names of all jobs that were registered up to
	// the index resolve in the networks.
	AwaitServiceNames(ctx context.Context, jobIndex uint64)
}

// allocNetwork is the persisted state of an allocation's network namespace.
type allocNetwork struct {
	Namespace string               // path of the namespace file
	Hostname  string               // as seen by the tasks
	Status    cluster.AllocNetwork // as reported to the servers
}

// withNetwork records the allocation's network.
func (r allocRecord) withNetwork(own allocNetwork) allocRecord {
	r.Network = &own
	r.Alloc = r.Network.applyTo(r.Alloc)
	return r
}

// applyTo returns the allocation with this network's status, which the servers may not have yet.
func (n *allocNetwork) applyTo(a *cluster.Allocation) *cluster.Allocation {
	if n == nil || !a.Group().OwnNetwork() || reflect.DeepEqual(a.NetworkStatus, &n.Status) {
		return a
	}
	updated := *a
	updated.NetworkStatus = &n.Status
	return &updated
}

// errNoNetworks fails a group that needs its own network on a node that provides none.
var errNoNetworks = driver.Invalidf("create the allocation's network: this node does not support bridge networking")

// setUpNetwork creates the allocation's network, or finds the existing one. It is called before
// each task start; concurrent calls are serialized.
func (r *allocRunner) setUpNetwork(ctx context.Context, rec allocRecord) (allocRecord, error) {
	group := rec.group()
	if holder, ok := r.node.config.Networks.(nodePortHolder); ok && len(rec.Alloc.Ports) > 0 {
		holder.YieldNodePorts()
	}
	if _, implicit := r.node.implicitNetwork(group); !group.OwnNetwork() && (!implicit || r.node.config.Networks == nil) {
		return rec, nil
	}
	if r.node.config.Networks == nil {
		return rec, errNoNetworks
	}
	select {
	case r.networkLock <- struct{}{}:
		defer func() { <-r.networkLock }()
	case <-ctx.Done():
		return rec, ctx.Err()
	}
	self := r.node.self.Load()
	scope := rec.Alloc.GroupScope(self)
	var requested cluster.Network
	if len(group.Networks) > 0 {
		requested = group.Networks[0]
	}
	own := allocNetwork{Hostname: scope.Interpolate(requested.Hostname)}
	if own.Hostname == "" {
		own.Hostname = allochost.Name(r.id)
	}
	if err := validateNetworkNames(own.Hostname, requested.DNS, scope); err != nil {
		return rec, err
	}
	made, err := r.node.config.Networks.Join(ctx, r.node.networkSpec(r.record().Alloc)) // rec may have an older network policy
	if err != nil {
		return rec, err
	}
	own.Namespace = made.Namespace
	own.Status = cluster.AllocNetwork{InterfaceName: "lo", DNS: requested.DNS}
	for _, address := range made.Addresses {
		own.Status.InterfaceName = network.Interface
		if address.Is4() {
			own.Status.Address = address.String()
		} else {
			own.Status.AddressIPv6 = address.String()
		}
	}
	var host cluster.DNSConfig
	if names, ok := r.node.config.Networks.(NetworkDNS); ok && len(made.Addresses) > 0 {
		names.AwaitServiceNames(ctx, rec.Alloc.Job.JobModifyIndex)
		host = names.HostDNS()
	}
	settings := requested.DNS
	if group.Pod && hasOwnResolvers(settings) { // as with dnsPolicy None
		host = cluster.DNSConfig{}
	} else if len(group.Attachments()) > 0 {
		settings = withAliasResolution(withDomainSearch(settings, host, rec.Alloc), host, r.node.config.Resolvers)
	}
	resolv := renderResolvConf(settings, host, scope, r.node.config.Resolvers) // after Join: the first network can change the resolvers
	named := made.Addresses
	if group.Pod { // only NOMAD_ALLOC_IP
		named = named[:min(len(named), 1)]
	}
	if err := r.node.networkFiles(r.id).write(named, hostsEntry(own.Hostname, rec.Alloc), resolv); err != nil {
		return rec, err
	}
	rec = rec.withNetwork(own)
	r.node.config.Networks.Offers(r.id, cluster.Endpoints(rec.Alloc, self, 0))
	return rec, nil
}

// networkSpec describes the network for an allocation that has its own.
func (n *Node) networkSpec(a *cluster.Allocation) network.Spec {
	group, self := a.Group(), n.self.Load()
	inside, _ := n.implicitNetwork(group)
	spec := network.Spec{Alloc: a.ID, Closed: len(group.Networks) > 0 && group.Networks[0].Mode == cluster.NetworkNone, Ports: portMaps(group, mapPorts(a.Ports, inside)),
		Proxied: a.Proxied(self), Exposed: a.ExposedPaths(self), MAC: n.macAddress(a), Membership: membership(a, self)}
	for _, s := range a.LocalServices(self) {
		spec.Upstreams = append(spec.Upstreams, network.Upstream{LocalService: s})
	}
	return spec
}

// withNetworkChecked marks the record's network as outdated if an earlier version of the allocation needed
// another one.
func (n *Node) withNetworkChecked(rec allocRecord, earlier *cluster.Allocation) allocRecord {
	if rec.Network != nil && n.config.Networks != nil && !reflect.DeepEqual(n.networkSpec(earlier), n.networkSpec(rec.Alloc)) {
		rec.NetworkOutdated = true
	}
	return rec
}

// syncNetwork applies an in-place job update, such as a new network policy, to the network, and retries
// until it succeeds. If that recreates the network of an allocation that is stopping, gcNetworks removes it.
func (r *allocRunner) syncNetwork(ctx context.Context) {
	if !r.rec.NetworkOutdated || r.updatingNetwork || r.desiredState().Stop {
		return
	}
	r.updatingNetwork = true
	rec := r.rec
	r.goroutines.Go(func() {
		for failures := 1; ; failures++ {
			_, err := r.setUpNetwork(ctx, rec)
			if err == nil {
				break
			}
			if failures == 1 && ctx.Err() == nil {
				r.log.Warn("cannot update the allocation's network; the previous settings apply until a retry succeeds", "err", err)
			}
			if timeutil.Sleep(ctx, timeutil.RetryDelay(failures)); ctx.Err() != nil {
				return
			}
			rec = *r.record()
		}
		r.post(ctx, func() {
			next := r.rec
			r.updatingNetwork, next.NetworkOutdated = false, next.Alloc != rec.Alloc
			r.setRecord(next, persistWrite)
		})
	})
}

// implicitNetwork reports whether a task's driver needs an allocation network although the group
// requests none, and returns the port mappings inside it.
func (n *Node) implicitNetwork(group *cluster.TaskGroup) (inside map[string]int, implicit bool) {
	if group.OwnNetwork() {
		return nil, false
	}
	inside = map[string]int{}
	for i := range group.Tasks {
		more, one := n.taskImplicitNetwork(&group.Tasks[i])
		maps.Copy(inside, more)
		implicit = implicit || one
	}
	return inside, implicit
}

func (n *Node) taskImplicitNetwork(t *cluster.Task) (inside map[string]int, implicit bool) {
	if d, ok := n.config.Drivers[t.Driver].(driver.NetworkIsolator); ok {
		return d.Secludes(t.Driver, t.Config)
	}
	return nil, false
}

// mapPorts returns the ports with their targets set from inside, by label.
func mapPorts(ports []cluster.AllocatedPort, inside map[string]int) []cluster.AllocatedPort {
	ports = slices.Clone(ports)
	for i, p := range ports {
		if to, named := inside[p.Label]; named {
			ports[i].To = int32(to)
		}
	}
	return ports
}

// checkNetworkSupport verifies that the task's driver can join the allocation's network.
func (s *taskSetup) checkNetworkSupport(context.Context) error {
	if s.task.Network.Namespace == "" {
		return nil
	}
	d, ok := s.driver.(driver.NetworkJoiner)
	if !ok {
		return driver.Invalidf("join the allocation's network: driver %q does not support this", s.spec.Driver)
	}
	if err := d.Networks(); err != nil {
		return driver.Invalidf("join the allocation's network: %w", err)
	}
	return nil
}

// networkDrivers returns the distinct drivers of the allocation that can join a network, sorted by
// name.
func (r *allocRunner) networkDrivers(rec allocRecord) (all []driver.NetworkJoiner) {
	names := map[string]bool{}
	for _, t := range rec.group().Tasks {
		names[t.Driver] = true
	}
	for _, name := range slices.Sorted(maps.Keys(names)) {
		if d, ok := r.node.config.Drivers[name].(driver.NetworkJoiner); ok && d.Networks() == nil {
			all = append(all, d)
		}
	}
	return all
}

// tearDownNetwork undoes setUpNetwork after all tasks are gone. gcNetworks retries what fails here.
func (r *allocRunner) tearDownNetwork(ctx context.Context) {
	if group := r.rec.group(); group == nil || !group.OwnNetwork() && r.rec.Network == nil && group.DNS() == nil || r.node.config.Networks == nil {
		return
	}
	r.detachMacvlans()
	err := r.node.config.Networks.Leave(ctx, r.id)
	for _, d := range r.networkDrivers(r.rec) {
		err = errors.Join(err, d.Disband(ctx, r.id))
	}
	if err = errors.Join(err, r.node.networkFiles(r.id).remove()); err != nil {
		r.log.Warn("cannot remove the allocation's network yet", "err", err)
	}
}

// gcNetworks removes the networks of finished and unknown allocations.
func (n *Node) gcNetworks() {
	if n.config.Networks == nil {
		return
	}
	alive := func(id cluster.ID) bool {
		r := n.runner(id)
		return r != nil && !r.hasExited()
	}
	n.config.Networks.Known(alive)
	entries, err := os.ReadDir(filepath.Join(n.config.Dir, networkDir))
	if err != nil {
		return
	}
	for _, entry := range entries {
		if id, err := cluster.ParseID(entry.Name()); err == nil && !alive(id) {
			if err := n.networkFiles(id).remove(); err != nil {
				n.log.Warn("cannot remove network files", "err", err)
			}
		}
	}
}

// portMaps returns the host ports that are forwarded into the allocation's network. A port without
// a named host network or an address is published on all addresses.
func portMaps(group *cluster.TaskGroup, ports []cluster.AllocatedPort) []network.Port {
	var all []network.Port
	for _, p := range ports {
		port := network.Port{Port: uint16(p.Value), To: uint16(p.Value)}
		if p.To > 0 {
			port.To = uint16(p.To)
		}
		if requested := group.RequestedPort(p.Label); requested != nil {
			port.Protocol = requested.Protocol
		}
		if p.Named {
			address, err := netip.ParseAddr(p.HostIP)
			if err != nil { // publishing on all addresses could expose it
				continue
			}
			port.Address = address
		}
		all = append(all, port)
	}
	return all
}

// networkDir holds the hosts and resolv.conf files of each allocation that has its own network.
const networkDir = "networks"

// networkFiles is one allocation's directory in networkDir.
type networkFiles string

func (n *Node) networkFiles(alloc cluster.ID) networkFiles {
	return networkFiles(filepath.Join(n.config.Dir, networkDir, alloc.String()))
}

func (f networkFiles) hosts() string  { return filepath.Join(string(f), "hosts") }
func (f networkFiles) resolv() string { return filepath.Join(string(f), "resolv.conf") }

// hostResolv is the resolv.conf of a task on the host network.
func (f networkFiles) hostResolv(task string) string {
	return filepath.Join(string(f), "resolv.conf."+task)
}

// driverNetwork describes the network to a driver.
func (f networkFiles) driverNetwork(namespace, hostname string) driver.Network {
	return driver.Network{Namespace: namespace, Hostname: hostname, Hosts: f.hosts(), Resolv: f.resolv()}
}

// write writes hosts and resolv.conf. names are the allocation's host names, separated by spaces.
func (f networkFiles) write(own []netip.Addr, names, resolv string) error {
	hosts := driver.PlainHosts
	if len(own) == 0 {
		hosts += "127.0.0.1 " + names + "\n"
	}
	for _, address := range own {
		hosts += address.String() + " " + names + "\n"
	}
	return errors.Join(f.writeFile(f.hosts(), hosts), f.writeFile(f.resolv(), resolv))
}

// writeFile writes one of the files. Tasks may already have it mounted, so it is written in place,
// and only if it changes.
func (f networkFiles) writeFile(path, text string) error {
	if current, err := os.ReadFile(path); err == nil && string(current) == text {
		return nil
	}
	err := os.MkdirAll(string(f), 0o755)
	if err == nil {
		err = os.WriteFile(path, []byte(text), 0o644)
	}
	if err == nil {
		err = os.Chmod(path, 0o644) // override the umask: tasks of any user read it
	}
	if err != nil {
		return fmt.Errorf("write the allocation's network files: %w", err)
	}
	return nil
}

func (f networkFiles) remove() error {
	if err := os.RemoveAll(string(f)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// validateNetworkNames refuses interpolated values that would add entries to /etc/hosts or resolv.conf.
func validateNetworkNames(hostname string, dns *cluster.DNSConfig, scope cluster.Scope) error {
	if strings.ContainsFunc(hostname, func(r rune) bool { return unicode.IsSpace(r) || unicode.IsControl(r) || r == '#' }) {
		return driver.Invalidf("set up the allocation's network: hostname %.100q is not a valid DNS name: correct the value that it refers to", hostname)
	}
	if dns == nil {
		return nil
	}
	for _, value := range slices.Concat(dns.Servers, dns.Searches, dns.Options) {
		if value = scope.Interpolate(value); strings.ContainsFunc(value, unicode.IsControl) {
			return driver.Invalidf("set up the allocation's network: %.100q in the dns block contains a line break or control character: remove it", value)
		}
	}
	return nil
}

// renderResolvConf returns the content of resolv.conf from the job's dns block. If that names no
// server, the node's resolvers are used. As in Docker, the host's search domains and options apply
// unless the block has its own.
func renderResolvConf(dns *cluster.DNSConfig, host cluster.DNSConfig, scope cluster.Scope, fallback func() []netip.Addr) string {
	var text strings.Builder
	if dns == nil {
		dns = new(cluster.DNSConfig)
	}
	for _, server := range dns.Servers {
		fmt.Fprintf(&text, "nameserver %s\n", scope.Interpolate(server))
	}
	if len(dns.Servers) == 0 && fallback != nil {
		for _, server := range fallback() {
			fmt.Fprintf(&text, "nameserver %s\n", server)
		}
	}
	writeLine := func(keyword string, own, inherited []string) {
		if len(own) > 0 {
			fmt.Fprintf(&text, "%s %s\n", keyword, scope.Interpolate(strings.Join(own, " ")))
		} else if len(inherited) > 0 {
			fmt.Fprintf(&text, "%s %s\n", keyword, strings.Join(inherited, " "))
		}
	}
	writeLine("search", dns.Searches, host.Searches)
	writeLine("options", dns.Options, host.Options)
	return text.String()
}
