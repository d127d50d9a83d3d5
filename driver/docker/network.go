package docker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
	"unicode"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/client"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// This file joins containers to their allocation's network. Docker Engine creates container
// networks itself, but lets one container join the network of another. Each allocation with an
// agent-created network therefore has a pause container, which only enters that network. Tasks join
// it when they start, and those of a pod also its IPC namespace. If it dies, the next start recreates it.

// labelNetwork marks pause containers, which are not tasks.
const labelNetwork = "cluster.network"

func pauseContainerName(alloc cluster.ID) string { return "network-" + alloc.String() }

// pauseNetworkMode returns the network mode that joins the allocation's pause container.
func pauseNetworkMode(alloc string) string { return "container:network-" + alloc }

// Networks implements driver.NetworkJoiner.
func (d *Driver) Networks() error {
	if host := d.engine.api().DaemonHost(); runtime.GOOS != "linux" || !isLocalEngine(host) {
		return fmt.Errorf("the Docker Engine at %s runs on another host, so its containers cannot join this host's networks", host)
	}
	if d.userns.Load() {
		return errUserns
	}
	_, err := pauseBinary(runtime.GOARCH)
	return err
}

var errUserns = errors.New("the Docker Engine is rootless or uses userns-remap, so its containers cannot join this host's networks")

// Disband implements driver.NetworkJoiner.
func (d *Driver) Disband(ctx context.Context, alloc cluster.ID) error {
	release, err := d.locks.Acquire(ctx, pauseContainerName(alloc))
	if err != nil {
		return fmt.Errorf("leave the network of allocation %s: %w", alloc, err)
	}
	defer release()
	return wrap(d.removePauseContainer(ctx, alloc), "leave the network of allocation %s", alloc)
}

// joinsAllocNetwork reports whether the container joins its allocation's network. The task's
// network_mode takes precedence.
func joinsAllocNetwork(t driver.Task, c taskConfig) bool {
	return t.Network.Namespace != "" && c.NetworkMode == ""
}

// ensurePauseContainer makes sure that a pause container is running in the allocation's network.
func (d *Driver) ensurePauseContainer(ctx context.Context, t driver.Task) error {
	release, err := d.locks.Acquire(ctx, pauseContainerName(t.AllocID))
	if err != nil {
		return err
	}
	defer release()
	found, err := d.inspect(ctx, pauseContainerName(t.AllocID))
	if err == nil && found.Config.Labels[labelNetwork] != "" && found.State.Running && sameFile(netnsPath(found), t.Network.Namespace) &&
		(t.IPCNamespace == "" || found.HostConfig.IpcMode.IsShareable()) {
		return nil
	}
	if err == nil {
		err = d.removePauseContainer(ctx, t.AllocID)
	}
	if err != nil && !isNotFound(err) {
		return err
	}
	id, err := d.createPauseContainer(ctx, t)
	if err != nil {
		return err
	}
	if err := d.engine.callWithTimeout(ctx, 4*d.engine.timeout, func(ctx context.Context) error {
		_, err := d.engine.api().ContainerStart(ctx, id, client.ContainerStartOptions{})
		return err
	}); err != nil {
		return err
	}
	return d.waitForJoin(ctx, id, t.Network.Namespace)
}

// netnsPath returns the path of a running container's network namespace.
func netnsPath(c container.InspectResponse) string {
	return filepath.Join("/proc", strconv.Itoa(c.State.Pid), "ns/net")
}

func sameFile(a, b string) bool {
	one, err := os.Stat(a)
	other, err2 := os.Stat(b)
	return err == nil && err2 == nil && os.SameFile(one, other)
}

// createPauseContainer creates the pause container, and its image if the engine lacks it.
func (d *Driver) createPauseContainer(ctx context.Context, t driver.Task) (string, error) {
	create := client.ContainerCreateOptions{
		Name: pauseContainerName(t.AllocID),
		Config: &container.Config{
			Image: pauseImage, Cmd: []string{pauseCommand, t.AllocID.String()}, Hostname: t.Network.Hostname,
			Labels: map[string]string{labelNetwork: t.AllocID.String(), labelAlloc: t.AllocID.String(), labelNode: t.NodeID.String()},
		},
		HostConfig: &container.HostConfig{
			NetworkMode: "none", IpcMode: container.IPCModeShareable, ReadonlyRootfs: true, LogConfig: container.LogConfig{Type: "none"},
			Mounts: []mount.Mount{{Type: mount.TypeBind, Source: t.Network.Namespace, Target: pauseNetnsPath}},
			// setns needs only SYS_ADMIN. SELinux would not let a container open the namespace
			// file.
			CapDrop: []string{"ALL"}, CapAdd: []string{"SYS_ADMIN"}, SecurityOpt: []string{"no-new-privileges", "label=disable"},
		},
	}
	var created client.ContainerCreateResult
	attempt := func(ctx context.Context) (err error) {
		created, err = d.engine.api().ContainerCreate(ctx, create)
		return err
	}
	err := d.engine.callWithTimeout(ctx, 4*d.engine.timeout, attempt)
	if isNotFound(err) {
		if err = d.makePauseImage(ctx); err == nil {
			err = d.engine.callWithTimeout(ctx, 4*d.engine.timeout, attempt)
		}
	}
	return created.ID, err
}

// waitForJoin waits until the pause container is in the network namespace.
func (d *Driver) waitForJoin(ctx context.Context, id, namespace string) error {
	ctx, cancel := context.WithTimeout(ctx, d.engine.timeout)
	defer cancel()
	for {
		found, err := d.inspect(ctx, id)
		if err != nil {
			return err
		}
		if !found.State.Running {
			cause := syscall.Errno(256 - found.State.ExitCode)
			switch {
			case cause == syscall.EPERM:
				return errUserns
			case found.State.ExitCode < 192: // not an errno from the pause binary
				return errors.New("the pause container was stopped before it joined the allocation's network")
			}
			return fmt.Errorf("the pause container did not join the allocation's network (%w): Docker Engine may not see the agent's mounts. "+
				"Run `mount --make-rshared /` on the node, then restart Docker and the agent", cause)
		}
		if sameFile(netnsPath(found), namespace) {
			return nil
		}
		if err := sleepJitter(ctx, 5*time.Millisecond); err != nil {
			return fmt.Errorf("the pause container did not join the allocation's network: is Docker Engine or the agent running in a container? (%w)", err)
		}
	}
}

// removePauseContainer removes the allocation's pause container, if it exists.
func (d *Driver) removePauseContainer(ctx context.Context, alloc cluster.ID) error {
	found, err := d.inspect(ctx, pauseContainerName(alloc))
	switch {
	case isNotFound(err):
		return nil
	case err != nil:
		return err
	case found.Config.Labels[labelNetwork] != alloc.String():
		return fmt.Errorf("a container named %q already exists and does not belong to this agent: remove it with docker rm", pauseContainerName(alloc))
	}
	return d.remove(ctx, found.ID)
}

// joinAllocNetwork configures the container to join its allocation's network and use its DNS files.
func joinAllocNetwork(t driver.Task, c taskConfig, create *client.ContainerCreateOptions, notice func(string)) error {
	config, host := create.Config, create.HostConfig
	if config.Hostname != "" && config.Hostname != t.Network.Hostname {
		notice(fmt.Sprintf("option \"hostname\": %v", errSharedHostname(config.Hostname)))
	}
	config.Hostname, config.ExposedPorts, host.PortBindings = "", nil, nil
	for _, p := range t.Ports {
		inside, _ := c.mappedPort(p.Label)
		if to := cmp.Or(max(p.To, 0), p.Value); inside != 0 && inside != to {
			return driver.Invalidf("config of task %q: option \"port_map\": %w", t.Name, errPortMismatch(p.Label, int(inside)))
		}
	}
	host.NetworkMode = container.NetworkMode(pauseNetworkMode(t.AllocID.String()))
	return mountDNSFiles(t, c, host)
}

// mountDNSFiles mounts the network's /etc/hosts and /etc/resolv.conf. A task with DNS options gets
// modified copies.
func mountDNSFiles(t driver.Task, c taskConfig, host *container.HostConfig) error {
	host.DNS, host.DNSSearch, host.DNSOptions, host.ExtraHosts = nil, nil, nil, nil
	lines, err := hostLines(c.ExtraHosts)
	if err != nil {
		return driver.Invalidf("config of task %q: option \"extra_hosts\": %w", t.Name, err)
	}
	for _, f := range []struct {
		path, source string
		change       func(string) string
	}{
		{"/etc/hosts", t.Network.Hosts, func(text string) string {
			if c.NetworkMode == "none" {
				text = driver.PlainHosts
			}
			return withDomain(text, t.Network.Hostname, c.Sysctl["kernel.domainname"]) + lines
		}},
		{"/etc/resolv.conf", t.Network.Resolv, c.dns().Rewrite},
	} {
		if f.source == "" || slices.Contains(mountTargets(host), f.path) {
			continue
		}
		source, err := taskCopyOf(t, f.source, filepath.Base(f.path), f.change)
		if err != nil {
			return fmt.Errorf("write %s for task %q: %w", f.path, t.Name, err)
		}
		host.Mounts = append(host.Mounts, mount.Mount{Type: mount.TypeBind, Source: source, Target: f.path, ReadOnly: host.ReadonlyRootfs})
	}
	return nil
}

// withDomain puts the fully qualified name before the host name in the text of a hosts file, where
// `hostname -f` looks for it. A domain that is not a single word is left out.
func withDomain(hosts, hostname, domain string) string {
	if domain == "" || strings.ContainsFunc(domain, func(r rune) bool { return unicode.IsSpace(r) || r == '#' }) {
		return hosts
	}
	return strings.ReplaceAll(hosts, " "+hostname+"\n", " "+hostname+"."+domain+" "+hostname+"\n")
}

// errSharedHostname returns the error for a task that sets its own host name in a shared network.
func errSharedHostname(name string) error {
	return fmt.Errorf("the group's tasks share a network and its host name: set hostname = %q in the network block", name)
}

// errPortMismatch returns the error for a port_map entry that conflicts with the group's port
// block.
func errPortMismatch(label string, inside int) error {
	return fmt.Errorf("in bridge mode, the group's port block sets the mapping: use port %q { to = %d }", label, inside)
}

// taskCopyOf returns the path of a private copy of the shared file with change applied, or shared
// itself if nothing changes.
func taskCopyOf(t driver.Task, shared, name string, change func(string) string) (string, error) {
	content, err := os.ReadFile(shared)
	if err != nil {
		return "", err
	}
	text := change(string(content))
	if text == string(content) {
		return shared, nil
	}
	dir := filepath.Dir(t.LocalDir)
	root, err := os.OpenRoot(dir) // tasks may have created symbolic links here
	if err != nil {
		return "", err
	}
	defer root.Close()
	name = "." + name
	if err := root.RemoveAll(name); err != nil { // an older container may still have it mounted
		return "", err
	}
	if err := root.WriteFile(name, []byte(text), 0o644); err != nil {
		return "", err
	}
	return filepath.Join(dir, name), root.Chmod(name, 0o644) // regardless of the agent's umask
}

// hostGateway is the node's address in an allocation's network.
const hostGateway = "169.254.1.1"

// hostLines converts extra_hosts entries ("name:address") to /etc/hosts lines.
func hostLines(extra []string) (string, error) {
	var lines strings.Builder
	for _, text := range extra {
		at := strings.IndexAny(text, ":=")
		if at <= 0 {
			return "", fmt.Errorf(`%q must be "name:address"`, text)
		}
		address := strings.Trim(text[at+1:], "[]")
		if address == "host-gateway" {
			address = hostGateway
		}
		if _, err := netip.ParseAddr(address); err != nil || strings.ContainsFunc(text, func(r rune) bool { return unicode.IsSpace(r) || r == '#' }) {
			return "", fmt.Errorf(`%q must be "name:address"`, text)
		}
		fmt.Fprintf(&lines, "%s\t%s\n", address, text[:at])
	}
	return lines.String(), nil
}

// checkLineBreaks reports the options that would add lines to the container's hosts, hostname or
// resolv.conf file.
func (c taskConfig) checkLineBreaks() (errs []string) {
	for _, option := range []struct {
		name   string
		values []string
	}{
		{"hostname", []string{c.Hostname}}, {"extra_hosts", c.ExtraHosts},
		{"dns_servers", c.DNSServers}, {"dns_search_domains", c.DNSSearch}, {"dns_options", c.DNSOptions},
	} {
		for _, value := range option.values {
			if strings.ContainsFunc(value, unicode.IsControl) {
				errs = append(errs, fmt.Sprintf("option %q: %.100q contains a line break or control character: remove it", option.name, value))
			}
		}
	}
	return errs
}

func (c taskConfig) dns() cluster.DNSConfig {
	return cluster.DNSConfig{Servers: c.DNSServers, Searches: c.DNSSearch, Options: c.DNSOptions}
}

// applyGroupDNS fills the DNS options that the task does not set from the group's dns block. An
// allocation's network and another container already provide a resolv.conf.
func (c *taskConfig) applyGroupDNS(t driver.Task) error {
	if t.DNS == nil || joinsAllocNetwork(t, *c) || strings.HasPrefix(c.NetworkMode, "container:") {
		return nil
	}
	if len(c.DNSServers) == 0 {
		if _, err := parseAddrs(t.DNS.Servers); err != nil {
			return fmt.Errorf("servers in the group's dns block: %w", err)
		}
		c.DNSServers = t.DNS.Servers
	}
	if len(c.DNSSearch) == 0 {
		c.DNSSearch = t.DNS.Searches
	}
	if len(c.DNSOptions) == 0 {
		c.DNSOptions = t.DNS.Options
	}
	return nil
}
