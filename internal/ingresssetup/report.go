// This file judges the observations, and words the result.

package ingresssetup

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/route"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/text/routeurl"
	"github.com/cluster/cluster/server/api"
)

// Report is the outcome of a change, in sentences. They can contain text from nodes.
type Report struct {
	Settings api.IngressSettings
	Summary  string
	Failures []string // what was asked for and does not work
	Passed   []string // checks
	Notes    []string // about nodes that do not follow the settings
	Todo     []string
	URLs     []string // of the routes that exist already
}

// Setting is a row in a table of settings.
type Setting struct{ Name, Value string }

// Describe returns the settings for display.
func Describe(s api.IngressSettings) []Setting {
	certificates := "internal CA"
	if s.Email != "" {
		certificates = "Let's Encrypt (" + s.Email + ")"
		if s.UsesInternalCA() {
			certificates += "; internal CA for " + s.Domain
		}
	}
	var ports []string
	for _, p := range s.Ports() {
		ports = append(ports, fmt.Sprintf("%s=%d", p.Name, p.Port))
	}
	return []Setting{{"Default domain", cmp.Or(s.Domain, "none")}, {"Certificates", certificates},
		{"Virtual IP", cmp.Or(s.VirtualIP, "none")}, {"Entry points", strings.Join(ports, ", ")}}
}

// Exceptions describes the nodes that do not follow the settings.
func Exceptions(stored api.IngressSettingsResponse) (notes []string) {
	names := map[api.IngressNodeState][]string{}
	for _, n := range stored.Nodes {
		names[n.State] = append(names[n.State], n.Name)
	}
	add := func(state api.IngressNodeState, format string) {
		if len(names[state]) > 0 {
			notes = append(notes, fmt.Sprintf(format, nodeList(names[state])))
		}
	}
	add(api.IngressOverridden, "The ingress block in the configuration file of %s overrides the cluster's settings. To use them there, remove the block and run `systemctl reload cluster`.")
	if stored.Settings.Enabled {
		add(api.IngressOutdated, "The version of %s is too old for the cluster's settings: run `cluster upgrade`.")
	}
	add(api.IngressDown, "The settings have not reached %s (down), and are applied on return.")
	return notes
}

const maxListed = 10

func list(items []string) string {
	if len(items) > maxListed {
		return fmt.Sprintf("%s and %d more", strings.Join(items[:maxListed], ", "), len(items)-maxListed)
	}
	return strings.Join(items, ", ")
}

func nodeList(names []string) string {
	if len(names) == 1 {
		return "node " + names[0]
	}
	return "nodes " + list(names)
}

func addressList(addresses []netip.Addr) string {
	var texts []string
	for _, a := range addresses {
		texts = append(texts, a.String())
	}
	return list(texts)
}

// current yields the nodes that have applied the settings.
func (f *facts) current(yield func(*node) bool) {
	for i := range f.nodes {
		if f.nodes[i].State == api.IngressCurrent && !yield(&f.nodes[i]) {
			return
		}
	}
}

// isVirtualIP tells the entry that reports the virtual IP from those of ports.
func isVirtualIP(e route.EntryPointState) bool { return e.Protocol == "ip" }

// failures returns why the node does not serve all ports.
func (n *node) failures() (all []string) {
	if n.err != nil {
		return []string{fmt.Sprintf("The ingress on node %s does not respond: %v.", n.Name, n.err)}
	}
	for _, e := range n.proxy.Entries {
		if e.Error != "" && !isVirtualIP(e) {
			all = append(all, fmt.Sprintf("Node %s cannot open the entry point %q, and keeps trying: %s.", n.Name, e.Name, e.Error))
		}
	}
	return all
}

// holder returns the node that holds the virtual IP, or nil.
func (f *facts) holder() *node {
	for n := range f.current {
		if slices.ContainsFunc(n.proxy.Entries, func(e route.EntryPointState) bool { return isVirtualIP(e) && e.Error == "" }) {
			return n
		}
	}
	return nil
}

// nodeAddresses returns the addresses of the nodes that serve all ports.
func (f *facts) nodeAddresses() (all []netip.Addr) {
	for n := range f.current {
		if address, err := netip.ParseAddr(n.Address); err == nil && len(n.failures()) == 0 {
			all = lists.AppendUnique(all, address)
		}
	}
	return all
}

// targets returns the addresses that clients should use.
func (f *facts) targets() []netip.Addr {
	if vip, err := netip.ParsePrefix(f.settings.VirtualIP); err == nil {
		return []netip.Addr{vip.Addr()}
	}
	return f.nodeAddresses()
}

// sockets returns where the proxies should accept connections. It omits loopback addresses, which can
// be those of another host, and a virtual IP without a holder, which can be another device's.
func (f *facts) sockets() (all []netip.AddrPort) {
	addresses := f.nodeAddresses()
	if f.holder() != nil {
		addresses = append(f.targets(), addresses...)
	}
	for _, address := range slices.DeleteFunc(addresses, netip.Addr.IsLoopback) {
		for _, p := range f.settings.Ports() {
			all = append(all, netip.AddrPortFrom(address, uint16(p.Port)))
		}
	}
	return all
}

func (f *facts) report() Report {
	r := Report{Settings: f.settings}
	stored := api.IngressSettingsResponse{Settings: f.settings}
	var serving, pending []string
	for _, n := range f.nodes {
		stored.Nodes = append(stored.Nodes, n.IngressNode)
		switch failures := n.failures(); {
		case n.State == api.IngressPending:
			pending = append(pending, n.Name)
		case n.State == api.IngressCurrent && len(failures) == 0:
			serving = append(serving, n.Name)
		default:
			r.Failures = append(r.Failures, failures...)
		}
	}
	r.Notes = Exceptions(stored)
	if len(pending) > 0 {
		r.Failures = append(r.Failures, fmt.Sprintf("The settings have not taken effect on %s within %v: see `cluster problems`.", nodeList(pending), applyTimeout))
	}
	switch {
	case !f.settings.Enabled:
		r.Summary = "The ingress is disabled. Its settings are kept for `cluster ingress enable`."
		return r
	case len(serving) == 0:
		r.Summary = "The ingress is enabled, but no node serves with these settings."
		if len(r.Failures) == 0 {
			r.Failures = []string{"No running client node follows the cluster's settings."}
		}
		return r
	}
	r.Summary = "The ingress is serving on " + nodeList(serving) + "."
	f.judgeVirtualIP(&r)
	f.judgePorts(&r)
	f.judgeDNS(&r)
	f.adviseOnCertificates(&r)
	if r.URLs = f.urls(); len(r.URLs) == 0 {
		r.Todo = append(r.Todo, fmt.Sprintf("Give a Compose service a host name, such as `x-cluster: { host: shop.%s }`, and run `cluster up`.", cmp.Or(f.settings.Domain, "example.org")))
	}
	return r
}

func (f *facts) judgeVirtualIP(r *Report) {
	if f.settings.VirtualIP == "" {
		return
	}
	problems := &r.Notes
	if holder := f.holder(); holder != nil {
		r.Passed = append(r.Passed, fmt.Sprintf("Node %s holds the virtual IP %s.", holder.Name, f.targets()[0]))
	} else {
		problems = &r.Failures
		r.Failures = append(r.Failures, fmt.Sprintf("No node holds the virtual IP %s: choose an unused address of the nodes' network.", f.targets()[0]))
	}
	for n := range f.current {
		for _, e := range n.proxy.Entries {
			if isVirtualIP(e) && e.Error != "" {
				*problems = append(*problems, fmt.Sprintf("Node %s cannot take over the virtual IP: %s.", n.Name, e.Error))
			}
		}
	}
}

func (f *facts) judgePorts(r *Report) {
	for n := range f.current {
		var commands []string
		for _, b := range n.proxy.Blocked {
			if !b.Partial {
				commands = lists.AppendUnique(commands, b.Command)
			}
		}
		if len(commands) > 0 {
			r.Todo = append(r.Todo, fmt.Sprintf("Open the firewall of node %s: run `%s` there.", n.Name, strings.Join(commands, " && ")))
		}
	}
	switch {
	case len(f.unreachable) > 0:
		r.Todo = append(r.Todo, fmt.Sprintf("The check could not connect to %s. If clients need to, open these ports in the firewalls on the way, such as a cloud provider's.", list(f.unreachable)))
	case f.probed > 0 && f.probed == len(f.sockets()):
		r.Passed = append(r.Passed, "The check connected to all entry points.")
	case f.probed > 0:
		r.Passed = append(r.Passed, fmt.Sprintf("The check connected to the %d ports that it tested, of %d.", f.probed, len(f.sockets())))
	default:
		r.Notes = append(r.Notes, "The ports were not tested, because the nodes have only loopback addresses.")
	}
}

// sharedAddressSpace is the range of carrier-grade NAT and some VPNs.
var sharedAddressSpace = netip.MustParsePrefix("100.64.0.0/10")

func isPublic(a netip.Addr) bool {
	return a.IsGlobalUnicast() && !a.IsPrivate() && !sharedAddressSpace.Contains(a)
}

// needsRouter reports whether a public CA can reach the ingress only through a router's address.
func (f *facts) needsRouter() bool {
	return f.settings.Email != "" && !f.settings.UsesInternalCA() && !slices.ContainsFunc(f.targets(), isPublic)
}

func (f *facts) judgeDNS(r *Report) {
	target := addressList(f.targets())
	if f.needsRouter() {
		target = "your router's public address"
	}
	if f.settings.Domain == "" {
		r.Todo = append(r.Todo, "Point the DNS record of each host name to "+target+".")
		return
	}
	name, own := "*."+f.settings.Domain, append(f.targets(), f.nodeAddresses()...)
	foreign := slices.DeleteFunc(slices.Clone(f.resolved), func(a netip.Addr) bool { return slices.Contains(own, a) })
	record := fmt.Sprintf("Point %s, or each host name, to %s.", name, target)
	dnsErr, isDNSErr := errors.AsType[*net.DNSError](f.lookupErr)
	switch {
	case isDNSErr && dnsErr.IsNotFound:
		r.Todo = append(r.Todo, fmt.Sprintf("DNS has no record for %s. %s", name, record))
	case f.lookupErr != nil:
		r.Todo = append(r.Todo, fmt.Sprintf("DNS could not be checked, because the lookup of %s failed. %s", name, record))
	case len(foreign) == 0 && f.needsRouter():
		r.Todo = append(r.Todo, fmt.Sprintf("%s resolves to %s here, which Let's Encrypt cannot reach. In the public DNS, point it to %s.", name, addressList(f.resolved), target))
	case len(foreign) == 0:
		r.Passed = append(r.Passed, fmt.Sprintf("%s resolves to the ingress (%s).", name, addressList(f.resolved)))
	case slices.ContainsFunc(foreign, isPublic) && !slices.ContainsFunc(own, isPublic):
		r.Todo = append(r.Todo, fmt.Sprintf("%s resolves to %s. Make sure that this is your router's address.", name, addressList(foreign)))
	default:
		r.Todo = append(r.Todo, fmt.Sprintf("%s resolves to %s, where the ingress does not serve. %s", name, addressList(foreign), record))
	}
}

func (f *facts) adviseOnCertificates(r *Report) {
	s, ports := f.settings, f.settings.Ports()
	if s.Email != "" && (!slices.ContainsFunc(f.targets(), isPublic) || ports[0].Port != 80 && ports[1].Port != 443) && len(f.targets()) > 0 {
		to := func(p api.IngressPort) netip.AddrPort { return netip.AddrPortFrom(f.targets()[0], uint16(p.Port)) }
		r.Todo = append(r.Todo, fmt.Sprintf("Let's Encrypt must reach the ingress from the internet: forward TCP port 80 to %s, and 443 to %s.", to(ports[0]), to(ports[1])))
	}
	switch {
	case s.UsesInternalCA():
		r.Todo = append(r.Todo, "Trust the internal CA on your devices: once a service has a host name, `cluster ingress certificate trust` shows how.")
	case s.Email == "":
		r.Todo = append(r.Todo, "Your host names get no certificates yet: run `cluster ingress enable` with -email for Let's Encrypt, or with -domain for the internal CA.")
	}
}

// urls returns the addresses of the HTTP routes, without the further names that a default rule has.
func (f *facts) urls() (all []string) {
	var states []route.IngressState
	for n := range f.current {
		states = append(states, n.proxy)
	}
	routers, _ := route.MergeStates(states)
	for _, r := range routers {
		if r.Protocol != route.HTTP {
			continue
		}
		entry, usualPort := f.settings.Ports()[1], 443
		if len(r.Entries) > 0 && !slices.Contains(r.Entries, route.EntryHTTPS) {
			entry, usualPort = f.settings.Ports()[0], 80
		}
		for _, t := range routeurl.Targets(r.Rule) {
			if !strings.Contains(t.Host, ".") || f.settings.Domain != "" && strings.HasSuffix(t.Host, "."+cluster.IngressDomain) {
				continue
			}
			if entry.Port != usualPort {
				t.Host += ":" + strconv.Itoa(entry.Port)
			}
			all = append(all, entry.Name+"://"+t.Host+t.Path)
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}
