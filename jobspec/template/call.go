// This file wraps every template function to convert arguments, meter work and keep secrets out of
// errors.

package template

import (
	"errors"
	"fmt"
	"math"
	"reflect"
	"strconv"
	"strings"
)

// wrapFunction wraps f for use in templates. The wrapper converts the arguments, charges the budget
// and keeps values out of errors. f must return one result, or a result and an error. fullName is
// name with its sprig_ prefix, if it has one.
func (r *renderer) wrapFunction(name, fullName string, f any) func(args ...any) (any, error) {
	fn := reflect.ValueOf(f)
	kind := fn.Type()
	cost := callCost(fullName)
	isSprig := name != fullName || strings.HasPrefix(fullName, "sprig_")
	return func(args ...any) (result any, err error) {
		size := 0
		for i, arg := range args {
			if isSprig {
				args[i] = unwrapItem(arg)
			}
			n, err := estimateSize(arg)
			if err != nil {
				return nil, err
			}
			size += n
		}
		if err := r.spend(callSteps + cost + size/100); err != nil {
			return nil, err
		}
		if n := maxResultSize(fullName, args); n > r.remaining.valueBytes {
			return nil, r.allocate(n)
		}
		in, err := convertArgs(name, kind, args)
		if err != nil {
			return nil, err
		}
		defer func() {
			if p := recover(); p != nil {
				result, err = nil, safeErrorf("%s: invalid arguments", name)
			}
		}()
		out := fn.Call(in)
		if len(out) == 2 && !out[1].IsNil() {
			return nil, sanitizeError(name, out[1].Interface().(error))
		}
		result = out[0].Interface()
		resultSize, err := estimateSize(result)
		if err != nil {
			return nil, err
		}
		return result, r.allocate(resultSize)
	}
}

// sanitizeError returns a safeError unchanged. It replaces any other error, which might contain a
// secret, with one that only names the function.
func sanitizeError(name string, err error) error {
	if own := (*safeError)(nil); errors.As(err, &own) {
		return own
	}
	return safeErrorf("%s: invalid arguments", name)
}

// convertArgs converts the arguments to the function's parameter types. It is more lenient than
// text/template: variable items convert to strings, and a number converts to any numeric type that
// can hold it.
func convertArgs(name string, kind reflect.Type, args []any) ([]reflect.Value, error) {
	fixed := kind.NumIn()
	if kind.IsVariadic() {
		fixed--
	}
	if len(args) < fixed || len(args) > fixed && !kind.IsVariadic() {
		return nil, safeErrorf("%s takes %s, got %d", name, formatArgCount(fixed, kind.IsVariadic()), len(args))
	}
	in := make([]reflect.Value, len(args))
	for i, arg := range args {
		var want reflect.Type
		if i < fixed {
			want = kind.In(i)
		} else {
			want = kind.In(fixed).Elem()
		}
		v, ok := convertArg(arg, want)
		if !ok {
			return nil, safeErrorf("%s expects %s as its %s argument, got %s", name, typeName(want), ordinal(i+1), typeName(reflect.TypeOf(arg)))
		}
		in[i] = v
	}
	return in, nil
}

func convertArg(arg any, want reflect.Type) (reflect.Value, bool) {
	if arg == nil {
		switch want.Kind() {
		case reflect.Interface, reflect.Slice, reflect.Map, reflect.Pointer:
			return reflect.Zero(want), true
		}
		return reflect.Value{}, false
	}
	v := reflect.ValueOf(arg)
	if v.Type().AssignableTo(want) {
		return v, true
	}
	switch want.Kind() {
	case reflect.String:
		switch arg := arg.(type) {
		case item:
			return reflect.ValueOf(arg.Value), true
		case bool:
			return reflect.ValueOf(strconv.FormatBool(arg)), true
		}
		if v.Kind() == reflect.String || isNumber(v) {
			return reflect.ValueOf(fmt.Sprint(arg)).Convert(want), true
		}
	case reflect.Int, reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64, reflect.Uint, reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		if !isNumber(v) || v.CanFloat() && math.Abs(v.Float()) > 1<<53 {
			return reflect.Value{}, false
		}
		number := v.Convert(want)
		return number, number.Convert(v.Type()).Equal(v) && (toFloat(number) < 0) == (toFloat(v) < 0)
	case reflect.Float32, reflect.Float64:
		if isNumber(v) {
			return v.Convert(want), true
		}
	case reflect.Slice:
		if v.Kind() == reflect.Slice && want.Elem().Kind() != reflect.Uint8 {
			list := reflect.MakeSlice(want, v.Len(), v.Len())
			for i := range v.Len() {
				element, ok := convertArg(v.Index(i).Interface(), want.Elem())
				if !ok {
					return reflect.Value{}, false
				}
				list.Index(i).Set(element)
			}
			return list, true
		}
	case reflect.Map:
		if want == reflect.TypeFor[map[string]any]() && v.Kind() == reflect.Map && v.Type().Key().Kind() == reflect.String {
			m := make(map[string]any, v.Len())
			for it := v.MapRange(); it.Next(); {
				m[it.Key().String()] = unwrapItem(it.Value().Interface())
			}
			return reflect.ValueOf(m), true
		}
	}
	return reflect.Value{}, false
}

func isNumber(v reflect.Value) bool { return v.CanInt() || v.CanUint() || v.CanFloat() }

// unwrapItem returns the value of a variable item, and any other value unchanged.
func unwrapItem(v any) any {
	if i, ok := v.(item); ok {
		return i.Value
	}
	return v
}

// estimateSize returns the approximate printed size of a value in bytes. It rejects cyclic and
// deeply nested values.
func estimateSize(v any) (int, error) {
	switch v := v.(type) {
	case nil, bool, int, int64, float64:
		return 8, nil
	case string:
		return len(v), nil
	case item:
		return len(v.Value), nil
	}
	s := sizeEstimator{}
	s.add(reflect.ValueOf(v), 0)
	if s.tooDeep {
		return 0, permanentErrorf("a value contains itself, or is nested more than %d levels deep", maxDepth)
	}
	return s.bytes, nil
}

type sizeEstimator struct {
	bytes   int
	tooDeep bool
}

func (s *sizeEstimator) add(v reflect.Value, depth int) {
	if depth > maxDepth {
		s.tooDeep = true
	}
	if s.tooDeep || s.bytes > maxValueBytes {
		return
	}
	switch v.Kind() {
	case reflect.String:
		s.bytes += v.Len()
	case reflect.Interface, reflect.Pointer:
		if !v.IsNil() {
			s.add(v.Elem(), depth+1)
		}
	case reflect.Slice, reflect.Array:
		s.bytes += 8
		switch v.Type().Elem().Kind() {
		case reflect.Int, reflect.Int64, reflect.Uint8, reflect.Float64:
			s.bytes += v.Len() * int(v.Type().Elem().Size())
			return
		}
		for i := 0; i < v.Len() && !s.tooDeep && s.bytes <= maxValueBytes; i++ {
			s.add(v.Index(i), depth+1)
		}
	case reflect.Map:
		s.bytes += 8
		for it := v.MapRange(); it.Next() && !s.tooDeep && s.bytes <= maxValueBytes; {
			s.add(it.Key(), depth+1)
			s.add(it.Value(), depth+1)
		}
	case reflect.Struct:
		if v.Type() == reflect.TypeFor[item]() { // do not follow the pointer to its variable
			s.bytes += v.FieldByName("Value").Len()
			return
		}
		s.bytes += 8 * v.NumField()
		for i := range v.NumField() {
			if v.Type().Field(i).IsExported() {
				s.add(v.Field(i), depth+1)
			}
		}
	default:
		s.bytes += 8
	}
}
