package docker

import (
	"time"

	"github.com/cluster/cluster/driver"
)

// Dialects is the former name of [CompatibleDrivers].
//
// Deprecated: Use [CompatibleDrivers].
var Dialects = CompatibleDrivers

// Secludes is the former name of [UsesBridgeNetwork].
//
// Deprecated: Use [UsesBridgeNetwork].
func Secludes(name string, config map[string]any) (inside map[string]int, secluded bool) {
	return UsesBridgeNetwork(name, config)
}

// Unasked is the former name of [HealthCheckDisabled].
//
// Deprecated: Use [EffectiveHealthCheck].
func Unasked(name string, config map[string]any) bool {
	return HealthCheckDisabled(name, config)
}

// Remarked is the former name of [Config.WithRemark].
//
// Deprecated: Use [Config.WithRemark].
func (c Config) Remarked(health string) string {
	return c.WithRemark(health)
}

// Names is the former name of [Container.MountDNSFiles].
//
// Deprecated: Use [Container.MountDNSFiles].
func (c Container) Names(t driver.Task) error {
	return c.MountDNSFiles(t)
}

// Lacks is the former name of [Container.CheckCommand].
//
// Deprecated: Use [Container.CheckCommand].
func (c Container) Lacks(image Files, command, dir string, env []string) string {
	return c.CheckCommand(image, command, dir, env)
}

// Fresh is the former name of [Container.PullPolicy].
//
// Deprecated: Use [Container.PullPolicy].
func (c Container) Fresh() (fresh, must bool) {
	return c.PullPolicy()
}

// PullIdle is the former name of [Options.PullIdleTimeout].
//
// Deprecated: Use [Options.PullIdleTimeout].
func (o Options) PullIdle() time.Duration {
	return o.PullIdleTimeout()
}

// KeepImages is the former name of [Options.ImageGCDelay].
//
// Deprecated: Use [Options.ImageGCDelay].
func (o Options) KeepImages() time.Duration {
	return o.ImageGCDelay()
}

// HealthCheckDisabled reports whether a task's config disables the image's health check. name is
// the driver name used in the job.
//
// Deprecated: Use [EffectiveHealthCheck].
func HealthCheckDisabled(name string, config map[string]any) bool {
	var c taskConfig
	config, _ = translateConfig(name, config)
	driver.CheckConfig(config, &c, unsupportedTaskOptions...)
	return c.Healthchecks.Disable
}
