// This file translates the schedule in a service's x-cluster extension, which makes it a cron job.

package compose

import (
	"cmp"
	"errors"
	"slices"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/text/hclblock"
)

// readSchedule returns the cron expression for a schedule, and reports an invalid one.
func (t *translator) readSchedule(at []string, schedule string) string {
	expression, ok := project.CronExpression(schedule)
	if !ok {
		t.fail(at, `expected five fields (minute, hour, day, month, weekday), as in "0 3 * * *", or a shortcut such as "@daily"`)
	} else if _, err := (&cluster.PeriodicConfig{Spec: expression}).Schedule(); err != nil {
		for errors.Unwrap(err) != nil { // the wrappers recommend the longer expressions of job files
			err = errors.Unwrap(err)
		}
		t.fail(at, `%v: use a schedule such as "0 3 * * *", "*/15 * * * *" or "@daily"`, err)
	}
	return expression
}

// readTimeZone reports an unknown time zone.
func (t *translator) readTimeZone(at []string, name string) string {
	if _, err := (&cluster.PeriodicConfig{Spec: "@daily", TimeZone: name}).Schedule(); err != nil {
		t.fail(at, "%v", err)
	}
	return name
}

// hasSchedule reports whether the service is a cron job. The problems of its extension are left to its
// own translation.
func hasSchedule(s types.ServiceConfig) bool {
	settings, _ := s.Extensions[extensionKey].(map[string]any)
	return settings["schedule"] != nil
}

// isScheduled reports whether the job is periodic. That of `compose run` never is.
func (b *jobBuilder) isScheduled() bool { return b.oneOff == nil && hasSchedule(b.owner) }

// periodic adds the schedule to the job, and reports the keys that contradict it.
func (b *jobBuilder) periodic(job *hclblock.Block, services []types.ServiceConfig) {
	for _, s := range services {
		b.checkScheduledDependencies(s)
		if s.Name != b.owner.Name && (hasSchedule(s) || b.isScheduled()) {
			b.fail(serviceKey(s.Name, "network_mode"), "services that share a network start and stop together, so neither can have a schedule: "+
				"connect them with networks instead")
		}
	}
	if !b.isScheduled() {
		return
	}
	x := b.serviceExtension(b.owner)
	periodic := job.Block("periodic").Put("crons", []string{x.schedule}).Put("prohibit_overlap", true).Set("time_zone", x.timeZone)
	if b.count == 0 {
		periodic.Put("enabled", false)
	}
	b.checkScheduledKeys(x)
}

func (b *jobBuilder) checkScheduledKeys(x extension) {
	s := b.owner
	const between = "a service with a schedule does not run between its runs"
	if b.deploy.Mode == "global" {
		b.fail(serviceKey(s.Name, "deploy", "mode"), "a global service runs all the time, so it cannot have a schedule: use global-job to run it on every node")
	}
	if len(s.Ports) > 0 {
		b.fail(serviceKey(s.Name, "ports"), "%s, so it cannot publish ports: remove them, or the schedule", between)
	}
	if x.hosts != nil {
		b.fail(serviceKey(s.Name, extensionKey, "host"), "%s, so it cannot have a route: remove host, or the schedule", between)
	}
	if labels := b.routeLabels(s); len(labels) > 0 {
		b.fail(serviceKey(s.Name, "labels", sortedKeys(labels)[0]), "%s, so it cannot have a route: remove the Traefik labels, or the schedule", between)
	}
	for _, name := range sortedKeys(x.actions) {
		b.warn(serviceKey(s.Name, extensionKey, name), "has no effect, because %s: move it to a service that keeps running", between)
	}
	if slices.ContainsFunc(sortedKeys(s.DependsOn), func(name string) bool { return b.hookOwners[name] == s.Name }) {
		b.fail(serviceKey(s.Name, "pre_start"), "the hook would run with each deployment, and not before each scheduled run: run it in the service's command")
	}
	if zone := cmp.Or(s.Environment["TZ"], new("")); x.timeZone == "" && !slices.Contains([]string{"", "UTC", "Etc/UTC"}, *zone) {
		b.warn(serviceKey(s.Name, extensionKey, "schedule"), "the schedule is in UTC, because TZ applies only inside the container: set time_zone beside it")
	}
}

// checkScheduledDependencies reports the dependencies of a service that run only on a schedule.
func (b *jobBuilder) checkScheduledDependencies(s types.ServiceConfig) {
	for _, name := range sortedKeys(s.DependsOn) {
		if _, enabled := b.Project.Services[name]; enabled && hasSchedule(b.all[name]) && s.NetworkMode != types.ServicePrefix+name {
			b.fail(serviceKey(s.Name, "depends_on", name), "service %q runs only on its schedule, so no other can depend on it: "+
				"remove it from depends_on, links and volumes_from", name)
		}
	}
}
