package cluster

import (
	"reflect"
	"slices"
	"testing"
)

func TestDeviceRequestMatching(t *testing.T) {
	d := Device{Vendor: "nvidia", Type: "gpu", Name: "Tesla T4", Instances: []DeviceInstance{{ID: "GPU-1"}, {ID: "GPU-2"}},
		Attributes: map[string]string{"memory": "16 GiB", "driver": "nvidia", "cores": "2560"}}
	for _, c := range []struct {
		name, left, operand, right string
		want                       bool
	}{
		{name: "gpu", want: true},
		{name: "nvidia/gpu", want: true},
		{name: "nvidia/gpu/Tesla T4", want: true},
		{name: "nvidia/gpu/A100"},
		{name: "amd/gpu"},
		{name: "usb"},
		{"gpu", "${device.attr.memory}", ">=", "4096 MiB", true},
		{"gpu", "${device.attr.memory}", ">=", "20 GB", false},
		{"gpu", "${device.attr.memory}", ">=", "3 W", false},
		{"gpu", "${device.attr.cores}", ">", "300", true},
		{"gpu", "${device.model}", "regexp", "^Tesla", true},
		{"gpu", "${device.vendor}", "!=", "nvidia", false},
		{"gpu", "${device.ids}", "set_contains", "GPU-2", true},
		{"gpu", "${device.attr.missing}", "is_set", "", false},
	} {
		r := RequestedDevice{Name: c.name, Count: 1}
		if c.left != "" {
			r.Constraints = []Constraint{{c.left, c.right, c.operand}}
			r.Affinities = []Affinity{{c.left, c.right, c.operand, -50}, {"${device.type}", "gpu", "=", 50}}
		}
		if got := r.Matches(&d); got != c.want {
			t.Errorf("%+v: %v, want %v", c, got, c.want)
		}
		if suits, want := r.AffinityScore(&d), map[bool]float64{true: 0, false: 0.5}[c.want]; c.left != "" && suits != want {
			t.Errorf("%+v suits %v, want %v", c, suits, want)
		}
	}
}

func TestUnits(t *testing.T) {
	held := UnitsOf([]Grant{{Cores: []int{1, 3}}, {Devices: []AllocatedDevice{{"v", "usb", "n", []string{"a"}}}}})
	twice := held.Plus(UnitsOf([]Grant{{Cores: []int{3}}}))
	if got := twice.Cores(); got != 2 || !twice.Has("device/v/usb/n/a") || twice.Has("core/2") {
		t.Errorf("got %d cores in %v, want 2 cores and the device, without core/2", got, twice)
	}
	if rest := twice.Minus(held); !slices.Equal(rest, Units{"core/3"}) || len(twice) != 4 {
		t.Errorf("left %v of %v, want core/3 and the original unchanged", rest, twice)
	}
}

func FuzzCoreList(f *testing.F) {
	for _, text := range []string{"0-2,7", "", "x", "3-1", "0-65535", "1,,2"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		cores := ParseCoreList(text)
		slices.Sort(cores)
		cores = slices.Compact(cores)
		if again := ParseCoreList(CoreList(cores)); len(cores) > 0 && !slices.Equal(again, cores) {
			t.Errorf("%q parses to %v but round-trips to %v", text, cores, again)
		}
	})
}

// Older job files declare networks in task resources, each with its own labels.
func TestTaskLevelPorts(t *testing.T) {
	job, err := DecodeJob([]byte(`{"ID": "shop", "Type": "service", "TaskGroups": [{"Name": "shop", "Networks": [{"DynamicPorts": [{"Label": "metrics"}]}], "Tasks": [
		{"Name": "web", "Driver": "docker", "Config": {"image": "web", "port_map": [{"http": 8080}]}, "Services": [{"Name": "web", "PortLabel": "http"}],
			"Resources": {"Networks": [{"MBits": 10, "DynamicPorts": [{"Label": "http"}]}]}},
		{"Name": "api", "Driver": "docker", "Config": {"image": "api"}, "Resources": {"Networks": [{"DynamicPorts": [{"Label": "http"}], "ReservedPorts": [{"Label": "admin", "Value": 9000}]}]}}]}]}`))
	if err != nil {
		t.Fatal(err)
	}
	a := &Allocation{Job: job, TaskGroup: "shop"}
	for i, port := range a.Group().PortRequests() {
		value := int32(port.Value)
		if value == 0 {
			value = int32(20000 + i)
		}
		a.Ports = append(a.Ports, AllocatedPort{Label: port.Label, HostIP: "192.0.2.1", Value: value, To: int32(port.To)})
	}
	env := a.TaskScope(nil, "web", TaskDirs{}).Env()
	for name, want := range map[string]string{"NOMAD_PORT_http": "8080", "NOMAD_HOST_PORT_http": "20002", "NOMAD_ADDR_http": "192.0.2.1:20002", "NOMAD_PORT_api_http": "20003",
		"CLUSTER_PORT_metrics": "20001", "NOMAD_ADDR_api_admin": "192.0.2.1:9000", "NOMAD_PORT_admin": ""} {
		if env[name] != want {
			t.Errorf("%s = %q, want %q", name, env[name], want)
		}
	}
	for task, want := range map[string]int{"web": 20002, "api": 20003, "": 20002} {
		if _, port := a.TaskPortAddress(task, "http", nil); port != want {
			t.Errorf("http of %q is %d, want %d", task, port, want)
		}
	}
	var labels []string
	for _, port := range a.PortsFor("api", nil) {
		labels = append(labels, port.Label)
	}
	if want := []string{"admin", "http", "metrics"}; !reflect.DeepEqual(labels, want) {
		t.Errorf("port labels of api = %q, want %q", labels, want)
	}
	if got := a.resources().Tasks["web"].Networks; len(got) != 1 || got[0].DynamicPorts[0].Value != 20002 {
		t.Errorf("got %+v, want 1 network with port 20002", got)
	}
}
