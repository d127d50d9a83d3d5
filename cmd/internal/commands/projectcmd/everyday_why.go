// This file implements `cluster why`.

package projectcmd

import (
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/cmd/internal/output/display"
	"github.com/cluster/cluster/cmd/internal/output/incidentlist"
	"github.com/cluster/cluster/cmd/internal/output/jobwatch"
	"github.com/cluster/cluster/cmd/internal/output/tasklog"
	"github.com/cluster/cluster/cmd/internal/project/target"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
)

func everydayWhy(app *cli.App) *cli.Command {
	return newEverydayCommand(app, cli.Spec{
		Name: "why", Short: "explain what is wrong, or with -since, what was",
		Long: "Prints each service's health, and for a failure its cause, the end of its log and what to do.\n\n" + target.NameHelp + "\n" +
			tasklog.TimeHelp + "\n\nExit status: 0 healthy or deploying, 1 error, 2 unhealthy.",
		Example: "cluster why\ncluster why shop/web\ncluster why -since 24h shop",
		Flags:   outputFlags(incidentlist.SinceFlag()),
	}, explainHealth)
}

// healthReport is the JSON of `cluster why`.
type healthReport struct {
	Services []*cluster.Diagnosis
	// Problems has those that no diagnosis covers, such as a failed sync or backup.
	Problems []api.Problem
	History  *incidentlist.History `json:",omitempty"`
}

func explainHealth(s *selection) (err error) {
	report, filter := healthReport{Services: []*cluster.Diagnosis{}, Problems: []api.Problem{}}, api.IncidentFilter{Namespace: s.namespace, Project: s.Project}
	if !s.IsProject() {
		filter.Project, filter.JobID = "", s.Services[0].Job.ID
	}
	if report.History, err = incidentlist.Read(s.Context, s.client, filter); err != nil {
		return err
	}
	for _, id := range s.jobs(anyJob) {
		d, err := jobwatch.Diagnose(s.Context, s.Ctx(), s.client, cluster.JobKey{Namespace: s.namespace, ID: id})
		if err != nil {
			return err
		}
		report.Services = append(report.Services, d)
	}
	isUnhealthy := func(d *cluster.Diagnosis) bool { return d.Condition == cluster.ConditionUnhealthy }
	lists.SortStable(report.Services, func(a, b *cluster.Diagnosis) int { return lists.CompareBool(isUnhealthy(a), isUnhealthy(b)) })
	if s.Project != "" {
		if p, err := s.project(); err == nil {
			report.Problems = append(report.Problems, s.otherProblems(p, report.Services)...)
		} else if !target.IsUnknown(err) {
			return err
		}
	}
	if s.WantsStructured() {
		err = s.PrintStructured(report)
	} else {
		s.printHealth(report)
	}
	isCritical := func(p api.Problem) bool { return p.Severity == api.SeverityCritical }
	if err == nil && (slices.ContainsFunc(report.Services, isUnhealthy) || slices.ContainsFunc(report.Problems, isCritical)) {
		return &cli.ExitStatus{Status: exitcode.Failed}
	}
	return err
}

// otherProblems returns the selection's problems, without those of the jobs that are diagnosed as unhealthy.
func (s *selection) otherProblems(p *api.Project, diagnoses []*cluster.Diagnosis) []api.Problem {
	return slices.DeleteFunc(p.Problems, func(problem api.Problem) bool {
		if i := slices.IndexFunc(diagnoses, func(d *cluster.Diagnosis) bool { return d.JobID == problem.JobID }); i >= 0 {
			return diagnoses[i].Condition == cluster.ConditionUnhealthy
		}
		return !s.IsProject() && !slices.ContainsFunc(p.Volumes, func(v api.ProjectVolume) bool {
			return v.ID == problem.VolumeID && slices.Contains(v.Services, s.Services[0].Job.ServiceName())
		})
	})
}

// printHealth prints one line for each of a project's healthy services, and the failures last.
func (s *selection) printHealth(r healthReport) {
	r.History.Print(s.Out)
	for i, d := range r.Services {
		if d.Condition == cluster.ConditionHealthy && len(r.Services) > 1 {
			d.Causes, d.Notes = nil, nil
		}
		if i > 0 && (len(d.Causes) > 0 || len(r.Services[i-1].Causes) > 0) {
			s.Out.Line("")
		}
		jobwatch.PrintDiagnosis(s.Out, d, false)
	}
	if len(r.Services) == 0 {
		s.Out.Line("Project %q has no services", s.Project)
	}
	if len(r.Problems) > 0 {
		s.Out.Heading("Problems")
		display.PrintProblems(s.Out, &api.ProblemList{Problems: r.Problems}, len(r.Problems))
	}
}
