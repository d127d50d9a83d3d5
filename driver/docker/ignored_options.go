// This file finds the task options that are accepted but have no effect, so that each gets a warning.

package docker

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// ignoredOptions collects warnings.
type ignoredOptions []driver.ConfigError

func (all *ignoredOptions) add(ignored bool, option, reason string) {
	if ignored {
		block, _, _ := strings.Cut(option, ".")
		*all = append(*all, driver.ConfigError{Option: block, Text: fmt.Sprintf("option %q has no effect: %s", option, reason), Weight: driver.SeverityWarning})
	}
}

// ignoredEverywhere returns the options that no node applies.
func (c taskConfig) ignoredEverywhere(resources cluster.Resources) (all ignoredOptions) {
	all.add(c.Auth != nil && c.Auth.Email != "", "auth.email", "registries do not use it: remove it")
	all.add(c.ExistsAttempts != 0, "container_exists_attempts", `set it in the node's plugin "docker" config`)
	all.add(c.CPUPeriod != 0 && !c.CPUHardLimit && c.CPULimit == 0, "cpu_cfs_period", "it needs cpu_hard_limit or cpu_limit")
	all.add(c.CpusetCpus != "" && resources.Cores > 0, "cpuset_cpus", "the task runs on the cores that its resources reserve: remove one of the two")
	all.add(c.CpusetCpus != "" && !hasReference(c.CpusetCpus) && cluster.ParseCoreList(c.CpusetCpus) == nil, "cpuset_cpus", `write a list of cores such as "0-2,7"`)
	all.add(c.VolumeDriver != "" && len(c.Volumes) == 0, "volume_driver", "it applies only to volumes: in a mount block, use driver_config")
	for i, m := range slices.Concat(c.Mount, c.Mounts) {
		list, kind := "mount", cmp.Or(m.Type, "volume")
		if i >= len(c.Mount) {
			list = "mounts"
		}
		check := func(forKind string, options any) {
			all.add(kind != forKind && !hasReference(kind) && !reflect.ValueOf(options).IsZero(), list+"."+forKind+"_options", fmt.Sprintf("the mount at %q has the type %s", m.Target, kind))
		}
		check("bind", m.BindOptions)
		check("tmpfs", m.TmpfsOptions)
		check("volume", m.VolumeOptions)
	}
	return all
}

// ignoredByBuiltIn returns the options that only Docker Engine applies, and that a task can run without.
func (c taskConfig) ignoredByBuiltIn() (all ignoredOptions) {
	const noLabels = "the built-in runtime keeps no labels"
	all.add(len(c.Labels) > 0 && !c.Logging.usesLabels(), "labels", noLabels)
	all.add(slices.ContainsFunc(slices.Concat(c.Mount, c.Mounts), func(m mountConfig) bool { return len(m.VolumeOptions.Labels) > 0 }), "volume_options.labels", noLabels)
	all.add(c.UsernsMode != "" && c.UsernsMode != "host", "userns_mode", "containers of the built-in runtime use the host's user IDs")
	for _, mode := range [][2]string{{"pid_mode", c.PidMode}, {"ipc_mode", c.IpcMode}, {"uts_mode", c.UtsMode}, {"cgroupns", c.Cgroupns}} {
		all.add(!slices.Contains([]string{"", "host", "private"}, mode[1]), mode[0], `the built-in runtime supports only "host" and "private"`)
	}
	return all
}
