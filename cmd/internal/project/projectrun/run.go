// This file carries out a run, and decides in which state it ends.

package projectrun

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/deploy"
	"github.com/cluster/cluster/internal/project/kube"
	"github.com/cluster/cluster/internal/rollout/transient"
	"github.com/cluster/cluster/server/api"
)

// defaultTimeout is that of api.ProjectSettings.
const defaultTimeout = 10 * time.Minute

// run is one run of a project.
type run struct {
	spec     api.ProjectRunSpec
	root     string // has the source, and is the working directory
	client   *api.Client
	command  *cli.Context // its output goes to reporter and output
	reporter *reporter
	output   *buildOutput

	values  map[string]string // for interpolation and secrets
	inputs  inputs
	engine  *deploy.Engine    // of the project's format
	changed []string          // the IDs of the jobs that the run has begun to change
	started bool              // it has begun to change anything but images
	live    deploy.LiveItems  // from before that
	backups map[string]string // the names of those that it has made, by volume
	// onPlanned gets the final plan of the engine. It may be nil.
	onPlanned func(*project.Plan)
}

// deployment is what a run deploys: files of one format, or new images.
type deployment interface {
	// plan writes nothing. The other methods act on its last result.
	plan(context.Context) (*outline, error)
	apply(context.Context, deploy.ApplyOptions) error
	// cleanUp removes what only a rollback would have needed.
	cleanUp(context.Context) error
}

// outline is a plan in the terms of a report.
type outline struct {
	steps         []api.PlanStep
	confirmations []project.Confirmation
	changes       bool
	outOfSync     []string
	undeployed    []string // see api.ProjectRunResult
}

func newRun(c *cli.Context, client *api.Client, spec api.ProjectRunSpec, root string, send sendFunc) *run {
	r := &run{spec: spec, root: root, client: client, backups: map[string]string{}, reporter: newReporter(spec, root, send, c.App.Stdout)}
	r.output = &buildOutput{reporter: r.reporter}
	app := *c.App
	app.Stdout, app.Stderr = r.output, r.output
	app.Getenv = func(string) string { return "" }
	app.Terminal = func() (cli.TerminalSize, bool) { return cli.TerminalSize{}, false }
	r.command = app.NewContext(c.Ctx())
	return r
}

func (r *run) query() api.Query { return api.Query{Namespace: r.spec.Namespace} }

// commandLine returns a command for a message, with the namespace unless it is the default one.
func (r *run) commandLine(verb string, args ...string) string {
	words := []string{"cluster", verb}
	if r.spec.Namespace != cluster.DefaultNamespace {
		words = append(words, "-namespace", cluster.ShellWord(r.spec.Namespace))
	}
	return "`" + strings.Join(append(words, args...), " ") + "`"
}

func (r *run) holder() string { return "run " + r.spec.ID + " of the project" }

func (r *run) newEngine(name string) *deploy.Engine {
	terms := deploy.Terms{Name: "`cluster project add`", NameKey: "the web UI", NameRemedy: "rename the service or the project",
		Node: "--node NAME to `cluster compose up`", Reseed: "-reseed to " + r.commandLine("project sync", r.spec.Project),
		InPlace: "--paths in-place to `cluster compose up`", CopyPaths: "--paths copy to `cluster compose up`",
		FromDocker: "--from-docker to `cluster compose up`"}
	return deploy.New(deploy.Config{Name: name, Namespace: r.spec.Namespace, Client: r.client, Holder: r.holder(), Terms: terms,
		LockTimeout: r.timeout(), OnEvent: r.onEvent})
}

func (r *run) timeout() time.Duration { return cmp.Or(r.spec.Settings.Timeout, defaultTimeout) }

// request returns the options for the engine's plans.
func (r *run) request() project.Request {
	return project.Request{Unattended: true, KeepStateful: !r.spec.Settings.RollBackStateful,
		Reseed: r.spec.Reseed, Rebuild: r.spec.Rebuild, Pull: r.spec.Pull, MissingOptIns: r.missingOptIns()}
}

// origin is the same for all refs of a repository, and for all users who upload.
func (r *run) origin() project.Origin {
	if git := r.spec.Settings.Git; git != nil && r.spec.Source != api.SourceUpload {
		return project.Origin{Kind: project.FromRepository, Location: git.URL}
	}
	return project.Origin{Kind: project.FromUpload, Location: "the web UI"}
}

var errUnchanged = errors.New("the inputs are unchanged")

// execute leaves the run's result in the reporter.
func (r *run) execute(ctx context.Context) {
	d, err := r.open(ctx)
	var planned *outline
	if err == nil {
		err = deploy.RetryStale(func() (err error) {
			planned, err = r.planAndApply(ctx, d)
			return err
		})
	}
	if !r.started {
		err = blameSubmodules(r.spec, err)
	}
	r.reporter.setInterruptible(false)
	switch unconfirmed, waits := errors.AsType[*deploy.UnconfirmedError](err); {
	case err == nil && r.spec.Kind == api.RunDiff:
		r.reporter.end(api.RunSucceeded, summarize(planned, "The plan changes %s"), "")
	case err == nil:
		r.succeed(ctx, d, planned)
	case errors.Is(err, errUnchanged):
		r.reporter.update(func(report *api.ProjectRunReportRequest) { report.Unchanged = true })
		r.reporter.end(api.RunCanceled, "Skipped: the commit changes nothing that the project reads", "")
	case ctx.Err() != nil:
		r.reporter.end(api.RunInterrupted, "The run was stopped before it had finished", "")
	case isTransient(err):
		r.reporter.end(api.RunInterrupted, err.Error(), err.Error())
	case waits && !r.started:
		r.reporter.end(api.RunWaiting, "The plan needs a confirmation: "+unconfirmed.Question, "")
	case !r.started:
		r.reject(err)
	default:
		r.handleFailure(ctx, d, err)
	}
}

func (r *run) open(ctx context.Context) (deployment, error) {
	r.reporter.setMessage("Reading the project")
	if err := r.readValues(ctx); err != nil {
		return nil, err
	}
	if r.spec.Kind == api.RunImages {
		return r.openImages(ctx)
	}
	files, err := findFiles(r.root, r.spec.Settings)
	if err != nil {
		return nil, err
	}
	r.reporter.update(func(report *api.ProjectRunReportRequest) { report.Format = files.format })
	r.reporter.hide(r.values, r.spec.Project+"\n"+r.spec.Namespace+"\n"+files.text())
	defer r.warnOfLFSPointers(files)
	name, other := r.spec.Project, kube.EngineName(r.spec.Project)
	var d deployment
	switch files.format {
	case api.FormatCompose:
		d, err = r.openCompose(ctx, files)
	case api.FormatJobs:
		d, err = r.openJobs(files)
	default:
		name, other = other, name
		d, err = r.openManifests(files)
	}
	if err != nil {
		return nil, err
	}
	if r.noteInputs(d, files) {
		return nil, errUnchanged
	}
	if err := r.checkFormat(ctx, other); err != nil {
		return nil, err
	}
	r.engine = r.newEngine(name)
	return d, nil
}

// readValues reads the only environment that the project's files see.
func (r *run) readValues(ctx context.Context) error {
	r.values = map[string]string{}
	path := api.ProjectVariablePath(r.spec.Project)
	switch v, _, err := r.client.Variable(ctx, path, r.query()); {
	case err == nil:
		maps.Copy(r.values, v.Items)
	case cluster.CodeOf(err) != cluster.CodeNotFound:
		return fmt.Errorf("read the project's values from variable %s: %w", path, err)
	}
	maps.Copy(r.values, r.spec.Env)
	return nil
}

// checkFormat refuses files of another kind than the project's jobs, whose engine has the other name.
func (r *run) checkFormat(ctx context.Context, otherName string) error {
	other := r.newEngine(otherName)
	if err := other.LoadJobs(ctx); err != nil || len(other.JobIDs()) == 0 {
		return err
	}
	remove := r.commandLine("compose down", "-p", r.spec.Project)
	if otherName != r.spec.Project {
		remove = r.commandLine("kube delete", "-p", r.spec.Project)
	}
	return fmt.Errorf("project %q has jobs from files of another format, which these cannot update: first remove them with %s, which keeps their volumes",
		r.spec.Project, remove)
}

func (r *run) planAndApply(ctx context.Context, d deployment) (*outline, error) {
	if r.spec.Kind != api.RunDiff {
		if err := r.engine.AwaitUnlocked(ctx); err != nil {
			return nil, err
		}
	}
	r.reporter.setMessage("Planning")
	planned, err := d.plan(ctx)
	if err != nil {
		return nil, err
	}
	if r.reporter.setOutline(planned); r.spec.Kind == api.RunDiff {
		return planned, nil
	}
	given := confirmed(r.spec)
	for _, c := range planned.confirmations {
		if !slices.Contains(given, c) {
			return nil, &deploy.UnconfirmedError{Confirmation: c}
		}
	}
	r.reporter.setMessage("Deploying")
	return planned, d.apply(ctx, deploy.ApplyOptions{Confirmed: given, Timeout: r.timeout(), DeferCleanup: true})
}

// confirmed returns the questions to which a person has agreed for the run's source.
func confirmed(spec api.ProjectRunSpec) (all []project.Confirmation) {
	if spec.Source != api.SourceUpload && (spec.Commit == nil || spec.Commit.Hash != spec.ConfirmedCommit) {
		return nil
	}
	for _, c := range spec.Confirmed {
		all = append(all, project.Confirmation{Kind: project.ConfirmationKind(c.Kind), Question: c.Question})
	}
	return all
}

func (r *run) succeed(ctx context.Context, d deployment, planned *outline) {
	err := d.cleanUp(ctx)
	if ctx.Err() != nil || isTransient(err) {
		r.reporter.end(api.RunInterrupted, "The services are deployed, but the removal of their earlier versions was interrupted", fmt.Sprint(err))
		return
	}
	if err != nil {
		planned.outOfSync = append(planned.outOfSync, fmt.Sprintf("What the files no longer define was not completely removed: %v.", err))
		r.reporter.setOutline(planned)
	}
	r.reporter.end(api.RunSucceeded, summarize(planned, "Changed %s"), "")
}

// summarize returns the message of a run that has succeeded. format has a verb for the changed objects.
func summarize(planned *outline, format string) string {
	const maxNames = 5
	var names, others []string
	for _, step := range planned.steps {
		switch {
		case step.Action == string(project.ActionNone):
		case step.JobID != "":
			names = append(names, step.Name)
		default:
			others = append(others, strings.ToLower(step.Kind)+" "+step.Name)
		}
	}
	switch names = append(names, others...); {
	case len(names) > maxNames:
		return fmt.Sprintf(format, fmt.Sprintf("%s and %d more", strings.Join(names[:maxNames], ", "), len(names)-maxNames))
	case len(names) > 0:
		return fmt.Sprintf(format, strings.Join(names, ", "))
	case len(planned.outOfSync) > 0:
		return "Nothing to change, but the project is out of sync"
	}
	return "The project is up to date"
}

// isTransient reports whether an error has another cause than the project's files and settings, so that
// a later run can succeed. Unlike transient.Is, it also gets errors that no request has caused, and
// accepts conflicts and server errors, because a later run makes a new plan.
func isTransient(err error) bool {
	if missing, is := errors.AsType[*submoduleError](err); is {
		return missing.isOutage()
	}
	if build, failed := asBuildError(err); failed {
		return build.Transient
	}
	if coded, fromCluster := errors.AsType[*cluster.Error](err); fromCluster {
		return transient.Is(coded) || coded.Code == cluster.CodeConflict || coded.Code == cluster.CodeInternal
	}
	return errors.As(err, new(*deploy.StaleError)) || errors.As(err, new(*api.VariableConflict)) ||
		errors.Is(err, deploy.ErrLockLost) || errors.Is(err, deploy.ErrLockTimeout) ||
		errors.As(err, new(*net.OpError)) || errors.Is(err, io.ErrUnexpectedEOF)
}

// onEvent puts the engine's progress into the report.
func (r *run) onEvent(event deploy.Event) {
	switch e := event.(type) {
	case deploy.Warning:
		r.reporter.addProblem(e.Problem)
	case deploy.LockHeld:
		r.reporter.setMessage("Waiting for " + termfmt.OneLine(cmp.Or(e.Holder, "another command")) + ", which holds the lock of " + e.Subject)
	case deploy.Planned:
		if r.started = true; r.onPlanned != nil {
			r.onPlanned(e.Plan)
		}
		r.reporter.setInterruptible(false)
		for _, step := range e.Plan.Jobs {
			if step.Action != project.ActionNone {
				r.changed = append(r.changed, step.ID)
			}
		}
	case deploy.Waiting:
		r.reporter.setInterruptible(!e.Batch)
	case deploy.ServiceChanged:
		r.reporter.addEvent(e.Service + " " + string(e.Status))
	case deploy.StepDone:
		if format := stepFormats[e.Step]; format != "" {
			r.reporter.addEvent(fmt.Sprintf(format, e.Name))
		}
	}
}

var stepFormats = map[deploy.Step]string{
	deploy.ImageBuilt:        "Built image %s",
	deploy.FilesPushed:       "Pushed the read-only files as %s",
	deploy.ImageRemoved:      "Removed the unused image %s",
	deploy.VolumeCreated:     "Created volume %s",
	deploy.VolumeProvisioned: "Volume %s is ready",
	deploy.VolumeSeeded:      "Filled volume %s",
}
