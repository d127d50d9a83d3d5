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

// An engine makes the networks of its containers itself; but it lets one join the network in which another one is. So each allocation with a network that the
// agent made has a container beside its tasks, which does nothing but go there. Others join it at their start. It may die without harm: the next start
// makes another.

// labelNetwork is on the containers that lead others into the network of their allocation, and are none of its tasks.
const labelNetwork = "cluster.network"

func pauseContainerName(alloc cluster.ID) string { return "network-" + alloc.String() }

// pauseNetworkMode is the network mode of containers that it guides.
func pauseNetworkMode(alloc string) string { return "container:network-" + alloc }

// Networks implements driver.Networker.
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

// Disband implements driver.Networker.
func (d *Driver) Disband(ctx context.Context, alloc cluster.ID) error {
	release, err := d.locks.Acquire(ctx, pauseContainerName(alloc))
	if err != nil {
		return fmt.Errorf("leave the network of allocation %s: %w", alloc, err)
	}
	defer release()
	return wrap(d.removePauseContainer(ctx, alloc), "leave the network of allocation %s", alloc)
}

// joinsAllocNetwork reports whether the task's container joins the network of its allocation. What the job says of the container's own comes first.
func joinsAllocNetwork(t driver.Task, c taskConfig) bool {
	return t.Network.Namespace != "" && c.NetworkMode == ""
}

// ensurePauseContainer sees to it that a container is in the allocation's network, which the task's may join.
func (d *Driver) ensurePauseContainer(ctx context.Context, t driver.Task) error {
	release, err := d.locks.Acquire(ctx, pauseContainerName(t.AllocID))
	if err != nil {
		return err
	}
	defer release()
	found, err := d.inspect(ctx, pauseContainerName(t.AllocID))
	if err == nil && found.Config.Labels[labelNetwork] != "" && found.State.Running && sameFile(netnsPath(found), t.Network.Namespace) {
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

// netnsPath is the file of the network in which a running container is.
func netnsPath(c container.InspectResponse) string {
	return filepath.Join("/proc", strconv.Itoa(c.State.Pid), "ns/net")
}

func sameFile(a, b string) bool {
	one, err := os.Stat(a)
	other, err2 := os.Stat(b)
	return err == nil && err2 == nil && os.SameFile(one, other)
}

// createPauseContainer makes the container, and its image if the engine has none.
func (d *Driver) createPauseContainer(ctx context.Context, t driver.Task) (string, error) {
	create := client.ContainerCreateOptions{
		Name: pauseContainerName(t.AllocID),
		Config: &container.Config{
			Image: pauseImage, Cmd: []string{pauseCommand, t.AllocID.String()}, Hostname: t.Network.Hostname,
			Labels: map[string]string{labelNetwork: t.AllocID.String(), labelAlloc: t.AllocID.String(), labelNode: t.NodeID.String()},
		},
		HostConfig: &container.HostConfig{
			NetworkMode: "none", ReadonlyRootfs: true, LogConfig: container.LogConfig{Type: "none"},
			Mounts: []mount.Mount{{Type: mount.TypeBind, Source: t.Network.Namespace, Target: pauseNetnsPath}},
			// To join a network takes the one right, and SELinux would not have a container open it.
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

// waitForJoin waits until the container is in the network.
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
			case found.State.ExitCode < 192: // it did not come to an error of its own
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

// removePauseContainer removes the allocation's container for its network, if there is one.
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

// joinAllocNetwork has the container be in the network of its allocation, and see its files. What the task says of names goes into files of its own.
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

// mountDNSFiles shows the container the files of its network by which names are found. What the task says of names goes into files of its own.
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
			return text + lines
		}},
		{"/etc/resolv.conf", t.Network.Resolv, c.rewriteResolvConf},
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

// errSharedHostname is said of a host name that a task wants for itself.
func errSharedHostname(name string) error {
	return fmt.Errorf("the group's tasks share a network and its host name: set hostname = %q in the network block", name)
}

// errPortMismatch is said of a port that leads elsewhere than the task wants.
func errPortMismatch(label string, inside int) error {
	return fmt.Errorf("in bridge mode, the group's port block sets the mapping: use port %q { to = %d }", label, inside)
}

// taskCopyOf is a file of the allocation, or one of the task's own where the task changes what it says.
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
	root, err := os.OpenRoot(dir) // tasks may have made links in there
	if err != nil {
		return "", err
	}
	defer root.Close()
	name = "." + name
	if err := root.RemoveAll(name); err != nil { // an older container may have it
		return "", err
	}
	if err := root.WriteFile(name, []byte(text), 0o644); err != nil {
		return "", err
	}
	return filepath.Join(dir, name), root.Chmod(name, 0o644) // whatever the agent's umask
}

// hostGateway is the node as containers see it that are in the network of their allocation.
const hostGateway = "169.254.1.1"

// hostLines are the lines of /etc/hosts for what engines know as "name:address".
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

// rewriteResolvConf is a resolv.conf with what the task says in the place of what that says.
func (c taskConfig) rewriteResolvConf(text string) string {
	var own strings.Builder
	replace := func(word string, values []string, each bool) {
		if len(values) == 0 {
			return
		}
		var kept strings.Builder
		for line := range strings.Lines(text) {
			if first, _, _ := strings.Cut(strings.TrimSpace(line), " "); first != word {
				kept.WriteString(line)
			}
		}
		text = kept.String()
		if !each {
			values = []string{strings.Join(values, " ")}
		}
		for _, value := range values {
			fmt.Fprintf(&own, "%s %s\n", word, value)
		}
	}
	replace("nameserver", c.DNSServers, true)
	replace("search", c.DNSSearch, false)
	replace("options", c.DNSOptions, false)
	return text + own.String()
}
