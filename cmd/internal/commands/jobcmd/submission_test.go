package jobcmd

import (
	"testing"

	"github.com/cluster/cluster/jobspec"
)

func TestSubmissionRecordsEnvironmentVariables(t *testing.T) {
	c := jobspec.Config{
		File:          jobspec.File{Name: "f", Text: []byte("variable \"a\" {}\nvariable \"b\" {}\nvariable \"c\" {}\njob \"x\" {}")},
		VariableFiles: []jobspec.File{{Name: "v", Text: []byte("b = 1")}},
		Variables:     map[string]string{"c": "flag"},
		Environ:       []string{"NOMAD_VAR_a=theirs", "CLUSTER_VAR_a=ours", "CLUSTER_VAR_b=hidden", "CLUSTER_VAR_c=hidden", "CLUSTER_VAR_other=secret", "a=no"},
	}
	got := usedVariables(c)
	if len(got) != 2 || got["a"] != "ours" || got["c"] != "flag" {
		t.Errorf("recorded variables = %v, want a=ours and c=flag", got)
	}
}
