// This file applies what a node allows one namespace, and what its configuration rules out.

package docker

import (
	"fmt"
	"path/filepath"
	"slices"

	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/files/fstree"
	"github.com/cluster/cluster/internal/policy/containerpolicy"
)

// explicitRefusals returns the settings with which a valid plugin config refuses something explicitly,
// rather than by default. It decodes the config over the opposite defaults.
func explicitRefusals(from map[string]any) (settings []string) {
	o := Options{AllowPrivileged: true, Volumes: volumesOptions{Enabled: true}}
	driver.Decode(from, &o, unsupportedPluginOptions...)
	for kind, refuses := range map[containerpolicy.Kind]bool{containerpolicy.Privileged: !o.AllowPrivileged,
		containerpolicy.Capability: o.AllowCaps != nil, containerpolicy.Path: !o.Volumes.Enabled} {
		if refuses {
			settings = append(settings, kind.Setting())
		}
	}
	slices.Sort(settings)
	return settings
}

// refuses reports whether the configuration explicitly rules out permissions of the kind.
func (o Options) refuses(kind containerpolicy.Kind) bool {
	return slices.Contains(o.refusals, kind.Setting())
}

// allowableSettings returns the settings that an allowance can extend.
func (o Options) allowableSettings() (settings []string) {
	for _, kind := range []containerpolicy.Kind{containerpolicy.Capability, containerpolicy.Privileged, containerpolicy.Path} {
		if !o.refuses(kind) {
			settings = append(settings, kind.Setting())
		}
	}
	return settings
}

// forTask adds the allowance of the task's namespace to the options.
func (o Options) forTask(t driver.Task) Options {
	o.allowance = slices.DeleteFunc(containerpolicy.DecodeAllowance(t.Allowance), func(p containerpolicy.Permission) bool { return o.refuses(p.Kind) })
	for _, p := range o.allowance {
		switch p.Kind {
		case containerpolicy.Privileged:
			o.AllowPrivileged = true
		case containerpolicy.Capability:
			o.AllowCaps = append(slices.Clip(o.AllowCaps), p.Value)
		}
	}
	return o
}

// resolveAllowed returns the host path of a bind source that the allowance covers. Containers can write
// to allowed paths, so a symbolic link must not lead out of them.
func (o Options) resolveAllowed(need containerpolicy.Permission) (string, error) {
	real, err := fstree.EvalSymlinks(filepath.FromSlash(need.Value))
	if err != nil {
		return "", fmt.Errorf("cannot be accessed: %w", err)
	}
	if need.Value = real; !o.allowance.CoversTarget(need) {
		return "", fmt.Errorf("leads to %s, which this node does not allow the namespace to mount: see `cluster node allowances`", real)
	}
	return real, nil
}
