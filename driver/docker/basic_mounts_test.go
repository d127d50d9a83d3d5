//go:build linux

package docker

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cluster/cluster/driver/drivertest"
)

func TestBasicMountsAreAllowedUnlessVolumesAreDisabled(t *testing.T) {
	const absent = "/usr/share/zoneinfo/Nowhere"
	task := drivertest.Task(t, "web")
	for _, config := range []string{
		`"mount": {"type": "tmpfs", "target": "/x"}`,
		`"volumes": ["/etc/localtime:/x:ro"]`,
		`"volumes": ["` + absent + `:/x:ro"]`,
		`"mount": {"type": "bind", "source": "` + absent + `", "target": "/x", "readonly": true}`,
	} {
		for _, enabled := range []any{nil, true, false} {
			o, _, err := DecodeOptions(map[string]any{"volumes": map[string]any{"enabled": enabled}})
			if err != nil {
				t.Fatal(err)
			}
			got, err := translate(t, o, task, `"image": "web", `+config)
			switch {
			case (err != nil) != (enabled == false), err != nil && !strings.Contains(err.Error(), "remove that setting"):
				t.Errorf("%s with enabled = %v: error = %v", config, enabled, err)
			case err == nil && strings.Contains(config, absent) && strings.Contains(strings.Join(mountTargets(got.HostConfig), " "), "/x"):
				t.Errorf("%s: the missing file is mounted", config)
			}
		}
	}
}

func TestTmpfsMustNotPropagateToTheHost(t *testing.T) {
	const config = `"image": "web", "volumes": ["local:/x:rshared"], "mount": {"type": "tmpfs", "target": "/x/y"}`
	if _, err := translate(t, DefaultOptions(), drivertest.Task(t, "web"), config); err == nil || !strings.Contains(err.Error(), "shared propagation") {
		t.Errorf("error = %v, want one about shared propagation", err)
	}
}

func TestTimeZoneFileMustExist(t *testing.T) {
	dir := t.TempDir()
	at := func(name string) string { return filepath.Join(dir, name) }
	if err := errors.Join(os.MkdirAll(at("etc/timezone"), 0o755), os.Mkdir(at("zoneinfo"), 0o755), os.WriteFile(at("zoneinfo/UTC"), nil, 0o644),
		os.Symlink("../zoneinfo/UTC", at("etc/localtime")), os.Symlink("absent", at("etc/dangling"))); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]error{"etc/localtime": nil, "zoneinfo": nil,
		"etc/timezone": errNoTimeZoneFile, "etc/dangling": errNoTimeZoneFile, "etc/absent": errNoTimeZoneFile} {
		if err := checkTimeZoneFile(at(name)); !errors.Is(err, want) {
			t.Errorf("%s: error = %v, want %v", name, err, want)
		}
	}
}
