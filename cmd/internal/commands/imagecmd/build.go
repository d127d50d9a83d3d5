// This file implements `cluster image build`.

package imagecmd

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/cmd/internal/project/buildflags"
	"github.com/cluster/cluster/cmd/internal/project/imagebuild"
	"github.com/cluster/cluster/cmd/internal/transfer"
	"github.com/cluster/cluster/driver/image"
	"github.com/cluster/cluster/server/api"
)

func imageBuild(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "build", Short: "build an image from a Dockerfile on a node", Args: "CONTEXT", MinArgs: 1, MaxArgs: 1,
		Long: "CONTEXT is a directory. The build runs as a batch job, and Docker is not required. Only files that\n" +
			"the node lacks are sent, and unchanged steps are reused. The image is stored like a pushed one, so\n" +
			"jobs in the namespace can use it: image = \"shop:2\". Progress goes to standard error.",
		Example: "cluster image build -t shop:2 .\ncluster image build -t shop:2 -target web -build-arg VERSION=2 -secret id=npm,src=.npmrc .\n" +
			"cluster image build -t registry.example/shop:2 -platform linux/arm64 -push .\ncluster image build -check .",
		Flags: append([]cli.Flag{
			&cli.StringSliceFlag{Name: "tag", Aliases: []string{"t"}, Usage: "store the image as `NAME[:TAG]` (repeatable)"},
			&cli.StringFlag{Name: "file", Aliases: []string{"f"}, Usage: "read the Dockerfile from `FILE`; - is standard input (default: CONTEXT/Dockerfile)"},
			&cli.StringFlag{Name: "target", Usage: "build the stage `NAME` instead of the last one"},
			&cli.StringSliceFlag{Name: "build-arg", KeepSpace: true, Usage: "set the build argument `NAME[=VALUE]` (repeatable)"},
			&cli.StringSliceFlag{Name: "build-context", KeepSpace: true, Usage: "add a context: `NAME=DIR` or NAME=docker-image://IMAGE (repeatable)"},
			&cli.StringSliceFlag{Name: "secret", KeepSpace: true, Usage: "offer a `SECRET` to RUN --mount: id=ID,src=FILE or id=ID,env=VARIABLE (repeatable)"},
			&cli.StringSliceFlag{Name: "label", KeepSpace: true, Usage: "set the image label `NAME=VALUE` (repeatable)"},
			&cli.StringFlag{Name: "platform", Usage: "build on a node of `PLATFORM`, such as linux/arm64"},
			&cli.BoolFlag{Name: "no-cache", Usage: "do not reuse cached steps"},
			&cli.StringSliceFlag{Name: "no-cache-filter", Usage: "do not reuse the cached steps of `STAGE` (repeatable)"},
			&cli.BoolFlag{Name: "pull", Usage: "pull newer versions of the base images"},
			&cli.BoolFlag{Name: "push", Usage: "also push the image to the registry in its name"},
			&cli.BoolFlag{Name: "check", Usage: "check the Dockerfile without building, pulling or contacting an agent"},
			&cli.StringFlag{Name: "network", Usage: "network `MODE` of RUN steps: default, none or host"},
			&cli.StringSliceFlag{Name: "add-host", Usage: "add `HOST:IP` to /etc/hosts in RUN steps (repeatable)"},
			&cli.StringFlag{Name: "shm-size", Usage: "`SIZE` of /dev/shm in RUN steps"},
			&cli.BoolFlag{Name: "quiet", Aliases: []string{"q"}, Usage: "print only the image ID, warnings and errors"},
			// Scripts for `docker build` pass these, and they describe what every build does.
			&cli.BoolFlag{Name: "load", Usage: "no effect", Hidden: true},
			&cli.BoolFlag{Name: "rm", Aliases: []string{"force-rm"}, Usage: "no effect", Hidden: true},
			&cli.StringFlag{Name: "provenance", Usage: "only false is supported", Hidden: true},
			&cli.StringFlag{Name: "sbom", Usage: "only false is supported", Hidden: true},
			// These get a better message than "unknown flag".
			&cli.StringSliceFlag{Name: "cache-from", Usage: "no effect", Hidden: true},
			&cli.StringSliceFlag{Name: "ssh", Usage: "not supported", Hidden: true},
			&cli.StringSliceFlag{Name: "ulimit", Usage: "not supported", Hidden: true},
			buildflags.ProgressFlag(), cli.JSONFlag()}, buildflags.JobFlags()...),
		Run: buildImage,
	})
}

// imageBuildOutput is the output of `image build -json`.
type imageBuildOutput struct {
	cluster.PushedImage
	Names      []string // fully qualified
	NodeName   string
	Size, Sent int64             // bytes of the image, and of the context
	Pushed     map[string]string `json:",omitempty"` // with -push: the manifest's digest, by name
}

func buildImage(c *cli.Context) error {
	spec, err := buildSpec(c)
	if err != nil {
		return err
	}
	if c.Bool("check") {
		return checkDockerfile(c, spec)
	}
	names, err := qualifyTags(c.StringSlice("tag"))
	if err != nil {
		return err
	}
	client, err := c.Client()
	if err != nil {
		return err
	}
	start, runner := c.App.Now(), buildflags.NewRunner(c, client, c.Namespace(cluster.DefaultNamespace))
	result, err := runner.Run(c.Ctx(), spec, names[0], func(*cluster.PushedImage) []string { return names })
	if err != nil {
		return err
	}
	for _, name := range result.RemovedTags {
		warnOfRemovedTag(c, name)
	}
	built, verbose := &result.Image, !c.Bool("json") && !c.Bool("quiet")
	if verbose {
		c.Out.Line("Built %s in %.1fs: %s in %s, ID %.19s", strings.Join(c.StringSlice("tag"), ", "), c.App.Now().Sub(start).Seconds(),
			termfmt.Bytes(built.Size()), termfmt.Plural(len(built.Parts)-1, "layer"), built.ID)
		c.Out.Line("Stored in namespace %q; use it in jobs with image = %q", built.Namespace, c.StringSlice("tag")[0])
		for _, job := range slices.Compact(slices.Sorted(slices.Values(result.OutdatedJobs))) {
			c.Out.Line("Job %s still runs the previous image: run `%s` to update it", job, c.JobCommand("restart", cluster.JobKey{Namespace: built.Namespace, ID: job}))
		}
	}
	out := imageBuildOutput{*built, names, result.NodeName, built.Size(), result.Sent, map[string]string{}}
	for i := 0; i < len(names) && c.Bool("push"); i++ {
		if out.Pushed[names[i]], err = transfer.PushToRegistry(c, client, &api.ImageListStub{PushedImage: *built}, names[i]); err != nil {
			return fmt.Errorf("the image is in the cluster, but not in the registry: %v", err) // not wrapped, or it would be reported as an unreachable agent
		}
		if verbose {
			c.Out.Line("Pushed %s@%s", names[i], out.Pushed[names[i]])
		}
	}
	if c.Bool("json") {
		return c.Out.JSON(out)
	}
	if c.Bool("quiet") {
		c.Out.Line("%s", built.ID)
	}
	return nil
}

// qualifyTags returns the fully qualified names for the values of -t.
func qualifyTags(tags []string) (names []string, err error) {
	if len(tags) == 0 {
		return nil, errors.New("build image: it has no name: specify one with -t, such as -t app:1")
	}
	for _, tag := range tags {
		ref, err := image.Parse(tag)
		if err != nil {
			return nil, fmt.Errorf("read flag -t: %w", err)
		}
		if err := cluster.CheckImageName(ref.String()); err != nil {
			return nil, fmt.Errorf("read flag -t: %w: use a tag instead of a digest", err)
		}
		names = append(names, ref.String())
	}
	return names, nil
}

// buildSpec returns the build that the command line describes.
func buildSpec(c *cli.Context) (*imagebuild.Spec, error) {
	if c.Args().First() == "-" {
		return nil, errors.New("open build context: it cannot be standard input: specify a directory, and use -f - for the Dockerfile")
	}
	job, err := buildflags.JobRequest(c)
	s := &imagebuild.Spec{Job: job}
	s.Target, s.NoCache, s.Pull = c.String("target"), c.Bool("no-cache"), c.Bool("pull")
	if err := cmp.Or(err, s.SetContext(c.Args().First()), buildflags.Parse(c, buildFlagParsers(c, s))); err != nil {
		return nil, err
	}
	if c.String("file") == "-" {
		return s, s.ReadDockerfile("Dockerfile", c.Stdin())
	}
	return s, s.LoadDockerfile(c.String("file"))
}

func buildFlagParsers(c *cli.Context, s *imagebuild.Spec) []buildflags.Parser {
	env := func(name string) (string, bool) {
		real, isSet := os.LookupEnv(name) // getenv cannot tell an empty variable from a missing one
		value := c.App.Getenv(name)
		return value, value != "" || isSet && real == ""
	}
	unsupported := func(remedy string) func(string) error {
		return func(string) error { return errors.New("it is not supported: " + remedy) }
	}
	noAttestation := func(v string) error {
		if enabled, err := strconv.ParseBool(v); err != nil || enabled {
			return errors.New("builds create no attestations: remove the flag, or set it to false")
		}
		return nil
	}
	return []buildflags.Parser{
		{Name: "provenance", Parse: noAttestation}, {Name: "sbom", Parse: noAttestation},
		{Name: "ssh", Parse: unsupported("pass a key or token with -secret")},
		{Name: "ulimit", Parse: unsupported("call ulimit in the RUN step")},
		{Name: "cache-from", Parse: func(string) error {
			c.Out.Warn("-cache-from has no effect: the node uses its own build cache")
			return nil
		}},
		{Name: "platform", Parse: s.SetPlatform}, {Name: "network", Parse: s.SetNetwork}, {Name: "label", Parse: s.AddLabel}, {Name: "add-host", Parse: s.AddHost},
		{Name: "build-arg", Parse: func(v string) error { return s.AddBuildArg(v, env) }},
		{Name: "secret", Parse: func(v string) error { return s.AddSecret(v, env) }},
		{Name: "build-context", Parse: func(v string) error { name, source, _ := strings.Cut(v, "="); return s.AddContext(name, source) }},
		{Name: "no-cache-filter", Parse: s.AddNoCacheStages},
		{Name: "shm-size", Parse: func(v string) error { mb, err := imagebuild.ParseMB(v); s.ShmSize = int64(mb) << 20; return err }},
	}
}

// dockerfileCheckOutput is the output of `image build -check -json`.
type dockerfileCheckOutput struct {
	Stages, Images, Warnings []string
}

func checkDockerfile(c *cli.Context, spec *imagebuild.Spec) error {
	plan, err := spec.Check()
	if err != nil {
		return err
	}
	out := dockerfileCheckOutput{Images: append([]string{}, plan.Images...), Warnings: append([]string{}, plan.Warnings...)}
	for _, stage := range plan.Stages {
		out.Stages = append(out.Stages, stage.Name)
	}
	if c.Bool("json") {
		return c.Out.JSON(out)
	}
	for _, warning := range plan.Warnings {
		c.Out.Warn("%s", warning)
	}
	if !c.Bool("quiet") {
		c.Out.Line("%s is valid: %s, %s", spec.Name, termfmt.Plural(len(plan.Stages), "stage"), termfmt.Plural(len(plan.Images), "base image"))
	}
	return nil
}
