package driver_test

import (
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

func open(driver.Host) (driver.Driver, error) { return nil, nil }

func TestCheckPlugins(t *testing.T) {
	type fine struct {
		Name    string            `config:"name,required"`
		Every   time.Duration     `config:"every"`
		Token   *string           `config:"token,secret"`
		Mounts  []mountOptions    `config:"mount"`
		Labels  map[string]string `config:"labels"`
		private int
	}
	type loop struct {
		Inner *loop `config:"inner"`
	}
	for _, c := range []struct {
		name    string
		plugins []driver.Plugin
		want    string
	}{
		{"right", []driver.Plugin{{Name: "a_b-1", Config: fine{private: 1}, Options: loop{}, Open: open}, {Name: "b", Open: open}}, ""},
		{"taken", []driver.Plugin{{Name: "docker", Open: open}}, `add driver "docker": a driver with that name already exists: choose another name`},
		{"twice", []driver.Plugin{{Name: "a", Open: open}, {Name: "a", Open: open}}, `add driver "a": a driver with that name already exists`},
		{"no name", []driver.Plugin{{Open: open}}, `invalid name: expected up to 64 letters, digits, dashes and underscores`},
		{"spaces", []driver.Plugin{{Name: "a b", Open: open}}, `invalid name`},
		{"no Open", []driver.Plugin{{Name: "a"}}, `add driver "a": missing Open function, which creates the driver when the agent starts`},
		{"pointer", []driver.Plugin{{Name: "a", Open: open, Config: &fine{}}}, `Config is a *driver_test.fine: expected a struct, not a pointer to one`},
		{"no tag", []driver.Plugin{{Name: "a", Open: open, Options: struct{ Path string }{}}}, "Path has no option name: add the tag `config:\"NAME\"`"},
		{"small letter", []driver.Plugin{{Name: "a", Open: open, Config: struct {
			path string `config:"path"`
		}{}}}, `path cannot be set: export it`},
		{"misspelt", []driver.Plugin{{Name: "a", Open: open, Config: struct {
			Path string `config:"path,requird"`
		}{}}}, `unknown tag flag "requird": expected required, secret or none`},
		{"type, in a block", []driver.Plugin{{Name: "a", Open: open, Config: struct {
			Block []struct {
				Share float64 `config:"share"`
			} `config:"block"`
		}{}}}, `Share is a float64: expected string, bool, int`},
	} {
		err := driver.CheckPlugins(c.plugins)
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %s", c.name, err, c.want)
		}
	}
}

func TestPluginDecodeOptions(t *testing.T) {
	type options struct {
		Shell string        `config:"shell"`
		Every time.Duration `config:"every"`
		Auth  *authOptions  `config:"auth"`
	}
	defaults := options{Shell: "sh", Every: time.Minute, Auth: &authOptions{"me"}}
	p := driver.Plugin{Name: "a", Options: defaults, Open: open}
	got, err := p.DecodeOptions(map[string]any{"every": "1h30m", "auth": map[string]any{"username": "you"}})
	if want := (options{"sh", 90 * time.Minute, &authOptions{"you"}}); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
	if defaults.Auth.Username != "me" {
		t.Error("the defaults have changed")
	}
	for _, c := range []struct {
		from map[string]any
		want string
	}{
		{map[string]any{"shel": "x"}, `unknown option "shel" (did you mean "shell"?)`},
		{map[string]any{"every": 5.0}, `option "every" must be a duration such as "30s", not the number 5`},
		{map[string]any{"every": "soon"}, `option "every" must be a duration such as "30s", not the string "soon"`},
	} {
		if _, err := p.DecodeOptions(c.from); err == nil || err.Error() != c.want {
			t.Errorf("%v: %v, want %s", c.from, err, c.want)
		}
	}
	none := driver.Plugin{Name: "b", Open: open}
	if got, err := none.DecodeOptions(nil); got != nil || err != nil {
		t.Errorf("got %v, %v; want nil", got, err)
	}
	if _, err := none.DecodeOptions(map[string]any{"x": 1}); err == nil || err.Error() != "the driver has no options: remove its config block" {
		t.Error(err)
	}
}

func TestPluginCheckTask(t *testing.T) {
	p := driver.Plugin{Name: "a", Config: options{}, Open: open}
	task := cluster.Task{Config: map[string]any{"command": "x", "count": "${meta.n}", "comand": "y"}}
	if got := p.CheckTask(nil, &task); len(got) != 1 || got[0].Option != "comand" || got[0].Weight != driver.SeverityError {
		t.Errorf("got %+v, want one error for \"comand\"", got)
	}
	p.Config = nil
	if got := p.CheckTask(nil, &task); got != nil {
		t.Errorf("got %+v, want no errors", got)
	}
}
