// This file handles the HCL variable values that are stored with a job submission.

package jobcmd

import (
	"maps"
	"slices"
	"strings"

	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/jobspec"
	"github.com/cluster/cluster/server/api"
)

// usedVariables returns the variable values that did not come from files, so that the job file can
// be parsed the same way later. They are the -var flags, and the environment's values for declared
// variables that no variable file sets.
func usedVariables(c jobspec.Config) map[string]string {
	used := map[string]string{}
	declared := jobspec.Declared(c.File)
	for _, prefix := range []string{"NOMAD_VAR_", "CLUSTER_VAR_"} {
		for _, entry := range c.Environ {
			name, value, _ := strings.Cut(entry, "=")
			if name, ok := strings.CutPrefix(name, prefix); ok && slices.Contains(declared, name) {
				used[name] = value
			}
		}
	}
	for _, f := range c.VariableFiles {
		for _, name := range jobspec.Assigned(f) {
			delete(used, name)
		}
	}
	maps.Copy(used, c.Variables)
	return used
}

// printVariables prints a submission's variable values as comments: first those from files, then the
// overrides.
func printVariables(o *cli.Output, s *api.JobSubmission) {
	for line := range strings.Lines(s.Variables) {
		o.Line("# %s", termfmt.Printable(strings.TrimRight(line, "\r\n")))
	}
	for _, name := range slices.Sorted(maps.Keys(s.VariableFlags)) {
		o.Line("# -var %s", termfmt.OneLine(cli.ShellQuote(name+"="+s.VariableFlags[name])))
	}
}
