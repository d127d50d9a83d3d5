package cluster

import (
	"fmt"
	"strings"
	"testing"
)

func TestScratchVolumesAndFSGroupAreValidated(t *testing.T) {
	for want, change := range map[string]func(g *TaskGroup, m *VolumeMount){
		"":                        func(*TaskGroup, *VolumeMount) {},
		"invalid scratch volume":  func(g *TaskGroup, _ *VolumeMount) { g.ScratchVolumes[1].Name = "../x" },
		`another volume named "t`: func(g *TaskGroup, _ *VolumeMount) { g.ScratchVolumes[1].Name = "tmp" },
		`another volume named "d`: func(g *TaskGroup, _ *VolumeMount) { g.ScratchVolumes[1].Name = "data" },
		"size requires memory":    func(g *TaskGroup, _ *VolumeMount) { g.ScratchVolumes[0].SizeMB = 1 },
		"is out of range":         func(g *TaskGroup, _ *VolumeMount) { g.ScratchVolumes[1].SizeMB = -1 },
		"the limit is 64":         func(g *TaskGroup, _ *VolumeMount) { g.ScratchVolumes = make([]ScratchVolume, 65) },
		"is reserved":             func(g *TaskGroup, _ *VolumeMount) { g.Tasks = []Task{{Name: ScratchDirName}} },
		"got -1":                  func(g *TaskGroup, _ *VolumeMount) { g.ScratchVolumes[0].FSGroup = new(-1) },
		"got -2":                  func(g *TaskGroup, _ *VolumeMount) { g.Volumes["data"].FSGroup = new(-2) },
		"requires fs_group":       func(g *TaskGroup, _ *VolumeMount) { g.Volumes["data"].FSGroup = nil },
		"always starts empty":     func(_ *TaskGroup, m *VolumeMount) { m.Populate = true },
		"cannot propagate":        func(_ *TaskGroup, m *VolumeMount) { m.PropagationMode = "bidirectional" },
		"remove one of the two":   func(_ *TaskGroup, m *VolumeMount) { m.Volume, m.Populate = "data", true },
		`did you mean "tmp"`:      func(_ *TaskGroup, m *VolumeMount) { m.Volume = "tmps" },
	} {
		g := &TaskGroup{
			ScratchVolumes: []ScratchVolume{{Name: "tmp"}, {Name: "shm", Memory: true, SizeMB: 8, FSGroup: new(0)}},
			Volumes:        map[string]*VolumeRequest{"data": {Type: "host", Source: "data", FSGroup: new(7), FSGroupChange: "always"}},
		}
		m := VolumeMount{Volume: "tmp", Destination: "/tmp"}
		change(g, &m)
		v := &validator{job: &Job{Type: JobTypeService}}
		v.volumes("", g)
		v.scratchVolumes("", g)
		v.volumeMounts("", g, []VolumeMount{m}, true)
		if got := fmt.Sprint(v.problems); (len(v.problems) == 0) != (want == "") || !strings.Contains(got, want) {
			t.Errorf("problems are %q, want %q", got, want)
		}
	}
}
