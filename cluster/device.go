package cluster

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// Device is what a node has of one model of devices, such as GPUs.
type Device struct {
	Vendor, Type, Name string
	Instances          []DeviceInstance
	Attributes         map[string]string `json:",omitempty"` // ${device.attr.…} in constraints; quantities have their unit, such as "8 GiB"
}

// DeviceInstance is one device.
type DeviceInstance struct {
	ID    string
	Paths []string // in /dev, absolute
	Board int      // number of the NUMA node that it is at; -1 if it is at none
}

// AllocatedDevice is what a task has of one model of devices.
type AllocatedDevice struct {
	Vendor, Type, Name string
	DeviceIDs          []string
}

// Unit is the device of that ID among Units.
func (d *AllocatedDevice) Unit(id string) string {
	return "device/" + d.Vendor + "/" + d.Type + "/" + d.Name + "/" + id
}

// FullName is how jobs ask for this model: "vendor/type/name".
func (d *Device) FullName() string { return d.Vendor + "/" + d.Type + "/" + d.Name }

// attributeDevice begins the attributes in which nodes tell their devices, each with the full name behind it: servers of every release keep attributes,
// and they are no part of a node's class.
const attributeDevice = "unique.device."

// Tell writes the devices into a node's attributes.
func (d *Device) Tell(attributes map[string]string) {
	rest := *d
	rest.Vendor, rest.Type, rest.Name = "", "", ""
	text, err := json.Marshal(rest)
	if err == nil { // nothing in it can fail
		attributes[attributeDevice+d.FullName()] = string(text)
	}
}

// Devices are those of the node, by their full names. What cannot be read is left out.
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

// Files are the paths of the allocated devices on the node, and the ID of one that is not there any more.
func (n *Node) Files(devices []AllocatedDevice) (paths []string, missing string) {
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

// Means reports whether the request is for devices like this one, and this one meets its constraints.
func (r *RequestedDevice) Means(d *Device) bool {
	switch parts := strings.SplitN(r.Name, "/", 3); {
	case len(parts) == 1 && parts[0] != d.Type,
		len(parts) > 1 && (parts[0] != d.Vendor || parts[1] != d.Type),
		len(parts) > 2 && parts[2] != d.Name:
		return false
	}
	attrs := d.attrs()
	return !slices.ContainsFunc(r.Constraints, func(c Constraint) bool { return !attrs.meets(c) })
}

// Suits is how much the device suits the request, between -1 and 1: the weights of the affinities that it meets, as a share of all.
func (r *RequestedDevice) Suits(d *Device) float64 {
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

// deviceAttrs are what constraints may name of a device, by ${attr.…} of a node that stands for it.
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

// meets reports whether the device meets a constraint. Quantities of one kind are compared whatever their units.
func (t deviceAttrs) meets(c Constraint) bool {
	left, right := t.resolve(c.LTarget), t.resolve(c.RTarget)
	if value, ok := t.node.Resolve(left); ok {
		if wanted, ok := t.node.Resolve(right); ok {
			if a, kind, ok := parseQuantity(value); ok {
				if b, other, ok := parseQuantity(wanted); ok && kind == other {
					c.LTarget, c.RTarget = strconv.FormatFloat(a, 'f', -1, 64), strconv.FormatFloat(b, 'f', -1, 64)
					return c.Matches(&t.node)
				}
			}
		}
	}
	c.LTarget, c.RTarget = left, right
	return c.Matches(&t.node)
}

// resolve turns a reference to the device into one to the node that stands for it.
func (t deviceAttrs) resolve(target string) string {
	if rest, found := strings.CutPrefix(target, deviceReference); found {
		return "${attr." + rest
	}
	return target
}

// quantityUnits are what quantities of devices are measured in, by their kinds and as multiples of one another.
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

// parseQuantity reads a number with a unit, such as "8 GiB".
func parseQuantity(text string) (value float64, kind string, ok bool) {
	at := strings.IndexFunc(text, func(r rune) bool { return r >= 'A' && r <= 'Z' || r >= 'a' && r <= 'z' })
	if at < 1 {
		return 0, "", false
	}
	unit, known := quantityUnits[text[at:]]
	number, err := strconv.ParseFloat(strings.TrimSpace(text[:at]), 64)
	return number * unit.size, unit.kind, known && err == nil
}

// NodeDevice is a Device as clients of the API know it.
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

// NodeDeviceAttribute is what a NodeDevice says of itself.
type NodeDeviceAttribute struct{ String string }

// NodeDevices are the devices as clients of the API know them.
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
