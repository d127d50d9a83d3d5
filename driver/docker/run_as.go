// This file implements the options run_as_group and run_as_non_root.

package docker

import (
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"math"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"

	"github.com/cluster/cluster/driver"
)

func (c taskConfig) checkRunAsGroup() error {
	if c.RunAsGroup != nil && (*c.RunAsGroup < 0 || *c.RunAsGroup > math.MaxInt32) {
		return fmt.Errorf("%d is not a group ID from 0 to %d", *c.RunAsGroup, math.MaxInt32)
	}
	return nil
}

// runAs returns the container's "user" or "user:group", given the task's user and the image's. lookup
// resolves a user name in the image; it is called only for run_as_non_root.
func (c taskConfig) runAs(taskUser, imageUser string, lookup func(name string) (uid int, err error)) (string, error) {
	user := cmp.Or(taskUser, imageUser)
	name, _, _ := strings.Cut(user, ":")
	name = cmp.Or(name, "0")
	if c.RunAsGroup != nil {
		user = fmt.Sprintf("%s:%d", name, *c.RunAsGroup)
	}
	if !c.RunAsNonRoot {
		return user, nil
	}
	uid, err := strconv.Atoi(name)
	if err != nil {
		if uid, err = lookup(name); err != nil {
			return "", fmt.Errorf("run_as_non_root is set, but user %q cannot be looked up: %w; set user to a numeric ID", name, err)
		}
	}
	switch {
	case uid != 0:
		return user, nil
	case taskUser == "":
		return "", driver.Invalidf("run_as_non_root is set, but image %q runs as root: set user in the task to another user ID", c.Image)
	}
	return "", driver.Invalidf("run_as_non_root is set, but user %q is root: set user in the task to another user ID", taskUser)
}

// User returns the container's "user" or "user:group", or an error if run_as_non_root forbids it.
// imageUser is the image's USER, and the other arguments are as for [ImageUser].
func (c Container) User(imageUser string, image Files, open func(name string) (fs.File, error)) (string, error) {
	return c.config.runAs(c.Config.User, imageUser, func(name string) (int, error) {
		uid, _, err := ImageUser(name, image, open)
		return uid, err
	})
}

// applyRunAs sets the user in the create options, whose image must be present.
func (d *Driver) applyRunAs(ctx context.Context, t driver.Task, c taskConfig, create *client.ContainerCreateOptions) error {
	if !c.RunAsNonRoot && c.RunAsGroup == nil {
		return nil
	}
	imageUser := ""
	err := d.engine.call(ctx, func(ctx context.Context) error {
		found, err := d.engine.api().ImageInspect(ctx, create.Config.Image)
		if err == nil && found.Config != nil {
			imageUser = found.Config.User
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("inspect image %q: %w", create.Config.Image, err)
	}
	create.Config.User, err = c.runAs(t.User, imageUser, func(name string) (int, error) { return d.lookUpImageUser(ctx, t, *create, name) })
	return err
}

// lookUpImageUser resolves a user name in the task's image. It uses a container without mounts, which
// could cover the /etc/passwd that the engine reads.
func (d *Driver) lookUpImageUser(ctx context.Context, t driver.Task, create client.ContainerCreateOptions, name string) (int, error) {
	id, err := d.create(ctx, t, imageTrial(t, create))
	if err != nil {
		return 0, err
	}
	defer d.removeTrialContainer(ctx, t, id)
	uid, _, err := resolveUser(name, func(file string) (string, error) {
		file, _, err := d.containerFiles(ctx, id).resolve(file, nil)
		if err != nil {
			return "", err
		}
		return d.readContainerFile(ctx, id, file)
	})
	return uid, err
}

// imageTrial returns the options of a container that only gives access to the files of the task's image.
func imageTrial(t driver.Task, create client.ContainerCreateOptions) client.ContainerCreateOptions {
	labels := map[string]string{labelAlloc: t.AllocID.String(), labelNode: t.NodeID.String(), labelTrial: "true"}
	return client.ContainerCreateOptions{
		Name:       create.Name + "-trial",
		Config:     &container.Config{Image: create.Config.Image, Entrypoint: []string{"/never-started"}, Labels: labels},
		HostConfig: &container.HostConfig{Runtime: create.HostConfig.Runtime, UsernsMode: create.HostConfig.UsernsMode},
	}
}
