//go:build linux

package builtin

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver/docker"
	"github.com/cluster/cluster/driver/drivertest"
	"github.com/cluster/cluster/driver/image"
	"github.com/cluster/cluster/driver/internal/optiontest"
)

func TestEveryOptionHasAnEffectOrIsReported(t *testing.T) {
	plugin, _, err := docker.DecodeOptions(optiontest.ContainerPlugin())
	if err != nil {
		t.Fatal(err)
	}
	d := &Driver{config: Config{Docker: docker.Config{Options: plugin, Dir: t.TempDir(), CoreMHz: 1000}}}
	img := image.Image{Layers: []string{t.TempDir()}}
	img.Config.Entrypoint = []string{"/sample"}
	if err := os.WriteFile(filepath.Join(img.Layers[0], "sample"), nil, 0o755); err != nil {
		t.Fatal(err)
	}
	task := drivertest.Task(t, "web")
	task.Ports = []cluster.AllocatedPort{{Label: "http", Value: 20000}}
	group := &cluster.TaskGroup{Networks: []cluster.Network{{DynamicPorts: []cluster.Port{{Label: "http"}}}}}

	cases := optiontest.ContainerCases()
	cases["ports"] = optiontest.Case{Value: `["http"]`, Holds: "the agent publishes all of the group's ports"}
	cases["container_name"] = optiontest.Case{Value: `"sample"`, Holds: "no program can look a container up by its name"}
	cases["runtime"] = optiontest.Case{Value: `"nvidia"`, Refused: true}
	for _, name := range []string{"storage_opt", "mount.volume_options.driver_config.name", "mount.volume_options.driver_config.options",
		"mounts.volume_options.driver_config.name", "mounts.volume_options.driver_config.options"} {
		cases[name] = optiontest.Case{Refused: true}
	}
	schema, _ := reflect.TypeFor[docker.Container]().FieldByName("config")
	optiontest.Walk(t, optiontest.Options(schema.Type), `"image": "web:1"`, cases, func(config map[string]any) (o optiontest.Outcome) {
		task.Config = config
		written := &cluster.Task{Name: "web", Driver: "docker", Config: config}
		o.Warnings = fmt.Sprint(docker.CheckTask(group, written))
		c, err := d.translate(task, func(text string) { o.Warnings += text })
		if err != nil {
			return optiontest.Outcome{Err: err}
		}
		process, err := d.buildProcess(task, c, img)
		var files [][]byte
		for _, m := range process.Mounts {
			content, _ := os.ReadFile(m.Source) // fails for directories
			files = append(files, content)
		}
		auth, authErr := c.Credentials(t.Context(), nil)
		o.Effect, o.Err = []any{process, files, docker.EffectiveHealthCheck("docker", config, nil), fmt.Sprint(d.Secludes("docker", config)), written.MACAddress(),
			c.Ref.String(), auth, fmt.Sprint(authErr), fmt.Sprint(c.PullPolicy()), c.PullTimeout(), fmt.Sprint(c.Archive(task))}, err
		return o
	})
}
