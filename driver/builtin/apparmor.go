// This file selects a task's AppArmor profile.

package builtin

import (
	"fmt"

	engine "github.com/moby/moby/api/types/container"

	"github.com/cluster/cluster/driver/container"
	"github.com/cluster/cluster/internal/container/apparmor"
)

// appArmorProfile returns the loaded profile to run a container with, or "" for none. standard is
// the built-in profile that fits the container.
func (d *Driver) appArmorProfile(h *engine.HostConfig, standard string) (string, error) {
	name := chooseProfile(h, standard)
	switch {
	case name == container.Unconfined:
		return "", nil
	case apparmor.IsBuiltIn(name):
		return d.profiles.Ensure(name, d.log), nil
	case !apparmor.IsLoaded(name):
		return "", fmt.Errorf(`option "security_opt": the AppArmor profile %q is not loaded on this node: load it with apparmor_parser -r FILE`, name)
	}
	return name, nil
}

// chooseProfile applies security_opt. As in Docker, a privileged container is unconfined by default.
func chooseProfile(h *engine.HostConfig, standard string) string {
	profile := standard
	if h.Privileged {
		profile = container.Unconfined
	}
	for _, option := range h.SecurityOpt {
		if name, value := splitSecurityOpt(option); name == "apparmor" && value != "" {
			profile = value
		}
	}
	if profile == "docker-default" { // only Docker Engine loads it
		return apparmor.Default
	}
	return profile
}
