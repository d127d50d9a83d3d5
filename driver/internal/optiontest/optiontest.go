// Package optiontest checks that a driver loses no task option in silence. It takes the options from
// the driver's schema, so a new one is covered without a change to the test.
package optiontest

import (
	"cmp"
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
)

// Case says how to try an option. All values are JSON.
type Case struct {
	Value   string // "" is a sample of the option's type
	With    string // the members of a config that the option needs
	Refused bool   // any other refusal means that the case is wrong
	// Holds says why the option's meaning holds although nothing changes.
	Holds string
}

// Outcome is what a driver makes of a config.
type Outcome struct {
	Effect   any // what it passes to its runtime; compared as JSON
	Warnings string
	Err      error
}

// Options returns a sample value for each option of a config struct, by its dotted path.
func Options(schema reflect.Type) map[string]string {
	all := map[string]string{}
	for field := range schema.Fields() {
		name, _, _ := strings.Cut(field.Tag.Get("config"), ",")
		kind, inner := field.Type.Kind(), field.Type
		if kind == reflect.Pointer || kind == reflect.Slice {
			inner = inner.Elem()
		}
		switch {
		case name == "":
		case inner.Kind() == reflect.Struct:
			for path, sample := range Options(inner) {
				all[name+"."+path] = sample
			}
		case inner == reflect.TypeFor[time.Duration]():
			all[name] = `"7s"`
		default:
			all[name] = cmp.Or(map[reflect.Kind]string{reflect.Bool: `true`, reflect.String: `"sample"`, reflect.Slice: `["sample"]`, reflect.Map: `{"sample": "7"}`}[kind], `700`)
		}
	}
	return all
}

// Walk fails the test for each option that has no effect, no warning and no expected refusal. base
// has the members of a minimal config. The case of a block supplies With for the options in it.
func Walk(t *testing.T, options map[string]string, base string, cases map[string]Case, try func(config map[string]any) Outcome) {
	t.Helper()
	if len(options) == 0 {
		t.Fatal("the schema has no options")
	}
	for _, option := range slices.Sorted(maps.Keys(options)) {
		c, path := cases[option], strings.Split(option, ".")
		for i := range slices.Backward(path) {
			c.With = cmp.Or(c.With, cases[strings.Join(path[:i], ".")].With)
		}
		config := decode(t, "{"+base+"}").(map[string]any)
		maps.Copy(config, decode(t, "{"+c.With+"}").(map[string]any))
		before := try(config)
		set(config, path, decode(t, cmp.Or(c.Value, options[option])))
		after, name := try(config), path[len(path)-1]
		warned := after.Warnings != before.Warnings && (strings.Contains(after.Warnings, name) || strings.Contains(after.Warnings, `"`+path[0]+`"`))
		switch noticed := warned || encode(t, before.Effect) != encode(t, after.Effect); {
		case before.Err != nil:
			t.Errorf("%s: the config without it is refused: %v", option, before.Err)
		case c.Refused != (after.Err != nil):
			t.Errorf("%s: expected a refusal: %v; got %v", option, c.Refused, after.Err)
		case c.Refused:
		case !noticed && c.Holds == "":
			t.Errorf("%s has no effect, no warning and no refusal", option)
		case noticed && c.Holds != "":
			t.Errorf("%s is no longer an exception: remove Holds", option)
		}
	}
}

func set(block map[string]any, path []string, value any) {
	for _, name := range path[:len(path)-1] {
		if block[name] == nil {
			block[name] = map[string]any{}
		}
		block = block[name].(map[string]any)
	}
	block[path[len(path)-1]] = value
}

func decode(t *testing.T, text string) (value any) {
	if err := json.Unmarshal([]byte(text), &value); err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	return value
}

func encode(t *testing.T, value any) string {
	text, err := json.Marshal(value)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
