// This file implements `cluster compose config`.

package composecmd

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/project/projectcli"
	"github.com/cluster/cluster/internal/project/composefile"
	"github.com/cluster/cluster/jobspec/compose"
)

// configLists are the flags that print a list instead of the project, in Compose's order of precedence.
var configLists = []struct {
	flag, usage string
	lines       func(*types.Project) []string
}{
	{"services", "the names of the services", (*types.Project).ServiceNames},
	{"volumes", "the names of the volumes", (*types.Project).VolumeNames},
	{"networks", "the names of the networks", (*types.Project).NetworkNames},
	{"models", "the names of the models", modelNames},
	{"profiles", "the names of the profiles", profileNames},
	{"images", "the names of the images", imageNames},
	{"environment", "the environment that is used for interpolation", func(p *types.Project) []string {
		return slices.Sorted(slices.Values(p.Environment.Values()))
	}},
}

func composeConfig(app *cli.App) *cli.Command {
	flags := []cli.Flag{
		&cli.BoolFlag{Name: "quiet", Aliases: []string{"q"}, Usage: "only check the project"},
		&cli.StringFlag{Name: "format", Usage: "print as `FORMAT` yaml or json"},
		&cli.StringFlag{Name: "output", Aliases: []string{"o"}, Usage: "write the project to `FILE`"},
	}
	for _, list := range configLists {
		flags = append(flags, &cli.BoolFlag{Name: list.flag, Usage: "print only " + list.usage})
	}
	return app.NewCommand(cli.Spec{
		Name: "config", Short: "check a project, and print it with its files merged and its variables resolved", Args: "[SERVICE…]", MaxArgs: -1,
		Long: "As with Docker Compose, the output has the values of env_file and of interpolated variables. Only\n" +
			"the flags for image digests need an agent. With a --no-… flag, or a list other than --services,\n" +
			"the command does not check that the cluster supports the project's keys.",
		Example: "cluster compose config\ncluster compose -f compose.yaml -f prod.yaml config -q\ncluster compose config --format json web\ncluster compose config --images",
		Flags: composeFlags(append(flags,
			&cli.BoolFlag{Name: "variables", Usage: "print only the variables that the files use, with their defaults"},
			&cli.StringFlag{Name: "hash", Usage: "print only a hash of the settings of `SERVICES`, separated by commas, or of all for *"},
			&cli.BoolFlag{Name: "resolve-image-digests", Usage: "add the current digest to each image"},
			&cli.BoolFlag{Name: "lock-image-digests", Usage: "print an override file with only those images"},
			&cli.BoolFlag{Name: "no-interpolate", Usage: "do not interpolate variables"},
			&cli.BoolFlag{Name: "no-normalize", Usage: "do not add defaults, such as the network"},
			&cli.BoolFlag{Name: "no-path-resolution", Usage: "do not make paths absolute"},
			&cli.BoolFlag{Name: "no-env-resolution", Usage: "do not read the services' env_file"},
			&cli.BoolFlag{Name: "no-consistency", Usage: "do not check references between the parts of the project"})...),
		Run: printConfig,
	})
}

func skippedSteps(c *cli.Context) composefile.SkippedSteps {
	return composefile.SkippedSteps{Normalization: c.Bool("no-normalize"), PathResolution: c.Bool("no-path-resolution"),
		Consistency: c.Bool("no-consistency"), EnvFiles: c.Bool("no-env-resolution")}
}

func printConfig(c *cli.Context) error {
	if format := c.String("format"); !slices.Contains([]string{"", "yaml", "json"}, format) && !(format == "table" && c.Bool("variables")) {
		return fmt.Errorf("read flag --format %q: expected yaml or json", cli.TruncateInput(format))
	}
	var list func(*types.Project) []string
	for _, l := range slices.Backward(configLists) {
		if c.Bool(l.flag) {
			list = l.lines
		}
	}
	if c.Bool("variables") || c.Bool("no-interpolate") && (list == nil && !c.IsSet("hash") || c.Bool("services")) {
		return printUninterpolated(c)
	}
	model, err := loadConfig(c, list != nil && !c.Bool("services"))
	switch {
	case err != nil:
		return err
	case list != nil:
		if !c.Bool("all-resources") {
			model = model.WithoutUnnecessaryResources()
		}
		printConfigLines(c, list(model))
		return nil
	case c.IsSet("hash"):
		return printServiceHashes(c, model)
	case c.Bool("resolve-image-digests") || c.Bool("lock-image-digests"):
		if model, err = withImageDigests(c, model); err != nil {
			return err
		}
	}
	return writeConfig(c, model)
}

// loadConfig returns the selected services and their dependencies. A list needs no env_file.
func loadConfig(c *cli.Context, forList bool) (model *types.Project, err error) {
	o, skip := composeOptions(c, c.Args().Slice()...), skippedSteps(c)
	if c.NArg() == 0 && !forList {
		o.Services = hashedServices(c)
	}
	if skip.EnvFiles = skip.EnvFiles || forList; skip == (composefile.SkippedSteps{}) {
		p, _, _, err := translateOffline(c, o)
		if err != nil {
			return nil, err
		}
		model = p.source.Model()
	} else {
		var warnings []string
		if model, warnings, err = composefile.LoadModel(c.Ctx(), o, skip); err != nil {
			return nil, err
		}
		for _, text := range warnings {
			c.Out.Warn("%s", text)
		}
	}
	if c.NArg() == 0 {
		return model, nil
	}
	if model, err = model.WithSelectedServices(o.Services); err != nil || c.Bool("all-resources") {
		return model, err
	}
	return model.WithoutUnnecessaryResources(), nil
}

// printUninterpolated handles the flags that need the variables as they are written.
func printUninterpolated(c *cli.Context) error {
	if c.Bool("resolve-image-digests") || c.Bool("lock-image-digests") {
		return errors.New("look up image digests: image names can contain variables: omit --no-interpolate and --variables")
	}
	if c.NArg() > 0 {
		c.Out.Warn("the output covers all services, because they cannot be selected before interpolation")
	}
	tree, err := composefile.LoadTree(c.Ctx(), composeOptions(c), skippedSteps(c))
	if err != nil {
		return err
	}
	switch format := c.String("format"); {
	case c.Bool("services"):
		services, _ := tree["services"].(map[string]any)
		printConfigLines(c, slices.Sorted(maps.Keys(services)))
	case !c.Bool("variables"):
		return writeConfig(c, tree)
	case format == "yaml" || format == "json":
		return writeConfig(c, tree.Variables())
	case !c.Bool("quiet"):
		rows, variables := [][]string{{"Name", "Required", "Default Value", "Alternate Value"}}, tree.Variables()
		for _, name := range slices.Sorted(maps.Keys(variables)) {
			v := variables[name]
			rows = append(rows, []string{name, strconv.FormatBool(v.Required), v.DefaultValue, v.PresenceValue})
		}
		c.Out.Table(rows)
	}
	return nil
}

func printConfigLines(c *cli.Context, lines []string) {
	if !c.Bool("quiet") {
		printLines(c, lines)
	}
}

func writeConfig(c *cli.Context, value any) error {
	text, err := composefile.Marshal(value, c.String("format") == "json")
	switch {
	case err != nil || c.Bool("quiet"):
	case c.String("output") != "":
		err = os.WriteFile(c.String("output"), text, 0o666)
	default:
		_, err = c.App.Stdout.Write(text)
	}
	return err
}

func modelNames(p *types.Project) (names []string) {
	for _, name := range p.ModelNames() {
		names = append(names, p.Models[name].Model)
	}
	return names
}

func profileNames(p *types.Project) []string {
	return slices.Sorted(slices.Values(p.AllServices().GetProfiles()))
}

func imageNames(p *types.Project) (names []string) {
	for _, name := range p.ServiceNames() {
		names = append(names, compose.ImageName(p.Name, p.Services[name]))
	}
	return names
}

// hashedServices returns the services that --hash names, or nil for all.
func hashedServices(c *cli.Context) []string {
	if !c.IsSet("hash") || c.String("hash") == "*" {
		return nil
	}
	return strings.Split(c.String("hash"), ",")
}

// printServiceHashes hashes the settings whose change replaces a container.
func printServiceHashes(c *cli.Context, model *types.Project) error {
	names := hashedServices(c)
	if names == nil {
		names = model.ServiceNames()
	}
	var lines []string
	for _, name := range slices.Sorted(slices.Values(names)) {
		s, err := model.GetService(name)
		if err != nil {
			return fmt.Errorf("read flag --hash: %w: the services are %s", err, strings.Join(model.ServiceNames(), ", "))
		}
		s.Build, s.PullPolicy, s.Scale, s.DependsOn, s.Profiles = nil, "", nil, nil, nil
		if s.Deploy != nil {
			s.Deploy.Replicas = nil
		}
		text, err := json.Marshal(s)
		if err != nil {
			return err
		}
		lines = append(lines, fmt.Sprintf("%s %x", name, sha256.Sum256(text)))
	}
	printConfigLines(c, lines)
	return nil
}

// withImageDigests pins the images to the digests that a node finds for them now.
func withImageDigests(c *cli.Context, model *types.Project) (*types.Project, error) {
	p := &composeProject{Context: c, name: model.Name, Progress: projectcli.NewProgress(c)}
	if err := p.connect(false); err != nil {
		return nil, err
	}
	node, err := p.engine.ImageNode(c.Ctx(), cluster.ID{})
	if err != nil {
		return nil, err
	}
	for _, name := range model.ServiceNames() {
		s := model.Services[name]
		if s.Image != "" && !strings.Contains(s.Image, "@") {
			image, err := p.client.ResolveImage(c.Ctx(), node, p.namespace, s.Image)
			switch {
			case err == nil && !image.Pushed && image.Digest != "":
				s.Image = cluster.QualifyImageName(s.Image) + "@" + image.Digest
			case err == nil, s.Build != nil && cluster.CodeOf(err) == cluster.CodeNotFound:
				p.WarnOnce(fmt.Sprintf("image %s keeps its tag, because it does not come from a registry", s.Image))
			default:
				return nil, fmt.Errorf("look up the digest of service %q: %w", name, err)
			}
		}
		if c.Bool("lock-image-digests") {
			s = types.ServiceConfig{ContainerSpec: types.ContainerSpec{Image: s.Image}}
		}
		model.Services[name] = s
	}
	if c.Bool("lock-image-digests") {
		return &types.Project{Services: model.Services}, nil
	}
	return model, nil
}
