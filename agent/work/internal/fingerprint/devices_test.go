package fingerprint

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

// fakeHostFS creates a fake root directory, since the real host may have no devices. A line with
// only a path is an empty file, and one with " -> " a symlink.
func fakeHostFS(t *testing.T, files string) string {
	t.Helper()
	root := t.TempDir()
	for line := range strings.Lines(files) {
		line = strings.TrimSpace(line)
		name, text, _ := strings.Cut(line, "=")
		link, target, isLink := strings.Cut(line, " -> ")
		if isLink {
			name = link
		}
		if line == "" {
			continue
		}
		path := filepath.Join(root, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		err := error(nil)
		if isLink {
			err = os.Symlink(filepath.Join(root, target), path)
		} else {
			err = os.WriteFile(path, []byte(strings.ReplaceAll(text, `\n`, "\n")+"\n"), 0o644)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return root
}

func TestDevices(t *testing.T) {
	root := fakeHostFS(t, `
		sys/devices/pci0/0000:01:00.0/class=0x030200
		sys/devices/pci0/0000:01:00.0/vendor=0x10de
		sys/devices/pci0/0000:01:00.0/device=0x1eb8
		sys/devices/pci0/0000:01:00.0/numa_node=1
		sys/bus/pci/devices/0000:01:00.0 -> sys/devices/pci0/0000:01:00.0
		proc/driver/nvidia/gpus/0000:01:00.0/information=Model: 		 Tesla T4\nIRQ:   35\nGPU UUID: 	 GPU-7\nDevice Minor: 	 0
		dev/nvidia0
		dev/nvidiactl
		sys/devices/pci0/0000:00:02.0/class=0x030000
		sys/devices/pci0/0000:00:02.0/vendor=0x8086
		sys/devices/pci0/0000:00:02.0/device=0x46a6
		sys/devices/pci0/0000:00:02.0/drm/card0/uevent=MAJOR=226\nDEVNAME=dri/card0
		sys/devices/pci0/0000:00:02.0/drm/renderD128/uevent=DEVNAME=dri/renderD128
		sys/bus/pci/devices/0000:00:02.0 -> sys/devices/pci0/0000:00:02.0
		dev/dri/card0
		dev/dri/renderD128
		sys/devices/pci0/0000:00:03.0/class=0x030000
		sys/devices/pci0/0000:00:03.0/vendor=0x1234
		sys/devices/pci0/0000:00:03.0/device=0x1111
		sys/bus/pci/devices/0000:00:03.0 -> sys/devices/pci0/0000:00:03.0
		sys/devices/usb1/1-2/idVendor=10c4
		sys/devices/usb1/1-2/idProduct=ea60
		sys/devices/usb1/1-2/bDeviceClass=00
		sys/devices/usb1/1-2/product=Zigbee Stick
		sys/devices/usb1/1-2/serial=0042
		sys/devices/usb1/1-2/uevent=DEVNAME=bus/usb/001/004
		sys/devices/usb1/1-2/1-2:1.0/ttyUSB0/tty/ttyUSB0/uevent=DEVNAME=ttyUSB0
		sys/devices/usb1/1-2/1-2:1.0/evil/uevent=DEVNAME=../etc/shadow
		sys/bus/usb/devices/1-2 -> sys/devices/usb1/1-2
		sys/bus/usb/devices/1-2:1.0 -> sys/devices/usb1/1-2/1-2:1.0
		sys/devices/usb1/idVendor=1d6b
		sys/devices/usb1/idProduct=0002
		sys/devices/usb1/bDeviceClass=09
		sys/bus/usb/devices/usb1 -> sys/devices/usb1
		dev/bus/usb/001/004
		dev/ttyUSB0
		etc/shadow`)
	want := []cluster.Device{
		{Vendor: "10c4", Type: "usb", Name: "ea60", Attributes: map[string]string{"port": "1-2", "product": "Zigbee Stick", "serial": "0042"},
			Instances: []cluster.DeviceInstance{{ID: "0042", Paths: []string{"/dev/bus/usb/001/004", "/dev/ttyUSB0"}, Board: -1}}},
		{Vendor: "intel", Type: "gpu", Name: "46a6", Attributes: map[string]string{"pci": "0000:00:02.0"},
			Instances: []cluster.DeviceInstance{{ID: "0000:00:02.0", Paths: []string{"/dev/dri/card0", "/dev/dri/renderD128"}, Board: -1}}},
		{Vendor: "nvidia", Type: "gpu", Name: "Tesla T4", Attributes: map[string]string{"pci": "0000:01:00.0"},
			Instances: []cluster.DeviceInstance{{ID: "GPU-7", Paths: []string{"/dev/nvidia0", "/dev/nvidiactl"}, Board: 1}}},
	}
	got := FindDevices(root)
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got  %+v\nwant %+v", got, want)
	}
	n, changed := WithDevices(&cluster.Node{Attributes: map[string]string{"a": "b"}}, got)
	if !changed || !reflect.DeepEqual(n.Devices(), want) {
		t.Errorf("changed = %v, devices = %+v; want true, %+v", changed, n.Devices(), want)
	}
	if _, changed = WithDevices(n, FindDevices(root)); changed {
		t.Error("identical devices were reported as a change")
	}
	if n, changed = WithDevices(n, nil); !changed || len(n.Devices()) != 0 || n.Attributes["a"] != "b" {
		t.Errorf("unplugged: changed = %v, attributes %v; want true, with only the devices removed", changed, n.Attributes)
	}
}

func TestNUMANodes(t *testing.T) {
	for files, want := range map[string]string{
		"sys/devices/system/node/node0/cpulist=0-3":                                            "",
		"sys/devices/system/node/node0/cpulist=0-3\nsys/devices/system/node/node1/cpulist=4-7": "0-3;4-7",
	} {
		if got := numaNodes(fakeHostFS(t, files)); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}
