package composecmd

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/compose-spec/compose-go/v2/schema"
	"go.yaml.in/yaml/v4"

	"github.com/cluster/cluster/cmd/internal/project/imagebuild"
	"github.com/cluster/cluster/internal/project/composefile"
	"github.com/cluster/cluster/internal/project/projectdir"
	"github.com/cluster/cluster/jobspec/compose"
	"github.com/cluster/cluster/server/api"
)

// schemaNode is the part of JSON Schema that the Compose specification uses.
type schemaNode struct {
	Ref                           string                 `json:"$ref"`
	Defs                          map[string]*schemaNode `json:"$defs"`
	Type                          any
	Enum                          []any
	OneOf, AnyOf, AllOf           []*schemaNode
	Properties, PatternProperties map[string]*schemaNode
	Items                         *schemaNode
}

// schemaKey is a key of the specification, and a value for it.
type schemaKey struct {
	path       []string // to the key, with "[]" for a list
	samplePath []string // to sample, which may be an element of the key's value
	sample     any
}

// collect adds the keys at and below path, by their names in testdata/every_key.yaml.
func (n *schemaNode) collect(root *schemaNode, path []string, keys map[string]*schemaKey) {
	own := path
	for len(own) > 0 && (own[len(own)-1] == "[]" || own[len(own)-1] == "*") {
		own = own[:len(own)-1]
	}
	name := strings.NewReplacer("services.*", "s", ".[]", "").Replace(strings.Join(own, "."))
	if keys[name] == nil {
		keys[name] = &schemaKey{path: own}
	}
	if k := keys[name]; k.sample == nil || n.sample() == 7 { // its string form must be a number too
		k.samplePath, k.sample = path, n.sample()
	}
	if n.Ref != "" {
		root.Defs[strings.TrimPrefix(n.Ref, "#/$defs/")].collect(root, path, keys)
	}
	for _, variant := range slices.Concat(n.OneOf, n.AnyOf, n.AllOf) {
		variant.collect(root, path, keys)
	}
	below := map[string]*schemaNode{"[]": n.Items}
	maps.Copy(below, n.Properties)
	for pattern, child := range n.PatternProperties {
		if pattern != "^x-" {
			below["*"] = child
		}
	}
	for step, child := range below {
		if child != nil {
			child.collect(root, append(slices.Clone(path), step), keys)
		}
	}
}

func (n *schemaNode) sample() any {
	switch kinds := fmt.Sprint(n.Type); {
	case len(n.Enum) > 0:
		return n.Enum[len(n.Enum)-1]
	case strings.Contains(kinds, "integer"), strings.Contains(kinds, "number"):
		return 7
	case strings.Contains(kinds, "boolean"):
		return true
	case strings.Contains(kinds, "string"):
		return "sample"
	case kinds == "object" && len(n.Properties)+len(n.PatternProperties) == 0:
		return map[string]any{"x": "sample"}
	}
	return nil
}

// withValue returns a copy of a document in which path has the value.
func withValue(document any, path []string, value any) any {
	if len(path) == 0 {
		return value
	}
	if path[0] == "[]" {
		list, _ := document.([]any)
		return []any{withValue(append(slices.Clone(list), nil)[0], path[1:], value)}
	}
	old, _ := document.(map[string]any)
	object, name := map[string]any{}, strings.Replace(path[0], "*", "x", 1)
	if maps.Copy(object, old); name == "services" {
		path = slices.Concat([]string{name, "s"}, path[2:])
	}
	object[name] = withValue(object[name], path[1:], value)
	return object
}

// translation is what `compose up` makes of a project.
type translation struct {
	effect   string
	problems []compose.Problem
}

func translateDocument(document []byte) (translation, error) {
	p, err := composefile.Load(context.Background(), composefile.Options{Files: []string{"-"}, Stdin: bytes.NewReader(document), Environ: []string{"base=1", "sample=2"}})
	if err != nil {
		return translation{}, err
	}
	result := compose.Translate(compose.Input{Project: p.Project, Literals: p.Literals, Files: &projectdir.Files{Dir: p.WorkingDir}, Record: compose.Record{}.Clone()})
	effect := []any{result.Jobs, result.Volumes}
	if b := p.Services["s"].Build; b != nil {
		spec, err := imagebuild.FromCompose(p.Project, b, "", api.ImageBuildRequest{})
		if err != nil {
			return translation{}, err
		}
		effect = append(effect, spec, imagebuild.Unsupported(b))
	}
	text, err := json.Marshal(effect)
	return translation{string(text), slices.Concat(p.Problems, result.Problems)}, err
}

// keyCase is an entry of testdata/every_key.yaml.
type keyCase struct {
	Value     any
	With, Top map[string]any
	Refused   bool
	AsService bool `yaml:"asService"`
	Holds     string
}

// baseDocument returns the project to which the named key is added.
func baseDocument(name string, cases map[string]keyCase) any {
	type object = map[string]any
	service, files := object{"image": "web"}, object{"x": object{"file": "base"}, "sample": object{"file": "sample"}}
	project := object{"services": object{"s": service, "x": object{"image": "db", "volumes": []any{"sample:/db"}}},
		"secrets": files, "configs": files, "networks": object{"x": nil}, "volumes": object{"x": nil, "sample": nil}}
	steps := strings.Split(name, ".")
	for i := range steps {
		c := cases[strings.Join(steps[:i+1], ".")]
		maps.Copy(service, c.With)
		maps.Copy(project, c.Top)
	}
	return project
}

func TestEveryKeyHasAnEffectOrIsReported(t *testing.T) {
	var root schemaNode
	var cases map[string]keyCase
	text, err := os.ReadFile("testdata/every_key.yaml")
	if err = errors.Join(err, yaml.Unmarshal(text, &cases), json.Unmarshal([]byte(schema.Schema), &root)); err != nil {
		t.Fatal(err)
	}
	keys := map[string]*schemaKey{}
	root.collect(&root, nil, keys)
	delete(keys, "")
	for name := range cases {
		if keys[name] == nil {
			t.Errorf("the specification has no key %s", name)
		}
	}
	mustLoad(t, composefile.Options{}, map[string]string{"compose.yaml": "services: {s: {image: web}}", "base": "A='base'", "sample": "A=sample",
		"Dockerfile": "FROM scratch", "sub/Dockerfile": "FROM other", "sub/included.yaml": "services: {base: {image: a, user: sub}}",
		"included.yaml": "services: {base: {image: 'a${A:-}', volumes: ['./d:/d']}, sample: {image: b}}"})
	cache := map[string]translation{}
	translate := func(document any) (translation, error) {
		text, err := json.Marshal(document)
		if _, known := cache[string(text)]; !known && err == nil {
			cache[string(text)], err = translateDocument(text)
		}
		return cache[string(text)], err
	}
	names := slices.Sorted(maps.Keys(keys))
	reportedBlock := "none"
	for i, name := range names {
		k, c, base := keys[name], cases[name], baseDocument(name, cases)
		isBlock := i+1 < len(names) && strings.HasPrefix(names[i+1], name+".") || name == "services"
		if c.Value != nil {
			k.samplePath, k.sample = k.path, c.Value
		} else if isBlock && k.sample != true || strings.HasPrefix(name, reportedBlock+".") {
			continue
		}
		before, baseErr := translate(base)
		after, err := translate(withValue(base, k.samplePath, k.sample))
		if err = errors.Join(baseErr, err); err != nil {
			t.Errorf("%s needs a valid case: %v", name, err)
			continue
		}
		reported, refused := false, false
		for _, p := range after.problems {
			if !strings.Contains(fmt.Sprint(before.problems), fmt.Sprint(p)) {
				reported, refused = true, refused || p.Fatal
			}
		}
		if reported && c.Value != nil || c.AsService {
			reportedBlock = name
		}
		switch noticed := reported || after.effect != before.effect; {
		case refused != c.Refused:
			t.Errorf("%s: expected a refusal: %v; got %v", name, c.Refused, after.problems)
		case !noticed && c.Holds == "":
			t.Errorf("%s has no effect, no warning and no refusal", name)
		case noticed && c.Holds != "":
			t.Errorf("%s is no longer an exception: remove holds", name)
		}
	}
}
