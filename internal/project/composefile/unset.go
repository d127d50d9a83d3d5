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

// unsetUse is a value that needs a variable that is not set.
type unsetUse struct {
	name, position string
	result         string // the value after interpolation
}

// unsetUses returns the uses of variables that have neither a value nor a default.
func (s *sources) unsetUses(environment types.Mapping) (uses []unsetUse) {
	var walk func(file string, n *yaml.Node)
	walk = func(file string, n *yaml.Node) {
		for _, item := range n.Content {
			walk(file, item)
		}
		if n.Kind != yaml.ScalarNode || !strings.Contains(n.Value, "$") {
			return
		}
		result, _ := template.SubstituteWithOptions(n.Value, environment.Resolve, template.WithoutLogging) // "" if one is required
		variables := template.ExtractVariables(map[string]any{"": n.Value}, template.DefaultPattern)
		for _, name := range slices.Sorted(maps.Keys(variables)) {
			optional := slices.ContainsFunc([]string{":-", "-", ":+", "+"}, func(operator string) bool { return strings.Contains(n.Value, "${"+name+operator) })
			if value, set := environment[name]; !optional && (!set || value == "" && strings.Contains(n.Value, "${"+name+":?")) {
				uses = append(uses, unsetUse{name, fmt.Sprintf("%s:%d", displayName(file), n.Line), result})
			}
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
	return fmt.Errorf("%w\nunset variables: %s: for each, set it in .env or the environment", err, strings.Join(places, ", "))
}
