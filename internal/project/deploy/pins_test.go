package deploy

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
)

// releasedSource translates like release 0.3.0, which had no pins, and reserved memory limits.
type releasedSource struct{ project.Source }

func (s releasedSource) Translate(r project.Record) *project.Bundle {
	b := s.Source.Translate(r)
	for _, j := range b.Jobs {
		j.Locality, j.MemoryLimits = project.Locality{}, nil
	}
	return b
}

func (f *fixture) deployAsReleased() {
	f.t.Helper()
	r := f.newRun()
	r.in.Source = releasedSource{r.in.Source}
	f.must(r.up())
}

func (f *fixture) expectNoWrites(request project.Request) *project.Plan {
	f.t.Helper()
	plan, err := f.newRun().plan(request)
	if f.must(err); plan.Writes() {
		f.t.Errorf("plan = %s, want one that writes nothing", toJSON(f.t, plan))
	}
	return plan
}

const radio = `
volumes: {data: {}}
services:
  radio: {image: app, devices: ["/dev/ttyUSB0:/dev/ttyUSB0"]%s}
`

// The fake scheduler prefers node a, and the agent is that of node b.
func TestDeviceTiesServiceToLocalNode(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.write("compose.yaml", fmt.Sprintf(radio, ""))
		f.must(f.newRun().up())
		f.expect(`radio\[0\]: running on b`)
		f.expectNoWrites(project.Request{})
		f.must(f.newRun().upWith(project.Request{Node: nodeA}))
		f.expect(`radio\[0\]: running on a`)
		f.expectNoWrites(project.Request{})

		f.write("compose.yaml", fmt.Sprintf(radio, `, volumes: ["data:/data"]`))
		f.must(f.newRun().up())
		f.expect("shop_data: ready on a")
		if err := f.newRun().upWith(project.Request{Node: nodeB}); !strings.Contains(fmt.Sprint(err), "use it and run `cluster volume move shop_data -to b`") {
			t.Errorf("error = %v, want the command that moves the volume", err)
		}
	})
}

func TestNewVolumeGoesToNodeWithDevice(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.write("compose.yaml", fmt.Sprintf(radio, `, volumes: ["data:/data"]`))
		f.must(f.newRun().up())
		f.expect("shop_data: ready on b")
	})
}

const loopbackPeers = `
services:
  db: {image: app, ports: ["127.0.0.1:5432:5432"]}
  home: {image: app, network_mode: host, x-cluster: {%s}}
`

func TestLoopbackPeersFollowEachOther(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		for _, node := range []string{"b", "a"} {
			f.write("compose.yaml", fmt.Sprintf(loopbackPeers, "node: "+node))
			f.must(f.newRun().up())
			f.expect(`db\[0\]: running on `+node, `home\[0\]: running on `+node)
			f.expectNoWrites(project.Request{})
		}
	})
}

func TestServicesOfEarlierReleaseArePinnedOnlyOnRequest(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.write("compose.yaml", fmt.Sprintf(loopbackPeers, "node: b")+`  radio: {image: app, devices: ["/dev/ttyUSB0:/dev/ttyUSB0"]}`)
		f.deployAsReleased()
		if plan := f.expectNoWrites(project.Request{}); !strings.Contains(fmt.Sprint(plan.Warnings), "run on different nodes") {
			t.Errorf("warnings = %v, want one about the separated services", plan.Warnings)
		}
		f.expectNoWrites(project.Request{Services: []string{"radio"}, Node: nodeA})
		f.must(f.newRun().upWith(project.Request{Node: nodeB}))
		f.expect(`db\[0\]: running on b`, `radio\[0\]: running on b`)
	})
}

func TestPeerWithSharedVolumeStillFailsOver(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.defaultClass = "nas"
		f.write("compose.yaml", strings.Replace(fmt.Sprintf(loopbackPeers, ""), "ports:", `volumes: ["data:/data"], ports:`, 1)+"volumes: {data: {}}")
		f.must(f.newRun().up())
		f.expect(`db\[0\]: running on b`, `home\[0\]: running on b`)
		if got := f.group("db").Constraints; len(got) > 0 {
			t.Errorf("constraints = %v, want none", got)
		}
		f.expectNoWrites(project.Request{})
	})
}

func (f *fixture) group(service string) *cluster.TaskGroup {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.jobs[project.JobID(projectName, service)].versions[0].Group(service)
}
