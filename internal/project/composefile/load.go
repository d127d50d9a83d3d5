// Package composefile reads a Docker Compose project from local files, with the reference
// implementation compose-go. It adds what that library does not keep: where each key is written,
// which values are written literally, and whether a bind mount's path is relative.
package composefile

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/compose-spec/compose-go/v2/cli"
	"github.com/compose-spec/compose-go/v2/types"
	"github.com/sirupsen/logrus"

	"github.com/cluster/cluster/internal/project/projectdir"
	"github.com/cluster/cluster/jobspec/compose"
)

// ErrNoFile means that no Compose file was named, and none was found.
var ErrNoFile = errors.New("found no compose.yaml or docker-compose.yml in this directory or its parents: name the file with -f")

// Options are the flags that select a project. Compose's COMPOSE_* variables apply to unset ones.
type Options struct {
	Files    []string // "-" is Stdin
	Name     string
	Dir      string
	EnvFiles []string
	Profiles []string
	// Services are enabled even if their profiles are not active.
	Services []string
	Environ  []string
	Stdin    io.Reader
	// Stored has the items of a project's variable, and requires Dir. Its values override Environ and
	// .env, and its files replace the local ones; see IsFileItem. Only Load reads it.
	Stored map[string]string
	// SkipUnset leaves out the values that need an unset variable, and requires Stored. The result only
	// serves to find the other problems of a project that fails with an *UnsetError.
	SkipUnset bool
}

// Project is a loaded project, with its paths in the form that package compose requires.
type Project struct {
	*types.Project
	Literals map[string]bool // see compose.Input
	Warnings []string
	Problems []compose.Problem // of single services, which must not be deployed
	Missing  []MissingFile     // each is also a problem of the services that use it
	Skipped  []string          // the keys with such values, such as services.web.ports; see Options.SkipUnset
	// MissingMounts are the writable bind mounts that look like files, and neither exist nor are stored.
	MissingMounts []MissingFile

	sources  *sources
	resolved *types.Project    // with absolute paths, and without the services of hooks
	hooks    map[string]string // the service that has the pre_start hook, by the hook's own service

	envFiles     map[string][]types.EnvFile // by service
	encryptedEnv string                     // see encryptedEnvFile
	stored       *storedItems
	copies       fileCopies
	storedMounts map[string]string // see compose.Input
}

// Load reads a project.
func Load(ctx context.Context, o Options) (*Project, error) {
	p := new(Project)
	if err := p.read(o, func(o Options) error { return p.load(ctx, o) }); err != nil {
		return nil, err
	}
	return p, nil
}

// read calls load with a file in place of standard input, and collects the library's warnings.
func (p *Project) read(o Options, load func(Options) error) error {
	if i := slices.Index(o.Files, "-"); i >= 0 {
		spool, err := spoolInput(o.Stdin)
		if err != nil {
			return fmt.Errorf("read Compose file from standard input: %w", err)
		}
		defer os.RemoveAll(filepath.Dir(spool))
		if i == 0 && o.Dir == "" {
			o.Dir = "."
		}
		o.Files = slices.Clone(o.Files)
		o.Files[i] = spool
	}
	err := collectWarnings(&p.Warnings, func() (err error) {
		defer func() { // the library asserts the types of some values that its schema does not check
			if cause := recover(); cause != nil {
				err = fmt.Errorf("a value has an unexpected type (%v): check the file with `docker compose config`", cause)
			}
		}()
		return load(o)
	})
	if err != nil {
		return fmt.Errorf("read Compose project: %w", err)
	}
	for i, text := range p.Warnings {
		p.Warnings[i] = p.sources.explainWarning(text)
	}
	return nil
}

const stdinName = "stdin"

func spoolInput(r io.Reader) (string, error) {
	text, err := io.ReadAll(io.LimitReader(r, projectdir.MaxFileSize+1))
	if err != nil {
		return "", err
	}
	dir, err := os.MkdirTemp("", "cluster-compose-")
	if err != nil {
		return "", err
	}
	file := filepath.Join(dir, stdinName)
	return file, os.WriteFile(file, text, 0o600)
}

// findFiles reads the text of the project's files, and returns the options that load them.
func (p *Project) findFiles(o Options, more ...cli.ProjectOptionsFn) (*cli.ProjectOptions, error) {
	options, err := o.projectOptions(more...)
	if err != nil {
		return nil, err
	}
	if len(options.ConfigPaths) == 0 {
		return nil, ErrNoFile
	}
	p.sources, err = readSources(options.ConfigPaths)
	return options, err
}

// loadServices loads the files, and enables the services that o names.
func (p *Project) loadServices(ctx context.Context, o Options, more ...cli.ProjectOptionsFn) error {
	options, err := p.findFiles(o, more...)
	if err != nil {
		return err
	}
	p.encryptedEnv = encryptedEnvFile(options)
	if p.stored != nil && o.Stored != nil {
		if err := p.copyFiles(options, o.SkipUnset); err != nil {
			return err
		}
	}
	if p.Project, err = p.copies.load(ctx, options); err != nil && p.encryptedEnv != "" {
		return errors.New(encryptedText(p.encryptedEnv))
	} else if err != nil {
		return p.sources.explainUnset(err, options.Environment)
	}
	for _, name := range o.Services {
		if _, exists := p.AllServices()[name]; !exists {
			return fmt.Errorf("no service %q: the services are %s", name, strings.Join(slices.Concat(p.ServiceNames(), p.DisabledServiceNames()), ", "))
		}
	}
	p.Project, err = p.WithServicesEnabled(o.Services...)
	return err
}

func (p *Project) load(ctx context.Context, o Options) error {
	p.stored = newStoredItems(o)
	defer p.copies.remove()
	o, err := p.withStoredEnvironment(o)
	if err != nil {
		return err
	}
	if err := p.loadServices(ctx, o, cli.WithoutEnvironmentResolution, cli.WithoutLabelsResolution); err != nil {
		return err
	}
	p.Literals = p.sources.literals()
	p.stored.dir = p.WorkingDir
	p.useStoredEnvFiles()
	p.useStoredLabelFiles()
	p.readServiceFiles(p.ServiceNames())

	// The paths as they are written. $PWD is the customary way to write a relative one.
	options, err := o.projectOptions(cli.WithResolvedPaths(false), cli.WithConsistency(false), cli.WithoutEnvironmentResolution, cli.WithoutLabelsResolution)
	if err != nil {
		return err
	}
	if workdir, _ := os.Getwd(); options.Environment["PWD"] == workdir || o.Dir != "" && options.Environment["PWD"] == o.Dir {
		options.Environment["PWD"] = "."
	}
	written, err := p.copies.load(ctx, options)
	if err != nil {
		return err
	}
	if p.resolved, err = p.WithServicesEnabled(); err != nil { // a deep copy
		return err
	}
	p.addHookServices(written)
	p.restorePaths(written)
	p.resolveContainerNames()
	p.useStoredFiles()
	p.findEncrypted()
	return nil
}

// projectOptions applies the flags and the environment in the order that Docker Compose does.
func (o Options) projectOptions(more ...cli.ProjectOptionsFn) (*cli.ProjectOptions, error) {
	envFiles := o.EnvFiles
	for _, entry := range o.Environ {
		if list, found := strings.CutPrefix(entry, "COMPOSE_ENV_FILES="); found && list != "" && len(o.EnvFiles) == 0 {
			envFiles = strings.Split(list, ",")
		}
	}
	return cli.NewProjectOptions(o.Files, append([]cli.ProjectOptionsFn{
		cli.WithWorkingDirectory(o.Dir), cli.WithEnv(o.Environ),
		cli.WithEnvFiles(envFiles...), readEnvFiles, // it can set COMPOSE_FILE
		cli.WithConfigFileEnv, cli.WithDefaultConfigPath,
		cli.WithEnvFiles(envFiles...), readEnvFiles, // the one beside the file that was found
		cli.WithDefaultProfiles(o.Profiles...), cli.WithName(o.Name),
	}, more...)...)
}

func readEnvFiles(o *cli.ProjectOptions) error {
	for _, file := range o.EnvFiles {
		if info, err := os.Stat(file); err != nil || !info.Mode().IsRegular() {
			continue // the library reports a missing file, and a pipe can be read only once
		}
		text, err := projectdir.ReadFile(file)
		if err != nil {
			return err
		}
		if slices.Contains(text, 0) {
			return fmt.Errorf("%s is not UTF-8 text, but probably UTF-16: save it as UTF-8", file)
		}
	}
	return cli.WithDotEnv(o)
}

// restorePaths makes the sources of bind mounts relative again, or relative to ~, if they were
// written so. The files of secrets and configs are always local, and become relative.
func (p *Project) restorePaths(written *types.Project) {
	relative := func(file string) string {
		if short, err := filepath.Rel(p.WorkingDir, file); err == nil {
			file = short
		}
		return filepath.ToSlash(file)
	}
	restore := func(resolved, text string) string {
		switch {
		case strings.HasPrefix(text, "/"), text == "~", strings.HasPrefix(text, "~/"):
			return text
		case text == "" || filepath.IsAbs(text):
			return resolved
		}
		return relative(resolved)
	}
	writtenServices := written.AllServices()
	for name, s := range p.AllServices() {
		for i, v := range s.Volumes {
			k := slices.IndexFunc(writtenServices[name].Volumes, func(w types.ServiceVolumeConfig) bool { return w.Target == v.Target })
			if v.Type == types.VolumeTypeBind && k >= 0 {
				s.Volumes[i].Source = restore(v.Source, writtenServices[name].Volumes[k].Source)
			}
		}
	}
	for name, v := range p.Volumes {
		if device := v.DriverOpts["device"]; strings.Contains(v.DriverOpts["o"], "bind") && filepath.IsAbs(device) {
			v.DriverOpts["device"] = restore(device, written.Volumes[name].DriverOpts["device"])
		}
	}
	for name, secret := range p.Secrets {
		if secret.File != "" {
			secret.File = relative(secret.File)
			p.Secrets[name] = secret
		}
	}
	for name, config := range p.Configs {
		if config.File != "" {
			config.File = relative(config.File)
			p.Configs[name] = config
		}
	}
}

// resolveContainerNames replaces references to the project's own containers with their services.
func (p *Project) resolveContainerNames() {
	byContainer := map[string]string{}
	for name, s := range p.AllServices() {
		byContainer[types.ContainerPrefix+cmp.Or(s.ContainerName, p.Name+"-"+name+"-1")] = name
	}
	for _, services := range []types.Services{p.Services, p.DisabledServices} {
		for name, s := range services {
			if owner, found := byContainer[s.NetworkMode]; found {
				s.NetworkMode = types.ServicePrefix + owner
			}
			for i, from := range s.VolumesFrom {
				container := strings.TrimSuffix(strings.TrimSuffix(from, ":ro"), ":rw")
				if owner, found := byContainer[container]; found {
					s.VolumesFrom[i] = owner + from[len(container):]
				}
			}
			services[name] = s
		}
	}
}

// logMu serializes loads, because compose-go warns through a global logger.
var logMu sync.Mutex

// collectWarnings runs f, and appends what the library logs meanwhile to warnings.
func collectWarnings(warnings *[]string, f func() error) error {
	logMu.Lock()
	defer logMu.Unlock()
	logrus.SetOutput(io.Discard)
	before := logrus.StandardLogger().ReplaceHooks(logrus.LevelHooks{logrus.WarnLevel: {warningHook{warnings}}})
	defer logrus.StandardLogger().ReplaceHooks(before)
	return f()
}

type warningHook struct{ warnings *[]string }

func (warningHook) Levels() []logrus.Level { return []logrus.Level{logrus.WarnLevel} }

// Fire keeps each message once. The version key means nothing to any implementation.
func (h warningHook) Fire(e *logrus.Entry) error {
	if !strings.Contains(e.Message, "`version` is obsolete") && !slices.Contains(*h.warnings, e.Message) {
		*h.warnings = append(*h.warnings, e.Message)
	}
	return nil
}
