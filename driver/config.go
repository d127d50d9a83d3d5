// This file decodes and validates the config blocks of tasks and driver plugins.

package driver

import (
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
)

// DecodeTask decodes the task's config into the struct that into points to, as [Decode] does. It
// reports all problems in one error, which wraps ErrInvalid. Options listed in unsupportedNames are
// errors too, with their own message.
func DecodeTask(t Task, into any, unsupportedNames ...string) error {
	d := decoder{unsupportedNames: unsupportedNames}
	errs := d.decodeTask(t.Config, into)
	if len(errs) == 0 {
		return nil
	}
	return Invalidf("config of task %q: %s", t.Name, joinErrors(errs))
}

// ConfigError is an error or warning about a config option.
type ConfigError struct {
	Option string // top-level name of the option's path; "" for a missing option
	Text   string
	Weight Severity
}

// Severity is the severity of a [ConfigError].
type Severity int

// Severities, from most to least severe.
const (
	SeverityError       Severity = iota // error: no node can start the task
	SeverityUnsupported                 // error: Nomad's driver has the option, but this one does not yet
	SeverityWarning                     // warning: the task starts, but probably not as intended
)

// CheckConfig returns the problems that DecodeTask would report for a config as written in a job,
// before a node interpolates it. A value with a reference ("${…}") is accepted where a number or
// bool is expected. into is the struct that DecodeTask would decode into; its contents are
// meaningless afterwards.
func CheckConfig(config map[string]any, into any, unsupportedNames ...string) []ConfigError {
	d := decoder{unsupportedNames: unsupportedNames, allowRefs: true}
	return d.decodeTask(config, into)
}

// decodeTask decodes a task's config, in which unsupported options are errors.
func (d *decoder) decodeTask(config map[string]any, into any) []ConfigError {
	d.isTask = true
	d.decodeBlock("", config, reflect.ValueOf(into).Elem())
	for _, name := range d.unsupported {
		d.addError(name, "option %q is not supported yet: remove it%s", name, unsupportedHints[name])
		d.errs[len(d.errs)-1].Weight = SeverityUnsupported
	}
	return d.errs
}

const useServiceHint = "; use a service block to give the allocation a DNS name that works on any node"

// unsupportedHints suggests alternatives to unsupported options, where they are not obvious.
var unsupportedHints = map[string]string{
	"network_aliases":        useServiceHint,
	"ipv4_address":           useServiceHint,
	"ipv6_address":           useServiceHint,
	"static_ips":             useServiceHint,
	"advertise_ipv6_address": useServiceHint,
}

// joinErrors joins the error texts into one line.
func joinErrors(errs []ConfigError) string {
	list := make([]string, len(errs))
	for i, f := range errs {
		list[i] = f.Text
	}
	return strings.Join(list, "; ")
}

// Decode decodes options into the struct that into points to. Field tags declare the options:
// `config:"name"`, `config:"name,required"`, or `config:"name,secret"` for values that must not
// appear in errors. A field can be a string, bool, int, int64, float64, time.Duration ("30s"),
// []string, map[string]string, a struct (a block), a pointer to a struct (an optional block) or a
// slice of structs (a repeatable block). Fields of omitted options keep their values, which act as
// defaults.
//
// Values are converted as in job files: "8" is accepted as a number and 8 as a string, a block or
// map may be given as a list of maps, and null counts as omitted. Decode returns the options in
// unsupportedNames that were set, so that the caller can warn about them. These names may be nested
// ("gc.image"). Unknown options and wrong types are all reported in one error.
func Decode(options map[string]any, into any, unsupportedNames ...string) (unsupported []string, err error) {
	d := decoder{unsupportedNames: unsupportedNames}
	d.decodeBlock("", options, reflect.ValueOf(into).Elem())
	if len(d.errs) > 0 {
		return nil, fmt.Errorf("%s", joinErrors(d.errs))
	}
	return d.unsupported, nil
}

// decoder collects errors and unsupported options while it decodes.
type decoder struct {
	unsupportedNames []string
	unsupported      []string
	errs             []ConfigError
	secret           bool // omit values from errors
	allowRefs        bool // values may contain references that a node interpolates
	isTask           bool // decoding a task's config, not the agent's
}

func (d *decoder) addError(option, format string, args ...any) {
	option, _, _ = strings.Cut(option, ".")
	d.errs = append(d.errs, ConfigError{Option: option, Text: fmt.Sprintf(format, args...)})
}

// decodeBlock decodes options into a struct. path holds the names of the enclosing blocks, each
// followed by a dot.
func (d *decoder) decodeBlock(path string, options map[string]any, into reflect.Value) {
	known := map[string]reflect.Value{}
	secret := map[string]bool{}
	for i := range into.NumField() {
		tag, ok := into.Type().Field(i).Tag.Lookup("config")
		if !ok {
			continue
		}
		name, flags, _ := strings.Cut(tag, ",")
		known[name], secret[name] = into.Field(i), flags == "secret"
		if value, ok := options[name]; flags == "required" && (!ok || value == nil || value == "") {
			d.addError(path, "option %q is required", path+name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(options)) {
		field, ok := known[name]
		switch {
		case options[name] == nil:
		case ok:
			wasSecret := d.secret
			d.secret = wasSecret || secret[name]
			d.decodeValue(path+name, options[name], field)
			d.secret = wasSecret
		case slices.Contains(d.unsupportedNames, path+name):
			d.unsupported = append(d.unsupported, path+name)
		default:
			hint := d.suggest(path, name, known)
			if advice := misplacedOptionHint(name); advice != "" && path == "" && d.isTask {
				hint = ": " + advice
			}
			d.addError(path+name, "unknown option %q%s", path+name, hint)
		}
	}
}

// misplacedOptionHint returns where in the job an option belongs that was written in a task's
// config block, or "" if jobs have no such field.
func misplacedOptionHint(name string) string {
	if advice := cluster.ComposeHint(name); advice != "" {
		return advice
	}
	for _, f := range cluster.Fields(reflect.TypeFor[cluster.Task]()) {
		if f.HCL == name && name != "" {
			return "it belongs in the task block, next to config"
		}
	}
	return ""
}

// suggest returns a hint for an unknown option: the closest name, or the valid options.
func (d *decoder) suggest(path, name string, known map[string]reflect.Value) string {
	names := slices.Sorted(maps.Keys(known))
	best, distance := "", len(name)/3+2
	for _, candidate := range names {
		if n := editDistance(name, candidate); n < distance {
			best, distance = candidate, n
		}
	}
	for _, full := range d.unsupportedNames {
		candidate, ok := strings.CutPrefix(full, path)
		if n := editDistance(name, candidate); ok && n < distance {
			best, distance = candidate, n
		}
	}
	switch {
	case best != "":
		return fmt.Sprintf(" (did you mean %q?)", path+best)
	case len(names) <= 12:
		return fmt.Sprintf(" (valid options: %s)", strings.Join(names, ", "))
	}
	return ""
}

func (d *decoder) decodeValue(path string, from any, into reflect.Value) {
	if into.Type() == reflect.TypeFor[time.Duration]() {
		text, _ := from.(string)
		if length, err := time.ParseDuration(text); err == nil || d.isUnresolved(from) {
			into.SetInt(int64(length))
			return
		}
		d.addError(path, "option %q must be %s, not %s", path, describeType(into.Type()), d.describeValue(from))
		return
	}
	switch into.Kind() {
	case reflect.String:
		if text, ok := asString(from); ok {
			into.SetString(text)
			return
		}
	case reflect.Bool:
		if b, ok := asBool(from); ok || d.isUnresolved(from) {
			into.SetBool(b)
			return
		}
	case reflect.Int, reflect.Int64:
		if n, ok := asInt(from); ok || d.isUnresolved(from) {
			into.SetInt(n)
			return
		}
	case reflect.Float64:
		if n, ok := asFloat(from); ok || d.isUnresolved(from) {
			into.SetFloat(n)
			return
		}
	case reflect.Map:
		if d.decodeStringMap(from, into) {
			return
		}
	case reflect.Slice:
		if into.Type().Elem().Kind() == reflect.Struct {
			d.decodeBlocks(path, from, into)
			return
		}
		if d.decodeStrings(from, into) {
			return
		}
	case reflect.Pointer:
		copied := reflect.New(into.Type().Elem()) // copy, so that the caller's default is not modified
		if !into.IsNil() {
			copied.Elem().Set(into.Elem())
		}
		into.Set(copied)
		d.decodeValue(path, from, into.Elem())
		return
	case reflect.Struct:
		if maps, ok := asMaps(from); ok && len(maps) == 1 {
			d.decodeBlock(path+".", maps[0], into)
			return
		}
	}
	d.addError(path, "option %q must be %s, not %s", path, describeType(into.Type()), d.describeValue(from))
}

// isUnresolved reports whether value contains a reference that only a node can interpolate.
func (d *decoder) isUnresolved(value any) bool {
	text, ok := value.(string)
	return ok && d.allowRefs && strings.Contains(text, "${")
}

func (d *decoder) decodeStrings(from any, into reflect.Value) bool {
	if list, ok := from.([]string); ok {
		into.Set(reflect.ValueOf(slices.Clone(list)))
		return true
	}
	list, ok := from.([]any)
	if !ok {
		return false
	}
	out := make([]string, len(list))
	for i, element := range list {
		if out[i], ok = asString(element); !ok {
			return false
		}
	}
	into.Set(reflect.ValueOf(out))
	return true
}

func (d *decoder) decodeStringMap(from any, into reflect.Value) bool {
	if given, ok := from.(map[string]string); ok {
		into.Set(reflect.ValueOf(maps.Clone(given)))
		return true
	}
	all, ok := asMaps(from)
	if !ok {
		return false
	}
	out := map[string]string{}
	for _, m := range all {
		for key, element := range m {
			if element == nil {
				continue
			}
			if out[key], ok = asString(element); !ok {
				return false
			}
		}
	}
	into.Set(reflect.ValueOf(out))
	return true
}

func (d *decoder) decodeBlocks(path string, from any, into reflect.Value) {
	all, ok := asMaps(from)
	if !ok {
		d.addError(path, "option %q must be %s, not %s", path, describeType(into.Type()), d.describeValue(from))
		return
	}
	out := reflect.MakeSlice(into.Type(), len(all), len(all))
	for i, m := range all {
		d.decodeBlock(path+".", m, out.Index(i))
	}
	into.Set(out)
}

func asString(v any) (string, bool) {
	switch v := v.(type) {
	case string:
		return v, true
	case bool:
		return strconv.FormatBool(v), true
	case json.Number:
		return v.String(), true
	case float64:
		return strconv.FormatFloat(v, 'f', -1, 64), true
	case int, int64, uint64:
		return fmt.Sprint(v), true
	}
	return "", false
}

func asBool(v any) (b, ok bool) {
	switch v := v.(type) {
	case bool:
		return v, true
	case string:
		return v == "true", v == "true" || v == "false"
	}
	return false, false
}

func asInt(v any) (int64, bool) {
	switch v := v.(type) {
	case int:
		return int64(v), true
	case int64:
		return v, true
	case float64:
		return int64(v), v == math.Trunc(v) && math.Abs(v) <= 1<<53
	case string:
		n, err := strconv.ParseInt(v, 10, 64)
		return n, err == nil
	case json.Number:
		n, err := v.Int64()
		return n, err == nil
	}
	return 0, false
}

// asFloat accepts finite numbers only.
func asFloat(v any) (float64, bool) {
	text, _ := asString(v)
	n, err := strconv.ParseFloat(text, 64)
	if err != nil || math.IsNaN(n) || math.IsInf(n, 0) {
		return 0, false
	}
	return n, true
}

// asMaps accepts a map or a list of maps, because a block can be written either way.
func asMaps(v any) ([]map[string]any, bool) {
	switch v := v.(type) {
	case map[string]any:
		return []map[string]any{v}, true
	case []map[string]any:
		return v, true
	case []any:
		out := make([]map[string]any, len(v))
		for i, element := range v {
			m, ok := element.(map[string]any)
			if !ok {
				return nil, false
			}
			out[i] = m
		}
		return out, true
	}
	return nil, false
}

func describeType(t reflect.Type) string {
	if t == reflect.TypeFor[time.Duration]() {
		return `a duration such as "30s"`
	}
	switch t.Kind() {
	case reflect.String:
		return "a string"
	case reflect.Bool:
		return "true or false"
	case reflect.Int, reflect.Int64:
		return "an integer"
	case reflect.Float64:
		return "a number"
	case reflect.Map:
		return "a map of strings"
	case reflect.Slice:
		if t.Elem().Kind() == reflect.Struct {
			return "a block"
		}
		return "a list of strings"
	}
	return "one block"
}

func (d *decoder) describeValue(v any) string {
	if d.secret {
		return fmt.Sprintf("a value of type %T", v)
	}
	switch v := v.(type) {
	case string:
		return "the string " + strconv.Quote(truncate(v))
	case bool:
		return strconv.FormatBool(v)
	case float64, int, int64, uint64, json.Number:
		return "the number " + fmt.Sprint(v)
	case []any, []string, []map[string]any:
		return "a list"
	case map[string]any, map[string]string:
		return "a map"
	}
	return fmt.Sprintf("a %T", v)
}

func truncate(text string) string {
	if len(text) > 40 {
		return text[:40] + "…"
	}
	return text
}

// editDistance returns the Levenshtein distance between a and b.
func editDistance(a, b string) int {
	if len(a) > 64 || len(b) > 64 {
		return len(a) + len(b)
	}
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		diagonal := row[0]
		row[0] = i + 1
		for j := range len(b) {
			cost := diagonal
			if a[i] != b[j] {
				cost++
			}
			diagonal = row[j+1]
			row[j+1] = min(cost, row[j]+1, row[j+1]+1)
		}
	}
	return row[len(b)]
}
