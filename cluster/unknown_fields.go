package cluster

import (
	"maps"
	"reflect"
	"slices"
	"strings"
)

// UnknownFields returns warnings for the keys in a job's JSON that DecodeJob ignores: unknown keys, and
// duplicates that differ in case. It omits keys with a zero value and those that Nomad clients send
// for Nomad's servers. It returns nil for JSON that DecodeJob cannot parse.
func UnknownFields(raw []byte) Problems {
	tree, err := parseJobJSON(raw)
	if err != nil {
		return nil
	}
	var u unknownFieldFinder
	u.object(reflect.TypeFor[Job](), tree, "")
	return u.problems
}

// serverSetKeys are lowercase keys that clients send back but that only servers set.
var serverSetKeys = map[reflect.Type][]string{
	reflect.TypeFor[Job]():               {"nomadtokenid"},
	reflect.TypeFor[ScalingPolicy]():     {"id", "namespace", "target", "createindex", "modifyindex"},
	reflect.TypeFor[TaskScalingPolicy](): {"id", "namespace", "target", "createindex", "modifyindex"},
}

// unknownFieldFinder walks a job's JSON in the same way as decoder.
type unknownFieldFinder struct{ problems Problems }

func (u *unknownFieldFinder) object(block reflect.Type, tree map[string]any, at Path) {
	fields := Fields(block)
	read := map[string]string{} // the spelling that takes effect, by lowercase key
	for _, key := range slices.Sorted(maps.Keys(tree)) {
		value, lower := tree[key], strings.ToLower(key)
		if value == nil {
			continue
		}
		if first, twice := read[lower]; twice {
			u.problems.add(at, "%s has no effect because %s is also set; remove one", quote(key), quote(first))
			continue
		}
		read[lower] = key
		i := slices.IndexFunc(fields, func(f Field) bool { return strings.ToLower(f.Name) == lower })
		switch {
		case i >= 0:
			u.field(fields[i], value, at)
		case !isEmpty(value) && !slices.Contains(serverSetKeys[block], lower):
			u.problems.add(at, "unknown key %s has no effect%s", quote(key), likelyField(key, fields))
		}
	}
}

// likelyField suggests the field that a key was meant to be: one with that job file name, or with a
// similar spelling.
func likelyField(key string, fields []Field) string {
	var known []string
	for _, f := range fields {
		if f.HCL != "" && (strings.EqualFold(f.HCL, key) || strings.EqualFold(f.HCL+"s", key)) {
			return `; did you mean "` + f.Name + `"?`
		}
		known = append(known, f.Name)
	}
	return didYouMean(key, known)
}

// field descends into a field's structs. The decoder reports values of the wrong type.
func (u *unknownFieldFinder) field(f Field, value any, at Path) {
	inner := f.Type
	for inner.Kind() == reflect.Pointer || inner.Kind() == reflect.Slice || inner.Kind() == reflect.Map {
		inner = inner.Elem()
	}
	if inner.Kind() != reflect.Struct {
		return
	}
	switch value := value.(type) {
	case []any:
		label := Label(inner)
		for i, item := range value {
			if object, ok := item.(map[string]any); ok {
				u.object(inner, object, elementPath(at, f.DisplayName(), i, label, object))
			}
		}
	case map[string]any:
		if f.Type.Kind() != reflect.Map {
			u.object(inner, value, at.Field(f.DisplayName()))
			return
		}
		for _, key := range slices.Sorted(maps.Keys(value)) {
			if object, ok := value[key].(map[string]any); ok {
				u.object(inner, object, at.Label(f.DisplayName(), key))
			}
		}
	}
}

// elementPath returns the path of a list element: by its label if its type has one, otherwise by
// index.
func elementPath(at Path, block string, i int, label *Field, object map[string]any) Path {
	if label == nil {
		return at.Index(block, i)
	}
	text, _ := byLowerName(object)[strings.ToLower(label.Name)].(string)
	return at.Label(block, text)
}
