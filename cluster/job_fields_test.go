package cluster

import (
	"maps"
	"os"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// TestNewJobFieldsNeedANewFeatureLevel keeps a field from reaching a server or a node that would
// ignore it. It also checks that the levels of the released fields stay the same.
func TestNewJobFieldsNeedANewFeatureLevel(t *testing.T) {
	text, err := os.ReadFile("testdata/job_fields.txt")
	if err != nil {
		t.Fatal(err)
	}
	listed, released := map[string]int{}, 0
	for line := range strings.Lines(string(text)) {
		owner, fields, _ := strings.Cut(line, ":")
		for field := range strings.FieldsSeq(fields) {
			if name, digit, _ := strings.Cut(field, "="); !strings.HasPrefix(line, "#") {
				level, _ := strconv.Atoi(digit)
				listed[owner+"."+name], released = level, max(released, level)
			}
		}
	}
	job, levels := new(Job), map[string]int{}
	setEachField(reflect.ValueOf(job).Elem(), nil, func(field string) {
		level, _ := job.FeatureLevel()
		levels[field] = max(levels[field], level)
	})
	for _, field := range slices.Sorted(maps.Keys(levels)) {
		switch want, isListed := listed[field]; {
		case isListed && levels[field] != want:
			t.Errorf("%s needs level %d, but was released with level %d", field, levels[field], want)
		case !isListed && levels[field] <= released:
			t.Errorf("%s needs level %d, but no release knows it: see \"Add a job field\" in CONTRIBUTING.md", field, levels[field])
		}
	}
	for field := range listed {
		if _, exists := levels[field]; !exists {
			t.Errorf("%s is listed, but is not a field of a job", field)
		}
	}
}

// setEachField gives one field below v a value at a time, and calls visit with its TYPE.NAME.
func setEachField(v reflect.Value, parents []reflect.Type, visit func(field string)) {
	if v.Kind() != reflect.Struct || v.Type().PkgPath() != reflect.TypeFor[Job]().PkgPath() || slices.Contains(parents, v.Type()) {
		return
	}
	for field, value := range v.Fields() {
		if field.IsExported() {
			inner := setSample(value)
			visit(v.Type().Name() + "." + field.Name)
			setEachField(inner, append(parents, v.Type()), visit)
			value.SetZero()
		}
	}
}

// setSample makes v differ from its zero value, unless it is a struct. It returns the innermost element.
func setSample(v reflect.Value) reflect.Value {
	switch {
	case v.Kind() == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		return setSample(v.Elem())
	case v.Kind() == reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		return setSample(v.Index(0))
	case v.Kind() == reflect.Map:
		key, element := reflect.New(v.Type().Key()).Elem(), reflect.New(v.Type().Elem()).Elem()
		setSample(key)
		inner := setSample(element)
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(key, element)
		return inner
	case v.Kind() == reflect.String:
		v.SetString("x")
	case v.Kind() == reflect.Bool:
		v.SetBool(true)
	case v.CanInt() || v.CanUint() || v.CanFloat():
		v.Set(reflect.ValueOf(1).Convert(v.Type()))
	}
	return v
}
