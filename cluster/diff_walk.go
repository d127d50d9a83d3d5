// This file compares job structs by reflection, for Diff.

package cluster

import (
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"
)

// differ compares structs by reflection. An invalid reflect.Value stands for an absent value.
type differ struct{ contextual bool }

// structDiff is the difference in a struct of any type.
type structDiff struct {
	ObjectDiff
	parts    []structDiff // a job's groups, or a group's tasks
	replaces bool         // the change requires new allocations
}

var (
	groupList = reflect.TypeFor[[]TaskGroup]()
	taskList  = reflect.TypeFor[[]Task]()
)

// diffStruct compares two values of a struct. If replaces is set, any difference requires new
// allocations.
func (d differ) diffStruct(name string, was, is reflect.Value, replaces bool) structDiff {
	n := structDiff{ObjectDiff: ObjectDiff{Name: name, Type: DiffNone}}
	if !was.IsValid() && !is.IsValid() {
		return n
	}
	block := is
	if !is.IsValid() {
		block = was
	}
	whole := block.Type() == reflect.TypeFor[Job]() || block.Type() == groupList.Elem() || block.Type() == taskList.Elem()
	for _, f := range Fields(block.Type()) {
		if f.State || whole && f.Kind == FieldLabel {
			continue
		}
		n.field(d, f, fieldOf(was, f), fieldOf(is, f), replaces || f.Replace)
	}
	switch {
	case !was.IsValid():
		n.Type = DiffAdded
	case !is.IsValid():
		n.Type = DiffDeleted
	case n.changed():
		n.Type = DiffEdited
	}
	if whole || n.Type == DiffNone || !d.contextual {
		n.Fields = slices.DeleteFunc(n.Fields, func(f FieldDiff) bool { return f.Type == DiffNone })
	}
	return n
}

func (s *structDiff) changed() bool {
	return len(s.Objects) > 0 || slices.ContainsFunc(s.Fields, func(f FieldDiff) bool { return f.Type != DiffNone }) ||
		slices.ContainsFunc(s.parts, func(part structDiff) bool { return part.Type != DiffNone })
}

// fieldOf returns a field of a struct, dereferenced if it is a pointer.
func fieldOf(block reflect.Value, f Field) reflect.Value {
	if !block.IsValid() {
		return block
	}
	if value := block.Field(f.Index); value.Kind() != reflect.Pointer {
		return value
	}
	return block.Field(f.Index).Elem()
}

// field compares one field of a struct.
func (s *structDiff) field(d differ, f Field, was, is reflect.Value, replaces bool) {
	inner := f.Type
	for inner.Kind() == reflect.Pointer || inner.Kind() == reflect.Slice || inner.Kind() == reflect.Map {
		inner = inner.Elem()
	}
	switch {
	case inner.Kind() != reflect.Struct:
		s.add(diffValues(f, was, is), replaces)
	case f.Type.Kind() == reflect.Slice || f.Type.Kind() == reflect.Map:
		s.diffStructs(d, f, was, is, replaces)
	default:
		s.object(d.diffStruct(f.Name, was, is, replaces), replaces)
	}
}

// add records the diffs of a field.
func (s *structDiff) add(found []FieldDiff, replaces bool) {
	for _, f := range found {
		f.replaces = replaces && f.Type != DiffNone
		s.replaces = s.replaces || f.replaces
		s.Fields = append(s.Fields, f)
	}
}

// object records the diff of a nested struct.
func (s *structDiff) object(part structDiff, replaces bool) {
	if part.Type != DiffNone {
		s.Objects = append(s.Objects, part.ObjectDiff)
		s.replaces = s.replaces || replaces || part.replaces
	}
}

// diffStructs compares two slices or maps of structs.
func (s *structDiff) diffStructs(d differ, f Field, was, is reflect.Value, replaces bool) {
	before, after := listElements(was), listElements(is)
	pairs := matchElements(before, after)
	for _, p := range pairs {
		var a, b listElement
		if p.was >= 0 {
			a = before[p.was]
		}
		if p.is >= 0 {
			b = after[p.is]
		}
		if f.Type == groupList || f.Type == taskList {
			key := b.key
			if p.is < 0 {
				key = a.key
			}
			s.parts = append(s.parts, d.diffStruct(key, a.value, b.value, replaces))
			continue
		}
		part := d.diffStruct(singular(f.Name), a.value, b.value, replaces)
		if part.Type == DiffEdited && b.keyed != "" {
			part.name(b.keyed, b.key)
		}
		s.object(part, replaces)
	}
	if f.Type.Kind() == reflect.Slice {
		s.order(f, before, pairs, replaces)
	}
}

// name adds the key field as context, to identify the list element.
func (s *structDiff) name(field, key string) {
	if !slices.ContainsFunc(s.Fields, func(f FieldDiff) bool { return f.Name == field }) {
		s.Fields = slices.Insert(s.Fields, 0, FieldDiff{Type: DiffNone, Name: field, Old: key, New: key})
	}
}

// order records a diff if the elements common to both lists were reordered.
func (s *structDiff) order(f Field, before []listElement, pairs []indexPair, replaces bool) {
	var now []int
	for _, p := range pairs {
		if p.was >= 0 && p.is >= 0 {
			now = append(now, p.was)
		}
	}
	if slices.IsSorted(now) {
		return
	}
	text := func(order []int) string {
		names := make([]string, len(order))
		for i, at := range order {
			if names[i] = before[at].key; names[i] == "" {
				names[i] = strconv.Itoa(at)
			}
		}
		return strings.Join(names, ", ")
	}
	s.add([]FieldDiff{{Type: DiffEdited, Name: f.Name, Old: text(slices.Sorted(slices.Values(now))), New: text(now)}}, replaces)
}

// singular returns the name of one element of a list: "Constraint" for Constraints.
func singular(name string) string {
	if stem, plural := strings.CutSuffix(name, "ies"); plural {
		return stem + "y"
	}
	if stem, plural := strings.CutSuffix(name, "sses"); plural {
		return stem + "ss"
	}
	return strings.TrimSuffix(name, "s")
}

// listElement is a struct in a slice or map.
type listElement struct {
	value   reflect.Value
	keyed   string // the name of its key field, if any
	key     string // the value of that field
	content string // equal for equal structs
}

// listElements returns the structs of a slice, or of a map in key order. An element's key is its
// label, or else its name.
func listElements(list reflect.Value) []listElement {
	var all []listElement
	add := func(value reflect.Value) {
		e := listElement{value: value}
		for _, f := range Fields(value.Type()) {
			if f.Kind == FieldLabel || f.Name == "Name" && e.keyed == "" {
				e.keyed, e.key = f.Name, value.Field(f.Index).String()
			}
		}
		text, _ := json.Marshal(value.Interface()) // on error the content is just the key
		e.content = e.key + "\x00" + string(text)
		all = append(all, e)
	}
	switch {
	case !list.IsValid():
	case list.Kind() == reflect.Slice:
		for i := range list.Len() {
			add(list.Index(i))
		}
	default:
		for _, key := range sortedKeys(list) {
			if value := list.MapIndex(key).Elem(); value.IsValid() {
				add(value)
			}
		}
	}
	return all
}

// sortedKeys returns the sorted union of the maps' keys.
func sortedKeys(tables ...reflect.Value) []reflect.Value {
	seen := map[string]bool{}
	var keys []reflect.Value
	for _, table := range tables {
		if !table.IsValid() {
			continue
		}
		for _, key := range table.MapKeys() {
			if !seen[key.String()] {
				seen[key.String()] = true
				keys = append(keys, key)
			}
		}
	}
	slices.SortFunc(keys, func(a, b reflect.Value) int { return strings.Compare(a.String(), b.String()) })
	return keys
}

// indexPair holds an element's index in the old and the new list, or -1 where it is absent.
type indexPair struct{ was, is int }

// matchElements pairs each new element with an old one: an identical one, else one with the same
// key, else, for elements without a key, the only or the most similar one. The result is in the
// order of the new list, followed by the deleted elements.
func matchElements(before, after []listElement) []indexPair {
	was := make([]int, len(after)) // index in before, -1 for none
	for i := range was {
		was[i] = -1
	}
	taken := make([]bool, len(before))
	by := func(same func(listElement) string) {
		free := map[string][]int{}
		for i, e := range before {
			if text := same(e); !taken[i] && text != "" {
				free[text] = append(free[text], i)
			}
		}
		for i, e := range after {
			if found := free[same(e)]; was[i] < 0 && len(found) > 0 {
				was[i], taken[found[0]] = found[0], true
				free[same(e)] = found[1:]
			}
		}
	}
	by(func(e listElement) string { return e.content })
	by(func(e listElement) string {
		if e.keyed == "" {
			return ""
		}
		return e.keyed + "=" + e.key
	})
	matchSimilar(before, after, was, taken)
	var pairs []indexPair
	for i := range after {
		pairs = append(pairs, indexPair{was[i], i})
	}
	for i := range before {
		if !taken[i] {
			pairs = append(pairs, indexPair{i, -1})
		}
	}
	return pairs
}

// maxSimilarityCandidates limits the pairwise comparison of elements without a key.
const maxSimilarityCandidates = 50

// matchSimilar pairs elements without a key if more than half of their set fields are equal, or if
// each list has only one element.
func matchSimilar(before, after []listElement, was []int, taken []bool) {
	var old []int
	for i := range before {
		if !taken[i] && before[i].keyed == "" {
			old = append(old, i)
		}
	}
	if len(old) > maxSimilarityCandidates || len(after) > 10*maxSimilarityCandidates {
		return
	}
	least := 0.5
	if len(before) == 1 && len(after) == 1 {
		least = -1
	}
	for i := range after {
		if was[i] >= 0 || after[i].keyed != "" {
			continue
		}
		best, most := -1, least
		for _, at := range old {
			if taken[at] {
				continue
			}
			if part := similarity(before[at].value, after[i].value); part > most {
				best, most = at, part
			}
		}
		if best >= 0 {
			was[i], taken[best] = best, true
		}
	}
}

// similarity returns the fraction of the fields set in either struct that are equal in both.
func similarity(a, b reflect.Value) float64 {
	set, same := 0, 0
	for i := range a.NumField() {
		if a.Field(i).IsZero() && b.Field(i).IsZero() {
			continue
		}
		set++
		if reflect.DeepEqual(a.Field(i).Interface(), b.Field(i).Interface()) {
			same++
		}
	}
	return float64(same) / float64(max(1, set))
}

// diffValues compares a scalar field, or a list or map of scalars. An empty string, list or map
// counts as absent.
func diffValues(f Field, was, is reflect.Value) []FieldDiff {
	var found []FieldDiff
	if hasLength(f.Type.Kind()) {
		was, is = nonEmpty(was), nonEmpty(is)
	}
	diffValue(&found, f.Name, was, is)
	return found
}

func hasLength(k reflect.Kind) bool {
	return k == reflect.String || k == reflect.Slice || k == reflect.Map
}

// nonEmpty returns the value, or an invalid one if it is empty.
func nonEmpty(value reflect.Value) reflect.Value {
	if value.IsValid() && value.Len() == 0 {
		return reflect.Value{}
	}
	return value
}

// diffValue compares two values recursively and appends the results. In free-form values, an empty
// list differs from an absent one.
func diffValue(found *[]FieldDiff, name string, was, is reflect.Value) {
	was, is = unwrapInterface(was), unwrapInterface(is)
	a, b := diffKind(was), diffKind(is)
	switch {
	case a == reflect.Invalid && b == reflect.Invalid:
	case a != b && a != reflect.Invalid && b != reflect.Invalid:
		diffValue(found, name, was, reflect.Value{})
		diffValue(found, name, reflect.Value{}, is)
	case isEmptyCollection(was) && !is.IsValid() || isEmptyCollection(is) && !was.IsValid():
		*found = append(*found, diffScalar(name, was, is))
	case a == reflect.Map || b == reflect.Map:
		for _, key := range sortedKeys(was, is) {
			diffValue(found, name+"["+key.String()+"]", mapEntry(was, key), mapEntry(is, key))
		}
	case a == reflect.Slice || b == reflect.Slice:
		diffLists(found, name, was, is)
	default:
		*found = append(*found, diffScalar(name, was, is))
	}
}

// unwrapInterface returns the value in a non-nil interface, or else the value itself.
func unwrapInterface(value reflect.Value) reflect.Value {
	if value.IsValid() && value.Kind() == reflect.Interface && !value.IsNil() {
		return value.Elem()
	}
	return value
}

// diffKind returns how a value is compared: as a map, a slice or a string.
func diffKind(value reflect.Value) reflect.Kind {
	switch {
	case !value.IsValid():
		return reflect.Invalid
	case value.Kind() == reflect.Slice && value.Type().Elem().Kind() == reflect.Uint8:
		return reflect.String
	case value.Kind() == reflect.Map, value.Kind() == reflect.Slice:
		return value.Kind()
	}
	return reflect.String
}

// isEmptyCollection reports whether a value is an empty list or map.
func isEmptyCollection(value reflect.Value) bool {
	kind := diffKind(value)
	return (kind == reflect.Map || kind == reflect.Slice) && value.Len() == 0
}

func mapEntry(table, key reflect.Value) reflect.Value {
	if !table.IsValid() {
		return table
	}
	return table.MapIndex(key)
}

// diffLists compares two lists element by element, after aligning their common prefix and suffix.
func diffLists(found *[]FieldDiff, name string, was, is reflect.Value) {
	before, after := encodeElements(was), encodeElements(is)
	first := 0
	for first < min(len(before), len(after)) && before[first] == after[first] {
		first++
	}
	last := 0
	for last < min(len(before), len(after))-first && before[len(before)-1-last] == after[len(after)-1-last] {
		last++
	}
	at := func(list reflect.Value, length, i int) reflect.Value {
		if i >= length {
			return reflect.Value{}
		}
		return list.Index(i)
	}
	changed := max(len(before), len(after)) - last
	for i := range changed {
		diffValue(found, indexedName(name, i), at(was, len(before)-last, i), at(is, len(after)-last, i))
	}
	for i := range last {
		diffValue(found, indexedName(name, len(after)-last+i), was.Index(len(before)-last+i), is.Index(len(after)-last+i))
	}
}

func indexedName(name string, i int) string { return name + "[" + strconv.Itoa(i) + "]" }

// encodeElements returns the JSON of each element of a list.
func encodeElements(list reflect.Value) []string {
	if !list.IsValid() {
		return nil
	}
	texts := make([]string, list.Len())
	for i := range texts {
		texts[i] = jsonString(list.Index(i))
	}
	return texts
}

// jsonString returns the JSON of a value.
func jsonString(value reflect.Value) string {
	text, err := json.Marshal(value.Interface())
	if err != nil {
		return fmt.Sprint(value.Interface())
	}
	return string(text)
}

// diffScalar compares two scalar values.
func diffScalar(name string, was, is reflect.Value) FieldDiff {
	f := FieldDiff{Name: name, Type: DiffEdited, Old: displayValue(was), New: displayValue(is)}
	switch {
	case !was.IsValid():
		f.Type = DiffAdded
	case !is.IsValid():
		f.Type = DiffDeleted
	case jsonString(was) == jsonString(is):
		f.Type = DiffNone
	case f.Old == f.New: // 1 and "1"
		f.Old, f.New = jsonString(was), jsonString(is)
	}
	return f
}

// displayValue formats a value for display.
func displayValue(value reflect.Value) string {
	if !value.IsValid() {
		return ""
	}
	switch v := value.Interface().(type) {
	case time.Duration:
		return v.String()
	case string:
		return v
	}
	return strings.Trim(jsonString(value), `"`)
}
