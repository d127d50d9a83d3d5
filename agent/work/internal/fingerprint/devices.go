package fingerprint

import (
	"cmp"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
)

// Device fingerprinting reads /sys, and /proc for NVIDIA GPUs, whose driver reports nothing in
// /sys. Only devices with files in /dev are offered, because those files are what a task receives.

// FindDevices returns the host's GPUs and USB devices, sorted by full name. root is "/" except in
// tests.
func FindDevices(root string) []cluster.Device {
	fsys := hostFS{root}
	found := map[string]*cluster.Device{}
	for _, one := range slices.Concat(fsys.findGPUs(), fsys.findUSBDevices()) {
		d := &one
		if known := found[d.FullName()]; known != nil {
			known.Instances = append(known.Instances, d.Instances...)
			continue
		}
		found[d.FullName()] = d
	}
	var all []cluster.Device
	for _, name := range slices.Sorted(maps.Keys(found)) {
		d := found[name]
		lists.Sort(d.Instances, func(a, b cluster.DeviceInstance) int { return cmp.Compare(a.ID, b.ID) })
		all = append(all, *d)
	}
	return all
}

// hostFS reads the host's files below root.
type hostFS struct{ root string }

// readText returns the trimmed content of a small file, or "".
func (h hostFS) readText(parts ...string) string {
	text, err := os.ReadFile(filepath.Join(parts...))
	if err != nil || len(text) > 4096 {
		return ""
	}
	return strings.TrimSpace(string(text))
}

func (h hostFS) path(name string) string { return filepath.Join(h.root, name) }

// listDevices returns the devices in a /sys directory, with symlinks resolved.
func (h hostFS) listDevices(dir string) []string {
	names, _ := filepath.Glob(filepath.Join(h.path(dir), "*"))
	var all []string
	for _, name := range names {
		if real, err := filepath.EvalSymlinks(name); err == nil {
			all = append(all, real)
		}
	}
	return all
}

// deviceFiles returns the /dev files of a /sys device and its children.
func (h hostFS) deviceFiles(device string) []string {
	var all []string
	filepath.WalkDir(device, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.Name() != "uevent" {
			return nil // skip unreadable entries
		}
		for line := range strings.Lines(h.readText(path)) {
			if name, found := strings.CutPrefix(strings.TrimSpace(line), "DEVNAME="); found {
				all = h.appendIfExists(all, "/dev/"+strings.TrimPrefix(name, "/dev/"))
			}
		}
		return nil
	})
	slices.Sort(all)
	return all
}

// appendIfExists appends name to files if the file exists and is not listed yet.
func (h hostFS) appendIfExists(files []string, name string) []string {
	if _, err := os.Stat(h.path(name)); err != nil || slices.Contains(files, name) || filepath.Clean(name) != name {
		return files
	}
	return append(files, name)
}

// gpuVendors maps PCI vendor IDs to names.
var gpuVendors = map[string]string{"0x10de": "nvidia", "0x1002": "amd", "0x8086": "intel"}

func (h hostFS) findGPUs() []cluster.Device {
	var all []cluster.Device
	for _, pci := range h.listDevices("sys/bus/pci/devices") {
		if !strings.HasPrefix(h.readText(pci, "class"), "0x03") { // a display controller
			continue
		}
		address, number := filepath.Base(pci), h.readText(pci, "vendor")
		vendor := cmp.Or(gpuVendors[number], strings.TrimPrefix(number, "0x"))
		name, id, paths := strings.TrimPrefix(h.readText(pci, "device"), "0x"), address, h.deviceFiles(filepath.Join(pci, "drm"))
		attributes := map[string]string{"pci": address}
		if driver, err := filepath.EvalSymlinks(filepath.Join(pci, "driver")); err == nil {
			attributes["driver"] = filepath.Base(driver)
		}
		if size, err := strconv.ParseInt(h.readText(pci, "mem_info_vram_total"), 10, 64); err == nil {
			attributes["memory"] = strconv.FormatInt(size>>20, 10) + " MiB"
		}
		if vendor == "nvidia" {
			info := h.readFields("proc/driver/nvidia/gpus/" + address + "/information")
			name, id = cmp.Or(info["Model"], name), cmp.Or(info["GPU UUID"], id)
			if minor := info["Device Minor"]; minor != "" {
				for _, file := range []string{"/dev/nvidia" + minor, "/dev/nvidiactl", "/dev/nvidia-uvm", "/dev/nvidia-uvm-tools", "/dev/nvidia-modeset"} {
					paths = h.appendIfExists(paths, file)
				}
			}
		}
		all = append(all, h.newDevice(vendor, "gpu", name, id, pci, paths, attributes)...)
	}
	return all
}

// readFields parses a file of "name: value" lines.
func (h hostFS) readFields(file string) map[string]string {
	values := map[string]string{}
	for line := range strings.Lines(h.readText(h.path(file))) {
		if name, value, found := strings.Cut(line, ":"); found {
			values[strings.TrimSpace(name)] = strings.TrimSpace(value)
		}
	}
	return values
}

// findUSBDevices returns the USB devices except hubs. A device without a serial number is
// identified by its port.
func (h hostFS) findUSBDevices() []cluster.Device {
	const hub = "09"
	var all []cluster.Device
	for _, usb := range h.listDevices("sys/bus/usb/devices") {
		vendor, product := h.readText(usb, "idVendor"), h.readText(usb, "idProduct")
		if vendor == "" || product == "" || h.readText(usb, "bDeviceClass") == hub {
			continue
		}
		attributes := map[string]string{"port": filepath.Base(usb)}
		for _, name := range []string{"manufacturer", "product", "serial"} {
			if value := h.readText(usb, name); value != "" {
				attributes[name] = value
			}
		}
		id := cmp.Or(attributes["serial"], attributes["port"])
		all = append(all, h.newDevice(vendor, "usb", product, id, usb, h.deviceFiles(usb), attributes)...)
	}
	return all
}

// newDevice returns a slice of one device, or nil if the device has no files.
func (h hostFS) newDevice(vendor, kind, name, id, at string, paths []string, attributes map[string]string) []cluster.Device {
	if len(paths) == 0 || vendor == "" || name == "" {
		return nil
	}
	numaNode, err := strconv.Atoi(h.readText(at, "numa_node"))
	if err != nil {
		numaNode = -1
	}
	return []cluster.Device{{Vendor: vendor, Type: kind, Name: strings.ReplaceAll(name, "/", "-"), Attributes: attributes,
		Instances: []cluster.DeviceInstance{{ID: id, Paths: paths, Board: numaNode}}}}
}

// numaNodes returns the cores of each NUMA node in the format of cluster.AttributeNUMACores, or "" if
// the host has only one.
func numaNodes(root string) string {
	fsys := hostFS{root}
	var lists []string
	for i := range 1024 {
		list := fsys.readText(fsys.path("sys/devices/system/node/node"+strconv.Itoa(i)), "cpulist")
		if list == "" {
			break
		}
		lists = append(lists, list)
	}
	if len(lists) < 2 {
		return ""
	}
	return strings.Join(lists, ";")
}

// WithDevices returns the node with the given devices, and whether that changed it.
func WithDevices(n *cluster.Node, found []cluster.Device) (*cluster.Node, bool) {
	next := *n
	next.Attributes = maps.Clone(n.Attributes)
	cluster.WithoutDevices(next.Attributes)
	for i := range found {
		found[i].SetAttribute(next.Attributes)
	}
	return &next, !maps.Equal(n.Attributes, next.Attributes)
}
