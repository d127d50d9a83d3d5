// This file implements the healthchecks option, which overrides the image's HEALTHCHECK.

package docker

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/moby/moby/api/types/container"

	"github.com/cluster/cluster/driver"
)

// healthConfig is the healthchecks block. A zero field keeps the image's setting.
type healthConfig struct {
	Disable       bool          `config:"disable"`
	Test          []string      `config:"test,secret"`
	Interval      time.Duration `config:"interval"`
	Timeout       time.Duration `config:"timeout"`
	Retries       int           `config:"retries"`
	StartPeriod   time.Duration `config:"start_period"`
	StartInterval time.Duration `config:"start_interval"`
}

// The first element of a health check's test.
const testNone, testExec, testShell = "NONE", "CMD", "CMD-SHELL"

// check applies Docker's rules. Its errors never quote the test, which may contain secrets.
func (h healthConfig) check() error {
	for _, field := range []struct {
		name  string
		value time.Duration
	}{{"interval", h.Interval}, {"timeout", h.Timeout}, {"start_period", h.StartPeriod}, {"start_interval", h.StartInterval}} {
		if field.value != 0 && field.value < container.MinimumDuration {
			return fmt.Errorf("%s must be at least %v, not %v", field.name, container.MinimumDuration, field.value)
		}
	}
	if h.Retries < 0 {
		return fmt.Errorf("retries must not be negative, but is %d", h.Retries)
	}
	if len(h.Test) == 0 || h.Test[0] == testNone || hasReference(h.Test[0]) {
		return nil
	}
	if h.Test[0] != testExec && h.Test[0] != testShell || len(h.Test) < 2 {
		return errors.New(`test must be ["CMD", "program", "argument", …], ["CMD-SHELL", "command line"] or ["NONE"]`)
	}
	return nil
}

// overrides returns the settings that replace the image's, or nil if there are none.
func (h healthConfig) overrides() *container.HealthConfig {
	if h.Disable {
		return &container.HealthConfig{Test: []string{testNone}}
	}
	if len(h.Test) == 0 && h.Interval == 0 && h.Timeout == 0 && h.Retries == 0 && h.StartPeriod == 0 && h.StartInterval == 0 {
		return nil
	}
	return &container.HealthConfig{Test: h.Test, Interval: h.Interval, Timeout: h.Timeout, Retries: h.Retries,
		StartPeriod: h.StartPeriod, StartInterval: h.StartInterval}
}

// EffectiveHealthCheck returns the health check of a container as Docker Engine derives it: each
// field comes from the task's config, else from the image, else from Docker's defaults. image may be
// nil. name is the driver name used in the job.
func EffectiveHealthCheck(name string, config map[string]any, image *container.HealthConfig) container.HealthConfig {
	var c taskConfig
	config, _ = translateConfig(name, config)
	driver.CheckConfig(config, &c, unsupportedTaskOptions...) // errors are reported when the task starts
	own, base := cmp.Or(c.Healthchecks.overrides(), new(container.HealthConfig)), cmp.Or(image, new(container.HealthConfig))
	h := container.HealthConfig{
		Test:          own.Test,
		Interval:      cmp.Or(own.Interval, base.Interval, 30*time.Second),
		Timeout:       cmp.Or(own.Timeout, base.Timeout, 30*time.Second),
		Retries:       cmp.Or(own.Retries, base.Retries, 3),
		StartPeriod:   cmp.Or(own.StartPeriod, base.StartPeriod),
		StartInterval: cmp.Or(own.StartInterval, base.StartInterval, 5*time.Second),
	}
	if len(h.Test) == 0 {
		h.Test = base.Test
	}
	return h
}
