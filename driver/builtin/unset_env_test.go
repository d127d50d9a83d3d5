package builtin

import (
	"slices"
	"testing"

	"github.com/cluster/cluster/driver/docker"
	"github.com/cluster/cluster/driver/drivertest"
	"github.com/cluster/cluster/driver/image"
)

func TestUnsetEnvRemovesVariablesOfTheImage(t *testing.T) {
	task := drivertest.Task(t, "web")
	task.Config, task.Env = map[string]any{"image": "web", "unset_env": []any{"MODE", "OWN"}}, map[string]string{"OWN": "task"}
	c, err := docker.Config{Options: docker.DefaultOptions()}.Container(task, func(string) {})
	if err != nil {
		t.Fatal(err)
	}
	var img image.Image
	img.Config.Env = []string{"MODE=image", "OWN=image", "PATH=/bin"}
	if got, want := buildEnv(c, img, "host", false), []string{"HOSTNAME=host", "OWN=task", "PATH=/bin"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
