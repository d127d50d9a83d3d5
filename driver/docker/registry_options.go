// This file converts the docker plugin's registry options to the settings of the registry client.

package docker

import (
	"fmt"
	"strings"

	"github.com/cluster/cluster/driver/image"
)

// Registries returns the registry settings for the built-in runtime.
func (o Options) Registries() image.Registries {
	return image.Registries{
		Keys: image.AuthConfig{File: o.Auth.Config, Helper: o.Auth.Helper}, Insecure: o.InsecureRegistries,
		Mirrors: byRegistry(o.RegistryMirrors), CAFiles: byRegistry(o.RegistryCAFiles), TokenServers: byRegistry(o.RegistryTokenServers),
	}
}

// byRegistry groups entries of the form REGISTRY=VALUE. An entry without a registry is for Docker
// Hub.
func byRegistry(entries []string) map[string][]string {
	all := map[string][]string{}
	for _, text := range entries {
		registry, value, named := strings.Cut(text, "=")
		if !named {
			registry, value = "docker.io", text
		}
		all[registry] = append(all[registry], value)
	}
	return all
}

// validateRegistries checks the syntax of the registry options.
func (o Options) validateRegistries() error {
	for _, option := range []struct {
		name, example string
		entries       []string
	}{
		{"registry_ca_files", "registry.lan:5000=/etc/cluster.d/registry-ca.pem", o.RegistryCAFiles},
		{"registry_token_servers", "registry.lan:5000=https://10.0.0.6", o.RegistryTokenServers},
	} {
		for i, text := range option.entries {
			if registry, value, _ := strings.Cut(text, "="); registry == "" || value == "" || strings.Contains(registry, "/") {
				return fmt.Errorf("option %q: entry %d must start with a registry's host and port, as in %q", option.name, i+1, option.example)
			}
		}
	}
	return o.Registries().Validate()
}
