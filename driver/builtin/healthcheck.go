// This file provides a container's health check for the agent to run.

package builtin

import (
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver/docker"
	"github.com/cluster/cluster/driver/image"
)

// HealthCheck implements driver.HealthChecker with the image's health check, overridden by the task's
// healthchecks block.
func (d *Driver) HealthCheck(id, name string, config map[string]any) (*cluster.Check, time.Duration) {
	found, _ := d.images.Held(id)
	return healthCheck(found.Config, name, config)
}

// StartInterval implements driver.StartIntervalProvider.
func (d *Driver) StartInterval(id, name string, config map[string]any) time.Duration {
	found, _ := d.images.Held(id)
	return docker.EffectiveHealthCheck(name, config, found.Config.Healthcheck).StartInterval
}

// healthCheck returns the check, or nil, and the time of the first run whose failure Docker counts:
// the first after the start period or, without one, an interval after the start.
func healthCheck(img image.Config, name string, config map[string]any) (check *cluster.Check, grace time.Duration) {
	h := docker.EffectiveHealthCheck(name, config, img.Healthcheck)
	if len(h.Test) < 2 {
		return nil, 0
	}
	command := h.Test[1:]
	switch h.Test[0] {
	case "CMD":
	case "CMD-SHELL":
		shell := img.Shell
		if len(shell) == 0 {
			shell = []string{"/bin/sh", "-c"}
		}
		command = slices.Concat(shell, command)
	default:
		return nil, 0
	}
	grace = h.Interval
	if h.StartPeriod > 0 {
		grace = (h.StartPeriod + h.StartInterval - 1).Truncate(h.StartInterval)
	}
	return &cluster.Check{Type: cluster.CheckScript, Command: command[0], Args: command[1:], Interval: h.Interval,
		Timeout: h.Timeout, FailuresBeforeCritical: h.Retries}, grace
}
