// This file turns template errors into messages that contain no secrets.

package template

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// safeError is an error message for users that contains no value that the template has read.
type safeError struct {
	text      string
	permanent bool // more lookup results cannot fix it
}

func (e *safeError) Error() string { return e.text }

// safeErrorf returns an error that may disappear once more lookups are resolved.
func safeErrorf(format string, args ...any) error {
	return &safeError{text: fmt.Sprintf(format, args...)}
}

// permanentErrorf returns an error in the template itself.
func permanentErrorf(format string, args ...any) error {
	return &safeError{text: fmt.Sprintf(format, args...), permanent: true}
}

// The formats of text/template's errors. They are compiled only when an error occurs.
const (
	parseErrorPattern = `^template: :(\d+)(?::\d+)?: ([\s\S]*)$`
	execErrorPattern  = `^template: :(\d+):\d+: executing "(?:[^"\\]|\\.)*" at <([\s\S]*?)>: ([\s\S]*)$`
)

func match(pattern, text string) []string {
	return regexp.MustCompile(pattern).FindStringSubmatch(text)
}

// explainError rewrites an error with its line and cause. Errors from text/template can contain
// values, so it keeps only the parts that are known to be safe.
func explainError(err error) error {
	own := (*safeError)(nil)
	text := err.Error()
	if m := match(execErrorPattern, text); m != nil {
		why := ""
		if errors.As(err, &own) {
			why = own.text
		} else {
			why = explainExecution(m[3])
		}
		if at := shortExpression(m[2]); at != "" {
			why += " (at " + at + ")"
		}
		return cluster.Errorf(cluster.CodeInvalid, "line %s: %s", m[1], why)
	}
	if errors.As(err, &own) {
		return cluster.Errorf(cluster.CodeInvalid, "%s", own.text)
	}
	if m := match(parseErrorPattern, text); m != nil {
		return cluster.Errorf(cluster.CodeInvalid, "line %s: %s", m[1], explainParsing(m[2]))
	}
	return cluster.Errorf(cluster.CodeInvalid, "the template cannot be rendered")
}

// shortExpression returns an expression for use in messages, truncated if it is long. It returns ""
// for an expression that instrumentation added.
func shortExpression(expression string) string {
	if expression == functionOut || expression == functionEnter || strings.HasPrefix(expression, functionField) {
		return ""
	}
	expression, _, _ = strings.Cut(expression, " | "+functionField)
	text := strings.Join(strings.Fields(strings.TrimSuffix(expression, " | "+functionOut)), " ")
	if letters := []rune(text); len(letters) > 60 {
		return string(letters[:60]) + "…"
	}
	return text
}

// explainParsing rewords a parser error. Those are safe, because the parser sees only the
// template's text.
func explainParsing(text string) string {
	if m := match(`^unclosed action started at [^:]*:(\d+)$`, text); m != nil {
		return "the action on line " + m[1] + " is not closed: }} is missing"
	}
	for _, known := range []struct{ part, means string }{
		{"unexpected EOF", "a block is not closed: {{ end }} is missing"},
		{"unexpected {{end}}", "unexpected {{ end }} without an open block"},
		{"unclosed action", "an action is not closed: }} is missing"},
		{"max expression depth exceeded", "parentheses are nested too deeply"},
		{"missing value for", text + ": add an argument"},
	} {
		if strings.Contains(text, known.part) {
			return known.means
		}
	}
	return strings.ReplaceAll(text, " in operand", "")
}

const (
	noFieldPattern    = `^can't evaluate field (\w+) in type (\S+)$`
	nilPointerPattern = `^nil (?:pointer evaluating \S+?\.(\w+)|data; no entry for key "([^"]*)")$`
	noEntryPattern    = `^map has no entry for key "([^"]*)"$`
	noTemplatePattern = `^template "[^"]*" not defined$`
	wrongArgsPattern  = `^wrong number of args for \w+: want (?:at least )?\d+ got \d+$`
	comparisonPattern = `^error calling (eq|ne|lt|le|gt|ge): (?:incompatible types|invalid type) for comparison`
	callErrorPattern  = `^error calling (\w+): `
)

func explainExecution(text string) string {
	if m := match(noFieldPattern, text); m != nil {
		return fmt.Sprintf("no field %s in %s", m[1], cmp.Or(typeNames[m[2]], genericTypeName(m[2]))+suggestField(m[2], m[1]))
	}
	if m := match(nilPointerPattern, text); m != nil {
		return fmt.Sprintf("cannot read %s of a nil value", m[1]+m[2])
	}
	if m := match(noEntryPattern, text); m != nil {
		return fmt.Sprintf("key %q not found", m[1])
	}
	if match(noTemplatePattern, text) != nil || match(wrongArgsPattern, text) != nil {
		return text
	}
	if m := match(comparisonPattern, text); m != nil {
		if strings.Contains(text, "template.item") {
			return m[1] + " compares only strings and numbers: use .Value for the string of an item"
		}
		return m[1] + " compares only values of the same type: use parseInt to convert a string to a number"
	}
	if strings.HasPrefix(text, "range can't iterate over ") {
		return "range expects a list, a map or a number"
	}
	if strings.HasPrefix(text, "error calling index: ") {
		return "index: out of range"
	}
	if m := match(callErrorPattern, text); m != nil {
		return m[1] + ": invalid arguments"
	}
	return "invalid operation for this value"
}

func unknownFunction(c callSite) error {
	hint := ""
	if suggestion := cluster.Nearest(c.name, functionNames()); suggestion != "" {
		hint = fmt.Sprintf(": did you mean %s?", suggestion)
	}
	return cluster.Errorf(cluster.CodeInvalid, "line %d: unknown function %.40q%s", c.line, c.name, hint)
}

func formatArgCount(n int, orMore bool) string {
	text := strconv.Itoa(n) + " arguments"
	if n == 1 {
		text = "1 argument"
	}
	if orMore {
		text += " or more"
	}
	return text
}

func ordinal(n int) string {
	if n <= 3 {
		return []string{"first", "second", "third"}[n-1]
	}
	return strconv.Itoa(n) + "th"
}

// typeName returns a type's name for error messages.
func typeName(t reflect.Type) string {
	if t == nil {
		return "nil (does the value exist?)"
	}
	if name := typeNames[t.String()]; name != "" {
		return name
	}
	switch t.Kind() {
	case reflect.String:
		return "a string"
	case reflect.Bool:
		return "a boolean"
	case reflect.Slice, reflect.Array:
		return "a list"
	case reflect.Map:
		return "a map"
	case reflect.Struct, reflect.Pointer:
		return "an object"
	}
	return "a number"
}

var typeNames = map[string]string{
	"string": "a string", "template.item": "a variable item", "template.items": "a variable's items",
	"*template.instance": "a service instance", "*template.service": "a service", "*template.secret": "a secret",
	"*template.pair": "a key", "*template.metadata": "a variable", "*template.node": "a node", "*template.variable": "a variable",
}

// genericTypeName describes a type that is not in typeNames, given its Go name.
func genericTypeName(kind string) string {
	switch {
	case strings.HasPrefix(kind, "[]"):
		return "a list: use range to iterate over it, or index to get one element"
	case strings.HasPrefix(kind, "map["):
		return "a map"
	case strings.HasPrefix(kind, "int"), strings.HasPrefix(kind, "uint"), strings.HasPrefix(kind, "float"):
		return "a number"
	}
	return "this value"
}

// suggestField suggests a similar field name, or else lists the type's fields.
func suggestField(kind, name string) string {
	t := map[string]reflect.Type{
		"template.item": reflect.TypeFor[item](), "*template.instance": reflect.TypeFor[instance](), "*template.service": reflect.TypeFor[service](),
		"*template.secret": reflect.TypeFor[secret](), "*template.pair": reflect.TypeFor[pair](), "*template.metadata": reflect.TypeFor[metadata](),
		"*template.node": reflect.TypeFor[node](), "*template.variable": reflect.TypeFor[variable](),
	}[kind]
	if t == nil {
		return ""
	}
	var names []string
	for i := range t.NumField() {
		if f := t.Field(i); f.IsExported() {
			names = append(names, f.Name)
		}
	}
	if suggestion := cluster.Nearest(name, names); suggestion != "" {
		return ": did you mean " + suggestion + "?"
	}
	return "; its fields are " + strings.Join(names, ", ")
}

// functionNames returns the candidates for a misspelled function name.
func functionNames() []string {
	return strings.Fields(`add base64Decode base64Encode base64URLDecode base64URLEncode byKey byMeta byPort byTag contains containsAll containsAny
		containsNone containsNotAll datacenters divide env envOrDefault explode explodeMap file hmacSHA256Hex in indent join key keyExists
		keyOrDefault loop ls maximum md5sum mergeMap mergeMapWithOverride minimum modulo multiply mustEnv node nodes nomadService nomadServices
		nomadVar nomadVarExists nomadVarList nomadVarListSafe parseBool parseFloat parseInt parseJSON parseUint parseYAML pkiCert regexMatch
		regexReplaceAll replaceAll safeLs safeTree scratch secret secrets service services sha256Hex sockaddr split splitToMap subtract timestamp
		toJSON toJSONPretty toLower toTOML toTitle toUnescapedJSON toUnescapedJSONPretty toUpper toYAML tree trim trimPrefix trimSpace trimSuffix
		and html index js len not or print printf println slice urlquery eq ge gt le lt ne`)
}
