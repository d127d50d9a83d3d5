//go:build linux

package rawexec

import (
	"reflect"
	"testing"

	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/internal/optiontest"
)

func TestEveryOptionHasAnEffectOrIsReported(t *testing.T) {
	d, dir := New(Config{Options: Options{Enabled: true}, Environ: []string{"sample=1"}}), t.TempDir()
	options := optiontest.Options(reflect.TypeFor[taskConfig]())
	cases := map[string]optiontest.Case{"command": {Value: `"/bin/cat"`}, "work_dir": {Value: `"/"`}}
	for _, name := range unsupportedTaskOptions {
		options[name], cases[name] = `"sample"`, optiontest.Case{Refused: true}
	}
	optiontest.Walk(t, options, `"command": "/bin/sh"`, cases, func(config map[string]any) (o optiontest.Outcome) {
		o.Effect, o.Err = d.buildProcess(driver.Task{Name: "web", LocalDir: dir, Config: config})
		return o
	})
}
