// This file turns pre_start hooks into one-shot services. Each waits for the one before it, and the
// service itself for the last. So a hook runs once for all replicas, and again when they are replaced.

package composefile

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cluster/cluster/jobspec/compose"
)

func hookServiceName(service string, i int) string {
	return fmt.Sprintf("%s-pre-start-%d", service, i+1)
}

// addHookServices changes the project, and the one with its paths as they are written.
func (p *Project) addHookServices(written *types.Project) {
	p.hooks = map[string]string{}
	all := p.AllServices()
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if len(all[name].PreStart) == 0 {
			continue
		}
		if reason := hookRefusal(all[name], all); reason != "" {
			if s, enabled := p.Services[name]; enabled {
				p.Problems = append(p.Problems, compose.Problem{Key: []string{"services", name, "pre_start"}, Text: reason, Fatal: true})
				s.PreStart = nil
				p.Services[name] = s
			}
			continue
		}
		added := expandHooks(p.Project, name)
		expandHooks(written, name)
		for _, hook := range added {
			p.hooks[hook] = name
		}
		if _, enabled := p.Services[name]; enabled {
			p.readServiceFiles(added)
		}
	}
}

// hookRefusal returns why a service's hooks cannot run, or "".
func hookRefusal(s types.ServiceConfig, all types.Services) string {
	for i, h := range s.PreStart {
		switch _, taken := all[hookServiceName(s.Name, i)]; {
		case taken:
			return fmt.Sprintf("the hook needs the name of service %q: rename that service", hookServiceName(s.Name, i))
		case h.PerReplica:
			return "per_replica is not supported: remove it, or run the command in the entrypoint"
		case strings.Contains(h.NetworkMode, ":"):
			return "a hook cannot share another container's network: run the command in the entrypoint"
		}
	}
	return ""
}

// expandHooks replaces the hooks of a service with services, and returns their names.
func expandHooks(p *types.Project, name string) (added []string) {
	services := p.Services
	if _, enabled := services[name]; !enabled {
		services = p.DisabledServices
	}
	s, exists := services[name]
	if !exists {
		return nil
	}
	previous := maps.Clone(s.DependsOn)
	for target, d := range previous {
		d.Restart = false // a restart runs no hook
		previous[target] = d
	}
	for i, h := range s.PreStart {
		hook := hookService(p.Name, s, h)
		hook.Name, hook.DependsOn = hookServiceName(name, i), previous
		services[hook.Name], added = hook, append(added, hook.Name)
		previous = types.DependsOnConfig{hook.Name: {Condition: types.ServiceConditionCompletedSuccessfully, Required: true, Restart: true,
			Extensions: types.Extensions{compose.HookExtension: name}}}
	}
	maps.Copy(previous, s.DependsOn)
	s.DependsOn, s.PreStart = previous, nil
	services[name] = s
	return added
}

// hookService returns the hook's container, which the library has completed with the service's settings.
// It has the service's volumes and networks, but not its names and addresses.
func hookService(project string, s types.ServiceConfig, h types.PreStartHook) types.ServiceConfig {
	hook := types.ServiceConfig{ContainerSpec: h.ContainerSpec, Profiles: s.Profiles}
	hook.Image = cmp.Or(hook.Image, compose.ImageName(project, s))
	hook.VolumesFrom = append(slices.Clone(hook.VolumesFrom), s.Name)
	hook.Hostname, hook.MacAddress, hook.HealthCheck = "", "", &types.HealthCheckConfig{Disable: true}
	hook.Labels = maps.Clone(hook.Labels)
	maps.DeleteFunc(hook.Labels, func(key, _ string) bool { return strings.HasPrefix(key, "traefik.") })
	hook.Networks = maps.Clone(hook.Networks)
	for key := range hook.Networks {
		hook.Networks[key] = nil
	}
	if s.Deploy != nil {
		hook.Deploy = &types.DeployConfig{Placement: s.Deploy.Placement, Resources: types.Resources{Limits: s.Deploy.Resources.Limits}}
	}
	if x, is := s.Extensions["x-cluster"].(map[string]any); is {
		placement := maps.Clone(x)
		maps.DeleteFunc(placement, func(key string, _ any) bool { return key != "node" && key != "pool" })
		hook.Extensions = types.Extensions{"x-cluster": placement}
	}
	return hook
}
