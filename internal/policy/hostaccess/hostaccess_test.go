package hostaccess

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

const ordinary, undecided, controls = "ordinary", "undecided", "controls the host"

func classify(t *testing.T, driver, user, config string) string {
	t.Helper()
	task := &cluster.Task{Driver: driver, User: user}
	if err := json.Unmarshal([]byte(config), &task.Config); err != nil {
		t.Fatal(err)
	}
	switch uses := OfTask(task); {
	case len(uses) == 0:
		return ordinary
	case uses[0].Undecided:
		return undecided
	}
	return controls
}

func TestDevicesAreClassifiedInEveryForm(t *testing.T) {
	for want, paths := range map[string]string{
		ordinary: `/dev/ttyUSB0 /dev/ttyACM0 /dev/serial/by-id/usb-stick /dev/bus/usb/ /dev/bus/usb/001/002 /dev/dri
			/dev/dri/renderD128 /dev/nvidia0 /dev/snd /dev/video10 /dev/net/tun /dev/fuse /dev/./urandom`,
		undecided: `/dev/zigbee /dev/vg0/root /dev/media1/movies /dev/char/1 ${DEVICE} /dev/dri/${CARD} /dev/ttyUSB${N}`,
		controls: `/dev/sda /dev/nvme0n1p1 /dev/loop3 /dev/disk/by-id/x /dev/mapper/control /dev/mem /dev/tty1 /dev/input
			/dev /dev/ / /etc/shadow dev/null /dev/dri/../sda /dev/fd/../null //dev//sda /dev/shm/link /proc/1/root/dev/null`,
	} {
		for path := range strings.FieldsSeq(paths) {
			for _, form := range [][2]string{
				{"docker", `{"devices": [{"host_path": "/dev/null"}, {"host_path": "%s"}]}`},
				{"docker", `{"devices": {"host_path": "%s", "cgroup_permissions": "r"}}`},
				{"podman", `{"devices": ["%s:/dev/null:rw"]}`},
				{"containerd-driver", `{"devices": "%s"}`},
			} {
				if got := classify(t, form[0], "", fmt.Sprintf(form[1], path)); got != want {
					t.Errorf("%s in %s: got %q, want %q", path, form, got, want)
				}
			}
		}
	}
}

func TestOptionsAreClassified(t *testing.T) {
	logging := func(option, value string) string {
		return fmt.Sprintf(`{"logging": [{"config": [{%q: %q}]}]}`, option, value)
	}
	for _, c := range []struct{ driver, config, want string }{
		{"docker", logging("syslog-address", "udp://logs.example:514"), ordinary},
		{"docker", logging("syslog-address", "unixgram:///dev/log"), ordinary},
		{"docker", logging("fluentd-address", "localhost:24224"), ordinary},
		{"docker", logging("tag", "app/${NOMAD_JOB_NAME}"), ordinary},
		{"docker", logging("syslog-address", "${LOGS}"), undecided},
		{"docker", logging("syslog-address", "UNIX:/run/docker.sock"), controls},
		{"docker", logging("syslog-tls-key", "etc/ssl/private/host.key"), controls},
		{"docker", `{"cap_add": ["setuid"], "pid_mode": "host"}`, ordinary}, // the node's allow lists decide
		{"exec", `{"cap_add": ["net_bind_service"], "pid_mode": "private"}`, ordinary},
		{"exec", `{"cap_add": ["cap_setuid"]}`, controls},
		{"exec", `{"pid_mode": "host"}`, controls},
		{"java", `{"ipc_mode": "host"}`, controls},
		{"java", `{"pid_mode": "${MODE}"}`, undecided},
	} {
		if got := classify(t, c.driver, "", c.config); got != c.want {
			t.Errorf("%s %s: got %q, want %q", c.driver, c.config, got, c.want)
		}
	}
}

func TestUserMattersOnlyOutsideContainers(t *testing.T) {
	for want, users := range map[string]string{
		ordinary:  "nobody www-data postgres:postgres nobody:nogroup 1000 1000:1000",
		undecided: "${NOMAD_META_user}",
		controls:  "root 0 000 0:1000 :1000 4294967295 nobody:shadow nobody:root 1000:0 42",
	} {
		for user := range strings.FieldsSeq(users) {
			if exec, docker := classify(t, "exec", user, "{}"), classify(t, "docker", user, "{}"); exec != want || docker != ordinary {
				t.Errorf("%s: got %q for exec and %q for docker, want %q", user, exec, docker, want)
			}
		}
	}
}

func TestOnlyLinksThatRootControlsAreFollowed(t *testing.T) {
	links := map[string]string{"/dev/zigbee": "/dev/ttyUSB0", "/dev/vg0/root": "/dev/dm-0", "/dev/shm/link": "/dev/null", "/tmp/link": "/dev/null", "/dev/missing": ""}
	for link, target := range links {
		got, err := Use{Option: optionDevices, Value: link}.LinksToOrdinaryDevice(func(string) (string, error) {
			if target == "" {
				return "", fs.ErrNotExist
			}
			return target, nil
		})
		if got != (link == "/dev/zigbee") || (err != nil) != (target == "") {
			t.Errorf("%s: got %v, %v; want true only for /dev/zigbee, and an error only without a target", link, got, err)
		}
	}
}
