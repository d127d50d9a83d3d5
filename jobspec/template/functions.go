// This file defines the template functions that do not read cluster data.

package template

import (
	"bytes"
	"crypto/hmac"
	"crypto/md5"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"text/template"
	"time"
	"unicode"
)

var (
	typeInt    = reflect.TypeFor[int]()
	typeString = reflect.TypeFor[string]()
)

// lookupFunction returns the function with the given name, or nil if it is unknown or built into
// text/template. As in Nomad, this package's functions take precedence over Sprig's. Sprig's are
// also available with the prefix sprig_, which fullName includes.
func (r *renderer) lookupFunction(name string) (f any, fullName string) {
	if f := r.lookupReadFunction(name); f != nil {
		return f, name
	}
	if f := r.helperFunction(name); f != nil {
		return f, name
	}
	if why := deniedFunctions[name]; why != "" {
		return deniedFunction(name, why), name
	}
	if isBuiltin(name) {
		return nil, name
	}
	bare := strings.TrimPrefix(name, "sprig_")
	return r.sprig(bare), "sprig_" + bare
}

func (r *renderer) helperFunction(name string) any {
	switch name {
	// the task's environment
	case "env":
		return func(name string) string { value, _ := r.environment.Env(name); return value }
	case "mustEnv":
		return r.mustEnv
	case "envOrDefault":
		return r.envOrDefault
	case "file":
		return r.file
	case "timestamp":
		return r.timestamp
	case "scratch":
		return func() *scratch { return &r.scratch }
	case "sockaddr":
		return sockaddr

	// strings
	case "print":
		return fmt.Sprint
	case "printf":
		return fmt.Sprintf
	case "println":
		return fmt.Sprintln
	case "html":
		return template.HTMLEscaper
	case "js":
		return template.JSEscaper
	case "urlquery":
		return template.URLQueryEscaper
	case "indent":
		return indent
	case "join":
		return func(separator string, list []string) string { return strings.Join(list, separator) }
	case "replaceAll":
		return func(old, new, text string) string { return strings.ReplaceAll(text, old, new) }
	case "regexMatch":
		return regexMatch
	case "regexReplaceAll":
		return regexReplaceAll
	case "split":
		return split
	case "splitToMap":
		return splitToMap
	case "toLower":
		return strings.ToLower
	case "toUpper":
		return strings.ToUpper
	case "toTitle":
		return toTitle
	case "trim":
		return func(cutset, text string) string { return strings.Trim(text, cutset) }
	case "trimPrefix":
		return func(prefix, text string) string { return strings.TrimPrefix(text, prefix) }
	case "trimSuffix":
		return func(suffix, text string) string { return strings.TrimSuffix(text, suffix) }
	case "trimSpace":
		return strings.TrimSpace

	// encodings
	case "base64Decode":
		return base64Decoder(base64.StdEncoding)
	case "base64Encode":
		return func(text string) string { return base64.StdEncoding.EncodeToString([]byte(text)) }
	case "base64URLDecode":
		return base64Decoder(base64.URLEncoding)
	case "base64URLEncode":
		return func(text string) string { return base64.URLEncoding.EncodeToString([]byte(text)) }
	case "md5sum":
		return func(text string) string { sum := md5.Sum([]byte(text)); return hex.EncodeToString(sum[:]) }
	case "sha256Hex":
		return func(text string) string { sum := sha256.Sum256([]byte(text)); return hex.EncodeToString(sum[:]) }
	case "hmacSHA256Hex":
		return hmacSHA256Hex
	case "parseBool":
		return parseFunc("parseBool", "not a boolean", strconv.ParseBool)
	case "parseFloat":
		return parseFunc(name, "not a number", func(text string) (float64, error) { return strconv.ParseFloat(text, 64) })
	case "parseInt":
		return parseFunc(name, "not an integer", parseInt)
	case "parseUint":
		return parseFunc(name, "not an unsigned integer", func(text string) (uint64, error) { return strconv.ParseUint(text, 10, 64) })
	case "parseJSON":
		return parseJSON
	case "parseYAML":
		return parseYAML
	case "toYAML":
		return toYAML
	case "toTOML":
		return toTOML
	case "toJSON":
		return func(v any) (string, error) { return toJSON(v, "", true) }
	case "toJSONPretty":
		return func(v any) (string, error) { return toJSON(v, "  ", true) }
	case "toUnescapedJSON":
		return func(v any) (string, error) { return toJSON(v, "", false) }
	case "toUnescapedJSONPretty":
		return func(v any) (string, error) { return toJSON(v, "  ", false) }

	// lists and maps
	case "byKey":
		return byKey
	case "byPort":
		return byPort
	case "byMeta":
		return byMeta
	case "byTag":
		return byTag
	case "in":
		return in
	case "contains":
		return func(v, list any) bool { return in(list, v) }
	case "containsAll":
		return func(wanted []any, list any) bool {
			return !slices.ContainsFunc(wanted, func(v any) bool { return !in(list, v) })
		}
	case "containsAny":
		return func(wanted []any, list any) bool {
			return slices.ContainsFunc(wanted, func(v any) bool { return in(list, v) })
		}
	case "containsNone":
		return func(wanted []any, list any) bool {
			return !slices.ContainsFunc(wanted, func(v any) bool { return in(list, v) })
		}
	case "containsNotAll":
		return func(wanted []any, list any) bool {
			return slices.ContainsFunc(wanted, func(v any) bool { return !in(list, v) })
		}
	case "explode":
		return explode
	case "explodeMap":
		return explodeMap
	case "mergeMap":
		return func(to, from map[string]any) map[string]any { return merge(to, from, false) }
	case "mergeMapWithOverride":
		return func(to, from map[string]any) map[string]any { return merge(to, from, true) }
	case "loop":
		return loop

	// numbers
	case "add", "subtract", "multiply", "divide", "modulo", "minimum", "maximum":
		return func(b, a any) (any, error) { return calculate(name, a, b) }
	}
	return nil
}

// deniedFunction returns a function that always fails with advice.
func deniedFunction(name, advice string) any {
	return func(...any) (string, error) {
		return "", permanentErrorf("%s is not available in templates: %s", name, advice)
	}
}

// deniedFunctions maps the unsupported functions of consul-template to advice.
var deniedFunctions = map[string]string{
	"executeTemplate":  `use {{ template "name" . }}`,
	"plugin":           "run the command in a prestart task, and read its output with the file function",
	"writeToFile":      "add a template block for each file",
	"caLeaf":           "the cluster already encrypts traffic between nodes",
	"caRoots":          "the cluster already encrypts traffic between nodes",
	"connect":          "use service, which returns the same results",
	"partitions":       "only namespaces are supported",
	"peerings":         "cluster peering is not supported",
	"exportedServices": "cluster peering is not supported",
	"importedServices": "cluster peering is not supported",
	"spew_dump":        "use toJSONPretty to inspect a value",
	"spew_printf":      "use toJSONPretty to inspect a value",
	"spew_sdump":       "use toJSONPretty to inspect a value",
	"spew_sprintf":     "use toJSONPretty to inspect a value",
}

func isBuiltin(name string) bool {
	return slices.Contains([]string{"and", "call", "index", "slice", "len", "not", "or", "eq", "ge", "gt", "le", "lt", "ne"}, name)
}

func (r *renderer) mustEnv(name string) (string, error) {
	value, _ := r.environment.Env(name)
	if value == "" {
		return "", permanentErrorf("mustEnv: %.100q is unset or empty in the task's environment", r.redact(name))
	}
	return value, nil
}

func (r *renderer) envOrDefault(name, other string) string {
	if value, has := r.environment.Env(name); has {
		return value
	}
	return other
}

func (r *renderer) file(path string) (string, error) {
	path = strings.TrimSpace(path)
	if path == "" {
		return "", nil
	}
	text, err := r.environment.File(path)
	if err != nil {
		return "", safeErrorf("file: %s", r.redact(err.Error()))
	}
	return string(text), nil
}

func (r *renderer) timestamp(format ...string) (string, error) {
	now := r.environment.Now.UTC()
	switch {
	case len(format) == 0:
		return now.Format(time.RFC3339), nil
	case len(format) > 1:
		return "", safeErrorf("timestamp takes one format, such as %q, or unix", time.RFC3339)
	case format[0] == "unix":
		return strconv.FormatInt(now.Unix(), 10), nil
	}
	return now.Format(format[0]), nil
}

// indent adds spaces before each non-empty line.
func indent(spaces int, text string) (string, error) {
	if spaces < 0 {
		return "", safeErrorf("indent: the number of spaces must not be negative")
	}
	var b strings.Builder
	for line := range strings.Lines(text) {
		if line != "\n" {
			b.WriteString(strings.Repeat(" ", spaces))
		}
		b.WriteString(line)
	}
	return b.String(), nil
}

// toTitle capitalizes the first letter of each word. Punctuation such as an apostrophe or a dot
// does not end a word if a letter follows.
func toTitle(text string) string {
	letters := []rune(text)
	inWord := false
	for i, c := range letters {
		letter := unicode.IsLetter(c) || unicode.IsDigit(c) || unicode.IsMark(c) || c == '_'
		switch {
		case letter && !inWord:
			letters[i] = unicode.ToTitle(c)
			inWord = true
		case !letter:
			inWord = inWord && strings.ContainsRune("'’.:·", c) && i+1 < len(letters) && unicode.IsLetter(letters[i+1])
		}
	}
	return string(letters)
}

func regexMatch(expression, text string) (bool, error) {
	re, err := regexp.Compile(expression)
	if err != nil {
		return false, safeErrorf("regexMatch: invalid regular expression")
	}
	return re.MatchString(text), nil
}

func regexReplaceAll(expression, by, text string) (string, error) {
	re, err := regexp.Compile(expression)
	if err != nil {
		return "", safeErrorf("regexReplaceAll: invalid regular expression")
	}
	return re.ReplaceAllString(text, by), nil
}

func split(separator, text string) []string {
	if text = strings.TrimSpace(text); text == "" {
		return []string{}
	}
	return strings.Split(text, separator)
}

func splitToMap(between, inside, text string) map[string]string {
	m := map[string]string{}
	for _, part := range split(between, text) {
		if key, value, ok := strings.Cut(part, inside); ok {
			m[key] = value
		}
	}
	return m
}

func base64Decoder(encoding *base64.Encoding) func(string) (string, error) {
	return func(text string) (string, error) {
		decoded, err := encoding.DecodeString(text)
		if err != nil {
			return "", safeErrorf("the string is not valid in this base64 encoding")
		}
		return string(decoded), nil
	}
}

func hmacSHA256Hex(message, key string) string {
	h := hmac.New(sha256.New, []byte(key))
	h.Write([]byte(message))
	return hex.EncodeToString(h.Sum(nil))
}

func parseInt(text string) (int64, error) { return strconv.ParseInt(text, 10, 64) }

// parseFunc wraps a strconv function so that the empty string parses as zero. Errors describe the
// input with problem, and never quote it.
func parseFunc[T any](name, problem string, parse func(string) (T, error)) func(string) (T, error) {
	return func(text string) (value T, err error) {
		if text == "" {
			return value, nil
		}
		value, err = parse(text)
		if errors.Is(err, strconv.ErrRange) {
			return value, safeErrorf("%s: the number is too large", name)
		} else if err != nil {
			return value, safeErrorf("%s: the string is %s", name, problem)
		}
		return value, nil
	}
}

func parseJSON(text string) (any, error) {
	if text == "" {
		return map[string]any{}, nil
	}
	var v any
	if err := json.Unmarshal([]byte(text), &v); err != nil {
		return nil, safeErrorf("parseJSON: invalid JSON%s", jsonErrorOffset(err))
	}
	return v, nil
}

func jsonErrorOffset(err error) string {
	if e, ok := err.(*json.SyntaxError); ok {
		return fmt.Sprintf(" at character %d", e.Offset)
	}
	return ""
}

func toJSON(v any, indent string, escape bool) (string, error) {
	var b bytes.Buffer
	encoder := json.NewEncoder(&b)
	encoder.SetEscapeHTML(escape)
	encoder.SetIndent("", indent)
	if err := encoder.Encode(v); err != nil {
		return "", err
	}
	return strings.TrimSpace(b.String()), nil
}

// loop returns the integers in [0, n) for one argument, or in [first, end) for two.
func loop(limits ...any) ([]int64, error) {
	if len(limits) == 0 || len(limits) > 2 {
		return nil, safeErrorf("loop takes one or two numbers")
	}
	numbers := make([]int64, 2)
	for i, limit := range limits {
		if text, ok := unwrapItem(limit).(string); ok {
			n, err := parseFunc("loop", "not an integer", parseInt)(text)
			if err != nil {
				return nil, err
			}
			limit = n
		}
		n, ok := convertArg(limit, reflect.TypeFor[int64]())
		if !ok {
			return nil, safeErrorf("loop expects numbers")
		}
		numbers[2-len(limits)+i] = n.Int()
	}
	first, end := numbers[0], numbers[1]
	if end <= first {
		return nil, nil
	}
	if uint64(end)-uint64(first) > maxIterations {
		return nil, permanentErrorf("loop exceeds the limit of %d iterations", maxIterations)
	}
	values := make([]int64, 0, end-first)
	for i := first; i < end; i++ {
		values = append(values, i)
	}
	return values, nil
}
