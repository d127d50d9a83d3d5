// This file translates a task into Docker's container create options: labels, resource limits and
// ports.

package docker

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/client"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// Labels on this driver's containers.
const (
	labelPrefix = "com.hashicorp.nomad."
	labelAlloc  = labelPrefix + "alloc_id" // used by Nomad-compatible tools
	labelTask   = "cluster.task"           // the task's ID
	labelNode   = "cluster.node"           // the node's ID
	labelOutput = "cluster.output"         // an outputLabel
)

// The number and size of the engine's log files per container. They limit how much a task can write
// while the agent is down.
const engineLogFiles, engineLogFileSize = 3, 20 << 20

// createOptions returns the Docker create options for a task. notice receives warnings.
func (d *Driver) createOptions(t driver.Task, c taskConfig, image string, notice func(string)) (client.ContainerCreateOptions, error) {
	o := d.config.Options
	t.LogConfig.Disabled = t.LogConfig.Disabled || c.Logging.name() == logDriverNone
	labels, err := o.labels(t, c)
	if err != nil {
		return client.ContainerCreateOptions{}, err
	}
	host, err := d.hostConfig(t, c, notice)
	if err != nil {
		return client.ContainerCreateOptions{}, err
	}
	config := &container.Config{
		Image: image, User: t.User, Hostname: c.Hostname, WorkingDir: c.WorkDir, Labels: labels,
		Entrypoint: c.Entrypoint, Cmd: c.Args, Tty: c.TTY, OpenStdin: c.Interactive || c.Attach, StdinOnce: c.Attach,
		Healthcheck: c.Healthchecks.overrides(),
	}
	setStopPolicy(config, t)
	if c.Command != "" {
		config.Cmd = append([]string{c.Command}, c.Args...)
	}
	for _, name := range slices.Sorted(maps.Keys(t.Env)) {
		if name == "" || strings.ContainsAny(name, "=\x00") { // the engine's error would show the value
			return client.ContainerCreateOptions{}, driver.Invalidf("env of task %q: %q is not a valid variable name", t.Name, name)
		}
		config.Env = append(config.Env, name+"="+t.Env[name])
	}
	for _, name := range c.UnsetEnv {
		if _, set := t.Env[name]; !set {
			config.Env = append(config.Env, name) // a name without "=" removes the variable
		}
	}
	if config.ExposedPorts, host.PortBindings, err = portBindings(t, c); err != nil {
		return client.ContainerCreateOptions{}, err
	}
	create := client.ContainerCreateOptions{Name: containerName(t), Config: config, HostConfig: host}
	if joinsAllocNetwork(t, c) {
		err = joinAllocNetwork(t, c, &create, notice)
	}
	return create, err
}

func containerName(t driver.Task) string { return t.Name + "-" + t.AllocID.String() }

func (o Options) labels(t driver.Task, c taskConfig) (map[string]string, error) {
	log := t.LogConfig
	log.Disabled = log.Disabled || o.DisableLogCollection
	output, err := json.Marshal(outputLabel{Dir: t.AllocDir, Name: t.Name, Terminal: c.TTY, LogConfig: log})
	if err != nil {
		return nil, fmt.Errorf("encode the log configuration of task %q: %w", t.Name, err)
	}
	labels := maps.Clone(c.Labels)
	if labels == nil {
		labels = map[string]string{}
	}
	for name, value := range map[string]string{
		"job_name": t.JobID, "job_id": t.JobID, "task_group_name": t.Group, "task_name": t.Name, "namespace": t.Namespace,
		"node_name": t.NodeName, "node_id": t.NodeID.String(),
	} {
		if slices.ContainsFunc(o.ExtraLabels, func(pattern string) bool { return labelMatches(pattern, name) }) {
			labels[labelPrefix+name] = value
		}
	}
	labels[labelAlloc], labels[labelTask], labels[labelOutput] = t.AllocID.String(), t.ID, string(output)
	labels[labelNode] = t.NodeID.String()
	addNameLabels(labels, t, c)
	return labels, nil
}

func (d *Driver) hostConfig(t driver.Task, c taskConfig, notice func(string)) (*container.HostConfig, error) {
	o := d.config.Options.forTask(t)
	binds, all, err := o.buildMounts(t, c, notice)
	if err != nil {
		return nil, err
	}
	host := &container.HostConfig{
		Binds: binds, Mounts: all, NetworkMode: container.NetworkMode(c.NetworkMode), LogConfig: container.LogConfig{Type: "json-file", Config: map[string]string{
			"max-size": strconv.Itoa(d.logFileSize), "max-file": strconv.Itoa(engineLogFiles),
		}},
		DNSSearch: c.DNSSearch, DNSOptions: c.DNSOptions, ExtraHosts: c.ExtraHosts, GroupAdd: c.GroupAdd,
		Privileged: c.Privileged, ReadonlyRootfs: c.ReadonlyRootfs, SecurityOpt: c.SecurityOpt, StorageOpt: c.StorageOpt,
		Sysctls: c.Sysctl, ShmSize: c.ShmSize, OomScoreAdj: o.OOMScoreAdj, Runtime: c.Runtime,
		UsernsMode: container.UsernsMode(c.UsernsMode), PidMode: container.PidMode(c.PidMode),
		IpcMode: container.IpcMode(c.IpcMode), UTSMode: container.UTSMode(c.UtsMode), CgroupnsMode: container.CgroupnsMode(c.Cgroupns),
	}
	host.CapAdd, host.CapDrop = o.capChanges(c)
	if t.LogConfig.Disabled || o.DisableLogCollection {
		host.LogConfig = container.LogConfig{Type: "none"}
	}
	host.OomScoreAdj = cmp.Or(c.OOMScoreAdj, host.OomScoreAdj)
	if c.Init {
		host.Init = &c.Init
	}
	if host.DNS, err = parseAddrs(c.DNSServers); err != nil {
		return nil, driver.Invalidf("config of task %q: option \"dns_servers\": %w", t.Name, err)
	}
	for _, device := range c.Devices {
		mapping := container.DeviceMapping{PathOnHost: device.HostPath, PathInContainer: device.ContainerPath, CgroupPermissions: device.Permissions}
		mapping.PathInContainer = cmp.Or(mapping.PathInContainer, mapping.PathOnHost)
		mapping.CgroupPermissions = cmp.Or(mapping.CgroupPermissions, "rwm")
		host.Devices = append(host.Devices, mapping)
	}
	for _, path := range t.Devices {
		host.Devices = append(host.Devices, container.DeviceMapping{PathOnHost: path, PathInContainer: path, CgroupPermissions: "rwm"})
	}
	if c.CpusetCpus != "" {
		var warning string
		if t.Cores, warning = chooseCores(c.CpusetCpus, t.Cores, availableCores()); warning != "" {
			notice(warning)
		}
	}
	return host, d.setResources(t, c, &host.Resources)
}

func parseAddrs(texts []string) ([]netip.Addr, error) {
	var all []netip.Addr
	for _, text := range texts {
		address, err := netip.ParseAddr(text)
		if err != nil {
			return nil, fmt.Errorf("%q is not an IP address", text)
		}
		all = append(all, address)
	}
	return all, nil
}

// The engine rejects CPU shares outside this range. Larger requests, possible only on hosts with
// over 64 cores, all get the maximum.
const minCPUShares, maxCPUShares = 2, 262144

// noMemoryLimit is the value of memory_hard_limit that removes the memory limit.
const noMemoryLimit = -1

// The range of cpu_limit, in cores. The kernel's lowest quota is 1% of the default period.
const minCPULimit, maxCPULimit = 0.01, 65536

func (c taskConfig) checkCPULimit() error {
	switch {
	case c.CPULimit == 0:
	case c.CPULimit < minCPULimit || c.CPULimit > maxCPULimit:
		return fmt.Errorf("%v is not a number of cores from %v to %v", c.CPULimit, minCPULimit, maxCPULimit)
	case c.CPUHardLimit:
		return errors.New("cpu_hard_limit also sets a CPU limit: remove one of the two")
	}
	return nil
}

// setResources sets the container's resource limits. Swap is disabled, so exceeding the memory
// limit kills the container.
func (d *Driver) setResources(t driver.Task, c taskConfig, r *container.Resources) error {
	memory := int64(t.Resources.MemoryMB) << 20
	if hard := c.MemoryHardLimit; hard > 0 && hard < int64(t.Resources.MemoryMB) {
		return driver.Invalidf("config of task %q: option \"memory_hard_limit\" (%d MB) is less than the task's memory (%d MB)", t.Name, c.MemoryHardLimit, t.Resources.MemoryMB)
	}
	r.Memory = memory
	if limit := max(c.MemoryHardLimit, int64(t.Resources.MemoryMaxMB)); limit > 0 {
		r.Memory, r.MemoryReservation = limit<<20, memory
	}
	if t.Resources.MemoryMaxMB < 0 || c.MemoryHardLimit == noMemoryLimit {
		r.Memory, r.MemoryReservation = 0, memory
	}
	r.MemorySwap = r.Memory
	r.CPUShares = min(max(int64(t.Resources.CPU), minCPUShares), maxCPUShares)
	r.CpusetCpus = cluster.CoreList(t.Cores)
	if c.CPUHardLimit || c.CPULimit > 0 {
		if c.CPUHardLimit && d.config.CoreMHz <= 0 {
			return driver.Invalidf("config of task %q: option \"cpu_hard_limit\": this node's CPU frequency is unknown", t.Name)
		}
		period := cmp.Or(c.CPUPeriod, 100000)
		if period < 1000 || period > 1000000 {
			return driver.Invalidf("config of task %q: option \"cpu_cfs_period\" must be from 1000 to 1000000 (µs), not %d", t.Name, period)
		}
		quota := int64(math.Round(c.CPULimit * float64(period)))
		if c.CPUHardLimit {
			quota = int64(t.Resources.CPU) * period / int64(d.config.CoreMHz)
		}
		r.CPUPeriod, r.CPUQuota = period, max(1000, quota)
	}
	pids := d.config.Options.PidsLimit
	if c.PidsLimit != 0 {
		if pids > 0 && (c.PidsLimit > pids || c.PidsLimit < 0) {
			return driver.Invalidf("config of task %q: option \"pids_limit\" must be at most %d on this node", t.Name, pids)
		}
		pids = c.PidsLimit
	}
	if pids != 0 {
		r.PidsLimit = &pids
	}
	var err error
	if r.Ulimits, err = parseUlimits(c.Ulimit); err != nil {
		return driver.Invalidf("config of task %q: option \"ulimit\": %w", t.Name, err)
	}
	return nil
}

func parseUlimits(limits map[string]string) ([]*container.Ulimit, error) {
	var all []*container.Ulimit
	for _, name := range slices.Sorted(maps.Keys(limits)) {
		soft, hard, both := strings.Cut(limits[name], ":")
		if !both {
			hard = soft
		}
		low, err := strconv.ParseInt(soft, 10, 64)
		high, err2 := strconv.ParseInt(hard, 10, 64)
		if err != nil || err2 != nil || high >= 0 && low > high {
			return nil, fmt.Errorf("%s = %q must be a number or \"soft:hard\"", name, limits[name])
		}
		all = append(all, &container.Ulimit{Name: name, Soft: low, Hard: high})
	}
	return all, nil
}

// publishedPorts returns the labels of the ports to publish, and for each the option that names it.
// These are the ports in the config and all ports in the task's own resources.
func publishedPorts(networks []cluster.Network, c taskConfig) (labels, options []string) {
	add := func(label, option string) {
		if !slices.Contains(labels, label) {
			labels, options = append(labels, label), append(options, option)
		}
	}
	for _, label := range c.Ports {
		add(label, "ports")
	}
	for _, label := range slices.Sorted(maps.Keys(c.PortMap)) {
		add(label, "port_map")
	}
	for _, n := range networks {
		for _, port := range slices.Concat(n.ReservedPorts, n.DynamicPorts) {
			add(port.Label, "ports")
		}
	}
	return labels, options
}

// mappedPort returns the container port that port_map sets for a label, or 0 if it sets none.
func (c taskConfig) mappedPort(label string) (int32, error) {
	text, mapped := c.PortMap[label]
	if !mapped {
		return 0, nil
	}
	to, err := strconv.ParseUint(text, 10, 16)
	if err != nil || to == 0 {
		return 0, fmt.Errorf("%s = %q is not a valid port", label, text)
	}
	return int32(to), nil
}

// portBindings returns the TCP and UDP bindings of the published ports. There are none on the host
// network or in another container's network.
func portBindings(t driver.Task, c taskConfig) (network.PortSet, network.PortMap, error) {
	labels, options := publishedPorts(t.Resources.Networks, c)
	if len(labels) == 0 {
		return nil, nil, nil
	}
	exposed, bindings := network.PortSet{}, network.PortMap{}
	for i, label := range labels {
		at := slices.IndexFunc(t.Ports, func(p cluster.AllocatedPort) bool { return p.Label == label })
		if at < 0 && options[i] == "ports" && (joinsAllocNetwork(t, c) || strings.HasPrefix(c.NetworkMode, "container:")) {
			continue // the container publishes no ports itself
		}
		if at < 0 {
			return nil, nil, driver.Invalidf("config of task %q: option %q: %w", t.Name, options[i], errUnknownPort(label, portLabels(t)))
		}
		port := t.Ports[at]
		inside, err := c.mappedPort(label)
		if err != nil {
			return nil, nil, driver.Invalidf("config of task %q: option \"port_map\": %w", t.Name, err)
		}
		inside = cmp.Or(inside, port.To)
		if inside <= 0 {
			inside = port.Value
		}
		binding := network.PortBinding{HostPort: strconv.Itoa(int(port.Value))}
		if port.HostIP != "" {
			address, err := netip.ParseAddr(port.HostIP)
			if err != nil {
				return nil, nil, fmt.Errorf("publish port %q of task %q: %w", label, t.Name, err)
			}
			binding.HostIP = address
		}
		for _, protocol := range []network.IPProtocol{network.TCP, network.UDP} {
			p, _ := network.PortFrom(uint16(inside), protocol)
			exposed[p] = struct{}{}
			bindings[p] = append(bindings[p], binding)
		}
	}
	if c.NetworkMode == "host" || strings.HasPrefix(c.NetworkMode, "container:") {
		return nil, nil, nil
	}
	return exposed, bindings, nil
}

func portLabels(t driver.Task) []string {
	names := make([]string, len(t.Ports))
	for i, p := range t.Ports {
		names[i] = p.Label
	}
	return names
}

func errUnknownPort(label string, known []string) error {
	list := cmp.Or(strings.Join(known, ", "), "none")
	return fmt.Errorf("the group's network has no port %q (defined ports: %s)", label, list)
}
