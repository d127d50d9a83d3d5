package cluster

import "testing"

func TestTerminationLogIsAFileInAContainer(t *testing.T) {
	for _, c := range []struct {
		driver, file string
		valid        bool
	}{{"docker", "/tmp/why", true}, {"raw_exec", "/tmp/why", false}, {"docker", "why", false}, {"docker", "/", false}, {"docker", "/a/../b", false}} {
		v := &validator{job: new(Job)}
		v.terminationLogs("", &TaskGroup{Tasks: []Task{{Driver: c.driver, TerminationLog: c.file}}})
		if (len(v.problems) == 0) != c.valid {
			t.Errorf("%+v: problems are %v", c, v.problems)
		}
	}
}
