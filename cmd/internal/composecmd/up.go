// This file implements `cluster compose up`: it plans the changes, shows them and applies them.

package composecmd

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/composefile"
	"github.com/cluster/cluster/cmd/internal/composeplan"
	"github.com/cluster/cluster/cmd/internal/display"
	"github.com/cluster/cluster/cmd/internal/termfmt"
	"github.com/cluster/cluster/jobspec/compose"
	"github.com/cluster/cluster/server/api"
)

// translationFlags returns the flags that change what a project is translated to.
func translationFlags() []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{Name: "paths-as-volumes", Usage: "store writable absolute and ~ paths in cluster volumes instead of on one node's file system"},
		&cli.BoolFlag{Name: "use-ingress", Usage: "replace the project's own Traefik with the cluster's ingress"},
	}
}

func composeUp(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "up", Short: "deploy a project, and wait until its services are healthy", Args: "[SERVICE…]", MaxArgs: -1,
		Long: "Shows the plan, and starts the services in the order of depends_on. Only services that have\n" +
			"changed are replaced. Nothing starts if a service cannot run.\n\n" +
			"Exit status: 0 success, 1 error, 2 a service failed, 130 interrupted (started services continue).",
		Example: "cluster compose up\ncluster compose -f compose.yaml -f prod.yaml up -d\ncluster compose up --dry-run\ncluster compose up --build --scale web=3 web",
		Flags: composeFlags(append([]cli.Flag{
			&cli.BoolFlag{Name: "detach", Aliases: []string{"d"}, Usage: "wait only for what other services depend on"},
			&cli.BoolFlag{Name: "wait", Usage: "wait until all services are healthy, also with -d"},
			&cli.IntFlag{Name: "wait-timeout", Usage: "stop waiting after `SECONDS`"},
			&cli.BoolFlag{Name: "dry-run", Usage: "show the plan with the changes to each job, and change nothing"},
			&cli.BoolFlag{Name: "build", Usage: "build images even if the cluster has them"},
			&cli.BoolFlag{Name: "no-build", Usage: "do not build missing images"},
			composeBuilderFlag(),
			&cli.StringFlag{Name: "pull", Usage: "with `POLICY` always, use the newest image of each tag (default: missing)"},
			&cli.BoolFlag{Name: "force-recreate", Usage: "replace containers even if nothing has changed"},
			&cli.BoolFlag{Name: "no-deps", Usage: "do not deploy the services that the named ones depend on"},
			&cli.BoolFlag{Name: "remove-orphans", Usage: "remove services that are no longer in the files (COMPOSE_REMOVE_ORPHANS)"},
			&cli.StringSliceFlag{Name: "scale", Usage: "run `SERVICE=N` replicas (repeatable)"},
			&cli.StringFlag{Name: "node", Usage: "use `NODE` for the project's host paths and new volumes"},
			&cli.BoolFlag{Name: "reseed", Usage: "copy the local files that have changed into their volumes again"},
			yesFlag(),
		}, translationFlags()...)...),
		Run: func(c *cli.Context) error {
			_, err := up(c, composeOptions(c, c.Args().Slice()...), c.Bool("dry-run"))
			return err
		},
	})
}

// up deploys a project, and reports whether that changes anything.
func up(c *cli.Context, o composefile.Options, dryRun bool) (changes bool, err error) {
	if policy := c.String("pull"); policy != "" && policy != "always" && policy != "missing" {
		return false, fmt.Errorf("read flag --pull %q: expected always or missing", cli.TruncateInput(policy))
	}
	p, err := openProject(c, o)
	if err != nil {
		return false, err
	}
	if err := p.applyScale(); err != nil {
		return false, err
	}
	d := &composeDeployer{composeProject: p, services: o.Services, dryRun: dryRun}
	if err := d.plan(); err != nil {
		return false, err
	}
	d.printPlan()
	if dryRun {
		return d.hasChanges(), nil
	}
	if err := d.apply(); err != nil {
		return true, err
	}
	if err := d.start(d.jobs, !c.Bool("detach") || c.Bool("wait")); err != nil {
		return true, err
	}
	d.cleanUp()
	return d.hasChanges(), d.printSummary()
}

func (p *composeProject) applyScale() error {
	for _, text := range p.StringSlice("scale") {
		name, number, _ := strings.Cut(text, "=")
		count, err := strconv.ParseUint(number, 10, 16)
		s, exists := p.source.Services[name]
		if err != nil || !exists {
			return fmt.Errorf("read flag --scale %q: expected SERVICE=N, with one of %s", cli.TruncateInput(text), strings.Join(p.source.ServiceNames(), ", "))
		}
		s.SetScale(int(count))
		p.source.Services[name] = s
	}
	return nil
}

// composeDeployer plans and applies the changes of `compose up` and `compose run`.
type composeDeployer struct {
	*composeProject
	services []string        // from the command line; none means all
	oneOff   *compose.OneOff // if set, services are its dependencies
	dryRun   bool

	result     *compose.Result
	jobs       []*composeJob // the selected ones, dependencies first; the last is oneOff's, if any
	volumes    map[string]api.VolumeStub
	newVolumes map[string]cluster.ID // the node for each volume to create
	seeds      []volumeSeed
	remove     []string     // the orphaned jobs to remove
	nodes      []cluster.ID // nodes that plans have chosen
	newPin     bool         // this run has chosen Record.Node
}

// composeAction is what `up` does with a job.
type composeAction string

const (
	actionNone    composeAction = "unchanged"
	actionCreate  composeAction = "create"
	actionUpdate  composeAction = "update"
	actionStart   composeAction = "start"
	actionRestart composeAction = "restart"
)

// composeJob is a job and what is to be done with it.
type composeJob struct {
	*compose.Job
	spec     *cluster.Job
	action   composeAction
	reason   string // why it restarts although its settings are unchanged
	plan     *api.JobPlanResponse
	allocs   []api.AllocListStub // its replicas before the change
	stored   *cluster.Variable   // its variable in the cluster; nil if it needs none
	external map[string]string   // has the values of its external secrets
}

// translate translates the project with the current record, and keeps what is known about each job.
func (d *composeDeployer) translate() error {
	in := d.input()
	in.OneOff = d.oneOff
	d.result = compose.Translate(in)
	selected := composeplan.Select(d.result, d.services, !d.Bool("no-deps"))
	if d.oneOff != nil {
		if len(d.services) == 0 {
			selected = nil
		}
		selected = append(slices.Clone(selected), d.result.OneOff)
	}
	specs, err := d.checkTranslation(d.result, selected)
	if err != nil {
		return err
	}
	if len(selected) == 0 {
		return errNoServices(d.name)
	}
	if d.jobs == nil {
		for range selected {
			d.jobs = append(d.jobs, new(composeJob))
		}
	}
	for i, j := range selected {
		d.jobs[i].Job, d.jobs[i].spec = j, specs[j.ID]
	}
	return nil
}

// plan decides all changes. Except for building images, it changes nothing.
func (d *composeDeployer) plan() error {
	if d.dryRun {
		d.warnOfDirectory()
	} else if err := d.checkDirectory("Change"); err != nil {
		return err
	}
	if d.isEnabled("remove-orphans", "COMPOSE_REMOVE_ORPHANS") && d.oneOff == nil {
		d.input() // it applies --use-ingress, which can make an orphan
		d.remove = d.orphans()
	}
	for _, step := range []func() error{d.readVolumes, d.translate, d.checkOwnership, d.adoptPaths, d.chooseNodes, d.translate,
		d.checkPlacements, d.resolveImages, d.planSeeds, d.translate, d.chooseActions, d.translate} {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

// checkOwnership refuses to replace a job that does not belong to the project.
func (d *composeDeployer) checkOwnership() error {
	var problems []compose.Problem
	for _, j := range d.jobs {
		other, exists := d.deployed[j.ID]
		if owner := other.Meta[compose.MetaProject]; exists && owner != d.name {
			problems = append(problems, j.Problem("", fmt.Sprintf("job %q exists and does not belong to this project: use another project name (-p), or remove that job with `%s`",
				j.ID, d.JobCommand("stop -purge", cluster.JobKey{Namespace: d.namespace, ID: j.ID})), true))
		}
	}
	return d.report(problems)
}

// chooseActions compares each job with the cluster. A job whose text is unchanged, but which must
// restart, gets a new revision.
func (d *composeDeployer) chooseActions() error {
	replaced := map[string]bool{} // by service
	for _, j := range d.jobs {
		if err := d.readSecrets(j); err != nil {
			return err
		}
		old, exists := d.deployed[j.ID]
		if !exists {
			j.action = actionCreate
			continue
		}
		if err := d.planJob(j); err != nil {
			return err
		}
		allocs, _, err := d.client.JobAllocations(d.Ctx(), j.ID, false, d.query())
		if err != nil {
			return err
		}
		j.allocs = composeplan.Latest(j.spec, allocs)
		edited := j.plan.Diff.Type != cluster.DiffNone
		j.reason = d.restartReason(j, replaced)
		switch {
		case old.Stop:
			j.action = actionStart
		case d.oneOff != nil && j.reason == "": // `run` only starts what is missing
			j.action, j.reason = actionNone, ""
		case edited:
			j.action = actionUpdate
		case j.reason != "":
			j.action = actionRestart
		default:
			j.action = actionNone
		}
		if j.action == actionNone && slices.ContainsFunc(j.allocs, func(a api.AllocListStub) bool { return a.ClientStatus == cluster.ClientFailed }) {
			j.action, j.reason = actionRestart, "it has failed"
		}
		if j.action == actionNone && d.oneOff == nil {
			if err := d.retryFailedUpdate(j); err != nil {
				return err
			}
		}
		if j.reason != "" {
			d.record.Revisions[j.ID]++
		}
		if j.action != actionNone && len(j.changedItems()) > 0 {
			d.record.SecretVersions[j.ID]++
		}
		for _, service := range j.Services {
			replaced[service] = j.reason != "" || j.action == actionUpdate && j.plan.Annotations.DesiredTGUpdates[j.Services[0]].DestructiveUpdate > 0
		}
	}
	return nil
}

// retryFailedUpdate restarts a job that is registered as wanted, but whose old containers still run
// because its deployment has failed.
func (d *composeDeployer) retryFailedUpdate(j *composeJob) error {
	last, _, err := d.client.JobDeployment(d.Ctx(), j.ID, d.query())
	if cluster.CodeOf(err) == cluster.CodeNotFound || err == nil && last == nil {
		return nil
	}
	if err == nil && last.Status == cluster.DeploymentFailed &&
		slices.ContainsFunc(j.allocs, func(a api.AllocListStub) bool { return !a.ClientStatus.Terminal() && a.JobVersion < last.JobVersion }) {
		j.action, j.reason = actionRestart, "its last update has failed"
	}
	return err
}

// restartReason returns why a deployed job must restart whether or not its text has changed, or "".
func (d *composeDeployer) restartReason(j *composeJob, replaced map[string]bool) string {
	if d.oneOff != nil {
		return ""
	}
	if d.Bool("force-recreate") && (len(d.services) == 0 || slices.ContainsFunc(j.Services, func(name string) bool { return slices.Contains(d.services, name) })) {
		return "--force-recreate is set"
	}
	if changed := j.changedItems(); len(changed) > 0 {
		return "its secret values have changed: " + strings.Join(changed, ", ")
	}
	for _, seed := range d.seeds {
		if slices.Contains(j.Volumes, seed.Name) {
			return displayPath(seed.Path) + " is copied again"
		}
	}
	for _, dependency := range j.DependsOn {
		if dependency.Restart && replaced[dependency.Service] {
			return "it depends on " + dependency.Service + " with restart: true"
		}
	}
	return ""
}

func (d *composeDeployer) hasChanges() bool {
	return len(d.remove)+len(d.seeds) > 0 || slices.ContainsFunc(d.jobs, func(j *composeJob) bool { return j.action != actionNone })
}

// apply prepares everything that the jobs need. It stores the record first, so that a later run
// completes an interrupted one.
func (d *composeDeployer) apply() error {
	if d.oneOff == nil || d.record.Dir == "" {
		d.record.Dir = d.source.WorkingDir
	}
	for _, j := range d.jobs {
		if delete(d.record.DependsOn, j.ID); j.Job != d.result.OneOff {
			for _, dependency := range j.DependsOn {
				d.record.DependsOn[j.ID] = append(d.record.DependsOn[j.ID], d.result.Job(dependency.Service).ID)
			}
		}
		if len(j.Items) > 0 && j.Job != d.result.OneOff {
			d.record.WithSecrets = appendUnique(d.record.WithSecrets, j.ID)
		}
		if j.FilesImage != "" && j.action != actionNone {
			d.notePushed(j.FilesImage)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(d.newVolumes)) {
		d.record.Volumes = appendUnique(d.record.Volumes, name)
	}
	for _, step := range []func() error{d.saveRecord, d.createVolumes, d.seedVolumes, d.pushFiles} {
		if err := step(); err != nil {
			return err
		}
	}
	return d.stopJobs(d.remove, true)
}

func appendUnique(list []string, item string) []string {
	if slices.Contains(list, item) {
		return list
	}
	return append(list, item)
}

// keptImageTags is how many versions of a built image or of shipped files stay available for a rollback.
const keptImageTags = 5

// cleanUp removes the pushed images that no job needs any more. It is retried by the next run.
func (d *composeDeployer) cleanUp() {
	if !d.hasChanges() {
		return
	}
	if err := errors.Join(d.removeUnusedImages(keptImageTags), d.saveRecord()); err != nil {
		d.Out.Warn("cannot remove the project's unused images: %v", err)
	}
}

func (d *composeDeployer) printPlan() {
	if orphans := d.orphans(); len(orphans) > 0 && d.remove == nil && !d.isEnabled("", "COMPOSE_IGNORE_ORPHANS") {
		d.warnOfOrphans(orphans)
	}
	if !d.hasChanges() {
		d.Out.Line("Project %q is up to date", d.name)
		return
	}
	d.Out.Line("%s", d.Out.Bold(fmt.Sprintf("Plan for project %q:", d.name)))
	rows := [][]string{{"Service", "Action", "Replicas", "Node", "Note"}}
	for _, j := range d.jobs {
		var nodes []string
		for _, placement := range j.plan.Placements {
			nodes = appendUnique(nodes, placement.NodeName)
		}
		for _, a := range j.allocs {
			if j.action == actionNone || j.action == actionRestart || len(j.plan.Placements) == 0 {
				nodes = appendUnique(nodes, a.NodeName)
			}
		}
		if len(nodes) > 3 {
			nodes = []string{termfmt.Plural(len(nodes), "node")}
		}
		replicas := strconv.Itoa(j.spec.TaskGroups[0].Count)
		if j.spec.IsSystem() {
			replicas = "global"
		}
		rows = append(rows, []string{strings.Join(j.Services, ", "), string(j.action), replicas, strings.Join(nodes, ", "), j.note()})
	}
	for _, id := range d.remove {
		rows = append(rows, []string{d.serviceName(id), "remove", "", "", "its volumes are kept"})
	}
	d.Out.Table(rows)
	d.printVolumePlan()
	d.printHostPaths()
	for _, j := range d.jobs {
		if d.dryRun && j.action == actionUpdate {
			d.Out.Line("")
			display.DiffPrinter{Output: d.Out, Verbose: false}.Job(j.plan.Diff)
		}
	}
	d.Out.Line("")
}

// note says why and how a job's containers are replaced.
func (j *composeJob) note() string {
	g := &j.spec.TaskGroups[0]
	var notes []string
	if j.reason != "" {
		notes = append(notes, j.reason)
	}
	replaces := j.action == actionRestart || j.action == actionUpdate && (j.reason != "" || j.plan.Annotations.DesiredTGUpdates[g.Name].DestructiveUpdate > 0)
	switch {
	case j.spec.IsBatch():
		notes = append(notes, "runs once")
	case !replaces:
	case g.NoOverlapReason() == "":
		notes = append(notes, "rolling update: a new container is healthy before an old one stops")
	case g.Count == 1:
		notes = append(notes, "stops before it is replaced, so it is briefly unavailable")
	default:
		notes = append(notes, "rolling update: each container stops before it is replaced")
	}
	return strings.Join(notes, "; ")
}

func (p *composeProject) warnOfOrphans(ids []string) {
	var names []string
	for _, id := range ids {
		names = append(names, p.serviceName(id))
	}
	p.Out.Warn("project %q still has services that are no longer in its files: %s. Remove them with --remove-orphans", p.name, strings.Join(names, ", "))
}
