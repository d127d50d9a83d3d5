// This file implements the template functions for lists, maps, scratch storage and arithmetic.

package template

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// byKey groups keys by their first path segment, and then by the rest.
func byKey(pairs []*pair) map[string]map[string]*pair {
	sorted := map[string]map[string]*pair{}
	for _, p := range pairs {
		top, rest, _ := strings.Cut(p.Key, "/")
		if rest == "" {
			continue
		}
		if sorted[top] == nil {
			sorted[top] = map[string]*pair{}
		}
		below := *p
		below.Key = rest
		sorted[top][rest] = &below
	}
	return sorted
}

func byPort(instances []*instance) map[int][]*instance {
	sorted := map[int][]*instance{}
	for _, i := range instances {
		sorted[i.Port] = append(sorted[i.Port], i)
	}
	return sorted
}

// byMeta groups service instances by the values of comma-separated meta keys, joined with "_". A
// missing value is "_no_KEY_". KEY|int pads a number to five digits, so that groups sort by it.
func byMeta(keys string, all []*instance) (map[string][]*instance, error) {
	if strings.Count(keys, ",") >= maxMetaKeys || len(keys) > maxMetaKeys*cluster.MaxNameLength {
		return nil, safeErrorf("byMeta takes at most %d keys of %d characters", maxMetaKeys, cluster.MaxNameLength)
	}
	groups := map[string][]*instance{}
	for _, i := range all {
		var values []string
		for key := range strings.SplitSeq(keys, ",") {
			key, numeric := strings.CutSuffix(key, "|int")
			value := cmp.Or(i.ServiceMeta[key], "_no_"+key+"_")
			if numeric {
				n, err := strconv.Atoi(cmp.Or(i.ServiceMeta[key], "0"))
				if err != nil {
					return nil, safeErrorf("byMeta: the value of a key with |int is not an integer")
				}
				value = fmt.Sprintf("%05d", n)
			}
			values = append(values, value)
		}
		group := strings.Map(func(c rune) rune {
			if c == '-' || c >= '0' && c <= '9' || c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' {
				return c
			}
			return '_'
		}, strings.Join(values, "_"))
		groups[group] = append(groups[group], i)
	}
	return groups, nil
}

// maxMetaKeys limits the keys of byMeta, whose work grows with both of its arguments.
const maxMetaKeys = 16

// byTag groups service instances or services by tag.
func byTag(list any) (map[string][]any, error) {
	sorted := map[string][]any{}
	switch list := list.(type) {
	case nil:
	case []*instance:
		for _, i := range list {
			for _, tag := range i.Tags {
				sorted[tag] = append(sorted[tag], i)
			}
		}
	case []*service:
		for _, s := range list {
			for _, tag := range s.Tags {
				sorted[tag] = append(sorted[tag], s)
			}
		}
	default:
		return nil, safeErrorf("byTag expects a list of services or service instances, got %s", typeName(reflect.TypeOf(list)))
	}
	return sorted, nil
}

// in reports whether a list contains an element, or a string a substring. Numbers of the same kind
// compare equal regardless of their size. A string never equals a number.
func in(list, v any) bool {
	v = unwrapItem(v)
	if text, ok := unwrapItem(list).(string); ok {
		part, ok := v.(string)
		return ok && strings.Contains(text, part)
	}
	l := reflect.ValueOf(list)
	if k := l.Kind(); k != reflect.Slice && k != reflect.Array {
		return false
	}
	wanted := reflect.ValueOf(v)
	for i := range l.Len() {
		element := reflect.ValueOf(unwrapItem(l.Index(i).Interface()))
		switch {
		case element.CanInt() && wanted.CanInt():
			if element.Int() == wanted.Int() {
				return true
			}
		case element.CanFloat() && wanted.CanFloat():
			if element.Float() == wanted.Float() {
				return true
			}
		case element.Kind() == reflect.String && wanted.Kind() == reflect.String:
			if element.String() == wanted.String() {
				return true
			}
		}
	}
	return false
}

// explode converts keys with slashes to nested maps.
func explode(pairs []*pair) (map[string]any, error) {
	m := map[string]any{}
	for _, p := range pairs {
		if err := setNested(m, p.Key, p.Value); err != nil {
			return nil, err
		}
	}
	return m, nil
}

func explodeMap(flat map[string]any) (map[string]any, error) {
	m := map[string]any{}
	for _, key := range slices.Sorted(maps.Keys(flat)) {
		if err := setNested(m, key, flat[key]); err != nil {
			return nil, err
		}
	}
	return m, nil
}

func setNested(m map[string]any, key string, value any) error {
	for {
		top, rest, below := strings.Cut(key, "/")
		if !below {
			if key != "" {
				m[key] = value
			}
			return nil
		}
		if m[top] == nil {
			m[top] = map[string]any{}
		}
		next, ok := m[top].(map[string]any)
		if !ok {
			return safeErrorf("explode: %q is both a key and a prefix of other keys", top)
		}
		m, key = next, rest
	}
}

// merge returns a deep merge of two maps, without modifying them. Values in to take precedence
// unless override is set.
func merge(to, from map[string]any, override bool) map[string]any {
	merged := maps.Clone(to)
	if merged == nil {
		merged = map[string]any{}
	}
	for key, value := range from {
		have, has := merged[key]
		inner, isMap := have.(map[string]any)
		other, areMaps := value.(map[string]any)
		switch {
		case isMap && areMaps:
			merged[key] = merge(inner, other, override)
		case !has || isEmpty(have) || override && !isEmpty(value):
			merged[key] = value
		}
	}
	return merged
}

func isEmpty(v any) bool {
	r := reflect.ValueOf(v)
	switch r.Kind() {
	case reflect.Invalid:
		return true
	case reflect.Slice, reflect.Map, reflect.String:
		return r.Len() == 0
	}
	return r.IsZero()
}

// scratch stores named values during a render. It rejects cyclic values, which could not be printed
// or compared.
type scratch struct {
	values map[string]any
	spend  func(work int) error
}

func (s *scratch) Key(name string) bool { _, has := s.values[name]; return has }
func (s *scratch) Get(name string) any  { return s.values[name] }

func (s *scratch) Set(name string, value any) (string, error) {
	if s.values == nil {
		s.values = map[string]any{}
	}
	s.values[name] = value
	return "", s.check(value)
}

func (s *scratch) check(value any) error {
	size, err := estimateSize(value)
	if err != nil {
		return err
	}
	return s.spend(callSteps + size/100)
}

func (s *scratch) SetX(name string, value any) (string, error) {
	if s.Key(name) {
		return "", nil
	}
	return s.Set(name, value)
}

func (s *scratch) MapSet(name, key string, value any) (string, error) {
	if !s.Key(name) {
		if _, err := s.Set(name, map[string]any{}); err != nil {
			return "", err
		}
	}
	m, ok := s.values[name].(map[string]any)
	if !ok {
		return "", safeErrorf("scratch: %q is not a map", name)
	}
	m[key] = value
	return "", s.check(m)
}

func (s *scratch) MapSetX(name, key string, value any) (string, error) {
	if m, ok := s.values[name].(map[string]any); ok {
		if _, has := m[key]; has {
			return "", nil
		}
	}
	return s.MapSet(name, key, value)
}

func (s *scratch) MapValues(name string) []any {
	m, _ := s.values[name].(map[string]any)
	var values []any
	for _, key := range slices.Sorted(maps.Keys(m)) {
		values = append(values, m[key])
	}
	return values
}

// calculate uses integer arithmetic if both operands are integers, and floating point otherwise.
func calculate(op string, a, b any) (any, error) {
	x, y := reflect.ValueOf(a), reflect.ValueOf(b)
	for _, v := range []reflect.Value{x, y} {
		if !v.IsValid() || !isNumber(v) {
			return nil, safeErrorf("%s expects numbers, got %s: use parseInt to convert a string", op, typeName(typeOf(v)))
		}
	}
	if x.CanFloat() || y.CanFloat() {
		if op == "modulo" {
			return nil, safeErrorf("modulo expects integers")
		}
		return calculateFloats(op, toFloat(x), toFloat(y), a, b)
	}
	if x.CanUint() && y.CanUint() {
		return calculateInts(op, x.Uint(), y.Uint())
	}
	return calculateInts(op, toInt(x), toInt(y))
}

func typeOf(v reflect.Value) reflect.Type {
	if !v.IsValid() {
		return nil
	}
	return v.Type()
}

func toFloat(v reflect.Value) float64 {
	switch {
	case v.CanInt():
		return float64(v.Int())
	case v.CanUint():
		return float64(v.Uint())
	}
	return v.Float()
}

func toInt(v reflect.Value) int64 {
	if v.CanUint() {
		return int64(min(v.Uint(), math.MaxInt64))
	}
	return v.Int()
}

func calculateInts[T int64 | uint64](op string, a, b T) (any, error) {
	if b == 0 && (op == "divide" || op == "modulo") {
		return nil, safeErrorf("%s: division by zero", op)
	}
	switch op {
	case "add":
		return a + b, nil
	case "subtract":
		return a - b, nil
	case "multiply":
		return a * b, nil
	case "divide":
		return a / b, nil
	case "modulo":
		return a % b, nil
	case "minimum":
		return min(a, b), nil
	case "maximum":
		return max(a, b), nil
	}
	return nil, fmt.Errorf("calculate %s", op)
}

// calculateFloats applies op to x and y. For minimum and maximum it returns the original operand, a
// or b, so an integer stays an integer.
func calculateFloats(op string, x, y float64, a, b any) (any, error) {
	switch op {
	case "add":
		return x + y, nil
	case "subtract":
		return x - y, nil
	case "multiply":
		return x * y, nil
	case "divide":
		return x / y, nil
	case "minimum":
		if x < y {
			return a, nil
		}
		return b, nil
	case "maximum":
		if x > y {
			return a, nil
		}
		return b, nil
	}
	return nil, fmt.Errorf("calculate %s", op)
}
