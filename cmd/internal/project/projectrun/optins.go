// This file tells which opt-ins a run lacks, and how to allow them.

package projectrun

import (
	"slices"
	"strings"

	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/server/api"
)

// missingOptIns returns the opt-ins that the project does not have.
func (r *run) missingOptIns() (names []string) {
	for _, optIn := range api.ProjectOptIns() {
		if !slices.Contains(r.spec.Settings.Allow, optIn) {
			names = append(names, string(optIn))
		}
	}
	return names
}

// optInAdvice returns the lines that say how to allow all opt-ins that the problems need, if any.
func (r *run) optInAdvice(problems []project.Problem) []string {
	needed := slices.DeleteFunc(r.missingOptIns(), func(name string) bool {
		return !slices.ContainsFunc(problems, func(p project.Problem) bool { return p.OptIn == name })
	})
	if len(needed) == 0 {
		return nil
	}
	return []string{"An operator can allow the opt-ins in the web UI, or with this command:",
		"  " + strings.Trim(r.commandLine("project update", r.spec.Project, "-allow", strings.Join(needed, ",")), "`")}
}
