package cluster

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// Device describes a node's devices of one model, such as GPUs.
type Device struct {
	Vendor, Type, Name string
	Instances          []DeviceInstance
	// ${device.attr.…} in constraints; quantities include their unit, as in "8 GiB"
	Attributes map[string]string `json:",omitempty"`
}

// DeviceInstance is one device.
type DeviceInstance struct {
	ID    string
	Paths []string // absolute paths in /dev
	Board int      // its NUMA node, or -1
}

// AllocatedDevice lists the devices of one model that are assigned to a task.
type AllocatedDevice struct {
	Vendor, Type, Name string
	DeviceIDs          []string
}

// Unit returns the key of the device with that ID in [Units].
func (d *AllocatedDevice) Unit(id string) string {
	return "device/" + d.Vendor + "/" + d.Type + "/" + d.Name + "/" + id
}

// FullName returns the name that jobs use for this model: "vendor/type/name".
func (d *Device) FullName() string { return d.Vendor + "/" + d.Type + "/" + d.Name }

// attributeDevice, followed by the full name, is the node attribute that describes a device.
// Attributes are used because servers of every release store them, and unique ones do not affect
// the node's class.
const attributeDevice = "unique.device."

// SetAttribute encodes the devices into a node's attributes.
func (d *Device) SetAttribute(attributes map[string]string) {
	rest := *d
	rest.Vendor, rest.Type, rest.Name = "", "", ""
	text, err := json.Marshal(rest)
	if err == nil { // it cannot fail
		attributes[attributeDevice+d.FullName()] = string(text)
	}
}

// Devices returns the node's devices, sorted by full name. Malformed attributes are ignored.
func (n *Node) Devices() []Device {
	var all []Device
	for key, text := range n.Attributes {
		name, found := strings.CutPrefix(key, attributeDevice)
		parts := strings.SplitN(name, "/", 3)
		if !found || len(parts) != 3 {
			continue
		}
		var d Device
		if json.Unmarshal([]byte(text), &d) != nil {
			continue
		}
		d.Vendor, d.Type, d.Name = parts[0], parts[1], parts[2]
		all = append(all, d)
	}
	slices.SortFunc(all, func(a, b Device) int { return cmp.Compare(a.FullName(), b.FullName()) })
	return all
}

// WithoutDevices removes all devices from a node's attributes.
func WithoutDevices(attributes map[string]string) {
	maps.DeleteFunc(attributes, func(key, _ string) bool { return strings.HasPrefix(key, attributeDevice) })
}

// DevicePaths returns the device files of the allocated devices, and the ID of a device that the
// node no longer has, if any.
func (n *Node) DevicePaths(devices []AllocatedDevice) (paths []string, missing string) {
	if len(devices) == 0 {
		return nil, ""
	}
	there := n.Devices()
	for _, d := range devices {
		at := slices.IndexFunc(there, func(t Device) bool { return t.Vendor == d.Vendor && t.Type == d.Type && t.Name == d.Name })
		for _, id := range d.DeviceIDs {
			one := -1
			if at >= 0 {
				one = slices.IndexFunc(there[at].Instances, func(i DeviceInstance) bool { return i.ID == id })
			}
			if one < 0 {
				missing = d.Vendor + "/" + d.Type + "/" + d.Name + " " + id
				continue
			}
			for _, path := range there[at].Instances[one].Paths {
				if !slices.Contains(paths, path) {
					paths = append(paths, path)
				}
			}
		}
	}
	return paths, missing
}

// Matches reports whether the device matches the request's name and constraints.
func (r *RequestedDevice) Matches(d *Device) bool {
	switch parts := strings.SplitN(r.Name, "/", 3); {
	case len(parts) == 1 && parts[0] != d.Type,
		len(parts) > 1 && (parts[0] != d.Vendor || parts[1] != d.Type),
		len(parts) > 2 && parts[2] != d.Name:
		return false
	}
	attrs := d.attrs()
	return !slices.ContainsFunc(r.Constraints, func(c Constraint) bool { return !attrs.meets(c) })
}

// AffinityScore returns the device's affinity score from -1 to 1: the sum of the matching weights,
// divided by the sum of all absolute weights.
func (r *RequestedDevice) AffinityScore(d *Device) float64 {
	sum, whole, attrs := 0, 0, d.attrs()
	for _, a := range r.Affinities {
		whole += max(a.Weight, -a.Weight)
		if attrs.meets(Constraint{LTarget: a.LTarget, RTarget: a.RTarget, Operand: a.Operand}) {
			sum += a.Weight
		}
	}
	if whole == 0 {
		return 0
	}
	return float64(sum) / float64(whole)
}

// deviceAttrs presents a device as a node, so that constraints can test its values as ${attr.…}.
type deviceAttrs struct{ node Node }

const deviceReference = "${device."

func (d *Device) attrs() deviceAttrs {
	ids := make([]string, len(d.Instances))
	for i := range d.Instances {
		ids[i] = d.Instances[i].ID
	}
	values := map[string]string{"vendor": d.Vendor, "type": d.Type, "model": d.Name, "ids": strings.Join(ids, ",")}
	for name, value := range d.Attributes {
		values["attr."+name] = value
	}
	return deviceAttrs{Node{Attributes: values}}
}

// meets reports whether the device meets a constraint. Quantities of the same kind are compared
// across units.
func (d deviceAttrs) meets(c Constraint) bool {
	left, right := d.resolve(c.LTarget), d.resolve(c.RTarget)
	if value, ok := d.node.Resolve(left); ok {
		if wanted, ok := d.node.Resolve(right); ok {
			if a, kind, ok := parseQuantity(value); ok {
				if b, other, ok := parseQuantity(wanted); ok && kind == other {
					c.LTarget, c.RTarget = strconv.FormatFloat(a, 'f', -1, 64), strconv.FormatFloat(b, 'f', -1, 64)
					return c.Matches(&d.node)
				}
			}
		}
	}
	c.LTarget, c.RTarget = left, right
	return c.Matches(&d.node)
}

// resolve rewrites ${device.…} to the corresponding ${attr.…}.
func (d deviceAttrs) resolve(target string) string {
	if rest, found := strings.CutPrefix(target, deviceReference); found {
		return "${attr." + rest
	}
	return target
}

// quantityUnits maps the units of device attributes to their kind and multiplier.
var quantityUnits = map[string]struct {
	kind string
	size float64
}{
	"B": {"size", 1}, "kB": {"size", 1e3}, "MB": {"size", 1e6}, "GB": {"size", 1e9}, "TB": {"size", 1e12},
	"KiB": {"size", 1 << 10}, "MiB": {"size", 1 << 20}, "GiB": {"size", 1 << 30}, "TiB": {"size", 1 << 40},
	"B/s": {"rate", 1}, "kB/s": {"rate", 1e3}, "MB/s": {"rate", 1e6}, "GB/s": {"rate", 1e9}, "TB/s": {"rate", 1e12},
	"KiB/s": {"rate", 1 << 10}, "MiB/s": {"rate", 1 << 20}, "GiB/s": {"rate", 1 << 30}, "TiB/s": {"rate", 1 << 40},
	"Hz": {"frequency", 1}, "kHz": {"frequency", 1e3}, "MHz": {"frequency", 1e6}, "GHz": {"frequency", 1e9},
	"mW": {"power", 1e-3}, "W": {"power", 1}, "kW": {"power", 1e3}, "MW": {"power", 1e6}, "GW": {"power", 1e9},
}

// parseQuantity parses a number with a unit, such as "8 GiB".
func parseQuantity(text string) (value float64, kind string, ok bool) {
	at := strings.IndexFunc(text, func(r rune) bool { return r >= 'A' && r <= 'Z' || r >= 'a' && r <= 'z' })
	if at < 1 {
		return 0, "", false
	}
	unit, known := quantityUnits[text[at:]]
	number, err := strconv.ParseFloat(strings.TrimSpace(text[:at]), 64)
	return number * unit.size, unit.kind, known && err == nil
}

// NodeDevice is the API form of a Device.
type NodeDevice struct {
	Vendor, Type, Name string
	Instances          []NodeDeviceInstance
	Attributes         map[string]NodeDeviceAttribute
}

// NodeDeviceInstance is one device of a NodeDevice.
type NodeDeviceInstance struct {
	ID                string
	Healthy           bool
	HealthDescription string
}

// NodeDeviceAttribute is the value of one attribute of a NodeDevice.
type NodeDeviceAttribute struct{ String string }

// NodeDevices converts devices to their API form.
func NodeDevices(devices []Device) []NodeDevice {
	all := make([]NodeDevice, len(devices))
	for i, d := range devices {
		all[i] = NodeDevice{Vendor: d.Vendor, Type: d.Type, Name: d.Name, Attributes: map[string]NodeDeviceAttribute{}}
		for _, instance := range d.Instances {
			all[i].Instances = append(all[i].Instances, NodeDeviceInstance{ID: instance.ID, Healthy: true})
		}
		for name, value := range d.Attributes {
			all[i].Attributes[name] = NodeDeviceAttribute{value}
		}
	}
	return all
}
