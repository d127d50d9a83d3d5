// This file names the unset variables of a project that cannot be loaded.

package composefile

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/template"
	"github.com/compose-spec/compose-go/v2/types"
	"go.yaml.in/yaml/v4"
)

// UnsetError means that a project cannot be loaded, and that it uses variables that are not set. They
// need not be the cause.
type UnsetError struct {
	Cause     error
	Variables string // names them, with their positions and the remedy
}

func (e *UnsetError) Error() string { return e.Cause.Error() + "\n" + e.Variables }

// Unwrap returns the cause.
func (e *UnsetError) Unwrap() error { return e.Cause }

// unsetUse is a value that needs a variable that is not set.
type unsetUse struct {
	name, position string
	result         string // the value after interpolation
}

// unsetNames returns the variables in a value that have neither a value nor a default.
func unsetNames(n *yaml.Node, environment types.Mapping) (names []string) {
	if n.Kind != yaml.ScalarNode || !strings.Contains(n.Value, "$") {
		return nil
	}
	variables := template.ExtractVariables(map[string]any{"": n.Value}, template.DefaultPattern)
	for _, name := range slices.Sorted(maps.Keys(variables)) {
		optional := slices.ContainsFunc([]string{":-", "-", ":+", "+"}, func(operator string) bool { return strings.Contains(n.Value, "${"+name+operator) })
		if value, set := environment[name]; !optional && (!set || value == "" && strings.Contains(n.Value, "${"+name+":?")) {
			names = append(names, name)
		}
	}
	return names
}

// unsetUses returns the uses of such variables in all files.
func (s *sources) unsetUses(environment types.Mapping) (uses []unsetUse) {
	var walk func(file string, n *yaml.Node)
	walk = func(file string, n *yaml.Node) {
		for _, item := range n.Content {
			walk(file, item)
		}
		environment := environment
		if own, included := s.environments[file]; included {
			environment = own
		}
		for _, name := range unsetNames(n, environment) {
			result, _ := template.SubstituteWithOptions(n.Value, environment.Resolve, template.WithoutLogging) // "" if one is required
			uses = append(uses, unsetUse{name, fmt.Sprintf("%s:%d", displayName(file), n.Line), result})
		}
	}
	for _, file := range slices.Sorted(maps.Keys(s.byFile)) {
		for _, d := range s.byFile[file] {
			walk(file, d.root)
		}
	}
	return uses
}

// explainUnset adds the unset variables to an error, because the library stops at the first effect
// of one, and often names neither the variable nor its place.
func (s *sources) explainUnset(err error, environment types.Mapping) error {
	uses := s.unsetUses(environment)
	if len(uses) == 0 {
		return s.explain(err)
	}
	if i := slices.IndexFunc(uses, func(u unsetUse) bool { return u.result != "" && strings.Contains(err.Error(), ": "+u.result+": ") }); i >= 0 {
		err = fmt.Errorf("%s: %w, because the variable %s is not set", uses[i].position, err, uses[i].name)
	} else {
		err = s.explain(err)
	}
	var names, places []string
	for _, u := range uses {
		if !slices.Contains(names, u.name) {
			names, places = append(names, u.name), append(places, u.name+" ("+u.position+")")
		}
	}
	return &UnsetError{err, "unset variables: " + strings.Join(places, ", ") + ": for each, set it in .env or the environment"}
}

// skipUnset removes the values that need an unset variable from the node at a key, and adds their keys
// to Skipped. It reports whether the node itself must go, as a list item does if a part of it must.
// The node must have no aliases.
func (p *Project) skipUnset(n *yaml.Node, key []string, inList bool, environment types.Mapping) (skip bool) {
	if n.Kind == yaml.ScalarNode {
		if skip = len(unsetNames(n, environment)) > 0; skip {
			p.Skipped = append(p.Skipped, strings.Join(key[:min(len(key), 3)], "."))
		}
		return skip
	}
	if n.Kind == yaml.SequenceNode {
		n.Content = slices.DeleteFunc(n.Content, func(item *yaml.Node) bool { return p.skipUnset(item, key, true, environment) })
		return false
	}
	var kept []*yaml.Node
	for pair := range slices.Chunk(n.Content, 2) {
		switch name := pair[0].Value; {
		case !p.skipUnset(pair[1], append(slices.Clone(key), name), inList, environment):
			kept = append(kept, pair...)
		case name == "image": // a service needs one
			kept = append(kept, pair[0], scalar("unset"))
		case name == "file" && len(key) == 2: // and a secret or config needs a source
			kept = append(kept, scalar("environment"), scalar("PWD"))
		default:
			skip = inList
		}
	}
	n.Content = kept
	return skip
}
