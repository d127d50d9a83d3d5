// Package wait is the "wait" driver. Its tasks complete as soon as the listed services are
// available in service discovery. As a prestart task, it delays a group until its dependencies are
// up.
//
// The tasks run no process, so the driver keeps no state: Wait reports success for any ID.
package wait

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// Names provides the service catalog that the node uses to resolve names for its tasks.
type Names interface {
	Catalog() *cluster.Catalog
	// Changed returns a channel that is closed when the catalog next changes.
	Changed() <-chan struct{}
}

// Driver implements the wait driver.
type Driver struct{ names Names }

// New returns a driver that looks up services in names.
func New(names Names) *Driver { return &Driver{names} }

type taskConfig struct {
	Services []string `config:"services,required"`
}

// noticeInterval is the minimum time between notices, to match the rate at which the agent records
// them.
const noticeInterval = 1100 * time.Millisecond

// Fingerprint implements driver.Driver. The driver is always healthy, because it has no host
// dependencies.
func (d *Driver) Fingerprint(context.Context) cluster.DriverState {
	return cluster.DriverState{Detected: true, Healthy: true, HealthDescription: "Healthy"}
}

// Networks implements driver.NetworkJoiner. It always succeeds, because tasks have no processes.
func (d *Driver) Networks() error { return nil }

// Disband implements driver.NetworkJoiner.
func (d *Driver) Disband(context.Context, cluster.ID) error { return nil }

// Start implements driver.Driver. It blocks until all services are available.
func (d *Driver) Start(ctx context.Context, t driver.Task, notice func(string)) error {
	var c taskConfig
	if err := driver.DecodeTask(t, &c); err != nil {
		return err
	}
	var lastNotice string
	var lastNoticeAt time.Time
	for {
		changed := d.names.Changed()
		text := describeMissing(d.names.Catalog(), t.Namespace, c.Services)
		if text == "" {
			return nil
		}
		var later <-chan time.Time
		if remaining := noticeInterval - time.Since(lastNoticeAt); text != lastNotice && remaining > 0 {
			later = time.After(remaining)
		} else if text != lastNotice && notice != nil {
			notice("waiting for " + text)
			lastNotice, lastNoticeAt = text, time.Now()
		}
		select {
		case <-changed:
		case <-later:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// Prepare implements driver.Preparer. It waits like Start, so the old allocation keeps running
// until its replacement can start without delay.
func (d *Driver) Prepare(ctx context.Context, t driver.Task, notice func(string)) error {
	return d.Start(ctx, t, notice)
}

// describeMissing describes the unavailable services and the reason for each. It returns "" if all
// are available.
func describeMissing(names *cluster.Catalog, namespace string, services []string) string {
	var all []string
	for _, service := range services {
		name := cluster.ServiceName{Namespace: strings.ToLower(namespace), Service: strings.ToLower(service)}
		switch endpoints, known := names.Service(name); {
		case len(endpoints) > 0:
		case known:
			all = append(all, fmt.Sprintf("service %q, which has no healthy allocation", service))
		default:
			all = append(all, fmt.Sprintf("service %q, which has no running allocation", service))
		}
	}
	return strings.Join(all, ", and ")
}

// Wait implements driver.Driver.
func (d *Driver) Wait(context.Context, string) (driver.Exit, error) {
	return driver.Exit{At: time.Now()}, nil
}

// Signal implements driver.Driver.
func (d *Driver) Signal(_ context.Context, id, signal string) error {
	if _, err := cluster.SignalNumber(signal); signal != "" && err != nil {
		return driver.Invalidf("signal task %s: %w", id, err)
	}
	return nil
}

// Destroy implements driver.Driver.
func (d *Driver) Destroy(context.Context, string) error { return nil }

// Stats implements driver.Driver.
func (d *Driver) Stats(context.Context, string) (driver.Stats, error) {
	return driver.Stats{}, driver.ErrUnknown
}

// CheckTask validates a task as written in a job, independently of any node.
func CheckTask(g *cluster.TaskGroup, t *cluster.Task) []driver.ConfigError {
	var c taskConfig
	errs := driver.CheckConfig(t.Config, &c)
	if len(errs) > 0 {
		return errs
	}
	report := func(option string, severity driver.Severity, format string, args ...any) {
		errs = append(errs, driver.ConfigError{Option: option, Text: fmt.Sprintf(format, args...), Weight: severity})
	}
	if len(c.Services) == 0 {
		report("services", driver.SeverityError, `option "services" is empty: list the services to wait for`)
	}
	for _, name := range c.Services {
		if slices.ContainsFunc(g.AllServices(), func(s *cluster.Service) bool { return strings.EqualFold(s.Name, name) }) {
			report("services", driver.SeverityWarning, "the group waits for service %q, which it provides itself: its first allocation would wait forever", name)
		}
	}
	if t.Lifecycle == nil || t.Lifecycle.Hook != cluster.HookPrestart || t.Lifecycle.Sidecar {
		report("", driver.SeverityWarning, `no other task waits for this one: add lifecycle { hook = "prestart" }`)
	}
	return errs
}
