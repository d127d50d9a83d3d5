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

// A resolver in a container knows no other port than 53. So the agent takes port 53 too, once this driver has an engine
// on this machine, and a container that names no resolver gets the node's address (Config.Resolvers).
//
//   - The port is asked for again at each fingerprint and each start: an engine that comes later, or a port that
//     becomes free, needs no hands. Containers that run keep what they were given.
//   - There is no other resolver beside the node: some libraries ask all at once, and would believe the one that does
//     not know the cluster. So a firewall on the host must let containers reach port 53, and while the agent is away
//     its containers resolve nothing.
//   - The engine's own setting of resolvers does not matter for such containers. It goes on copying the host's search
//     domains.
//   - Without the port nothing is set and the engine decides. The driver's health description, an attribute and one
//     warning say why.

// defaultNetwork is the engine's name for the network of containers that ask for none.
const defaultNetwork = "bridge"

// usesNodeDNS reports whether the task's container asks this node for names: it says no other resolver, and has a network
// of its own. On the node's own network it sees what the node sees; dns_servers = ["${attr.unique.driver.docker.dns}"]
// gives it the node's.
func (c *taskConfig) usesNodeDNS() bool {
	mode := c.NetworkMode
	return len(c.DNSServers) == 0 && mode != "host" && mode != "none" && !strings.HasPrefix(mode, "container:")
}

// resolvers are the addresses at which containers are answered; none without Config.Resolvers.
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

// isLocalEngine reports whether an engine's containers can be expected on this machine.
func isLocalEngine(host string) bool {
	u, err := url.Parse(host)
	if err != nil {
		return false
	}
	address, err := netip.ParseAddr(u.Hostname())
	return u.Scheme == "unix" || u.Hostname() == "localhost" || err == nil && address.IsLoopback()
}

// gateways are the node's addresses in the engine's default network. An engine may have none.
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
			gateway = config.Subnet.Masked().Addr().Next() // an engine that does not say takes the first one
		}
		if gateway.IsValid() {
			all = append(all, gateway)
		}
	}
	return all, err
}

// setResolvers gives a container the resolvers. Without any the engine decides as it always does.
func (d *Driver) setResolvers(ctx context.Context, c taskConfig, create *client.ContainerCreateOptions) {
	if !c.usesNodeDNS() {
		return
	}
	servers, err := d.resolvers(ctx)
	if err != nil {
		d.log.Debug("container cannot resolve cluster DNS names", "container", create.Name, "err", err) // Fingerprint says it to people
		return
	}
	create.HostConfig.DNS = servers
}

// fingerprintDNS tells in a fingerprint whether containers resolve names of the cluster.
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
