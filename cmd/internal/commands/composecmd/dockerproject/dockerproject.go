// Package dockerproject finds and stops what Docker Compose runs in the Docker Engine on this host.
package dockerproject

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/client"

	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project"
)

// inspectTimeout limits the delay that a hung engine adds to a deployment.
const inspectTimeout = 15 * time.Second

const (
	labelPrefix = "com.docker.compose."
	// taskLabel marks the containers of the cluster's own tasks, which can have Compose's labels too.
	taskLabel = "cluster.task"
)

// Engine implements deploy.Docker.
type Engine struct {
	Host string // as in DOCKER_HOST; "" means the default socket
}

// connect returns nil if no engine listens on this host. The volumes of a remote one are out of reach.
func (e Engine) connect(ctx context.Context) (*client.Client, error) {
	host := cmp.Or(e.Host, client.DefaultDockerHost)
	socket, local := strings.CutPrefix(host, "unix://")
	if !local {
		return nil, nil
	}
	conn, err := new(net.Dialer).DialContext(ctx, "unix", socket)
	if errors.Is(err, fs.ErrPermission) {
		return nil, fmt.Errorf("this user may not open %s", socket)
	}
	if err != nil {
		return nil, ctx.Err()
	}
	conn.Close()
	return client.New(client.WithHost(host))
}

// Inspect implements deploy.Docker.
func (e Engine) Inspect(ctx context.Context, name string, volumes []string) (d project.DockerDeployment, _ error) {
	ctx, cancel := context.WithTimeout(ctx, inspectTimeout)
	defer cancel()
	api, err := e.connect(ctx)
	if api == nil {
		return d, err
	}
	defer api.Close()
	all, err := api.ContainerList(ctx, client.ContainerListOptions{All: true})
	if err != nil {
		return d, err
	}
	volumes, writers := slices.Clone(volumes), map[string][]string{}
	for _, summary := range all.Items {
		c := describe(summary)
		if summary.Labels[labelPrefix+"project"] != name || c.Service == "" || summary.Labels[taskLabel] != "" {
			for _, m := range summary.Mounts {
				if c.Running && m.RW {
					writers[m.Name] = append(writers[m.Name], c.Name)
				}
			}
			continue
		}
		found, err := api.ContainerInspect(ctx, c.ID, client.ContainerInspectOptions{})
		if err != nil {
			return project.DockerDeployment{}, err
		}
		c.RestartsAlways = found.Container.HostConfig.RestartPolicy.IsAlways()
		d.Containers = append(d.Containers, c)
		volumes = slices.AppendSeq(volumes, maps.Values(c.Volumes))
	}
	lists.Sort(d.Containers, func(a, b project.DockerContainer) int { return strings.Compare(a.Name, b.Name) })
	listed, err := api.VolumeList(ctx, client.VolumeListOptions{})
	d.Volumes = map[string]project.DockerVolume{}
	for _, v := range listed.Items {
		wanted := slices.Contains(volumes, v.Name) || v.Labels[labelPrefix+"project"] == name
		if wanted && v.Driver == "local" && v.Options["device"] == "" {
			d.Volumes[v.Name] = describeVolume(v.Mountpoint, writers[v.Name])
		}
	}
	return d, err
}

func describe(s container.Summary) project.DockerContainer {
	c := project.DockerContainer{ID: s.ID, Name: s.ID,
		Service: s.Labels[labelPrefix+"service"], Dir: s.Labels[labelPrefix+"project.working_dir"], Volumes: map[string]string{},
		Running: s.State == container.StateRunning || s.State == container.StatePaused || s.State == container.StateRestarting}
	if i := slices.IndexFunc(s.Names, func(name string) bool { return strings.Count(name, "/") == 1 }); i >= 0 { // the others are links
		c.Name = s.Names[i][1:]
	}
	if !strings.EqualFold(s.Labels[labelPrefix+"oneoff"], "true") {
		c.Number, _ = strconv.Atoi(s.Labels[labelPrefix+"container-number"])
	}
	for _, m := range s.Mounts {
		if m.Type == mount.TypeVolume {
			c.Volumes[m.Destination] = m.Name
		}
	}
	return c
}

func describeVolume(path string, writers []string) project.DockerVolume {
	v := project.DockerVolume{Dir: path, Writers: writers}
	dir, err := os.Open(path)
	if err == nil {
		defer dir.Close()
		_, err = dir.Readdirnames(1)
	}
	if v.Empty = err == io.EOF; err != nil && !v.Empty {
		v.Unreadable = err.Error()
	}
	return v
}

// Stop implements deploy.Docker. It changes the restart policy "always" to "unless-stopped", because the
// container would otherwise run again after a reboot, beside its successor.
func (e Engine) Stop(ctx context.Context, c project.DockerContainer) error {
	api, err := e.connect(ctx)
	if api == nil {
		return cmp.Or(err, errors.New("the engine does not respond"))
	}
	defer api.Close()
	if c.RestartsAlways {
		policy := container.RestartPolicy{Name: container.RestartPolicyUnlessStopped}
		if !c.Running { // Docker may not know that it was stopped on purpose
			policy.Name = container.RestartPolicyDisabled
		}
		if _, err := api.ContainerUpdate(ctx, c.ID, client.ContainerUpdateOptions{RestartPolicy: &policy}); err != nil {
			return err
		}
	}
	_, err = api.ContainerStop(ctx, c.ID, client.ContainerStopOptions{})
	return err
}
