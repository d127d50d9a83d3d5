// Package wait is the driver "wait": its tasks begin once services are found by their names, and are done then. A group that has one as its
// prestart task begins after what it needs.
//
// No process runs for them. So nothing is kept either: a task that was started has done its part, whoever asks.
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

// Names are the names of the cluster as the node resolves them for its tasks.
type Names interface {
	Catalog() *cluster.Catalog
	// Changed is closed when Catalog would answer otherwise than at this call.
	Changed() <-chan struct{}
}

// Driver is the driver of one node.
type Driver struct{ names Names }

// New makes the driver.
func New(names Names) *Driver { return &Driver{names} }

type taskConfig struct {
	Services []string `config:"services,required"`
}

// noticeInterval is how long a notice stands before the next, as those who write them down want it.
const noticeInterval = 1100 * time.Millisecond

// Fingerprint implements driver.Driver: there is nothing that a machine could lack.
func (d *Driver) Fingerprint(context.Context) cluster.DriverState {
	return cluster.DriverState{Detected: true, Healthy: true, HealthDescription: "Healthy"}
}

// Networks implements driver.Networker: no process of a task is anywhere.
func (d *Driver) Networks() error { return nil }

// Disband implements driver.Networker.
func (d *Driver) Disband(context.Context, cluster.ID) error { return nil }

// Start implements driver.Driver. It returns when all services are found.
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

// Prepare implements driver.Preparer. An older instance goes on running until its successor need not wait.
func (d *Driver) Prepare(ctx context.Context, t driver.Task, notice func(string)) error {
	return d.Start(ctx, t, notice)
}

// describeMissing names the services that are not found, and says why each is not; "" if all are.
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

// CheckTask finds what the driver makes of a task as it stands in a job, on any node.
func CheckTask(g *cluster.TaskGroup, t *cluster.Task) []driver.Fault {
	var c taskConfig
	errs := driver.CheckConfig(t.Config, &c)
	if len(errs) > 0 {
		return errs
	}
	report := func(option string, severity driver.Weight, format string, args ...any) {
		errs = append(errs, driver.Fault{Option: option, Text: fmt.Sprintf(format, args...), Weight: severity})
	}
	if len(c.Services) == 0 {
		report("services", driver.Wrong, `option "services" is empty: list the services to wait for`)
	}
	for _, name := range c.Services {
		if slices.ContainsFunc(g.AllServices(), func(s *cluster.Service) bool { return strings.EqualFold(s.Name, name) }) {
			report("services", driver.Odd, "the group waits for service %q, which it provides itself: its first allocation would wait forever", name)
		}
	}
	if t.Lifecycle == nil || t.Lifecycle.Hook != cluster.HookPrestart || t.Lifecycle.Sidecar {
		report("", driver.Odd, `no other task waits for this one: add lifecycle { hook = "prestart" }`)
	}
	return errs
}
