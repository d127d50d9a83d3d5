// This file implements `cluster up`, which hands a project's files to the command for their format.

package projectcmd

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/project/projectcli"
	"github.com/cluster/cluster/cmd/internal/project/projectfiles"
	"github.com/cluster/cluster/internal/project/giturl"
	"github.com/cluster/cluster/server/api"
)

// commonUpFlags returns the flags that apply to all formats.
func commonUpFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "project", Aliases: []string{"p", "project-name"}, Usage: "name the project `PROJECT`; another name makes a second copy (default: its directory's)"},
		&cli.BoolFlag{Name: "dry-run", Usage: "show the plan, and change nothing"},
		&cli.BoolFlag{Name: "detach", Aliases: []string{"d"}, Usage: "do not wait until the services are healthy"},
		&cli.BoolFlag{Name: "remove-orphans", Aliases: []string{"prune"}, Usage: "remove the services that are no longer in the files, and keep their volumes"},
		&cli.StringSliceFlag{Name: "file", Aliases: []string{"f", "filename"}, KeepSpace: true, Hidden: true, Usage: "the same as a `PATH`"},
		projectcli.YesFlag(),
	}
}

// passedFlags returns hidden flags that take the place of those of the commands, apart from the taken ones.
func passedFlags(taken []cli.Flag, commands ...*cli.Command) (flags []cli.Flag) {
	var takenNames []string // Names is too slow to call for each pair of flags
	for _, f := range slices.Concat(taken, cli.ConnectionFlags(), []cli.Flag{cli.NoColorFlag()}) {
		takenNames = append(takenNames, f.Names()...)
	}
	for _, command := range commands {
		for _, f := range command.Flags {
			names := f.Names()
			if slices.Contains(takenNames, names[0]) {
				continue
			}
			takenNames = append(takenNames, names...)
			if cli.TakesValue(f) {
				flags = append(flags, &cli.StringSliceFlag{Name: names[0], Aliases: names[1:], KeepSpace: true, Hidden: true})
			} else {
				flags = append(flags, &cli.BoolFlag{Name: names[0], Aliases: names[1:], Hidden: true})
			}
		}
	}
	return flags
}

func everydayUp(app *cli.App, others Others) *cli.Command {
	passed := passedFlags(commonUpFlags(), others.ComposeUp, others.KubeApply)
	command := app.NewCommand(cli.Spec{
		Name: "up", Short: "deploy Compose files, manifests or job files", Args: "[GIT-URL|PATH…]", MaxArgs: -1,
		Long: "PATH is a file or a directory, by default this one. A Git URL, optionally with #REF or #REF:DIR, is\n" +
			"deployed now and after each push. The command shows the plan, changes only what differs, waits\n" +
			"until the services are healthy, and prints their URLs.\n\n" +
			"In a Compose file, a service can have a host name for the ingress, or a schedule:\n\n" +
			"  x-cluster: { host: shop.example.org, port: 80 }\n" +
			"  x-cluster: { schedule: \"0 3 * * *\", time_zone: Europe/Berlin }\n\n" +
			"The flags of `cluster compose up` and `cluster kube apply` apply to files of those formats.\n\n" + exitHelp,
		Example: "cluster up\ncluster up --dry-run k8s/\ncluster up -p staging\ncluster up compose.yaml prod.yaml --build\n" +
			"cluster up https://git.example.org/acme/shop.git#main:deploy",
		Flags: append(commonUpFlags(), passed...),
		Run: func(c *cli.Context) error {
			if c.IsSet("project") && c.String("project") == "" {
				return errors.New("read flag -p: the name is empty: check for an unset shell variable")
			}
			return (&up{Context: c, others: others, passed: passed}).run()
		},
	})
	cli.FindFlag(command.Flags, "namespace").(*cli.StringFlag).Aliases = []string{"n"} // the messages about manifests use it
	return command
}

// up is one run of `cluster up`.
type up struct {
	*cli.Context
	others Others
	passed []cli.Flag
}

func (u *up) run() error {
	paths := append(u.StringSlice("file"), u.Args().Slice()...)
	if i := slices.IndexFunc(paths, isRepository); i >= 0 && len(paths) > 1 {
		return errors.New("deploy a repository: its URL cannot be combined with other paths: select a directory with URL#REF:DIR")
	} else if i >= 0 {
		return u.deployRepository(paths[0])
	}
	if len(paths) == 0 && (u.IsSet("chart") || u.IsSet("kustomize")) {
		return u.deployManifests(&projectfiles.Local{})
	}
	if dirs := u.StringSlice("project-directory"); len(paths) == 0 && len(dirs) > 0 {
		return u.deployCompose(&projectfiles.Local{})
	}
	local, err := projectfiles.Find(paths, u.App.Getenv)
	if missing, is := errors.AsType[*fs.PathError](err); is && errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("find files to deploy: %s does not exist: `cluster up` takes files, a directory or a Git URL; "+
			"for single services, use `cluster compose up SERVICE`", cli.TruncateInput(missing.Path))
	}
	if errors.Is(err, projectfiles.ErrNone) {
		return fmt.Errorf("find files to deploy: %w: name a file, a directory or a Git URL", err)
	}
	if err != nil {
		return fmt.Errorf("find files to deploy: %w", err)
	}
	switch local.Format {
	case api.FormatCompose:
		return u.deployCompose(local)
	case api.FormatKubernetes:
		return u.deployManifests(local)
	}
	if _, err := u.flagsFor(new(cli.Command), "job files"); err != nil {
		return err
	}
	return deployJobFiles(u.Context, local)
}

// isRepository reports whether an argument is a Git URL, and not a file with such a name.
func isRepository(text string) bool {
	if _, err := os.Lstat(text); err == nil {
		return false
	}
	address, _, _ := strings.Cut(text, "#")
	_, err := giturl.Parse(address)
	return err == nil && (strings.Contains(address, "://") || strings.Contains(address, "@") || strings.HasSuffix(address, ".git"))
}

// flagsFor returns the hidden flags that were given, all of which the command must have.
func (u *up) flagsFor(command *cli.Command, format string) ([]string, error) {
	for _, f := range u.passed {
		if name := f.Names()[0]; u.IsSet(name) && cli.FindFlag(command.Flags, name) == nil {
			return nil, fmt.Errorf("read flag --%s: it does not apply to %s, so nothing was changed", name, format)
		}
	}
	return u.GivenFlags(u.passed...), nil
}

// withCommonFlags appends the common flags that were given, under the names that a command has for them.
func (u *up) withCommonFlags(args []string, names map[string]string) []string {
	for _, f := range commonUpFlags() {
		if name := f.Names()[0]; name != "file" && u.IsSet(name) && names[name] != "-" {
			args = append(args, fmt.Sprintf("-%s=%v", cmp.Or(names[name], name), u.Value(name)))
		}
	}
	return args
}

func (u *up) deployCompose(local *projectfiles.Local) error {
	args, err := u.flagsFor(u.others.ComposeUp, "Compose files")
	if err != nil {
		return err
	}
	for _, name := range local.Files {
		args = append(args, "-file="+name)
	}
	if local.ComposeDir != "" && !u.IsSet("project-directory") {
		args = append(args, "-project-directory="+local.ComposeDir)
	}
	return u.Invoke(slices.Concat([]string{"compose", "up"}, u.withCommonFlags(args, map[string]string{"project": "project-name"}))...)
}

func (u *up) deployManifests(local *projectfiles.Local) error {
	args, err := u.flagsFor(u.others.KubeApply, "manifests")
	if err != nil {
		return err
	}
	for _, name := range local.Files {
		switch {
		case local.Chart && !u.IsSet("project"):
			args = append(args, "-chart="+name, "-project="+projectfiles.NameOfDirectory(local.Dir))
		case local.Chart:
			args = append(args, "-chart="+name)
		case local.Kustomization:
			args = append(args, "-kustomize="+name)
		default:
			args = append(args, "-filename="+name)
		}
	}
	if u.Bool("detach") {
		args = append(args, "-wait=false")
	}
	args = u.withCommonFlags(args, map[string]string{"remove-orphans": "prune", "detach": "-"})
	if err := u.Invoke(slices.Concat([]string{"kube", "apply"}, args)...); err != nil || u.Bool("dry-run") {
		return err
	}
	return u.printDeployed(local.Dir)
}

// printDeployed prints the containers and URLs of the projects that manifests in dir have become. The
// manifests decide about their namespaces, and a rendered chart about the name.
func (u *up) printDeployed(dir string) error {
	client, err := u.Client()
	if err != nil {
		return err
	}
	name := u.String("project")
	all, _, _ := client.Projects(u.Ctx(), api.Query{Namespace: u.Namespace(cluster.AllNamespaces)}) // the deployment has succeeded either way
	for _, p := range all {
		if p.Format == api.FormatKubernetes && p.Location == dir && (name == "" && dir != "" || p.Name == name) {
			if err := printSummary(u.Context, client, p.Namespace, p.Name); err != nil {
				return err
			}
		}
	}
	return nil
}

// parseRepository reads URL[#REF[:DIR]], which Docker uses for build contexts. name is the repository's.
func parseRepository(text string) (source api.GitSource, name string) {
	address, fragment, _ := strings.Cut(text, "#")
	source.URL = address
	if source.Ref, source.Path, _ = strings.Cut(fragment, ":"); source.Path != "" {
		source.Path = path.Clean(source.Path)
	}
	if parsed, err := giturl.Parse(address); err == nil {
		name = strings.TrimSuffix(path.Base(strings.TrimSuffix(strings.TrimSuffix(parsed.Path, "/"), "/.git")), ".git")
	}
	return source, projectfiles.CleanName(name)
}

// deployRepository adds a project, or updates or syncs the one that has the repository.
func (u *up) deployRepository(text string) error {
	if _, err := u.flagsFor(new(cli.Command), "a repository (see `cluster project add -h`)"); err != nil {
		return err
	}
	client, err := u.Client()
	if err != nil {
		return err
	}
	source, name := parseRepository(text)
	name = cmp.Or(u.String("project"), name)
	var stored *api.ProjectSettings
	if p, _, err := client.Project(u.Ctx(), name, api.Query{}); err == nil && p.Settings != nil && p.Settings.Git != nil {
		stored = p.Settings
	}
	flags := u.withCommonFlags(nil, map[string]string{"project": "-", "dry-run": "-", "remove-orphans": "-"})
	settings := u.withCommonFlags(nil, map[string]string{"project": "-", "dry-run": "-", "remove-orphans": "prune"})
	if strings.Contains(text, "#") {
		settings = append(settings, "-ref="+source.Ref, "-path="+source.Path)
	}
	unchanged := stored != nil && isSameRepository(stored.Git.URL, source.URL) && (!u.IsSet("remove-orphans") || stored.Prune == u.Bool("remove-orphans")) &&
		(!strings.Contains(text, "#") || stored.Git.Ref == source.Ref && stored.Git.Path == source.Path)
	switch {
	case stored != nil && !isSameRepository(stored.Git.URL, source.URL):
		return fmt.Errorf("project %q is deployed from another repository, %s: choose another name with -p, or change its repository with `%s -url URL`",
			name, stored.Git.URL, api.ProjectCommand("update", u.Namespace(cluster.DefaultNamespace), name))
	case unchanged && u.Bool("dry-run"):
		if err := u.Invoke("project", "diff", "--", name); !isChangesStatus(err) {
			return err
		}
		return nil
	case u.Bool("dry-run"):
		return errors.New("--dry-run needs the repository's settings in the cluster: store them with `cluster project add -paused NAME URL`, and preview with `cluster project diff NAME`")
	case unchanged:
		return u.Invoke(slices.Concat([]string{"project", "sync"}, flags, []string{"--", name})...)
	case stored != nil:
		return u.Invoke(slices.Concat([]string{"project", "update"}, settings, []string{"--", name})...)
	}
	return u.Invoke(slices.Concat([]string{"project", "add"}, settings, []string{"--", name, source.URL})...)
}

// isSameRepository ignores the user name, which the servers move from an HTTPS URL to the credentials.
func isSameRepository(a, b string) bool {
	first, errFirst := giturl.Parse(a)
	second, errSecond := giturl.Parse(b)
	return errFirst == nil && errSecond == nil && first.Scheme == second.Scheme && first.Host == second.Host && path.Clean(first.Path) == path.Clean(second.Path)
}

// isChangesStatus reports whether `project diff` has only found changes.
func isChangesStatus(err error) bool {
	exit, ok := errors.AsType[*cli.ExitStatus](err)
	return ok && exit.Cause == nil && exit.Status == diffHasChanges
}
