package docker

import (
	"context"
	"fmt"
	"net/netip"
	"net/url"
	"strings"
	"time"

	"github.com/moby/moby/client"
)

// This file configures DNS for containers. A container's resolver can use only port 53, so the
// agent also listens on that port once this driver has a local engine. Containers without
// dns_servers get the node's address (Config.Resolvers).
//
//   - The port is requested again at each fingerprint and start, so an engine that starts
//     later, or a port that becomes free, needs no intervention. Running containers keep
//     their settings.
//   - The node is the only resolver, because some libraries query all resolvers at once and
//     would believe one that does not know the cluster. The host's firewall must therefore
//     let containers reach port 53, and they resolve nothing while the agent is down.
//   - The engine's own DNS servers do not apply to these containers. It still copies the
//     host's search domains.
//   - If the port is unavailable, the engine's defaults apply. The driver's health
//     description, an attribute and a single warning report this.
//   - A container on the host network may be a DNS server itself. Before it starts, the agent
//     gives up the port and has the queries redirected (Config.ShareDNSPort).

// defaultNetwork is the name of the engine's default network.
const defaultNetwork = "bridge"

// usesNodeDNS reports whether the container uses this node as its DNS server: it sets no
// dns_servers and has its own network. On the host network it uses the host's resolvers, unless it
// sets dns_servers = ["${attr.unique.driver.docker.dns}"].
func (c *taskConfig) usesNodeDNS() bool {
	mode := c.NetworkMode
	return len(c.DNSServers) == 0 && mode != "host" && mode != "none" && !strings.HasPrefix(mode, "container:")
}

// resolvers returns the addresses that serve DNS to containers. There are none if Config.Resolvers
// is nil.
func (d *Driver) resolvers(ctx context.Context) ([]netip.Addr, error) {
	if d.config.Resolvers == nil {
		return nil, nil
	}
	if host := d.engine.api().DaemonHost(); !isLocalEngine(host) {
		return nil, fmt.Errorf("the Docker Engine at %s runs on another host, which this node does not serve DNS to", host)
	}
	gateways, err := d.gateways(ctx)
	if err != nil {
		return nil, fmt.Errorf("inspect Docker network %q: %w", defaultNetwork, err)
	}
	return d.config.Resolvers(gateways)
}

// isLocalEngine reports whether an engine endpoint appears to be on this host.
func isLocalEngine(host string) bool {
	u, err := url.Parse(host)
	if err != nil {
		return false
	}
	address, err := netip.ParseAddr(u.Hostname())
	return u.Scheme == "unix" || u.Hostname() == "localhost" || err == nil && address.IsLoopback()
}

// gateways returns the node's addresses in the engine's default network, which may not exist.
func (d *Driver) gateways(ctx context.Context) ([]netip.Addr, error) {
	var found client.NetworkInspectResult
	err := d.engine.callWithTimeout(ctx, min(d.engine.timeout, 5*time.Second), func(ctx context.Context) (err error) {
		found, err = d.engine.api().NetworkInspect(ctx, defaultNetwork, client.NetworkInspectOptions{})
		return err
	})
	if isNotFound(err) {
		return nil, nil
	}
	var all []netip.Addr
	for _, config := range found.Network.IPAM.Config {
		gateway := config.Gateway
		if !gateway.IsValid() && config.Subnet.IsValid() {
			gateway = config.Subnet.Masked().Addr().Next() // the engine defaults to the first address
		}
		if gateway.IsValid() {
			all = append(all, gateway)
		}
	}
	return all, err
}

// setResolvers sets the container's DNS servers. If there are none, the engine's defaults apply.
func (d *Driver) setResolvers(ctx context.Context, c taskConfig, create *client.ContainerCreateOptions) {
	if c.NetworkMode == "host" && d.config.ShareDNSPort != nil {
		if err := d.config.ShareDNSPort(); err != nil {
			d.log.Info("the agent keeps port 53, so this container cannot listen on it on all addresses", "container", create.Name, "err", err)
		}
	}
	if !c.usesNodeDNS() {
		return
	}
	servers, err := d.resolvers(ctx)
	if err != nil {
		d.log.Debug("container cannot resolve cluster DNS names", "container", create.Name, "err", err) // Fingerprint reports this to the operator
		return
	}
	create.HostConfig.DNS = servers
}

// fingerprintDNS sets the attributes that say whether containers can resolve cluster names, and
// returns the health description.
func (d *Driver) fingerprintDNS(ctx context.Context, attributes map[string]string) string {
	servers, err := d.resolvers(ctx)
	attributes["driver.docker.dns.enabled"] = fmt.Sprint(len(servers) > 0)
	msg, health := "", "Healthy"
	if err != nil {
		msg = err.Error()
		health = "Healthy, but containers cannot resolve cluster DNS names: " + msg
	}
	if len(servers) > 0 {
		attributes["unique.driver.docker.dns"] = servers[0].String()
	}
	if before := d.lastDNSError.Swap(&msg); err != nil && (before == nil || *before != msg) {
		d.log.Warn("containers cannot resolve cluster DNS names", "err", err)
	}
	return health
}
