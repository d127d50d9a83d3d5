// This file implements the template functions for YAML and TOML.

package template

import (
	"bytes"
	"strings"

	"github.com/BurntSushi/toml"
	"go.yaml.in/yaml/v2"
)

func parseYAML(text string) (any, error) {
	if text == "" {
		return map[string]any{}, nil
	}
	var v any
	if err := yaml.Unmarshal([]byte(text), &v); err != nil {
		return nil, safeErrorf("parseYAML: invalid YAML")
	}
	return withStringKeys(v, 0), nil
}

// withStringKeys converts maps whose keys are all strings to map[string]any, which JSON and the map
// functions require. The parser has already limited the depth.
func withStringKeys(v any, depth int) any {
	if depth > maxDepth {
		return v // estimateSize rejects it
	}
	switch v := v.(type) {
	case []any:
		for i := range v {
			v[i] = withStringKeys(v[i], depth+1)
		}
	case map[any]any:
		named := make(map[string]any, len(v))
		for key, value := range v {
			value = withStringKeys(value, depth+1)
			v[key] = value
			if text, ok := key.(string); ok {
				named[text] = value
			}
		}
		if len(named) == len(v) {
			return named
		}
	}
	return v
}

func toYAML(v any) (string, error) {
	text, err := yaml.Marshal(v)
	return strings.TrimSpace(string(text)), err
}

func toTOML(v any) (string, error) {
	var b bytes.Buffer
	err := toml.NewEncoder(&b).Encode(v)
	return strings.TrimSpace(b.String()), err
}
