// Package composecmd implements `cluster compose`.
package composecmd

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/composefile"
	"github.com/cluster/cluster/jobspec/compose"
	"github.com/cluster/cluster/server/api"
)

// Command returns `cluster compose`.
func Command(app *cli.App) *cli.Command {
	return cli.ParentCommand(cli.ComposeCommandName, "run Docker Compose projects",
		composeUp(app), composeDown(app), composePS(app), composeLogs(app), composeExec(app), composeRun(app),
		composePull(app), composeBuild(app), composeStop(app), composeStart(app), composeRestart(app), composeList(app),
		composeConfig(app), composeConvert(app))
}

// composeFlags returns the flags that select a project, followed by more.
func composeFlags(more ...cli.Flag) []cli.Flag {
	file := &cli.StringSliceFlag{Name: "file", KeepSpace: true, Usage: "read the Compose file `FILE|-` (repeatable; COMPOSE_FILE)"}
	if cli.FindFlag(more, "f") == nil {
		file.Aliases = []string{"f"}
	}
	return append(more, file,
		&cli.StringFlag{Name: "project-name", Aliases: []string{"p"}, Usage: "the project's `NAME` (default: its directory's; COMPOSE_PROJECT_NAME)"},
		&cli.StringFlag{Name: "project-directory", Usage: "resolve relative paths in `DIR` (default: that of the first file)"},
		&cli.StringSliceFlag{Name: "env-file", KeepSpace: true, Usage: "read variables from `FILE` instead of .env (repeatable; COMPOSE_ENV_FILES)"},
		&cli.StringSliceFlag{Name: "profile", Usage: "activate profile `NAME` (repeatable; COMPOSE_PROFILES)"})
}

func yesFlag() cli.Flag {
	return &cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "do not ask for confirmation"}
}

// composeOptions returns the project that the flags select. services are enabled whatever their profiles.
func composeOptions(c *cli.Context, services ...string) composefile.Options {
	return composefile.Options{Files: c.StringSlice("file"), Name: c.String("project-name"), Dir: c.String("project-directory"),
		EnvFiles: c.StringSlice("env-file"), Profiles: c.StringSlice("profile"), Services: services, Environ: os.Environ(), Stdin: c.Stdin()}
}

// composeProject is a project as one command sees it.
type composeProject struct {
	*cli.Context
	name      string
	namespace string
	source    *composefile.Project // nil if the project was selected only by its name
	files     *composefile.Files

	client      *api.Client // nil until connect
	record      compose.Record
	recordText  string                     // as stored; "" if there is none
	recordIndex uint64                     // of its variable
	deployed    map[string]api.JobListStub // all jobs of the namespace, by ID
	reported    map[string]bool            // the warnings that were printed
}

// loadProject reads a project's files.
func loadProject(c *cli.Context, o composefile.Options) (*composeProject, error) {
	source, err := composefile.Load(c.Ctx(), o)
	if err != nil {
		return nil, err
	}
	home, _ := os.UserHomeDir()
	p := &composeProject{Context: c, name: source.Name, source: source, files: &composefile.Files{Dir: source.WorkingDir, Home: home}, reported: map[string]bool{}}
	p.record = p.record.Clone()
	return p, nil
}

// openProject reads a project's files and its state in the cluster.
func openProject(c *cli.Context, o composefile.Options) (*composeProject, error) {
	p, err := loadProject(c, o)
	if err != nil {
		return nil, err
	}
	for _, text := range p.source.Warnings {
		p.warnOnce(text)
	}
	return p, p.connect(true)
}

// findProject selects a deployed project. It needs no file if the project's name is given.
func findProject(c *cli.Context, withRecord bool) (*composeProject, error) {
	o := composeOptions(c)
	name := cmp.Or(o.Name, c.App.Getenv("COMPOSE_PROJECT_NAME"))
	if name != "" && len(o.Files) == 0 && !withRecord {
		p := &composeProject{Context: c, name: name, reported: map[string]bool{}}
		return p, p.connect(false)
	}
	p, err := loadProject(c, o)
	if errors.Is(err, composefile.ErrNoFile) && name != "" {
		p, err = &composeProject{Context: c, name: name, reported: map[string]bool{}}, nil
	}
	if errors.Is(err, composefile.ErrNoFile) {
		return nil, fmt.Errorf("%w, or the project with -p", err)
	}
	if err != nil {
		return nil, err
	}
	return p, p.connect(withRecord)
}

// connect reads the namespace's jobs and, if the command needs it, the project's record.
func (p *composeProject) connect(withRecord bool) (err error) {
	if p.client, err = p.Context.Client(); err != nil {
		return err
	}
	if p.namespace = p.Context.Namespace(cluster.DefaultNamespace); p.namespace == cluster.AllNamespaces {
		return errors.New("select project: a project belongs to one namespace: specify it with -namespace")
	}
	jobs, _, err := p.client.Jobs(p.Ctx(), api.Query{Namespace: p.namespace, Params: map[string][]string{"meta": {"true"}}})
	if err != nil {
		return err
	}
	p.deployed = map[string]api.JobListStub{}
	for _, job := range jobs {
		p.deployed[job.ID] = job
	}
	if withRecord {
		return p.readRecord()
	}
	return nil
}

func (p *composeProject) query() api.Query { return api.Query{Namespace: p.namespace} }

// recordItem is the item of the record's variable.
const recordItem = "record"

func (p *composeProject) readRecord() error {
	p.record = compose.Record{}.Clone()
	v, _, err := p.client.Variable(p.Ctx(), compose.RecordPath(p.name), p.query())
	if cluster.CodeOf(err) == cluster.CodeNotFound {
		return nil
	}
	if err == nil {
		p.recordText, p.recordIndex = v.Items[recordItem], v.ModifyIndex
		p.record, err = compose.DecodeRecord(p.recordText)
	}
	if err != nil {
		return fmt.Errorf("read the record of project %q from variable %s: %w", p.name, compose.RecordPath(p.name), err)
	}
	return nil
}

// saveRecord stores the record if it has changed. It fails if another command has changed it meanwhile.
func (p *composeProject) saveRecord() error {
	text, err := json.Marshal(p.record)
	if err != nil || string(text) == p.recordText {
		return err
	}
	v := &cluster.Variable{Namespace: p.namespace, Path: compose.RecordPath(p.name), Items: map[string]string{recordItem: string(text)}}
	v, err = p.client.PutVariable(p.Ctx(), v, &p.recordIndex)
	if errors.As(err, new(*api.VariableConflict)) {
		return fmt.Errorf("update project %q: another command has changed it meanwhile: wait for that one, and run this one again", p.name)
	}
	if err != nil {
		return fmt.Errorf("store the record of project %q: %w", p.name, err)
	}
	p.recordText, p.recordIndex = string(text), v.ModifyIndex
	return nil
}

// ownJobIDs returns the IDs of the project's jobs in the cluster, sorted.
func (p *composeProject) ownJobIDs() (ids []string) {
	for id, job := range p.deployed {
		if job.Meta[compose.MetaProject] == p.name {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

// deployedService is a service and the job that runs it.
type deployedService struct {
	name string
	job  *cluster.Job
}

// deployedServices returns the named services in the cluster, or all of them. Jobs of `compose run`
// are included only with oneOffs.
func (p *composeProject) deployedServices(names []string, oneOffs bool) (all []deployedService, err error) {
	for _, id := range p.ownJobIDs() {
		if p.deployed[id].Meta[compose.MetaOneOff] != "" && !oneOffs {
			continue
		}
		job, _, err := p.client.Job(p.Ctx(), id, p.query())
		if cluster.CodeOf(err) == cluster.CodeNotFound {
			continue
		}
		if err != nil {
			return nil, err
		}
		for _, task := range job.TaskGroups[0].Tasks {
			if len(names) == 0 || slices.Contains(names, task.Name) {
				all = append(all, deployedService{task.Name, job})
			}
		}
	}
	for _, name := range names {
		if !slices.ContainsFunc(all, func(s deployedService) bool { return s.name == name }) {
			return nil, cluster.Errorf(cluster.CodeNotFound, "service %q of project %q is not deployed: see `cluster compose ps -a`, or start it with `cluster compose up`", cli.TruncateInput(name), p.name)
		}
	}
	return all, nil
}

// orphans returns the project's jobs whose services are no longer in its files.
func (p *composeProject) orphans() []string {
	wanted := map[string]bool{}
	for name, s := range p.source.AllServices() {
		wanted[compose.JobID(p.name, name)] = !strings.HasPrefix(s.NetworkMode, "service:") && !(p.record.UseIngress && compose.IsDockerTraefik(s))
	}
	return slices.DeleteFunc(p.ownJobIDs(), func(id string) bool { return wanted[id] || p.deployed[id].Meta[compose.MetaOneOff] != "" })
}

// serviceName returns the service that a job of the project is named after.
func (p *composeProject) serviceName(jobID string) string {
	return strings.TrimPrefix(jobID, compose.JobID(p.name, ""))
}

// isEnabled reports whether a flag, or else one of Compose's variables, is true.
func (p *composeProject) isEnabled(flag, variable string) bool {
	value := p.App.Getenv(variable)
	if p.source != nil {
		value = p.source.Environment[variable]
	}
	return p.Bool(flag) || !p.IsSet(flag) && slices.Contains([]string{"1", "true", "y", "yes"}, strings.ToLower(value))
}

// ask returns an error unless the user confirms the question, or has passed -yes.
func (p *composeProject) ask(question string) error {
	if p.Bool("yes") {
		return nil
	}
	if _, terminal := p.App.Terminal(); !terminal {
		return fmt.Errorf("%s Cannot ask without a terminal, so nothing was changed: add --yes to confirm", question)
	}
	if !p.Confirm(question) {
		return errors.New("canceled: nothing was changed")
	}
	return nil
}

// checkDirectory asks before a command changes a project that was deployed from another directory.
func (p *composeProject) checkDirectory(verb string) error {
	if !p.warnOfDirectory() {
		return nil
	}
	return p.ask(fmt.Sprintf("%s project %q?", verb, p.name))
}

// warnOfDirectory warns, and returns true, if the project was deployed from another directory.
func (p *composeProject) warnOfDirectory() bool {
	if p.source == nil || p.record.Dir == "" || p.record.Dir == p.source.WorkingDir || len(p.ownJobIDs())+len(p.record.Volumes) == 0 {
		return false
	}
	p.Out.Warn("project %q was deployed from another directory, %s. If this is a different project, give it another name with -p or the key name", p.name, p.record.Dir)
	return true
}

func (p *composeProject) warnOnce(text string) {
	if !p.reported[text] {
		p.reported[text] = true
		p.Out.Warn("%s", text)
	}
}
