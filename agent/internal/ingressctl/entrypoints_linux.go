// This file derives the ingress's entry points from the configuration.

package ingressctl

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/agent/ingress"
	"github.com/cluster/cluster/agent/internal/datadir"
	"github.com/cluster/cluster/agent/internal/ports"
	"github.com/cluster/cluster/cluster/route"
)

// configuredEntries returns the configured entry points, and "name:port" for each custom one, which
// is how tags refer to them.
func configuredEntries(agent *config.Agent) (entries []ingress.Listener, names []string) {
	c := &agent.Ingress
	if c.HTTP != 0 {
		entries = append(entries, ingress.Listener{Name: route.EntryHTTP, Protocol: route.HTTP, Port: uint16(c.HTTP)})
	}
	if c.HTTPS != 0 {
		entries = append(entries, ingress.Listener{Name: route.EntryHTTPS, Protocol: route.HTTP, Port: uint16(c.HTTPS), TLS: true})
	}
	for _, name := range slices.Sorted(maps.Keys(c.Entries)) {
		e := c.Entries[name]
		entry := ingress.Listener{Name: name, Protocol: e.Protocol, Port: uint16(e.Port), Proxied: e.ProxyProtocol}
		switch e.Protocol {
		case "":
			entry.Protocol = route.TCP
		case "https":
			entry.Protocol, entry.TLS = route.HTTP, true
		}
		entries, names = append(entries, entry), append(names, fmt.Sprintf("%s:%d", name, e.Port))
	}
	for i := range entries {
		entries[i].Addresses = agent.IngressAddresses()
	}
	return entries, names
}

// describeEntries lists the entry points for a node attribute, such as "http,https,pg:5432". It
// tells the servers which ones tags may refer to.
func describeEntries(agent *config.Agent) string {
	entries, names := configuredEntries(agent)
	var all []string
	for _, e := range entries[:len(entries)-len(names)] {
		all = append(all, e.Name)
	}
	return cmp.Or(strings.Join(append(all, names...), ","), "none")
}

// describePorts returns the value of cluster.AttributeIngressPorts, so that the scheduler does not
// publish the same ports for allocations.
func describePorts(agent *config.Agent) string {
	entries, _ := configuredEntries(agent)
	var all []string
	for _, e := range entries {
		protocol := "/tcp"
		if configured, custom := agent.Ingress.Entries[e.Name]; custom && configured.Protocol == "" {
			protocol = "" // services choose it
		} else if e.Protocol == route.UDP {
			protocol = "/udp"
		}
		for _, address := range e.Addresses {
			all = append(all, netip.AddrPortFrom(address, e.Port).String()+protocol)
		}
		if len(e.Addresses) == 0 {
			all = append(all, strconv.Itoa(int(e.Port))+protocol)
		}
	}
	return strings.Join(all, ",")
}

// withServiceProtocols gives custom entry points without a configured protocol the protocols that
// services request. One port can have several.
func withServiceProtocols(c *config.Ingress, entries []ingress.Listener, table route.Table) (all []ingress.Listener) {
	for _, e := range entries {
		configured, named := c.Entries[e.Name]
		protocols := table.Protocols(e.Name)
		if !named || configured.Protocol != "" || len(protocols) == 0 {
			all = append(all, e)
			continue
		}
		for _, e.Protocol = range protocols {
			all = append(all, e)
		}
	}
	return all
}

// Check returns an error if an ingress port cannot be opened or a configured certificate cannot be
// read. Ports held by this node's running proxy count as free.
func Check(c *config.Agent) error {
	if !c.Ingress.Enabled.On() {
		return nil
	}
	for _, name := range slices.Sorted(maps.Keys(c.Ingress.Certificates)) {
		files := c.Ingress.Certificates[name]
		if _, err := tls.LoadX509KeyPair(files.CertFile, files.KeyFile); err != nil {
			return fmt.Errorf("read ingress.certificate.%s: %w", name, err)
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), retryDelay)
	defer cancel()
	ownSockets := map[string]bool{}
	if s, err := (ingress.Client{Dir: datadir.Dir(c.DataDir).Ingress()}).State(ctx); err == nil {
		ownSockets = ports.SocketsOf(strconv.Itoa(s.PID))
	}
	entries, _ := configuredEntries(c)
	for _, e := range entries {
		addresses := e.Addresses
		if len(addresses) == 0 {
			addresses = []netip.Addr{netip.IPv6Unspecified()}
		}
		for _, at := range addresses {
			address := netip.AddrPortFrom(at, e.Port).String()
			network, try := "tcp", func() (io.Closer, error) { return net.Listen("tcp", address) }
			if e.Protocol == route.UDP {
				network, try = "udp", func() (io.Closer, error) { return net.ListenPacket("udp", address) }
			}
			open, err := try()
			switch {
			case err == nil:
				open.Close()
			case errors.Is(err, syscall.EADDRINUSE) && ports.HeldBy(ownSockets, network, address):
			case errors.Is(err, syscall.EADDRINUSE):
				return fmt.Errorf("listen for ingress traffic on %s (%s): the port is in use: stop the process that uses it, or choose another port in the ingress block", address, e.Name)
			case !errors.Is(err, syscall.EAFNOSUPPORT):
				return fmt.Errorf("listen for ingress traffic on %s (%s): %w", address, e.Name, err)
			}
		}
	}
	return nil
}
