package docker

import (
	"fmt"
	"reflect"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver/drivertest"
	"github.com/cluster/cluster/driver/internal/optiontest"
)

func TestEveryOptionHasAnEffectOrIsReported(t *testing.T) {
	plugin, _, err := DecodeOptions(optiontest.ContainerPlugin())
	if err != nil {
		t.Fatal(err)
	}
	d, task := &Driver{config: Config{Options: plugin, CoreMHz: 1000}}, drivertest.Task(t, "web")
	task.Ports = []cluster.AllocatedPort{{Label: "http", Value: 20000}}
	group := &cluster.TaskGroup{Networks: []cluster.Network{{DynamicPorts: []cluster.Port{{Label: "http"}}}}}
	try := func(config map[string]any) (o optiontest.Outcome) {
		task.Config = config
		group.Tasks = []cluster.Task{{Name: "web", Driver: task.Driver, Config: config}}
		o.Warnings = fmt.Sprint(CheckTask(group, &group.Tasks[0]))
		c, ref, err := plugin.parseTask(task)
		if err != nil {
			return optiontest.Outcome{Err: err}
		}
		create, err := d.createOptions(task, c, ref.String(), func(text string) { o.Warnings += text })
		if err != nil {
			return optiontest.Outcome{Err: err}
		}
		if create.Config.User, err = c.runAs(task.User, "", nil); err != nil {
			return optiontest.Outcome{Err: err}
		}
		o.Warnings += d.setLogDriver(c.Logging, create.HostConfig)
		setMACAddress(c, &create)
		pull := Container{Ref: ref, options: plugin, config: c}
		auth, authErr := pull.Credentials(t.Context(), nil)
		o.Effect = []any{create, auth, fmt.Sprint(authErr), fmt.Sprint(pull.PullPolicy()), pull.PullTimeout(), fmt.Sprint(pull.Archive(task))}
		return o
	}
	options, cases := optiontest.Options(reflect.TypeFor[taskConfig]()), optiontest.ContainerCases()
	for _, name := range unsupportedTaskOptions {
		options[name], cases[name] = `"sample"`, optiontest.Case{Refused: true}
	}
	task.Driver = "docker"
	optiontest.Walk(t, options, `"image": "web:1"`, cases, try)

	placement := optiontest.Case{Holds: "the scheduler picks a node of that platform"}
	cases = map[string]optiontest.Case{
		"arch": placement, "os": placement, "dns": cases["dns_servers"], "static_mac": cases["mac_address"], "volumes": cases["volumes"],
		"auth": {Value: `{"username": "user"}`}, "logging": {Value: `{"driver": "journald"}`}, "shm_size": {Value: `"7m"`},
		"tmpfs": {Value: `["/run"]`}, "host_network": {Value: `true`}, "mounts": {Value: `[{"type": "tmpfs", "target": "/run"}]`},
	}
	plugin = plugin.WithSELinux(true)
	for _, task.Driver = range CompatibleDrivers {
		options = map[string]string{}
		for name := range optionAliases[task.Driver] {
			options[name] = `"sample"`
		}
		t.Run(task.Driver, func(t *testing.T) { optiontest.Walk(t, options, `"image": "web:1"`, cases, try) })
	}
}

func TestCpusetAppliesOrWarns(t *testing.T) {
	for _, c := range []struct {
		option, reserved, want string
		warns                  bool
	}{{"", "", "", false}, {"", "2", "2", false}, {"0-1,3", "", "0-1,3", false}, {"0", "2", "2", true}, {"3-4", "", "", true}, {"first", "", "", true}} {
		cores, warning := chooseCores(c.option, cluster.ParseCoreList(c.reserved), []int{0, 1, 2, 3})
		if cluster.CoreList(cores) != c.want || (warning != "") != c.warns {
			t.Errorf("%+v: cores %v, warning %q", c, cores, warning)
		}
	}
}
