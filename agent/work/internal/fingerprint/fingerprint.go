// Package fingerprint detects the host's CPU, memory, disk, OS, addresses and devices, and builds
// the node's attributes and resources from them.
package fingerprint

import (
	"bufio"
	"cmp"
	"maps"
	"net"
	"net/netip"
	"os"
	"reflect"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/shirou/gopsutil/v4/cpu"
	"github.com/shirou/gopsutil/v4/disk"
	"github.com/shirou/gopsutil/v4/host"
	"github.com/shirou/gopsutil/v4/mem"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/bootid"
)

// nomadVersion is the Nomad version whose job specification and API are supported. It is published
// as ${attr.nomad.version}, because job files have constraints on it.
const nomadVersion = "2.0.6"

// Config holds the settings that are combined with what is detected. The fields that work.Config
// also has are documented there.
type Config struct {
	Name, Datacenter, NodePool, NodeClass string
	Meta, Attributes                      map[string]string
	HTTPAddr                              string
	TLSEnabled                            bool
	AllocDir                              string

	Total, Reserved cluster.Capacity
	ReservedCores   []int
	MemoryLimit     int64

	Address                        string
	ReservedPorts                  string
	MinDynamicPort, MaxDynamicPort int
	HostNetworks                   []cluster.HostNetwork
	Routes                         func() []netip.Prefix
	Interfaces                     []net.Interface // nil: those of the host
	BridgeNetworks                 bool            // the node supports bridge networking

	Volumes        []cluster.HostVolume
	DynamicVolumes bool // the node supports dynamic volumes
}

// Host detects the host's attributes and resources, except for drivers. Attributes that
// cannot be detected are omitted.
func Host(c Config, id cluster.ID) *cluster.Node {
	hostname, _ := os.Hostname()
	n := &cluster.Node{
		ID: id, Name: c.Name, Datacenter: c.Datacenter, NodePool: c.NodePool, NodeClass: c.NodeClass,
		HTTPAddr: c.HTTPAddr, TLSEnabled: c.TLSEnabled, Meta: maps.Clone(c.Meta),
		Attributes: map[string]string{
			"cpu.arch":                 runtime.GOARCH,
			"kernel.name":              runtime.GOOS,
			"kernel.arch":              kernelArch(),
			"os.signals":               cluster.Signals,
			"nomad.version":            nomadVersion,
			"nomad.service_discovery":  "true",
			"unique.hostname":          hostname,
			cluster.AttributeStandby:   "1",
			cluster.AttributeTemplates: "1",
			cluster.AttributeLifecycle: "1",
			cluster.AttributeChecks:    "1",
			cluster.AttributeLimits:    "1",

			cluster.AttributeTaskOptions: "1",
			cluster.AttributeHostAccess:  "1",
			cluster.AttributeJobFeatures: strconv.Itoa(cluster.NewestFeatureLevel()),
		},
		Drivers: map[string]cluster.DriverState{},
	}
	n.Name = cmp.Or(n.Name, hostname)
	set := func(key, value string) {
		if value != "" {
			n.Attributes[key] = value
		}
	}
	set(cluster.AttributeSkipShutdownDelay, "1")
	set(cluster.AttributeDeregister, "1")
	set(cluster.AttributePreemption, "1")
	set("unique.advertise.address", c.HTTPAddr)
	kernel, _ := host.KernelVersion()
	set("kernel.version", kernel)
	osName, osVersion := readOSRelease("/etc/os-release")
	set("os.name", osName)
	set("os.version", osVersion)
	hostID, _ := host.HostID()
	set("unique.host_id", hostID)

	resources := &n.NodeResources
	resources.MinDynamicPort, resources.MaxDynamicPort = c.MinDynamicPort, c.MaxDynamicPort
	resources.Cpu = fingerprintCPU(c, set)
	resources.Memory.MemoryMB = fingerprintMemory(c, set)
	resources.Disk.DiskMB = fingerprintStorage(c, set)
	resources.NodeNetworks = fingerprintNetworks(c, interfaceAddrs(c.Interfaces), set)
	n.ReservedResources = cluster.NodeReserved{
		Cpu: reservedCPU(c, resources.Cpu), Memory: cluster.NodeMemory{MemoryMB: c.Reserved.MemoryMB},
		Disk: cluster.NodeDisk{DiskMB: c.Reserved.DiskMB}, Networks: cluster.NodeReservedPorts{ReservedHostPorts: c.ReservedPorts},
	}
	reserved := n.ReservedResources.Cpu
	set("cpu.usablecompute", strconv.Itoa(max(resources.Cpu.CpuShares-reserved.CpuShares, 0)))
	set("cpu.reservablecores", strconv.Itoa(len(resources.Cpu.ReservableCpuCores)-len(reserved.ReservableCpuCores)))
	maps.Copy(n.Attributes, c.Attributes)
	for _, volume := range c.Volumes {
		volume.SetAttribute(n.Attributes)
	}
	if c.DynamicVolumes {
		n.Attributes[cluster.AttributeDynamicVolumes] = "1"
	}
	if c.BridgeNetworks {
		n.Attributes[cluster.AttributeNetworks] = "1"
		n.Attributes["nomad.bridge.hairpin_mode"] = "true" // allocations can reach their own published ports; some jobs require this
	}
	n, _ = WithDevices(n, FindDevices("/"))
	n.ComputedClass = n.ComputeClass()
	return n
}

func kernelArch() string {
	if arch, err := host.KernelArch(); err == nil {
		return arch
	}
	return runtime.GOARCH
}

// CoreMHz returns the MHz that one core counts for: its maximum frequency or, if total is not 0,
// its share of that configured total. A host that reports no frequency is assumed to have 1 GHz.
func CoreMHz(total int) int {
	if total > 0 {
		return max(1, total/runtime.NumCPU())
	}
	found, _ := cpu.Info()
	return maxFrequency(found)
}

func maxFrequency(processors []cpu.InfoStat) int {
	mhz := 0
	for _, one := range processors {
		mhz = max(mhz, int(one.Mhz))
	}
	if mhz <= 0 {
		return 1000
	}
	return mhz
}

// fingerprintCPU computes the CPU capacity as the number of cores times their maximum frequency.
func fingerprintCPU(c Config, set func(key, value string)) cluster.NodeCPU {
	numbers := usableCores()
	found, err := cpu.Info()
	if err == nil && len(found) > 0 {
		set("cpu.modelname", found[0].ModelName)
	}
	mhz := maxFrequency(found)
	total := len(numbers) * mhz
	if c.Total.CPU > 0 {
		total = c.Total.CPU
	}
	set("cpu.frequency", strconv.Itoa(mhz))
	set("cpu.numcores", strconv.Itoa(len(numbers)))
	set("cpu.totalcompute", strconv.Itoa(total))
	set(cluster.AttributeNUMACores, numaNodes("/"))
	return cluster.NodeCPU{CpuShares: total, TotalCpuCores: len(numbers), ReservableCpuCores: numbers}
}

// reservedCPU returns the CPU withheld from the scheduler: the configured MHz or the share of the
// reserved cores that exist, whichever is greater.
func reservedCPU(c Config, total cluster.NodeCPU) cluster.NodeCPU {
	var reserved []int
	for _, core := range total.ReservableCpuCores {
		if slices.Contains(c.ReservedCores, core) {
			reserved = append(reserved, core)
		}
	}
	return cluster.NodeCPU{CpuShares: max(c.Reserved.CPU, len(reserved)*total.CpuShares/max(total.TotalCpuCores, 1)), ReservableCpuCores: reserved}
}

// sequentialCores returns the IDs 0 to NumCPU-1.
func sequentialCores() []int {
	numbers := make([]int, runtime.NumCPU())
	for i := range numbers {
		numbers[i] = i
	}
	return numbers
}

// fingerprintMemory returns the memory capacity in MB.
func fingerprintMemory(c Config, set func(key, value string)) int {
	total := c.Total.MemoryMB
	if found, err := mem.VirtualMemory(); err == nil {
		usable := min(found.Total, cmp.Or(uint64(c.MemoryLimit), found.Total))
		set("memory.totalbytes", strconv.FormatUint(usable, 10))
		if total == 0 {
			total = int(usable >> 20)
		}
	}
	return total
}

// fingerprintStorage returns the disk space that is free for allocations at startup, in MB.
func fingerprintStorage(c Config, set func(key, value string)) int {
	free := c.Total.DiskMB
	if found, err := disk.Usage(c.AllocDir); err == nil {
		set("unique.storage.volume", found.Path)
		set("unique.storage.bytestotal", strconv.FormatUint(found.Total, 10))
		set("unique.storage.bytesfree", strconv.FormatUint(found.Free, 10))
		if free == 0 {
			free = int(found.Free >> 20)
		}
	}
	return free
}

// fingerprintNetworks returns the default network for published ports, followed by the host
// networks. A configured address is used even if no interface has it.
func fingerprintNetworks(c Config, addrs []interfaceAddr, set func(key, value string)) []cluster.NodeNetwork {
	address := c.Address
	if address == "" {
		address = RouteAddress()
	}
	set("unique.network.ip-address", address)
	set(cluster.AttributeWidest, mostPublicAddr(addrs))
	set(cluster.AttributeAddresses, addressList(addrs))
	set(cluster.AttributeInterfaces, interfaceList(c.Interfaces))
	if c.Routes != nil {
		set(cluster.AttributeRoutes, cluster.RoutesAttribute(c.Routes()))
	}
	family := "ipv4"
	if ip := net.ParseIP(address); ip != nil && ip.To4() == nil {
		family = "ipv6"
	}
	at := slices.IndexFunc(addrs, func(addr interfaceAddr) bool { return addr.address.String() == address })
	device := ""
	if at >= 0 {
		device = addrs[at].device
	}
	own := cluster.NodeNetwork{Mode: "host", Device: device, Addresses: []cluster.NodeAddress{{Family: family, Alias: cluster.DefaultHostNetwork, Address: address}}}
	return append([]cluster.NodeNetwork{own}, hostNetworks(c.HostNetworks, addrs)...)
}

// RouteAddress returns the source address of the host's default route, or 127.0.0.1 if there is
// none.
func RouteAddress() string {
	for _, remote := range []string{"192.0.2.1", "2001:db8::1"} { // reserved for documentation
		if address := SourceAddress(netip.MustParseAddr(remote)); address.IsValid() {
			return address.String()
		}
	}
	return "127.0.0.1"
}

// SourceAddress returns the source address that the host would use to reach to, or the zero Addr if
// there is no route. It sends no packets.
func SourceAddress(to netip.Addr) netip.Addr {
	conn, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(to, 9)))
	if err != nil {
		return netip.Addr{}
	}
	defer conn.Close()
	local := conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap()
	if local.IsUnspecified() {
		return netip.Addr{}
	}
	return local
}

// readOSRelease returns ID and VERSION_ID from an os-release file. Without the file it falls back
// to the platform's name.
func readOSRelease(path string) (name, version string) {
	file, err := os.Open(path)
	if err != nil {
		if found, err := host.Info(); err == nil && runtime.GOOS != "linux" {
			return found.Platform, found.PlatformVersion
		}
		return runtime.GOOS, ""
	}
	defer file.Close()
	for lines := bufio.NewScanner(file); lines.Scan(); {
		key, value, _ := strings.Cut(lines.Text(), "=")
		value = strings.Trim(strings.TrimSpace(value), `"'`)
		switch key {
		case "ID":
			name = value
		case "VERSION_ID":
			version = value
		}
	}
	return name, version
}

// BootID identifies the host's current boot.
func BootID() string {
	if id := bootid.Current(); id != "" {
		return id
	}
	started, _ := host.BootTime()
	return strconv.FormatUint(started/60, 10) // the boot time jitters by seconds
}

// WithDriver returns the node with a driver's fingerprint, and whether that changed it. The
// driver's UpdateTime is the time of the last change.
func WithDriver(n *cluster.Node, name string, state cluster.DriverState, at time.Time) (*cluster.Node, bool) {
	before, known := n.Drivers[name]
	state.UpdateTime = before.UpdateTime
	if known && state.Detected == before.Detected && state.Healthy == before.Healthy &&
		state.HealthDescription == before.HealthDescription && maps.Equal(state.Attributes, before.Attributes) {
		return n, false
	}
	state.UpdateTime = at.UTC().Format(time.RFC3339)
	next := *n
	next.Drivers, next.Attributes = maps.Clone(n.Drivers), maps.Clone(n.Attributes)
	next.Drivers[name] = state
	for key := range before.Attributes {
		delete(next.Attributes, driverAttribute(name, key))
	}
	delete(next.Attributes, "driver."+name)
	if state.Detected && state.Healthy {
		next.Attributes["driver."+name] = "1"
	}
	if state.Detected {
		for key, value := range state.Attributes {
			next.Attributes[driverAttribute(name, key)] = value
		}
	}
	next.ComputedClass = next.ComputeClass()
	return &next, true
}

// driverAttribute expands a driver's short attribute name.
func driverAttribute(driver, key string) string {
	if strings.HasPrefix(key, "driver.") || strings.Contains(key, "unique.") {
		return key
	}
	return "driver." + driver + "." + key
}

// WithAddress returns the node with the host's current addresses, and whether that changed it.
func WithAddress(n *cluster.Node, c Config) (*cluster.Node, bool) {
	found := map[string]string{}
	now := fingerprintNetworks(c, interfaceAddrs(c.Interfaces), func(key, value string) { found[key] = value })
	if reflect.DeepEqual(n.NodeResources.NodeNetworks, now) && n.Attributes[cluster.AttributeRoutes] == found[cluster.AttributeRoutes] &&
		n.Attributes[cluster.AttributeAddresses] == found[cluster.AttributeAddresses] && n.Attributes[cluster.AttributeInterfaces] == found[cluster.AttributeInterfaces] {
		return n, false
	}
	next := *n
	next.NodeResources.NodeNetworks = now
	next.Attributes = maps.Clone(n.Attributes)
	delete(next.Attributes, cluster.AttributeRoutes)
	maps.Copy(next.Attributes, found)
	return &next, true
}
