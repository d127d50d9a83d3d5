// This file tracks the features of Docker Engine that change the meaning of task options.

package docker

import (
	"context"
	"slices"
	"strings"

	"github.com/distribution/reference"
	"github.com/moby/moby/client"

	"github.com/cluster/cluster/driver"
)

// engineFeatures is what an engine supports.
type engineFeatures struct {
	selinux    bool
	logDrivers []string // plugins have a tag, as in "loki:latest"
}

func (d *Driver) storeFeatures(info client.SystemInfoResult) *engineFeatures {
	f := &engineFeatures{
		selinux:    slices.ContainsFunc(info.Info.SecurityOptions, func(o string) bool { return strings.HasPrefix(o, "name=selinux") }),
		logDrivers: info.Info.Plugins.Log,
	}
	d.features.Store(f)
	return f
}

// parseTask is [Options.parseTask] for this engine. It queries the engine's features if the task
// depends on them, because a task can start before the first fingerprint.
func (d *Driver) parseTask(ctx context.Context, t driver.Task) (taskConfig, reference.Named, error) {
	var written taskConfig
	driver.CheckConfig(translateTask(t).Config, &written, unsupportedTaskOptions...) // errors are reported below
	selinux := false
	if slices.ContainsFunc(written.SecurityOpt, isSELinuxLabel) || written.Logging.isExternal() {
		info, err := d.engineInfo(ctx)
		if err != nil {
			return taskConfig{}, nil, wrap(err, "start task %q", t.Name)
		}
		selinux = d.storeFeatures(info).selinux
	}
	return d.config.Options.WithSELinux(selinux).parseTask(t)
}
