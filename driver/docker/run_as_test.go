package docker

import (
	"errors"
	"strings"
	"testing"

	"github.com/cluster/cluster/driver"
)

func TestRunAs(t *testing.T) {
	lookup := func(name string) (int, error) {
		uid, _, err := resolveUser(name, func(string) (string, error) { return "toor:x:0:0::/:\napp:x:7:7::/:\n", nil })
		return uid, err
	}
	group, nonRoot := taskConfig{RunAsGroup: new(int64(0))}, taskConfig{Image: "web", RunAsNonRoot: true}
	for _, c := range []struct {
		config            taskConfig
		task, image, want string
		refused           bool
	}{
		{config: group, want: "0:0"},
		{config: group, image: "app:staff", want: "app:0"},
		{config: group, task: "5:5", image: "app", want: "5:0"},
		{config: nonRoot, image: "app", want: "app"},
		{config: nonRoot, task: "5:0", image: "toor", want: "5:0"},
		{config: nonRoot, want: `image "web" runs as root`, refused: true},
		{config: nonRoot, image: "toor:7", want: `image "web" runs as root`, refused: true},
		{config: nonRoot, task: "00", image: "app", want: `user "00" is root`, refused: true},
		{config: nonRoot, task: ":7", image: "app", want: `user ":7" is root`, refused: true},
		{config: nonRoot, task: "absent", want: "cannot be looked up", refused: true},
	} {
		got, err := c.config.runAs(c.task, c.image, lookup)
		if c.refused && (!errors.Is(err, driver.ErrInvalid) || !strings.Contains(err.Error(), c.want)) || !c.refused && got != c.want {
			t.Errorf("user %q, image %q: got %q, %v; want %q", c.task, c.image, got, err, c.want)
		}
	}
}
