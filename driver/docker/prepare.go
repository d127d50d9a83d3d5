// This file prepares a task before its start: it pulls the image and does a dry run.

package docker

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/client"

	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/image"
)

// labelTrial marks containers that are removed without being started. See dryRunCreate.
const labelTrial = "cluster.trial"

// Prepare implements driver.Preparer. It reserves the pulled image until the task starts with it.
func (d *Driver) Prepare(ctx context.Context, t driver.Task, notice func(string)) error {
	c, ref, err := d.parseTask(ctx, t)
	if err != nil {
		return err
	}
	release, err := d.locks.Acquire(ctx, "start "+containerName(t))
	if err != nil {
		return fmt.Errorf("start task %q: %w", t.Name, err)
	}
	defer release()
	if ref, err = d.resolvePushed(ctx, t, &c, ref, notice); err != nil {
		return err
	}
	create, err := d.prepareCreate(ctx, t, c, ref, "", notice)
	if err != nil {
		return err
	}
	if err := d.dryRunCreate(ctx, t, create); err != nil {
		return err
	}
	if ref, err = image.Parse(create.Config.Image); err != nil {
		return fmt.Errorf("start task %q: %w", t.Name, err)
	}
	unlock, err := d.locks.Acquire(ctx, imageLockPrefix+ref.String())
	if err != nil {
		return fmt.Errorf("start task %q: %w", t.Name, err)
	}
	defer unlock()
	id, err := d.imageID(ctx, ref)
	if err == nil && id == "" {
		err = fmt.Errorf("image %q was removed while the task was being prepared", create.Config.Image)
	}
	if err == nil {
		err = d.pulled.reserve(taskKey(t), id)
	}
	return wrap(err, "start task %q", t.Name)
}

// dryRunCreate has the engine validate the container, and checks its command and user, without
// starting anything. It creates and removes two containers in turn. They use nothing that an older
// allocation may be using.
func (d *Driver) dryRunCreate(ctx context.Context, t driver.Task, create client.ContainerCreateOptions) error {
	config, host := *create.Config, *create.HostConfig
	config.Labels = map[string]string{labelAlloc: t.AllocID.String(), labelNode: t.NodeID.String(), labelTrial: "true"}
	// The engine would create the volumes now, and populate empty ones from the image.
	host.Mounts = slices.DeleteFunc(slices.Clone(host.Mounts), func(m mount.Mount) bool { return m.Type == mount.TypeVolume })
	if host.NetworkMode.IsContainer() && strings.HasSuffix(string(host.NetworkMode), t.AllocID.String()) { // that container may not exist yet
		host.NetworkMode = "none"
	}
	trial := client.ContainerCreateOptions{Name: create.Name + "-trial", Config: &config, HostConfig: &host}
	if err := d.withTrialContainer(ctx, t, trial, func(string) error {
		return cmp.Or(d.checkNetwork(ctx, host.NetworkMode), d.checkSysctls(host.Sysctls))
	}); err != nil {
		return err
	}
	// Inspecting files makes the engine set up all mounts, which can create and relabel
	// directories. So use a container without mounts.
	trial.HostConfig = &container.HostConfig{Runtime: host.Runtime}
	return d.withTrialContainer(ctx, t, trial, func(id string) error {
		image, hidden := d.containerFiles(ctx, id), mountTargets(create.HostConfig)
		reason, err := d.checkEntrypoint(ctx, id, image, hidden)
		if err == nil && reason == "" {
			reason, err = d.checkUser(ctx, id, image, hidden)
		}
		if err == nil && reason != "" {
			return driver.Invalidf("image %q: %s", create.Config.Image, reason)
		}
		return err
	})
}

// withTrialContainer creates a container, calls inspect and removes the container. If removal
// fails, Run collects it later.
func (d *Driver) withTrialContainer(ctx context.Context, t driver.Task, trial client.ContainerCreateOptions, inspect func(id string) error) error {
	id, err := d.create(ctx, t, trial)
	if err != nil {
		return startError(t, err)
	}
	err = inspect(id)
	d.removeTrialContainer(ctx, t, id)
	if err != nil {
		return startError(t, err)
	}
	return nil
}

func (d *Driver) removeTrialContainer(ctx context.Context, t driver.Task, id string) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), d.engine.timeout)
	defer cancel()
	if err := d.remove(ctx, id); err != nil {
		d.log.Warn("cannot remove the container that was created to inspect a task's image", "task", t.ID, "err", err)
	}
}

// mountTargets returns the container paths at which mounts cover the image.
func mountTargets(host *container.HostConfig) []string {
	all := []string{"/proc", "/sys", "/dev"}
	for _, m := range host.Mounts {
		all = append(all, m.Target)
	}
	all = slices.AppendSeq(all, maps.Keys(host.Tmpfs))
	for _, bind := range host.Binds {
		if _, target, err := splitVolume(bind); err == nil {
			all = append(all, target)
		}
	}
	for _, device := range host.Devices {
		all = append(all, strings.TrimSuffix(device.PathInContainer, "/"))
	}
	return all
}
