package work

import (
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

type volumeDriver struct{ driver.Driver }

func (volumeDriver) Attaches() error { return nil }

func TestAnonymousVolumesNeedContainersThatCanWriteToThem(t *testing.T) {
	for attributes, want := range map[string]string{"": "", "selinux": "", "version": "", "version selinux": "SELinux", "version userns": "remaps"} {
		state := cluster.DriverState{Attributes: map[string]string{}}
		for name := range strings.FieldsSeq(attributes) {
			state.Attributes["driver.docker."+name] = "true"
		}
		got := anonymousVolumeObstacle(volumeDriver{}, &cluster.Node{Drivers: map[string]cluster.DriverState{"docker": state}})
		if !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("with %q, the obstacle is %q, want %q", attributes, got, want)
		}
	}
}
