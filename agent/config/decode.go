// This file decodes a parsed configuration file into the Agent struct.

package config

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// Warning describes a setting that has no effect.
type Warning struct {
	File string
	Line int
	Text string
}

func (w Warning) String() string { return position{w.File, w.Line}.String() + ": " + w.Text }

// configDecoder decodes values into Agent according to its struct tags:
//
//	hcl:"name"     the key of a scalar, list, map or struct field
//	later:"a b c"  on a blank field: unsupported keys, which cause a warning
//	later:"*"      likewise for every other key
//	moot:"a b c"   on a blank field: keys that request what is always so; silently ignored
//	mild:"yes"     a lenient field: invalid values are ignored with a warning
//
// Lenient fields are those that the first release ignored. Old files can have any value there, and
// a new version must still start with them.
type configDecoder struct {
	drivers  []driver.Plugin
	warnings []Warning
}

// decode stores v in target. path is the dotted key, for messages. The previous value of target is
// the default: structs are updated field by field, maps are merged, lists are appended to, and
// other values are replaced. Null changes nothing.
func (d *configDecoder) decode(v value, path string, target reflect.Value) error {
	if v.kind == nullValue {
		return nil
	}
	if v.kind == listValue && len(v.list) > 0 && v.list[0].kind == bodyValue && target.Kind() != reflect.Slice && target.Kind() != reflect.Interface {
		for _, element := range v.list { // JSON writes repeated blocks as a list
			if err := d.decode(element, path, target); err != nil {
				return err
			}
		}
		return nil
	}
	if target.Type() == reflect.TypeFor[time.Duration]() {
		return d.decodeDuration(v, path, target)
	}
	if r, ok := target.Addr().Interface().(*Role); ok {
		var on bool
		err := d.decode(v, path, reflect.ValueOf(&on).Elem())
		*r = RoleOff
		if on {
			*r = RoleOn
		}
		return err
	}
	if list, ok := target.Addr().Interface().(*Cores); ok {
		d.decodeCores(v, path, list)
		return nil
	}
	if plugin, ok := target.Addr().Interface().(*Plugin); ok {
		plugin.pos = v.pos
	}
	if block, ok := target.Addr().Interface().(interface{ present() }); ok && v.kind == bodyValue {
		block.present()
	}
	switch target.Kind() {
	case reflect.Struct:
		return d.decodeStruct(v, path, target)
	case reflect.Map:
		return d.decodeMap(v, path, target)
	case reflect.Slice:
		return d.decodeSlice(v, path, target)
	case reflect.Interface:
		target.Set(reflect.ValueOf(toAny(v)))
		return nil
	}
	return decodeScalar(v, path, target)
}

// decodeStruct decodes the settings of a block into a struct.
func (d *configDecoder) decodeStruct(v value, path string, target reflect.Value) error {
	if v.kind != bodyValue {
		return kindError(v, path, "a block")
	}
	for _, i := range v.items {
		name := joinPath(path, i.key)
		field, tag := configField(target.Type(), i.key)
		plugins, _ := target.Addr().Interface().(*Plugins)
		switch {
		case plugins != nil && slices.ContainsFunc(d.drivers, func(p driver.Plugin) bool { return p.Name == i.key }):
			if err := d.decodeCustomPlugin(i, name, plugins); err != nil {
				return err
			}
		case field >= 0 && target.Type().Field(field).Tag.Get("mild") != "":
			d.decodeLenient(i, name, target.Field(field))
		case field >= 0:
			if err := d.decode(i.value, name, target.Field(field)); err != nil {
				return err
			}
			if c, ok := target.Addr().Interface().(*Client); ok && i.key == "max_kill_timeout" && i.value.kind != nullValue {
				c.MaxGracePeriod = c.MaxKillTimeout
			}
		case tag == "later":
			d.warnings = append(d.warnings, Warning{i.pos.File, i.pos.Line, name + " is not supported yet and has no effect"})
		case tag == "moot":
		default:
			return unknownKeyError(i, path, target.Type())
		}
	}
	return nil
}

// decodeLenient decodes a lenient setting. An invalid value changes nothing and causes a warning.
// Each entry of a map or list is handled separately.
func (d *configDecoder) decodeLenient(i item, path string, target reflect.Value) {
	if v := i.value; v.kind == listValue && len(v.list) > 0 {
		for _, element := range v.list {
			d.decodeLenient(item{i.key, element.pos, element}, path, target)
		}
		return
	} else if target.Kind() == reflect.Map && v.kind == bodyValue && len(v.items) > 1 {
		for _, entry := range v.items {
			d.decodeLenient(item{i.key, entry.pos, value{pos: entry.pos, kind: bodyValue, items: []item{entry}}}, path, target)
		}
		return
	}
	previous := reflect.New(target.Type()).Elem()
	previous.Set(target)
	err := d.decode(i.value, path, target)
	if err == nil {
		err = checkLenient(target.Interface())
	}
	if err == nil {
		if a, ok := target.Interface().(Artifacts); ok && len(a.unusedVariables()) > 0 {
			d.warnings = append(d.warnings, Warning{i.pos.File, i.pos.Line,
				path + ".set_environment_variables supports only proxy variables, and has no effect for " + strings.Join(a.unusedVariables(), ", ")})
		}
		return
	}
	target.Set(previous)
	var posErr *positionError
	if !errors.As(err, &posErr) {
		posErr = &positionError{i.pos, err.Error()}
	}
	d.warnings = append(d.warnings, Warning{posErr.pos.File, posErr.pos.Line, posErr.text + ". It has no effect"})
}

// positionError is an error at a position in a file.
type positionError struct {
	pos  position
	text string
}

func (e *positionError) Error() string { return e.pos.String() + ": " + e.text }

func errorAt(at position, format string, args ...any) error {
	return &positionError{at, fmt.Sprintf(format, args...)}
}

// decodeCustomPlugin decodes the plugin block of a custom driver.
func (d *configDecoder) decodeCustomPlugin(i item, path string, into *Plugins) error {
	custom := into.Others[i.key]
	if err := d.decode(i.value, path, reflect.ValueOf(&custom).Elem()); err != nil {
		return err
	}
	others := map[string]Plugin{i.key: custom}
	for name, plugin := range into.Others {
		if name != i.key {
			others[name] = plugin
		}
	}
	into.Others = others
	return nil
}

// configField looks up key in the struct's tags. It returns the field's index, or else -1 and the
// name of the tag that lists the key, which is "" for an unknown key.
func configField(t reflect.Type, key string) (int, string) {
	for i := range t.NumField() {
		tag := t.Field(i).Tag
		if tag.Get("hcl") == key && key != "" {
			return i, ""
		}
		for _, name := range []string{"later", "moot"} {
			if keys := strings.Fields(tag.Get(name)); slices.Contains(keys, key) || slices.Contains(keys, "*") {
				return -1, name
			}
		}
	}
	return -1, ""
}

func unknownKeyError(i item, path string, t reflect.Type) error {
	var known []string
	for f := range t.NumField() {
		tag := t.Field(f).Tag
		known = append(known, strings.Fields(tag.Get("hcl")+" "+tag.Get("later")+" "+tag.Get("moot"))...)
	}
	where := ""
	if path != "" {
		where = " in " + path
	}
	if t == reflect.TypeFor[Plugin]() {
		return errorAt(i.pos, "unknown key %.40q%s: driver options belong in a config block: config { %[1]s … }", i.key, where)
	}
	if suggestion := cluster.Nearest(i.key, known); suggestion != "" {
		return errorAt(i.pos, "unknown key %.40q%s: did you mean %q?", i.key, where, suggestion)
	}
	return errorAt(i.pos, "unknown key %.40q%s", i.key, where)
}

// decodeMap merges a block into a map.
func (d *configDecoder) decodeMap(v value, path string, target reflect.Value) error {
	if v.kind != bodyValue {
		return kindError(v, path, "a block")
	}
	merged := reflect.MakeMap(target.Type())
	for it := target.MapRange(); it.Next(); {
		merged.SetMapIndex(it.Key(), it.Value())
	}
	for _, i := range v.items {
		key := reflect.ValueOf(i.key)
		entry := reflect.New(target.Type().Elem()).Elem()
		if old := merged.MapIndex(key); old.IsValid() {
			entry.Set(old)
		}
		if old, ok := entry.Interface().(map[string]any); ok && entry.Kind() == reflect.Interface && i.value.kind == bodyValue {
			// merge free-form blocks that have the same name
			joined := maps.Clone(old)
			maps.Copy(joined, toAny(i.value).(map[string]any))
			entry.Set(reflect.ValueOf(joined))
		} else if err := d.decode(i.value, joinPath(path, i.key), entry); err != nil {
			return err
		}
		merged.SetMapIndex(key, entry)
	}
	target.Set(merged)
	return nil
}

func (d *configDecoder) decodeSlice(v value, path string, target reflect.Value) error {
	if v.kind != listValue {
		return kindError(v, path, "a list")
	}
	list := slices.Clone(v.list)
	for n, element := range list {
		e := reflect.New(target.Type().Elem()).Elem()
		if err := d.decode(element, fmt.Sprintf("%s[%d]", path, n), e); err != nil {
			return err
		}
		target.Set(reflect.Append(target, e))
	}
	return nil
}

func (d *configDecoder) decodeCores(v value, path string, target *Cores) {
	text := strings.ReplaceAll(v.text, " ", "")
	if v.text != "" && cluster.ParseCoreList(text) == nil || v.text == "" && v.kind != stringValue {
		written := fmt.Sprintf("%.40q", v.text)
		if v.text == "" {
			written = v.kind.String()
		}
		d.warnings = append(d.warnings, Warning{v.pos.File, v.pos.Line, fmt.Sprintf("%s is %s and has no effect: use core numbers and ranges, such as %s = \"0,2-3\"", path, written, path[strings.LastIndexByte(path, '.')+1:])})
		return
	}
	*target = Cores(text)
}

func (d *configDecoder) decodeDuration(v value, path string, target reflect.Value) error {
	var length time.Duration
	var err error
	switch v.kind {
	case numberValue:
		var ns int64
		ns, err = strconv.ParseInt(v.text, 10, 64)
		length = time.Duration(ns)
	case stringValue:
		length, err = time.ParseDuration(v.text)
	default:
		return kindError(v, path, `a duration such as "30s"`)
	}
	if err != nil {
		return errorAt(v.pos, "%s is %.40q: expected a duration such as \"30s\"", path, v.text)
	}
	target.SetInt(int64(length))
	return nil
}

// decodeScalar stores a string, number or bool. It accepts quoted numbers and bools, which old
// files use.
func decodeScalar(v value, path string, target reflect.Value) error {
	switch target.Kind() {
	case reflect.String:
		if v.kind == stringValue || v.kind == numberValue || v.kind == boolValue {
			target.SetString(v.text)
			return nil
		}
		return kindError(v, path, "a string")
	case reflect.Bool:
		if b, err := strconv.ParseBool(v.text); err == nil && (v.kind == boolValue || v.kind == stringValue) {
			target.SetBool(b)
			return nil
		}
		return kindError(v, path, "true or false")
	case reflect.Int:
		if n, err := strconv.ParseInt(v.text, 10, 0); err == nil && (v.kind == numberValue || v.kind == stringValue) {
			target.SetInt(n)
			return nil
		}
		return kindError(v, path, "an integer")
	case reflect.Float64:
		if n, err := strconv.ParseFloat(v.text, 64); err == nil && (v.kind == numberValue || v.kind == stringValue) {
			target.SetFloat(n)
			return nil
		}
		return kindError(v, path, "a number")
	}
	return errorAt(v.pos, "%s cannot be configured", path)
}

func kindError(v value, path, want string) error {
	path = cmp.Or(path, "the file")
	if v.text != "" {
		return errorAt(v.pos, "%s is %.40q: expected %s", path, v.text, want)
	}
	return errorAt(v.pos, "%s is %s: expected %s", path, v.kind, want)
}

// toAny converts a value to the form in which drivers receive their configuration: map[string]any,
// []any, string, bool, int64 for integers that fit, and otherwise float64.
func toAny(v value) any {
	switch v.kind {
	case stringValue:
		return v.text
	case boolValue:
		return v.text == "true"
	case numberValue:
		if n, err := strconv.ParseInt(v.text, 10, 64); err == nil {
			return n
		}
		f, _ := strconv.ParseFloat(v.text, 64) // the scanner accepts only valid numbers; overflow yields infinity
		return f
	case listValue:
		list := make([]any, len(v.list))
		for i, e := range v.list {
			list[i] = toAny(e)
		}
		return list
	case bodyValue:
		body := make(map[string]any, len(v.items))
		for _, i := range v.items {
			next := toAny(i.value)
			if old, ok := body[i.key].(map[string]any); ok {
				if more, ok := next.(map[string]any); ok {
					maps.Copy(old, more)
					continue
				}
			}
			body[i.key] = next
		}
		return body
	}
	return nil
}

func joinPath(path, key string) string {
	if path == "" {
		return fmt.Sprintf("%.40s", key)
	}
	return fmt.Sprintf("%s.%.40s", path, key)
}
