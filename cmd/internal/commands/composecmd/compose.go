// Package composecmd implements `cluster compose`: its flags, prompts and tables. Package deploy
// decides and makes the changes.
package composecmd

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/project/projectcli"
	"github.com/cluster/cluster/cmd/internal/project/projectfiles"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/composefile"
	"github.com/cluster/cluster/internal/project/deploy"
	"github.com/cluster/cluster/internal/project/projectdir"
	"github.com/cluster/cluster/server/api"
)

// Command returns `cluster compose`.
func Command(app *cli.App) *cli.Command {
	commands := append([]*cli.Command{composeUp(app)}, lifecycleCommands(app)...)
	commands = append(commands, composePS(app), composeLogs(app), composeExec(app), composeRun(app),
		composeCopy(app), composeKill(app), composePause(app), composeUnpause(app),
		composeWait(app), composePort(app), composeTop(app), composeStats(app),
		composeEvents(app), composeImages(app), composeVolumes(app), composePull(app), composeBuild(app), composePush(app),
		composeList(app), composeConfig(app), composeConvert(app), composeVersion(app))
	return cli.ParentCommand(cli.ComposeCommandName, "run Docker Compose projects", commands...)
}

// composeFlags returns the flags that select a project, followed by more.
func composeFlags(more ...cli.Flag) []cli.Flag {
	file := &cli.StringSliceFlag{Name: "file", KeepSpace: true, Usage: "read the Compose file `FILE|-` (repeatable; COMPOSE_FILE)"}
	if cli.FindFlag(more, "f") == nil {
		file.Aliases = []string{"f"}
	}
	return append(append(more, globalFlags()...), file,
		&cli.StringFlag{Name: "project-name", Aliases: []string{"p"}, Usage: "the project's `NAME` (default: its directory's; COMPOSE_PROJECT_NAME)"},
		&cli.StringFlag{Name: "project-directory", Usage: "resolve relative paths in `DIR` (default: that of the first file)"},
		&cli.StringSliceFlag{Name: "env-file", KeepSpace: true, Usage: "read variables from `FILE` instead of .env (repeatable; COMPOSE_ENV_FILES)"},
		&cli.StringSliceFlag{Name: "profile", Usage: "activate profile `NAME` (repeatable; COMPOSE_PROFILES)"})
}

// composeOptions returns the project that the flags select. services are enabled whatever their profiles.
func composeOptions(c *cli.Context, services ...string) composefile.Options {
	return composefile.Options{Files: c.StringSlice("file"), Name: c.String("project-name"), Dir: c.String("project-directory"),
		EnvFiles: c.StringSlice("env-file"), Profiles: c.StringSlice("profile"), Services: services, Environ: os.Environ(), Stdin: c.Stdin()}
}

// ServiceNames returns the services of a project's files for shell completion, or nil if they cannot be
// read. flags has the values on the command line, by the flags' first names.
func ServiceNames(c *cli.Context, flags map[string][]string) []string {
	o := composefile.Options{Files: flags["file"], EnvFiles: flags["env-file"], Environ: os.Environ(), Stdin: strings.NewReader("")}
	if dirs := flags["project-directory"]; len(dirs) > 0 {
		o.Dir = dirs[0]
	}
	model, _, err := composefile.LoadModel(c.Ctx(), o, composefile.SkippedSteps{Consistency: true, EnvFiles: true})
	if err != nil {
		return nil
	}
	return slices.Collect(maps.Keys(model.AllServices()))
}

// composeProject is a project as one command sees it.
type composeProject struct {
	*cli.Context
	*projectcli.Progress
	name      string
	namespace string
	source    *composefile.Project // nil if the project was selected only by its name
	files     *projectdir.Files

	client *api.Client    // nil until connect
	engine *deploy.Engine // likewise
}

// loadProject reads a project's files.
func loadProject(c *cli.Context, o composefile.Options) (*composeProject, error) {
	source, err := composefile.Load(c.Ctx(), o)
	if err != nil {
		return nil, err
	}
	home, _ := os.UserHomeDir()
	p := &composeProject{Context: c, name: source.Name, source: source, files: &projectdir.Files{Dir: source.WorkingDir, Home: home}, Progress: projectcli.NewProgress(c)}
	return p, nil
}

// openProject reads a project's files and its state in the cluster.
func openProject(c *cli.Context, o composefile.Options) (*composeProject, error) {
	p, err := loadProject(c, o)
	if err != nil {
		return nil, err
	}
	for _, text := range p.source.Warnings {
		p.WarnOnce(text)
	}
	return p, p.connect(true)
}

// findProject selects a deployed project. It needs no file if the project's name is given, and with -p
// alone ignores the files of another project.
func findProject(c *cli.Context, withRecord bool) (*composeProject, error) {
	o := composeOptions(c)
	name := cmp.Or(o.Name, c.App.Getenv("COMPOSE_PROJECT_NAME"))
	byName := &composeProject{Context: c, name: name, Progress: projectcli.NewProgress(c)}
	if name != "" && len(o.Files) == 0 && !withRecord {
		return byName, byName.connect(false)
	}
	p, err := loadProject(c, o)
	if errors.Is(err, composefile.ErrNoFile) && name != "" || err != nil && selectsByName(c) {
		p, err = byName, nil
	}
	if errors.Is(err, composefile.ErrNoFile) {
		return nil, fmt.Errorf("%w, or the project with -p", err)
	}
	if err != nil {
		return nil, err
	}
	if err = p.connect(withRecord); err == nil && selectsByName(c) && p.hasFilesOfAnother() {
		p.source, p.files = nil, nil
	}
	return p, err
}

// hasFilesOfAnother reports whether the project was deployed from elsewhere, and the files have another name.
func (p *composeProject) hasFilesOfAnother() bool {
	if p.source == nil || p.origin() == p.engine.Record().Origin() {
		return false
	}
	name, _ := (&projectfiles.Local{Format: api.FormatCompose, Dir: p.source.WorkingDir, ComposeDir: p.source.WorkingDir}).Identify(p.Ctx())
	return name != p.name
}

// selectsByName reports whether the command has -p without -f. Then it needs no files.
func selectsByName(c *cli.Context) bool { return c.IsSet("project-name") && !c.IsSet("file") }

// connect reads the namespace's jobs and, if the command needs it, the project's record.
func (p *composeProject) connect(withRecord bool) (err error) {
	if p.client, err = p.Context.Client(); err != nil {
		return err
	}
	if p.namespace = p.Context.Namespace(cluster.DefaultNamespace); p.namespace == cluster.AllNamespaces {
		return errors.New("select project: a project belongs to one namespace: specify it with -namespace")
	}
	if p.engine = p.newEngine(p.client); withRecord {
		return p.engine.Load(p.Ctx())
	}
	return p.engine.LoadJobs(p.Ctx())
}

func (p *composeProject) query() api.Query { return api.Query{Namespace: p.namespace} }

// deployedServices returns the named services in the cluster, or all of them. Jobs of `compose run`
// are included only with oneOffs.
func (p *composeProject) deployedServices(names []string, oneOffs bool) ([]deploy.Service, error) {
	services, err := p.engine.Services(p.Ctx(), names, oneOffs)
	if missing, ok := errors.AsType[*deploy.NotDeployedError](err); ok {
		if p.isOrphan(missing.Service) {
			return nil, cluster.Errorf(cluster.CodeNotFound, "no such service: %s: the services of project %q are %s",
				cli.TruncateInput(missing.Service), p.name, strings.Join(slices.Sorted(maps.Keys(p.source.AllServices())), ", "))
		}
		missing.Service = cli.TruncateInput(missing.Service)
		return nil, cluster.Errorf(cluster.CodeNotFound, "%w: see `cluster ps`, or start it with `cluster up`", missing)
	}
	return services, err
}

// isEnabled reports whether a flag, or else one of Compose's variables, is true.
func (p *composeProject) isEnabled(flag, variable string) bool {
	value := p.App.Getenv(variable)
	if p.source != nil {
		value = p.source.Environment[variable]
	}
	return p.Bool(flag) || !p.IsSet(flag) && slices.Contains([]string{"1", "true", "y", "yes"}, strings.ToLower(value))
}

// checkDirectory asks before a command changes a project that was deployed from another directory.
func (p *composeProject) checkDirectory(verb string) error {
	return p.AskAll(p.engine.CheckOrigin(p.origin(), verb))
}

func (p *composeProject) origin() project.Origin {
	if p.source == nil {
		return project.Origin{}
	}
	return project.Origin{Kind: project.FromDirectory, Location: p.source.WorkingDir}
}
