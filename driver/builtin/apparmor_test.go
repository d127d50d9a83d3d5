package builtin

import (
	"testing"

	engine "github.com/moby/moby/api/types/container"

	"github.com/cluster/cluster/driver/container"
	"github.com/cluster/cluster/internal/container/apparmor"
)

func TestAppArmorProfileFitsContainer(t *testing.T) {
	for name, c := range map[string]struct {
		spec                container.Spec
		privileged          bool
		option, mount, want string
	}{
		"ordinary":        {spec: container.Spec{Capabilities: container.DefaultCapabilities()}, mount: "/system", want: apparmor.Default},
		"FUSE":            {spec: container.Spec{Capabilities: []string{"SYS_ADMIN"}}, want: apparmor.Relaxed},
		"user namespaces": {spec: container.Spec{Seccomp: container.Unconfined}, want: apparmor.Relaxed},
		"host PIDs":       {spec: container.Spec{MachinePIDs: true}, want: apparmor.Relaxed},
		"system paths":    {spec: container.Spec{Unmasked: true}, want: apparmor.Relaxed},
		"GPIO":            {mount: "/sys/class/gpio", want: apparmor.Relaxed},
		"privileged":      {privileged: true, want: container.Unconfined},
		"custom":          {privileged: true, option: "apparmor=a:b", want: "a:b"},
		"unconfined":      {option: "apparmor:unconfined", want: container.Unconfined},
		"Docker's":        {option: "apparmor=docker-default", want: apparmor.Default},
	} {
		host := &engine.HostConfig{Privileged: c.privileged, SecurityOpt: []string{c.option}}
		if got := chooseProfile(host, c.spec.DefaultAppArmor([]container.Mount{{Target: c.mount}})); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
