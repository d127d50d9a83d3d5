// This file implements `cluster project add` and `update`.

package projectcmd

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/cmd/internal/project/projectcli"
	"github.com/cluster/cluster/server/api"
)

// gitFlags are the settings that need a repository.
func gitFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "ref", Aliases: []string{"branch"}, Usage: "deploy the branch, tag or full commit `REF` (default: the default branch)"},
		&cli.StringFlag{Name: "path", Usage: "find the files in the directory `DIR` of the repository"},
		&cli.StringSliceFlag{Name: "file", Aliases: []string{"f"}, KeepSpace: true, Usage: "read `FILE`, relative to -path, instead of the usual files (repeatable)"},
		&cli.StringFlag{Name: "format", Usage: "read the files as `FORMAT` compose, kubernetes or jobs (default: detected)"},
		&cli.DurationFlag{Name: "interval", Usage: "poll the repository every `DURATION` (default: 1m)"},
		&cli.StringFlag{Name: "username", Usage: "authenticate over HTTPS as `NAME` (default: the user in the URL, or git)"},
		&cli.StringFlag{Name: "password", Usage: "the password or access token for HTTPS: `TEXT|@FILE|-`; '' deletes it"},
		&cli.StringFlag{Name: "ssh-key", Usage: "use the private key in `FILE` instead of a generated deploy key; '' generates a new one"},
		&cli.StringFlag{Name: "host-key", Usage: "pin the SSH server's `KEY` or SHA256 fingerprint (default: that of the first connection)"},
		&cli.StringFlag{Name: "git-ca", Usage: "verify an HTTPS server with the CA certificate `FILE`"},
		&cli.BoolFlag{Name: "webhook", Usage: "create a new secret for webhooks, and print it"},
	}
}

func settingsFlags(more ...cli.Flag) []cli.Flag {
	return slices.Concat(more, gitFlags(), []cli.Flag{
		&cli.StringSliceFlag{Name: "profile", Usage: "activate the Compose profile `NAME` (repeatable)"},
		&cli.BoolFlag{Name: "prune", Usage: "remove the services that the files no longer define; volumes are kept"},
		&cli.BoolFlag{Name: "rollback-stateful", Usage: "after a failure, also roll back services that write to a volume"},
		&cli.DurationFlag{Name: "timeout", Usage: "fail a deployment that is not healthy after `DURATION` (default: 10m)"},
		&cli.StringSliceFlag{Name: "allow", Usage: "as an operator, add the opt-in `NAME` (repeatable; see above)"},
		&cli.StringFlag{Name: "image-updates", Usage: "look for newer images: `MODE` notify, apply or off (default: off)"},
		&cli.DurationFlag{Name: "image-interval", Usage: "look for newer images every `DURATION` (default: 6h)"},
		&cli.StringFlag{Name: "image-window", Usage: "apply new digests only in `WINDOW`, such as 'Sat,Sun 02:00-05:00 Europe/Berlin'"},
		&cli.DurationFlag{Name: "image-min-age", Usage: "apply a digest only when it has been known for `DURATION`"},
		&cli.GenericFlag{Name: "image-versions", Value: new(repeated), Usage: "report only the tags in a range: `'SERVICE=~> 16.0'` (repeatable)"},
		&cli.StringFlag{Name: "owner", Usage: "as an administrator, deploy with the permissions of the token `ACCESSOR_ID`"},
		detachFlag(), projectcli.YesFlag(),
	})
}

// repeated is the value of a repeatable flag whose values can have commas.
type repeated []string

func (r *repeated) Set(text string) error {
	*r = append(*r, text)
	return nil
}

func (r *repeated) String() string { return strings.Join(*r, " ") }

const optInHelp = "The files get the permissions of the project's owner, who is the last user to change its settings.\n" +
	"An operator must allow what reaches the host or another project: raw_exec, exec, privileged,\n" +
	"host_paths, host_namespaces, devices, capabilities, security_opt, driver_opts, macvlan, other_projects."

func addCommand(app *cli.App) *cli.Command {
	return newCommand(app, cli.Spec{
		Name: "add", Short: "deploy a project from a Git repository, and keep it in sync", Args: "NAME URL", MinArgs: 2, MaxArgs: 2,
		Long: "The repository can have a Compose project, Kubernetes manifests or job files. The cluster polls it,\n" +
			"and deploys each new commit. The items of the variable projects/NAME are the values for\n" +
			"interpolation and secrets.\n\n" + optInHelp + "\n\n" +
			"The command follows the first deployment. The project stays if that fails.\n" + exitHelp,
		Example: "cluster project add shop https://git.example.org/acme/shop.git -path deploy\n" +
			"cluster project add -ref main -webhook shop git@github.com:acme/shop.git\n" +
			"cluster project add -username ci -password @token.txt -image-updates notify shop https://gitlab.com/acme/shop.git",
		Flags: settingsFlags(&cli.BoolFlag{Name: "paused", Usage: "deploy nothing before `cluster project resume` or `sync`"}),
	}, func(s *session) error {
		r := api.ProjectWriteRequest{Create: true, Paused: s.Bool("paused")}
		if p, err := s.project(); err == nil && p.Settings != nil {
			r.Settings.Images = p.Settings.Images
		}
		r.Settings.Git = &api.GitSource{URL: s.Args().Get(1)}
		return s.write(r, "Added")
	})
}

func updateCommand(app *cli.App) *cli.Command {
	return newCommand(app, cli.Spec{
		Name: "update", Short: "change a project's settings, and become its owner",
		Long: "Settings without a flag stay as they are. Image updates also work for a project that has no\n" +
			"repository.\n\n" + optInHelp + "\n\nThe command follows the sync that the change starts.\n" + exitHelp,
		Example: "cluster project update shop -ref v2.1.0\ncluster project update shop -allow host_paths,devices\n" +
			"cluster project update shop -image-updates apply -image-window 02:00-05:00 -image-min-age 48h",
		Flags: settingsFlags(&cli.StringFlag{Name: "url", Usage: "deploy from the repository at `URL`"},
			&cli.StringSliceFlag{Name: "disallow", Usage: "remove the opt-in `NAME`, or all (repeatable)"}),
	}, func(s *session) error {
		p, err := s.project()
		if err != nil {
			return err
		}
		r := api.ProjectWriteRequest{Settings: *cmp.Or(p.Settings, new(api.ProjectSettings)), CheckIndex: p.SettingsIndex}
		if s.IsSet("url") {
			git := *cmp.Or(r.Settings.Git, new(api.GitSource))
			git.URL, git.HostKey = s.String("url"), "" // the servers keep the key of the same host
			r.Settings.Git = &git
		}
		for _, name := range s.optInNames("disallow") {
			if name != "all" && !slices.Contains(api.ProjectOptIns(), api.ProjectOptIn(name)) {
				return fmt.Errorf("read flag -disallow: unknown opt-in %q", cli.TruncateInput(name))
			}
			r.Settings.Allow = slices.DeleteFunc(r.Settings.Allow, func(o api.ProjectOptIn) bool { return name == "all" || string(o) == name })
		}
		return s.write(r, "Updated")
	})
}

// optInNames returns the values of a flag that can be repeated, or have a list with commas.
func (s *session) optInNames(flag string) []string {
	return strings.FieldsFunc(strings.Join(s.StringSlice(flag), ","), func(r rune) bool { return r == ',' || r == ' ' })
}

func (s *session) applyFlags(r *api.ProjectWriteRequest) error {
	settings, images := &r.Settings, &r.Settings.Images
	cli.ApplyFlag(s.Context, "format", &settings.Format, api.ProjectFormat(s.String("format")))
	cli.ApplyFlag(s.Context, "file", &settings.Files, nonEmpty(s.StringSlice("file")))
	cli.ApplyFlag(s.Context, "profile", &settings.Profiles, nonEmpty(s.StringSlice("profile")))
	cli.ApplyFlag(s.Context, "prune", &settings.Prune, s.Bool("prune"))
	cli.ApplyFlag(s.Context, "rollback-stateful", &settings.RollBackStateful, s.Bool("rollback-stateful"))
	cli.ApplyFlag(s.Context, "timeout", &settings.Timeout, s.Duration("timeout"))
	for _, name := range s.optInNames("allow") {
		settings.Allow = append(settings.Allow, api.ProjectOptIn(name))
	}
	cli.ApplyFlag(s.Context, "image-updates", &images.Mode, api.ImageUpdateMode(s.String("image-updates")))
	if images.Mode == "off" {
		images.Mode = ""
	}
	cli.ApplyFlag(s.Context, "image-interval", &images.Interval, s.Duration("image-interval"))
	cli.ApplyFlag(s.Context, "image-window", &images.Window, s.String("image-window"))
	cli.ApplyFlag(s.Context, "image-min-age", &images.MinAge, s.Duration("image-min-age"))
	if err := s.applyVersionFlags(images); err != nil {
		return err
	}
	for _, flag := range []string{"image-window", "image-min-age"} {
		if s.IsSet(flag) && images.Mode != api.ImagesApply {
			s.Out.Warn("-%s has no effect without -image-updates apply", flag)
		}
	}
	r.OwnerToken, r.RotateWebhookSecret = s.String("owner"), s.Bool("webhook")
	if settings.Git != nil {
		return s.applyGitFlags(r)
	}
	for _, flag := range gitFlags() {
		if name := flag.Names()[0]; s.IsSet(name) {
			return fmt.Errorf("read flag -%s: project %q has no repository: add -url", name, s.name)
		}
	}
	return nil
}

func nonEmpty(list []string) []string {
	return slices.DeleteFunc(slices.Clone(list), func(text string) bool { return text == "" })
}

func (s *session) applyVersionFlags(images *api.ImageUpdatePolicy) error {
	versions := map[string]string{}
	maps.Copy(versions, images.Versions)
	for _, text := range *s.Generic("image-versions").(*repeated) {
		service, constraint, found := strings.Cut(text, "=")
		if !found || !cluster.IsName(service, "-_.") {
			return fmt.Errorf("read flag -image-versions %q: expected SERVICE=RANGE, such as 'db=~> 16.0'", cli.TruncateInput(text))
		}
		if versions[service] = constraint; constraint == "" {
			delete(versions, service)
		}
	}
	images.Versions = versions
	return nil
}

func (s *session) applyGitFlags(r *api.ProjectWriteRequest) (err error) {
	git := r.Settings.Git
	cli.ApplyFlag(s.Context, "ref", &git.Ref, s.String("ref"))
	cli.ApplyFlag(s.Context, "path", &git.Path, s.String("path"))
	cli.ApplyFlag(s.Context, "interval", &git.Interval, s.Duration("interval"))
	cli.ApplyFlag(s.Context, "host-key", &git.HostKey, s.String("host-key"))
	if s.IsSet("git-ca") {
		if git.CACert, err = s.readOptional("CA certificate", "git-ca", "@"); err != nil {
			return err
		}
	}
	if !s.IsSet("username") && !s.IsSet("password") && !s.IsSet("ssh-key") {
		return nil
	}
	r.Credentials = new(api.GitCredentials)
	if r.Credentials.SSHKey, err = s.readOptional("SSH key", "ssh-key", "@"); err != nil {
		return err
	}
	switch {
	case s.IsSet("password"):
		r.Credentials.Password, err = s.readOptional("password or access token", "password", "")
	case s.IsSet("username") && s.StdinIsTerminal():
		r.Credentials.Password, err = cli.ReadCredential(s.Context, "password or access token", "-")
	case s.IsSet("username"):
		err = errors.New("read flag -username: it needs -password")
	}
	if r.Credentials.Password != "" {
		r.Credentials.Username = s.String("username")
	}
	return err
}

// readOptional reads the credential that a flag names, unless the flag is empty.
func (s *session) readOptional(what, flag, prefix string) (string, error) {
	if s.String(flag) == "" {
		return "", nil
	}
	return cli.ReadCredential(s.Context, what, prefix+s.String(flag))
}

// write stores the settings, and follows what that starts.
func (s *session) write(r api.ProjectWriteRequest, verb string) error {
	if err := s.applyFlags(&r); err != nil {
		return err
	}
	before, _ := s.project() // nil for a new project
	before = cmp.Or(before, new(api.Project))
	response, err := s.client.WriteProject(s.Ctx(), s.name, r, s.query())
	if err != nil {
		return err
	}
	s.Out.Line("%s project %q", verb, s.name)
	s.warnAll(response.Warnings)
	for _, name := range slices.Sorted(maps.Keys(r.Settings.Images.Versions)) {
		if len(before.Services) > 0 && !slices.ContainsFunc(before.Services, func(v api.ProjectService) bool { return v.Name == name }) {
			s.Out.Warn("the project has no service %q, so its version range has no effect: remove it with -image-versions %s=", name, name)
		}
	}
	newKey := response.DeployKey != before.DeployKey && response.DeployKey != "" && s.String("ssh-key") == ""
	if newKey {
		s.Out.Line("\nAdd this deploy key to the repository, with read access:\n\n  %s\n", response.DeployKey)
	}
	if response.WebhookSecret != "" {
		s.Out.Line("\nAdd a webhook for pushes to the repository. The secret is not shown again.\n\n  URL:    https://SERVER:4646%s\n  Secret: %s\n",
			api.ProjectWebhookPath(s.namespace, s.name), response.WebhookSecret)
	}
	if r.Settings.Git == nil || s.Bool("detach") {
		return nil
	}
	return s.followChange(before, newKey)
}

// followChange polls the repository, and follows the sync that new settings have started.
func (s *session) followChange(before *api.Project, newKey bool) error {
	p, err := s.check()
	if err != nil {
		return err
	}
	if key := p.Settings.Git.HostKey; key != "" && !s.IsSet("host-key") && (before.Settings == nil || before.Settings.Git == nil || before.Settings.Git.HostKey != key) {
		s.Out.Line("Pinned the server's host key %s: compare it with the one that the server publishes", api.HostKeyFingerprint(key))
	}
	switch {
	case p.FetchError != "" && newKey && p.Settings.Git.HostKey != "" && p.Paused:
		s.Out.Line("The project is paused: after you have added the key, preview it with `%s`, and deploy it with `%s`", s.command("diff"), s.command("resume"))
		return nil
	case p.FetchError != "" && newKey && p.Settings.Git.HostKey != "":
		s.Out.Line("The project deploys within a minute after you have added the key, or at once with `%s`", s.command("sync"))
		return nil
	case p.FetchError != "":
		return fmt.Errorf("read the repository: %s\nThe cluster keeps trying. Fix the settings with `%s`, or run `%s`",
			termfmt.OneLine(p.FetchError), s.command("update"), s.command("remove"))
	case p.Paused:
		s.Out.Line("The project is paused: preview it with `%s`, and deploy it with `%s`", s.command("diff"), s.command("resume"))
		return nil
	}
	run, err := s.awaitAutomaticRun(before)
	if err != nil || run == nil {
		return err
	}
	return s.deploy(run)
}

// check polls the repository and the registries, and returns the project afterwards.
func (s *session) check() (*api.Project, error) {
	if err := s.client.CheckProject(s.Ctx(), s.name, true, s.query()); err != nil {
		return nil, err
	}
	return s.project()
}
