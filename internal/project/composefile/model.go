// This file reads a project for display, with some steps of loading left out.

package composefile

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"

	"github.com/compose-spec/compose-go/v2/cli"
	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/template"
	"github.com/compose-spec/compose-go/v2/types"
	"go.yaml.in/yaml/v4"
)

// SkippedSteps are the steps of loading that `compose config` can leave out.
type SkippedSteps struct{ Normalization, PathResolution, Consistency, EnvFiles bool }

func (s SkippedSteps) options() []cli.ProjectOptionsFn {
	return []cli.ProjectOptionsFn{cli.WithNormalization(!s.Normalization), cli.WithResolvedPaths(!s.PathResolution),
		cli.WithConsistency(!s.Consistency), cli.WithoutEnvironmentResolution, cli.WithoutLabelsResolution}
}

// Model returns the project as Docker Compose sees it, with absolute paths.
func (p *Project) Model() *types.Project { return p.resolved }

// LoadModel is Load and Model for a project that need not be fit to deploy.
func LoadModel(ctx context.Context, o Options, skip SkippedSteps) (model *types.Project, warnings []string, err error) {
	p := new(Project)
	err = p.read(o, func(o Options) error {
		if err := p.loadServices(ctx, o, skip.options()...); err != nil || skip.EnvFiles {
			return err
		}
		if p.readServiceFiles(p.ServiceNames()); len(p.Problems) > 0 {
			return fmt.Errorf("service %q: %s", p.Problems[0].Service(), p.Problems[0].Text)
		}
		return nil
	})
	return p.Project, p.Warnings, err
}

// Tree is the merged files of a project, whose variables have not been interpolated.
type Tree map[string]any

// LoadTree reads all services of a project, whatever their profiles.
func LoadTree(ctx context.Context, o Options, skip SkippedSteps) (tree Tree, err error) {
	p := new(Project)
	err = p.read(o, func(o Options) error {
		options, err := p.findFiles(o, append(skip.options(), cli.WithInterpolation(false), cli.WithLoadOptions(loader.WithSkipValidation))...)
		if err != nil {
			return err
		}
		if tree, err = options.LoadModel(ctx); err != nil {
			return p.sources.explain(err)
		}
		return nil
	})
	return tree, err
}

// Variables returns the variables that the files use, by name.
func (t Tree) Variables() map[string]template.Variable {
	return template.ExtractVariables(t, template.DefaultPattern)
}

// Marshal returns a value as indented JSON, or else as YAML. The dollar signs of a project are escaped,
// so that the result can be loaded again.
func Marshal(value any, asJSON bool) (text []byte, err error) {
	project, isProject := value.(*types.Project)
	switch {
	case isProject && asJSON:
		text, err = project.MarshalJSON()
	case isProject:
		text, err = project.MarshalYAML()
	case asJSON:
		text, err = json.MarshalIndent(value, "", "  ")
	default:
		var b bytes.Buffer
		encoder := yaml.NewEncoder(&b)
		encoder.SetIndent(2)
		err = encoder.Encode(value)
		text = b.Bytes()
	}
	if isProject {
		text = bytes.ReplaceAll(text, []byte("$"), []byte("$$"))
	}
	if asJSON {
		text = append(text, '\n')
	}
	return text, err
}
