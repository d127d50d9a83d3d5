package cluster

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
)

// UnknownKey is a key of a JSON document that encoding/json ignores.
type UnknownKey struct {
	Path  string // such as Limits[0].RegionLimit.cpus
	Hint  string // `; did you mean "CPU"?`, or ""
	Empty bool   // its value is zero, false or empty
}

// String names the key, and the field that was probably meant.
func (k UnknownKey) String() string { return fmt.Sprintf("unknown key %.200q%s", k.Path, k.Hint) }

// DecodeJSON is json.Unmarshal that also lists the keys it ignored, up to 50, except those whose value
// is null. Type errors use the document's terms and not Go's.
func DecodeJSON(text []byte, into any) ([]UnknownKey, error) {
	if err := json.Unmarshal(text, into); err != nil {
		if mismatch, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
			if corrupt, ok := errors.AsType[base64.CorruptInputError](err); ok {
				return nil, fmt.Errorf("%s: %w", documentPath(mismatch.Field), corrupt)
			}
			have, _, _ := strings.Cut(mismatch.Value, " ") // "number 1.5"
			return nil, fmt.Errorf("%s: expected %s, got a JSON %s", documentPath(mismatch.Field), wantedJSON(mismatch.Type), have)
		}
		return nil, err
	}
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	var tree any
	if err := decoder.Decode(&tree); err != nil {
		return nil, err
	}
	return appendUnknown(nil, tree, reflect.TypeOf(into), ""), nil
}

// documentPath removes the array indexes from the field path of an error, and limits its length: it
// has the keys of maps.
func documentPath(field string) string {
	keys := slices.DeleteFunc(strings.Split(field, "."), func(key string) bool { return strings.Trim(key, "0123456789") == "" })
	return fmt.Sprintf("%.200s", cmp.Or(strings.Join(keys, "."), "the document"))
}

func wantedJSON(t reflect.Type) string {
	switch kind := t.Kind(); {
	case kind == reflect.Bool:
		return "true or false"
	case kind >= reflect.Int && kind <= reflect.Uint64:
		return "an integer"
	case kind == reflect.Float32 || kind == reflect.Float64:
		return "a number"
	case kind == reflect.Slice && t.Elem().Kind() != reflect.Uint8:
		return "a list"
	case kind == reflect.Struct || kind == reflect.Map:
		return "an object"
	}
	return "a string"
}

var unmarshalerType = reflect.TypeFor[json.Unmarshaler]()

// appendUnknown walks a JSON value alongside the type that it was decoded into.
func appendUnknown(unknown []UnknownKey, value any, t reflect.Type, path string) []UnknownKey {
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if reflect.PointerTo(t).Implements(unmarshalerType) {
		return unknown
	}
	list, _ := value.([]any)
	object, _ := value.(map[string]any)
	switch t.Kind() {
	case reflect.Slice:
		for i, element := range list {
			unknown = appendUnknown(unknown, element, t.Elem(), fmt.Sprintf("%s[%d]", path, i))
		}
	case reflect.Map:
		for _, key := range slices.Sorted(maps.Keys(object)) {
			unknown = appendUnknown(unknown, object[key], t.Elem(), keyPath(path, key))
		}
	case reflect.Struct:
		unknown = appendUnknownFields(unknown, object, t, path)
	}
	return unknown
}

func appendUnknownFields(unknown []UnknownKey, object map[string]any, t reflect.Type, path string) []UnknownKey {
	if len(object) == 0 {
		return unknown
	}
	fields := jsonFields(t)
	for _, key := range slices.Sorted(maps.Keys(object)) {
		i := slices.IndexFunc(fields, func(f Field) bool { return strings.EqualFold(f.Name, key) })
		switch {
		case i >= 0:
			unknown = appendUnknown(unknown, object[key], fields[i].Type, keyPath(path, key))
		case object[key] != nil && len(unknown) < maxListed:
			unknown = append(unknown, UnknownKey{keyPath(path, key), likelyField(key, fields), isEmpty(object[key])})
		}
	}
	return unknown
}

func keyPath(path, key string) string {
	if path == "" {
		return key
	}
	return fmt.Sprintf("%s.%.200s", path, key)
}

// jsonFields returns the fields that encoding/json fills, by their JSON names.
func jsonFields(t reflect.Type) []Field {
	var fields []Field
	for _, f := range reflect.VisibleFields(t) {
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		hcl, _, _ := strings.Cut(f.Tag.Get("hcl"), ",")
		if f.IsExported() && name != "-" && (!f.Anonymous || name != "") {
			fields = append(fields, Field{Name: cmp.Or(name, f.Name), HCL: hcl, Type: f.Type})
		}
	}
	return fields
}
