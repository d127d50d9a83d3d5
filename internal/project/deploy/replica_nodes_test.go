package deploy

import (
	"fmt"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
)

// replicaWithBackup has a job with one volume per replica, and a job on node b that mounts the first
// of those beside its own.
type replicaWithBackup struct{}

func (replicaWithBackup) Explain(p project.Problem) project.Problem { return p }

func (replicaWithBackup) Translate(record project.Record) *project.Bundle {
	job := func(id, settings string, volumes ...string) *project.Job {
		text := fmt.Sprintf(`job %[1]q {
			meta { %[2]s = %[3]q }
			group %[1]q {
				%[4]s
				task "main" {
					driver = "docker"
					config { image = "app" }
				}
			}
		}`, id, project.MetaProject, projectName, settings)
		return &project.Job{ID: id, Services: []string{id}, HCL: []byte(text), Volumes: volumes}
	}
	volume := func(name, source string, perAlloc bool) string {
		return fmt.Sprintf("volume %q {\ntype = \"host\"\nsource = %q\nper_alloc = %t\n}\n", name, source, perAlloc)
	}
	db := job("db", volume("data", "data", true), "data[0]")
	db.ReplicaVolumes, db.Unbound = [][]string{db.Volumes}, db.Volumes
	backup := job("backup", volume("from", "data[0]", false)+volume("to", "dumps", false)+
		"constraint {\nattribute = \"${node.unique.name}\"\nvalue = \"b\"\n}", "data[0]", "dumps")
	return &project.Bundle{Record: record, Declared: []string{"backup", "db"}, Jobs: []*project.Job{backup, db},
		Volumes: map[string]*project.Volume{"data[0]": {Name: "data[0]"}, "dumps": {Name: "dumps"}}}
}

func TestReplicaVolumeStaysWithAnotherJobThatMountsIt(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		plan, err := f.newRunOf(replicaWithBackup{}).plan(project.Request{})
		f.must(err)
		if len(plan.Volumes) != 2 {
			t.Fatalf("the plan creates %d volumes, want 2", len(plan.Volumes))
		}
		for _, v := range plan.Volumes {
			if v.CreateOn != nodeB {
				t.Errorf("volume %s is created on node %s, want b", v.Name, nodeNames[v.CreateOn])
			}
		}
	})
}

// singleReplica has only the job with one volume per replica.
type singleReplica struct{ replicaWithBackup }

func (s singleReplica) Translate(record project.Record) *project.Bundle {
	b := s.replicaWithBackup.Translate(record)
	b.Declared, b.Jobs = b.Declared[1:], b.Jobs[1:]
	delete(b.Volumes, "dumps")
	return b
}

func TestSingleReplicaGetsTheRequestedNode(t *testing.T) {
	for node, name := range map[cluster.ID]string{nodeA: "a", nodeB: "b"} {
		simulate(t, func(t *testing.T, f *fixture) {
			plan, err := f.newRunOf(singleReplica{}).plan(project.Request{Node: node})
			f.must(err)
			if got := plan.Volumes[0].CreateOn; got != node {
				t.Errorf("the volume is created on node %s, want %s", nodeNames[got], name)
			}
		})
	}
}
