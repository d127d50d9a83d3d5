// This file implements sorting, filtering and pagination of lists.

package web

import (
	"cmp"
	"encoding"
	"iter"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/hashicorp/go-bexpr"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// cursor is an object's position in a list, ordered by index, namespace and ID. The index is 0 in
// lists that are not ordered by age, and the namespace is empty in lists that do not span
// namespaces.
type cursor struct {
	index     uint64
	namespace string
	id        string
}

func (c cursor) compare(d cursor) int {
	return cmp.Or(cmp.Compare(c.index, d.index), strings.Compare(c.namespace, d.namespace), strings.Compare(c.id, d.id))
}

// token encodes the cursor as a pagination token.
func (c cursor) token() string {
	switch {
	case c.index > 0:
		return strconv.FormatUint(c.index, 10) + "." + c.id
	case c.namespace != "":
		return c.namespace + "." + c.id
	}
	return c.id
}

// parse decodes a token that has the same format as the token of c.
func (c cursor) parse(token string) (cursor, error) {
	if c.index == 0 && c.namespace == "" {
		return cursor{id: token}, nil
	}
	before, id, ok := strings.Cut(token, ".")
	if ok && c.index == 0 {
		return cursor{namespace: before, id: id}, nil
	}
	index, err := strconv.ParseUint(before, 10, 64)
	if !ok || err != nil {
		return cursor{}, cluster.Errorf(cluster.CodeInvalid, "read next_token %.100q: use the %s of the previous page", token, api.HeaderNextToken)
	}
	return cursor{index: index, id: id}, nil
}

// lister sorts, filters and paginates objects of type T, and returns them as V.
type lister[T, V any] struct {
	cursor      func(*T) cursor
	filterInput func(*T) any // the value that filters see; if nil, the object itself
	view        func(*T) V   // the value in the response
	sorted      bool         // the objects are already in cursor order
}

// list returns the requested page.
func (l lister[T, V]) list(r *request, objects iter.Seq[*T]) (page, error) {
	matches, err := newFilter(r.list.filter)
	if err != nil {
		return page{}, err
	}
	found := slices.Collect(objects)
	if !l.sorted {
		l.sort(found)
	}
	if r.list.reverse {
		slices.Reverse(found)
	}
	if found, err = l.seek(r, found); err != nil {
		return page{}, err
	}
	views := []V{}
	for _, object := range found {
		if matches != nil {
			ok, err := matches(l.filterValue(object))
			if err != nil {
				return page{}, err
			}
			if !ok {
				continue
			}
		}
		if r.list.perPage > 0 && len(views) == r.list.perPage {
			return page{views, l.cursor(object).token()}, nil
		}
		views = append(views, l.view(object))
	}
	return page{items: views}, nil
}

func (l lister[T, V]) filterValue(object *T) any {
	if l.filterInput == nil {
		return object
	}
	return l.filterInput(object)
}

func (l lister[T, V]) sort(found []*T) {
	slices.SortFunc(found, func(a, b *T) int { return l.cursor(a).compare(l.cursor(b)) })
}

// seek skips the objects of earlier pages.
func (l lister[T, V]) seek(r *request, found []*T) ([]*T, error) {
	if r.list.next == "" || len(found) == 0 {
		return found, nil
	}
	begin, err := l.cursor(found[0]).parse(r.list.next)
	if err != nil {
		return nil, err
	}
	from, _ := slices.BinarySearchFunc(found, begin, func(object *T, begin cursor) int {
		if r.list.reverse {
			return begin.compare(l.cursor(object))
		}
		return l.cursor(object).compare(begin)
	})
	return found[from:], nil
}

const (
	maxFilter      = 4 << 10 // bytes
	maxFilterSteps = 50_000  // of the parser
)

// newFilter compiles a filter expression, or returns nil for an empty one. The result is not safe
// for concurrent use.
func newFilter(expression string) (func(datum any) (bool, error), error) {
	if expression == "" {
		return nil, nil
	}
	if len(expression) > maxFilter {
		return nil, cluster.Errorf(cluster.CodeInvalid, "failed to read filter expression: it exceeds the limit of 4 KB")
	}
	evaluator, err := bexpr.CreateEvaluator(expression, bexpr.WithHookFn(textValueHook), bexpr.WithMaxExpressions(maxFilterSteps))
	if err != nil {
		return nil, cluster.Errorf(cluster.CodeInvalid, "failed to read filter expression: %w", err)
	}
	return func(datum any) (ok bool, err error) {
		defer func() {
			// The library panics on some mismatched types.
			if panicValue := recover(); panicValue != nil {
				err = cluster.Errorf(cluster.CodeInvalid, "failed to read filter expression: %v", panicValue)
			}
		}()
		if ok, err = evaluator.Evaluate(datum); err != nil {
			return false, cluster.Errorf(cluster.CodeInvalid, "failed to read filter expression: %w", err)
		}
		return ok, nil
	}, nil
}

// textValueHook presents text marshalers, such as IDs, statuses and times, to filters as strings.
func textValueHook(v reflect.Value) reflect.Value {
	for v.Kind() == reflect.Interface && !v.IsNil() {
		v = v.Elem()
	}
	if !v.CanInterface() || v.Kind() == reflect.Pointer {
		return v
	}
	if m, ok := v.Interface().(encoding.TextMarshaler); ok {
		if text, err := m.MarshalText(); err == nil {
			return reflect.ValueOf(string(text))
		}
	}
	return v
}

// structFields converts a struct to a map for filters, which cannot see the fields of embedded
// structs.
func structFields(value any) map[string]any {
	v := reflect.ValueOf(value)
	m := make(map[string]any, v.NumField()+4)
	for i := range v.NumField() {
		m[v.Type().Field(i).Name] = v.Field(i).Interface()
	}
	return m
}

// filterSeq yields the objects for which keep returns true.
func filterSeq[T any](objects iter.Seq[*T], keep func(*T) bool) iter.Seq[*T] {
	return func(yield func(*T) bool) {
		for object := range objects {
			if keep(object) && !yield(object) {
				return
			}
		}
	}
}

// inNamespace reports whether the request's namespace parameter selects namespace.
func (r *request) inNamespace(namespace string) bool {
	return r.namespace == cluster.AllNamespaces || r.namespace == namespace
}
