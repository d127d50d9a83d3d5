// This file gives containers the names and labels by which other tools find them.
//
// A container is created under a name that is unique to its allocation, and is then renamed. During a
// rolling update, the new container gets the name when the old one is removed.

package docker

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/text/lazy"
)

// labelName has the container_name that a container has, or waits for.
const labelName = "cluster.container_name"

var containerNamePattern = lazy.Regexp(`^[a-zA-Z0-9][a-zA-Z0-9_.-]{1,252}$`)

func checkContainerName(name string) error {
	if name != "" && !containerNamePattern().MatchString(name) {
		return fmt.Errorf("%.100q is invalid: use 2 to 253 letters, digits, dots, dashes and underscores, and start with a letter or digit", name)
	}
	return nil
}

// addNameLabels adds labelName, and Docker Compose's labels for a service of a project. It leaves out
// config-hash, without which Docker Compose does not take a container for its own.
func addNameLabels(labels map[string]string, t driver.Task, c taskConfig) {
	if delete(labels, labelName); c.ContainerName != "" {
		labels[labelName] = c.ContainerName
	}
	project := t.JobMeta[cluster.MetaComposeProject]
	if project == "" {
		return
	}
	oneOff := "False"
	if t.JobMeta[cluster.MetaComposeOneOff] != "" {
		oneOff = "True"
	}
	for key, value := range map[string]string{"project": project, "service": t.Name, "container-number": strconv.Itoa(t.Index + 1), "oneoff": oneOff} {
		labels["com.docker.compose."+key] = value
	}
}

// claimName renames a container, unless name is "". It returns a warning if the name is not about to
// become free.
func (d *Driver) claimName(ctx context.Context, id, name string) (warning string) {
	if name == "" {
		return ""
	}
	err := d.engine.call(ctx, func(ctx context.Context) error {
		_, err := d.engine.api().ContainerRename(ctx, id, client.ContainerRenameOptions{NewName: name})
		return err
	})
	if err == nil {
		return ""
	}
	switch holder, missing := d.inspect(ctx, name); {
	case missing != nil:
		return fmt.Sprintf("cannot name the container %s, so it keeps its default name: %v", name, err)
	case holder.Config.Labels[labelName] == name:
		return ""
	}
	return fmt.Sprintf("another container is named %s, so this one keeps its default name: remove that one with docker rm, and restart the task", name)
}

// passNameOn gives the name of a removed container to one that waits for it.
func (d *Driver) passNameOn(ctx context.Context, removed container.Summary) {
	name := removed.Labels[labelName]
	if name == "" || !slices.Contains(removed.Names, "/"+name) {
		return
	}
	var waiting client.ContainerListResult
	err := d.engine.call(ctx, func(ctx context.Context) (err error) {
		waiting, err = d.engine.api().ContainerList(ctx, client.ContainerListOptions{All: true, Filters: client.Filters{}.Add("label", labelName+"="+name)})
		return err
	})
	if err != nil {
		d.log.Warn("cannot pass a container's name on; its replacement keeps its default name", "name", name, "err", err)
	} else if len(waiting.Items) > 0 {
		if warning := d.claimName(ctx, waiting.Items[0].ID, name); warning != "" {
			d.log.Warn("cannot pass a container's name on; its replacement keeps its default name", "name", name, "err", warning)
		}
	}
}
