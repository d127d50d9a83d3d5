// This file makes edited copies of Compose files for the library, which reads the env files of an
// include from disk while it loads, and stops at the first value that it cannot interpolate.

package composefile

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/cli"
	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/compose-spec/compose-go/v2/template"
	"github.com/compose-spec/compose-go/v2/types"
	"go.yaml.in/yaml/v4"

	"github.com/cluster/cluster/jobspec/compose"
)

// maxIncludes limits the files of a project, counting each as often as it is included.
const maxIncludes = 10_000

// fileCopies are the temporary files of a load. They have no stored value, only references to values.
type fileCopies struct {
	paths     []string          // replace the project's files; nil if none has a copy
	originals map[string]string // by the path of the copy
	values    types.Mapping     // the variables that the copies of env files refer to
	skipUnset bool
	visits    int   // of copyFile
	err       error // the first one
}

// write returns the path of a new copy.
func (c *fileCopies) write(original string, text []byte) string {
	f, err := os.CreateTemp("", "cluster-compose-*.copy")
	if err != nil {
		c.fail(err)
		return original
	}
	c.originals[f.Name()] = original
	_, err = f.Write(text)
	c.fail(errors.Join(err, f.Close()))
	return f.Name()
}

func (c *fileCopies) fail(err error) {
	if c.err == nil {
		c.err = err
	}
}

func (c *fileCopies) remove() {
	for path := range c.originals {
		os.Remove(path)
	}
}

// load loads the copies, if there are any. The result and its error name the original files.
func (c *fileCopies) load(ctx context.Context, options *cli.ProjectOptions) (*types.Project, error) {
	if len(c.originals) == 0 {
		return options.LoadProject(ctx)
	}
	edited := *options
	edited.ConfigPaths, edited.Environment = c.paths, options.Environment.Clone().Merge(c.values)
	loaded, err := edited.LoadProject(ctx)
	if err != nil {
		text := err.Error()
		for path, original := range c.originals {
			text = strings.ReplaceAll(text, path, original)
		}
		if text != err.Error() {
			err = errors.New(text)
		}
		return nil, err
	}
	loaded.ComposeFiles, loaded.Environment = options.ConfigPaths, options.Environment
	return loaded, nil
}

// copyFiles prepares p.copies. It requires the project's sources, and its directory in the options.
func (p *Project) copyFiles(options *cli.ProjectOptions, skipUnset bool) error {
	p.copies = fileCopies{originals: map[string]string{}, values: types.Mapping{}, skipUnset: skipUnset}
	p.sources.environments = map[string]types.Mapping{}
	for _, file := range options.ConfigPaths {
		p.copies.paths = append(p.copies.paths, p.copyFile(p.stored.path(file), options.WorkingDir, options.Environment, nil))
	}
	return p.copies.err
}

// copyFile returns the path of a Compose file's edited copy, or the file if it needs none. Its paths are
// relative to dir. parents are the files that include it.
func (p *Project) copyFile(file, dir string, environment types.Mapping, parents []string) string {
	if slices.Contains(parents, file) { // the library reports the cycle
		return file
	}
	if p.copies.visits++; p.copies.visits > maxIncludes {
		p.copies.fail(fmt.Errorf("the files exceed the limit of %d includes: include each file only once", maxIncludes))
		return file
	}
	p.sources.environments[file] = environment
	var roots []*yaml.Node
	skipped, changed := len(p.Skipped), false
	for _, d := range p.sources.byFile[file] {
		root := expand(d.root)
		if include := lookup(root, "include"); include != nil && include.Kind == yaml.SequenceNode {
			for i, entry := range include.Content {
				if edited := p.editInclude(entry, dir, environment, append(slices.Clone(parents), file)); edited != nil {
					include.Content[i], changed = edited, true
				}
			}
		}
		if p.copies.skipUnset && root.Kind == yaml.MappingNode {
			p.skipUnset(root, nil, false, environment)
		}
		roots = append(roots, root)
	}
	if !changed && len(p.Skipped) == skipped {
		return file
	}
	var text bytes.Buffer
	encoder := yaml.NewEncoder(&text)
	for _, root := range roots {
		p.copies.fail(encoder.Encode(root))
	}
	p.copies.fail(encoder.Close())
	return p.copies.write(file, text.Bytes())
}

// editInclude returns an entry of include that names the copies of its files, or nil if it needs none.
func (p *Project) editInclude(entry *yaml.Node, dir string, environment types.Mapping, parents []string) *yaml.Node {
	if entry.Kind == yaml.ScalarNode {
		entry = &yaml.Node{Kind: yaml.MappingNode, Content: []*yaml.Node{scalar("path"), entry}}
	}
	valid := true
	paths := func(key string) (all []string) {
		n := lookup(entry, key)
		for _, item := range append(items(n), n) {
			if item == nil || item.Kind == yaml.SequenceNode && item == n {
				continue
			}
			path, err := template.SubstituteWithOptions(item.Value, environment.Resolve, template.WithoutLogging)
			if valid = valid && err == nil && path != ""; !filepath.IsAbs(path) {
				path = filepath.Join(dir, path)
			}
			all = append(all, path)
		}
		return all
	}
	files, envFiles, ownDir := paths("path"), paths("env_file"), paths("project_directory")
	if !valid || len(files) == 0 { // the library reports that
		return nil
	}
	ownDir = append(ownDir, filepath.Dir(files[0]))
	if dotEnv := filepath.Join(ownDir[0], dotenv.DotEnv); len(envFiles) == 0 && (p.stored.find(dotEnv) != "" || isRegular(dotEnv)) {
		envFiles = []string{dotEnv}
	}
	before := len(p.copies.originals)
	envFiles, values := p.copyEnvFiles(envFiles, environment)
	for i, file := range files {
		files[i] = p.copyFile(file, ownDir[0], environment.Clone().Merge(values), parents)
	}
	if len(p.copies.originals) == before {
		return nil
	}
	edited := map[string]any{"path": escapePaths(files...), "env_file": escapePaths(append(envFiles, os.DevNull)...)}
	if written := lookup(entry, "project_directory"); written != nil {
		edited["project_directory"] = written.Value
	} else if relative, err := filepath.Rel(dir, ownDir[0]); err == nil && p.copies.originals[files[0]] != "" {
		edited["project_directory"] = escapePaths(relative)[0] // an absolute one would make bind mounts absolute
	}
	entry = new(yaml.Node)
	p.copies.fail(entry.Encode(edited))
	return entry
}

// copyEnvFiles returns the paths that the library can read for the env files of an include, and their
// values. Only the included files see those.
func (p *Project) copyEnvFiles(files []string, environment types.Mapping) (paths []string, values types.Mapping) {
	values = types.Mapping{}
	for _, file := range files {
		own, lookup := map[string]string{}, environment.Clone().Merge(values).Resolve
		switch key := p.stored.find(file); {
		case key != "":
			p.copies.fail(p.parseStored(key, "", own, lookup))
		case p.stored.isMissing(file):
			p.addMissing(file, "include")
			p.Problems = append(p.Problems, compose.Problem{Key: []string{"include"}, Text: "env file " + displayName(file) + " not found", Fatal: true})
		default:
			if isRegular(file) {
				own, _ = dotenv.ReadFile(file, lookup) // the library reports errors
			}
			maps.Copy(values, own)
			paths = append(paths, file)
			continue
		}
		var text []byte
		for _, name := range slices.Sorted(maps.Keys(own)) {
			reference := fmt.Sprint("CLUSTER_STORED_VALUE_", len(p.copies.values))
			values[name], p.copies.values[reference] = own[name], own[name]
			text = fmt.Appendf(text, "%s=${%s}\n", name, reference)
		}
		paths = append(paths, p.copies.write(file, text))
	}
	return paths, values
}

func isRegular(file string) bool {
	info, err := os.Stat(file)
	return err == nil && info.Mode().IsRegular()
}

// escapePaths protects paths from interpolation.
func escapePaths(paths ...string) (escaped []string) {
	for _, path := range paths {
		escaped = append(escaped, strings.ReplaceAll(path, "$", "$$"))
	}
	return escaped
}

func scalar(text string) *yaml.Node { return &yaml.Node{Kind: yaml.ScalarNode, Value: text} }

// expand returns a deep copy without aliases. MaxValues limits its size.
func expand(n *yaml.Node) *yaml.Node {
	expanded := *target(n)
	expanded.Anchor, expanded.Content = "", nil
	expanded.HeadComment, expanded.LineComment, expanded.FootComment = "", "", ""
	for _, item := range target(n).Content {
		expanded.Content = append(expanded.Content, expand(item))
	}
	return &expanded
}
