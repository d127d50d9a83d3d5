// This file decodes a job from JSON and applies its defaults.

package cluster

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"math/big"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Limits on a job.
const (
	MaxJobSize  = 1 << 20 // bytes of a job file or of a job's JSON
	maxJobDepth = 64      // levels of nesting
)

// DecodeJob decodes a job's JSON and fills in the defaults. Job type, job, group and task each
// override what they inherit, in that order. The result is canonical: decoding it again gives the
// same job.
//
// Keys are case-insensitive, null and the empty string mean unset, and unknown keys are ignored
// (see [UnknownFields]). The error has CodeTooLarge if the job is too long or too deeply nested.
// Otherwise it has CodeInvalid, and wraps Problems if the JSON syntax is valid. A decoded job still
// needs [Job.Validate], and can use unsupported settings (see [Job.CheckSupported]).
func DecodeJob(raw []byte) (*Job, error) { return decodeJob(raw, false) }

// DecodeDraft is like DecodeJob for a job that has not been submitted yet. It leaves unchanged what
// the server resolves: datacenters, the node pool, ${JOB}, ${TASKGROUP}, ${TASK} and ${BASE} in
// service names, and the older forms of the disconnect block.
func DecodeDraft(raw []byte) (*Job, error) { return decodeJob(raw, true) }

func decodeJob(raw []byte, draft bool) (*Job, error) {
	object, err := parseJobJSON(raw)
	if err != nil {
		return nil, err
	}
	d := decoder{}
	job := d.job(object, draft)
	if err := d.problems.Err(); err != nil {
		return nil, err
	}
	return job, nil
}

// parseJobJSON parses the JSON of a job, which must be one object within the limits.
func parseJobJSON(raw []byte) (map[string]any, error) {
	if len(raw) > MaxJobSize {
		return nil, Errorf(CodeTooLarge, "read job: %.1f MB exceeds the limit of 1 MB for a job's JSON, which includes the defaults of all groups and tasks; "+
			"split the job, or fetch large files with an artifact block", float64(len(raw))/MaxJobSize)
	}
	raw, err := DecodeText(raw)
	if err != nil {
		return nil, Errorf(CodeInvalid, "parse job as JSON: %w", err)
	}
	if len(bytes.TrimSpace(raw)) == 0 {
		return nil, Errorf(CodeInvalid, "parse job as JSON: empty input; expected one object")
	}
	reader := json.NewDecoder(bytes.NewReader(raw))
	reader.UseNumber() // indexes and durations need all their 64 bits
	var tree any
	if err := reader.Decode(&tree); err != nil {
		return nil, Errorf(CodeInvalid, "parse job as JSON: %w", describeJSON(raw, err))
	}
	if reader.More() {
		return nil, Errorf(CodeInvalid, "parse job as JSON: unexpected data after the job; expected one object")
	}
	object, ok := tree.(map[string]any)
	if !ok {
		return nil, Errorf(CodeInvalid, "parse job as JSON: expected an object, got %s", jsonKind(tree))
	}
	if nestingDepth(object) > maxJobDepth {
		return nil, Errorf(CodeTooLarge, "parse job: nested more than %d levels deep; flatten it", maxJobDepth)
	}
	return object, nil
}

// CheckJobSize returns a CodeTooLarge error if size exceeds MaxJobSize; what names the input. The
// error does not state the size, because callers stop reading at the limit.
func CheckJobSize(what string, size int) error {
	if size <= MaxJobSize {
		return nil
	}
	return Errorf(CodeTooLarge, "read %s: size exceeds the limit of 1 MB; fetch large files with an artifact block instead of embedding them in the job", what)
}

// describeJSON adds the line number to a syntax error.
func describeJSON(raw []byte, err error) error {
	if syntax, ok := errors.AsType[*json.SyntaxError](err); ok {
		line := 1 + bytes.Count(raw[:min(int(syntax.Offset), len(raw))], []byte("\n"))
		return fmt.Errorf("line %d: %w", line, err)
	}
	return err
}

func nestingDepth(tree any) int {
	deepest := 0
	switch t := tree.(type) {
	case map[string]any:
		for _, v := range t {
			deepest = max(deepest, nestingDepth(v))
		}
	case []any:
		for _, v := range t {
			deepest = max(deepest, nestingDepth(v))
		}
	default:
		return 0
	}
	return deepest + 1
}

// decoder fills the job's structs from a tree of JSON values and collects type errors.
type decoder struct {
	problems Problems
	tree     map[string]any // the job object, with lowercase keys
}

func (d *decoder) job(tree map[string]any, draft bool) *Job {
	d.tree = byLowerName(tree)
	kind, _ := d.tree["type"].(string) // a wrong type is reported below
	job := DefaultJob(cmp.Or(kind, JobTypeService))
	if draft {
		job.Datacenters, job.NodePool = nil, ""
	}
	d.decodeStruct(reflect.ValueOf(&job).Elem(), tree, "")
	canonicalizeJob(&job, draft)
	return &job
}

// byLowerName returns the object with lowercase keys and without nulls. If keys differ only in
// case, the capitalized one wins.
func byLowerName(tree map[string]any) map[string]any {
	byName := make(map[string]any, len(tree))
	for _, key := range slices.Sorted(maps.Keys(tree)) {
		lower := strings.ToLower(key)
		if _, seen := byName[lower]; tree[key] != nil && !seen { // capitals sort first
			byName[lower] = tree[key]
		}
	}
	return byName
}

// decodeStruct fills a struct that already holds its defaults. Slices of structs come last, because
// their elements inherit from the other fields.
func (d *decoder) decodeStruct(dst reflect.Value, tree map[string]any, at Path) {
	byName := byLowerName(tree)
	for _, inheriting := range []bool{false, true} {
		for _, f := range Fields(dst.Type()) {
			value := byName[strings.ToLower(f.Name)]
			if value == nil || isStructSlice(f.Type) != inheriting {
				continue
			}
			d.field(dst, f, value, at)
		}
	}
	switch n := dst.Addr().Interface().(type) {
	case *TaskGroup:
		if byName["count"] == nil && n.Scaling != nil && n.Scaling.Min != nil {
			n.Count = int(*n.Scaling.Min)
		}
	case *Resources:
		if byName["cpu"] == nil && n.Cores > 0 {
			n.CPU = 0
		}
	}
}

func isStructSlice(t reflect.Type) bool {
	return t.Kind() == reflect.Slice && t.Elem().Kind() == reflect.Struct
}

// field fills one field of a struct.
func (d *decoder) field(block reflect.Value, f Field, value any, at Path) {
	dst := block.Field(f.Index)
	name := f.DisplayName()
	switch {
	case f.Kind == FieldBody:
		if object, ok := d.object(value, at.Field(name)); ok && !isEmptyBody(object) {
			dst.Set(reflect.ValueOf(plainJSON(object)))
		}
	case isStructSlice(f.Type):
		d.decodeStructs(block, dst, name, value, at)
	case f.Type.Kind() == reflect.Map && f.Type.Elem().Kind() == reflect.Pointer:
		d.labelled(dst, name, value, at)
	case f.Type.Kind() == reflect.Pointer && f.Type.Elem().Kind() == reflect.Struct:
		d.optional(dst, value, at.Field(name))
	case f.Type.Kind() == reflect.Pointer:
		filled := reflect.New(f.Type.Elem())
		d.value(filled.Elem(), value, at.Field(name))
		dst.Set(filled)
	case f.Type.Kind() == reflect.Struct:
		if object, ok := d.object(value, at.Field(name)); ok {
			d.decodeStruct(dst, object, at.Field(name))
		}
	default:
		d.value(dst, value, at.Field(name))
	}
}

// optional fills an optional struct. A policy with only empty values stays nil.
func (d *decoder) optional(dst reflect.Value, value any, at Path) {
	object, ok := d.object(value, at)
	if !ok {
		return
	}
	filled := reflect.New(dst.Type().Elem())
	setDefaults(filled.Elem())
	switch block := filled.Interface().(type) {
	case *SidecarTask:
		*block = DefaultSidecarTask()
	case *ReschedulePolicy, *UpdateStrategy, *MigrateStrategy:
		if dst.IsNil() && isEmpty(object) {
			return
		}
	case *DisconnectStrategy: // here false is a meaningful value
		if isEmptyBody(object) {
			return
		}
	}
	if !dst.IsNil() {
		filled.Elem().Set(dst.Elem())
	}
	d.decodeStruct(filled.Elem(), object, at)
	dst.Set(filled)
}

// labelled fills a map of structs, keyed by block label.
func (d *decoder) labelled(dst reflect.Value, block string, value any, at Path) {
	object, ok := d.object(value, at.Field(block))
	if !ok {
		return
	}
	result := reflect.MakeMapWithSize(dst.Type(), len(object))
	for _, key := range slices.Sorted(maps.Keys(object)) {
		path := at.Label(block, key)
		inner, ok := object[key].(map[string]any)
		if !ok {
			if object[key] != nil {
				d.problems.add(path, "expected an object, got %s", jsonKind(object[key]))
			}
			continue
		}
		element := reflect.New(dst.Type().Elem().Elem())
		setDefaults(element.Elem())
		d.decodeStruct(element.Elem(), inner, path)
		if label := Label(element.Elem().Type()); label != nil { // references use the map key
			element.Elem().Field(label.Index).SetString(key)
		}
		result.SetMapIndex(reflect.ValueOf(key), element)
	}
	if result.Len() > 0 {
		dst.Set(result)
	}
}

// decodeStructs fills a slice of structs, each on top of what it inherits from its parent.
func (d *decoder) decodeStructs(parent, dst reflect.Value, block string, value any, at Path) {
	list, ok := value.([]any)
	if !ok {
		d.problems.add(at.Field(block), "expected a list, got %s", jsonKind(value))
		return
	}
	label := Label(dst.Type().Elem())
	result := reflect.MakeSlice(dst.Type(), 0, len(list))
	for i, item := range list {
		if item == nil {
			continue
		}
		object, ok := d.object(item, at.Index(block, i))
		if !ok {
			continue
		}
		path := elementPath(at, block, i, label, object)
		element := reflect.New(dst.Type().Elem()).Elem()
		d.inherit(element, parent, path)
		d.decodeStruct(element, object, path)
		if task, isTask := element.Addr().Interface().(*Task); isTask {
			task.RestartPolicy.spellOutZeros(parent.Addr().Interface().(*TaskGroup).RestartPolicy)
		}
		result = reflect.Append(result, element)
	}
	if result.Len() > 0 {
		dst.Set(result)
	}
}

// inherit sets a new slice element to its inherited values and defaults.
func (d *decoder) inherit(element, parent reflect.Value, at Path) {
	switch e := element.Addr().Interface().(type) {
	case *TaskGroup:
		*e = DefaultGroup(parent.Addr().Interface().(*Job))
		for block, field := range map[string]string{"reschedule": "ReschedulePolicy", "migrate": "Migrate"} {
			if inherited := d.tree[block]; inherited != nil {
				d.optional(element.FieldByName(field), inherited, at.Field(block))
			}
		}
	case *Task:
		*e = DefaultTask(parent.Addr().Interface().(*TaskGroup))
	case *Check:
		*e = DefaultCheck(parent.Addr().Interface().(*Service))
	default:
		setDefaults(element)
	}
}

// defaults returns a struct with the defaults from its tags.
func defaults[T any]() (block T) {
	setDefaults(reflect.ValueOf(&block).Elem())
	return block
}

// setDefaults applies the default tags of a new struct and of its nested structs.
func setDefaults(block reflect.Value) {
	for _, f := range Fields(block.Type()) {
		field := block.Field(f.Index)
		if f.Type.Kind() == reflect.Struct {
			setDefaults(field)
			continue
		}
		if f.Default == "" {
			continue
		}
		if f.Type == durationType {
			field.SetInt(int64(must(time.ParseDuration(f.Default))))
			continue
		}
		switch f.Type.Kind() {
		case reflect.Bool:
			field.SetBool(must(strconv.ParseBool(f.Default)))
		case reflect.Int, reflect.Int64:
			field.SetInt(must(strconv.ParseInt(f.Default, 10, 64)))
		default:
			field.SetString(f.Default)
		}
	}
}

// must panics on an error. It is only for constants in the source.
func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func (d *decoder) object(value any, at Path) (map[string]any, bool) {
	object, ok := value.(map[string]any)
	if !ok {
		d.problems.add(at, "expected an object, got %s", jsonKind(value))
	}
	return object, ok
}

var durationType = reflect.TypeFor[time.Duration]()

// value fills a field that is not a struct. Empty strings, lists and maps keep the inherited value.
func (d *decoder) value(dst reflect.Value, value any, at Path) {
	if value == "" && dst.Kind() == reflect.String {
		return
	}
	if dst.Type() == durationType {
		if text, ok := value.(string); ok {
			parsed, err := time.ParseDuration(text)
			if err != nil {
				d.problems.add(at, `expected a duration such as "30s" or nanoseconds, got %.*q`, maxQuoted, text)
				return
			}
			dst.SetInt(int64(parsed))
			return
		}
	}
	if payload, ok := dst.Addr().Interface().(*[]byte); ok {
		text, ok := value.(string)
		decoded, err := base64.StdEncoding.DecodeString(text)
		if !ok || err != nil {
			d.problems.add(at, "expected bytes as base64, got %s", jsonKind(value))
		}
		*payload = decoded
		return
	}
	switch dst.Kind() {
	case reflect.Slice:
		d.list(dst, value, at)
	case reflect.Map:
		d.mapping(dst, value, at)
	default:
		if want := setScalar(dst, value); want != "" {
			d.problems.add(at, "expected %s, got %s", want, jsonKind(value))
		}
	}
}

func (d *decoder) list(dst reflect.Value, value any, at Path) {
	list, ok := value.([]any)
	if !ok {
		d.problems.add(at, "expected a list, got %s", jsonKind(value))
		return
	}
	result := reflect.MakeSlice(dst.Type(), 0, len(list))
	for i, item := range list {
		if item == nil {
			continue
		}
		element := reflect.New(dst.Type().Elem()).Elem()
		d.value(element, item, at.Index("", i))
		result = reflect.Append(result, element)
	}
	if result.Len() > 0 {
		dst.Set(result)
	}
}

func (d *decoder) mapping(dst reflect.Value, value any, at Path) {
	object, ok := d.object(value, at)
	if !ok {
		return
	}
	result := reflect.MakeMapWithSize(dst.Type(), len(object))
	for _, key := range slices.Sorted(maps.Keys(object)) {
		if object[key] == nil {
			continue
		}
		element := reflect.New(dst.Type().Elem()).Elem()
		d.value(element, object[key], at.Field(fmt.Sprintf("%.*s", maxQuoted, key)))
		if element.Kind() != reflect.Slice || element.Len() > 0 {
			result.SetMapIndex(reflect.ValueOf(key), element)
		}
	}
	if result.Len() > 0 {
		dst.Set(result)
	}
}

// setScalar stores a string, number or boolean. On a type mismatch it returns the expected type.
func setScalar(dst reflect.Value, value any) (want string) {
	switch dst.Kind() {
	case reflect.String:
		text, ok := value.(string)
		if !ok {
			return "a string"
		}
		dst.SetString(text)
	case reflect.Bool:
		b, ok := value.(bool)
		if !ok {
			return "true or false"
		}
		dst.SetBool(b)
	case reflect.Int, reflect.Int64:
		number, _ := value.(json.Number)
		whole, err := strconv.ParseInt(string(number), 10, 64)
		if err != nil {
			float, err := number.Float64()
			if err != nil || float != math.Trunc(float) || math.Abs(float) > 1<<53 {
				return "an integer"
			}
			whole = int64(float)
		}
		dst.SetInt(whole)
	case reflect.Uint64:
		number, _ := value.(json.Number)
		whole, err := strconv.ParseUint(string(number), 10, 64)
		if err != nil {
			return "a non-negative integer"
		}
		dst.SetUint(whole)
	default:
		panic("no job has a field of type " + dst.Type().String())
	}
	return ""
}

// plainJSON converts a free-form value to the types of encoding/json. Numbers become float64, or
// strings if that would change an integer. Keys with a null value are dropped.
func plainJSON(value any) any {
	switch v := value.(type) {
	case json.Number:
		number, err := v.Float64()
		if err != nil || !fitsFloat64(string(v)) { // does not fit in a float64
			return string(v)
		}
		return number
	case map[string]any:
		object := make(map[string]any, len(v))
		for key, item := range v {
			if item != nil {
				object[key] = plainJSON(item)
			}
		}
		return object
	case []any:
		list := make([]any, len(v))
		for i, item := range v {
			list[i] = plainJSON(item)
		}
		return list
	}
	return value
}

// fitsFloat64 reports whether a float64 holds the number exactly. It is true for non-integers.
func fitsFloat64(text string) bool {
	if len(text) <= 15 {
		return true
	}
	whole, ok := new(big.Int).SetString(text, 10)
	if !ok {
		return true
	}
	_, accuracy := new(big.Float).SetInt(whole).Float64()
	return accuracy == big.Exact
}

// isEmptyBody reports whether every value of a free-form body is null.
func isEmptyBody(object map[string]any) bool {
	for _, value := range object {
		if value != nil {
			return false
		}
	}
	return true
}

// isEmpty reports whether a JSON value contains only zero values.
func isEmpty(value any) bool {
	switch v := value.(type) {
	case nil:
		return true
	case string:
		return v == ""
	case bool:
		return !v
	case float64:
		return v == 0
	case json.Number:
		number, err := v.Float64()
		return err == nil && number == 0
	case []any:
		return !slices.ContainsFunc(v, func(item any) bool { return item != nil })
	case map[string]any:
		for _, item := range v {
			if !isEmpty(item) {
				return false
			}
		}
		return true
	}
	return false
}

// jsonKind describes a JSON value for an error message.
func jsonKind(value any) string {
	switch v := value.(type) {
	case nil:
		return "null"
	case string:
		return fmt.Sprintf("the string %.*q", maxQuoted, v)
	case bool:
		return strconv.FormatBool(v)
	case json.Number:
		return fmt.Sprintf("the number %.*s", maxQuoted, v)
	case []any:
		return "a list"
	}
	return "an object"
}
