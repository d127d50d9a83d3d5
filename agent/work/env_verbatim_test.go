package work

import (
	"testing"

	"github.com/cluster/cluster/cluster"
)

func TestDataInEnvironmentIsNotExpanded(t *testing.T) {
	n := &Node{config: Config{AllocDir: t.TempDir()}}
	n.self.Store(&cluster.Node{ID: cluster.ID{9}, Name: "n1"})
	a := testAlloc(1, cluster.JobTypeBatch, func(j *cluster.Job) {
		j.Dispatched, j.ParameterizedJob = true, &cluster.ParameterizedJobConfig{MetaRequired: []string{"who"}}
		j.Meta = map[string]string{"who": "${HOME}"}
		task := &j.TaskGroups[0].Tasks[0]
		task.Templates = []cluster.Template{{Envvars: true, EmbeddedTmpl: "PASSWORD={{ key \"a\" }}\nBIN={{ key \"b\" }}:${HOME}\nBOTH={{ key \"c\" }}:${HOME}"}}
		task.Env = map[string]string{
			"WRITTEN":    "/opt:${HOME}",
			"SECRET":     "${secret.db.password}",
			"MIXED":      "${HOME}:${secret.db.password}:${HOME}",
			"INDIRECT":   "<${PASSWORD}>",
			"SPLIT":      "${secret.db.dollar}{HOME}",
			"DISPATCHED": "${NOMAD_META_who}",
		}
	}, "main")
	run := &allocRunner{node: n}
	p, err := run.setupForExec(t.Context(), &allocRecord{Alloc: a, Tasks: []taskRecord{{TaskState: cluster.TaskState{Name: "main"}}}}, 0, cluster.TaskInputs{
		Secrets: map[string]string{"db.password": "pa${HOME}ss", "db.dollar": "$"},
		Files:   map[string]string{"PASSWORD": "${HOME}", "BIN": "/bin:${HOME}", "BOTH": "${HOME}:${HOME}"},
	})
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{
		"WRITTEN":    "/opt:/root",
		"SECRET":     "pa${HOME}ss",
		"MIXED":      "/root:pa${HOME}ss:/root",
		"INDIRECT":   "<${HOME}>",
		"SPLIT":      "${HOME}",
		"DISPATCHED": "${HOME}",
		"PASSWORD":   "${HOME}",
		"BIN":        "/bin:/root",
		"BOTH":       "${HOME}:${HOME}",
	} {
		if got := p.task.ExpandEnv(name, map[string]string{"HOME": "/root"}); got != want {
			t.Errorf("%s = %q, want %q", name, got, want)
		}
	}
}
