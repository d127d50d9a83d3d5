// This file describes the job types by reflection (Field), and locates validation problems in a job
// (Path, Problem).

package cluster

import (
	"cmp"
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"sync"

	"github.com/agext/levenshtein"
)

// Path is a location in a job, in job file terms: `group "web" > task "app" > driver`. The empty
// path is the job itself. Jobs submitted as JSON use the same paths.
type Path string

// maxQuoted limits how much of a user's text a message quotes.
const maxQuoted = 40

// Field returns the path of an attribute, or of a single block, inside p.
func (p Path) Field(name string) Path {
	if p == "" {
		return Path(name)
	}
	return p + " > " + Path(name)
}

// Label returns the path of a labelled block inside p. Long labels are truncated.
func (p Path) Label(block, label string) Path {
	return p.Field(fmt.Sprintf("%s %.*q", block, maxQuoted, label))
}

// Index returns the path of an unlabelled block inside p, counting from 0.
func (p Path) Index(block string, index int) Path {
	return p.Field(block + "[" + strconv.Itoa(index) + "]")
}

// Last returns the last element of the path, so that Parent().Field(Last()) is the path.
func (p Path) Last() string {
	parent := p.Parent()
	if parent == "" {
		return string(p)
	}
	return string(p[len(parent)+len(" > "):])
}

// Parent returns the path without its last element. The job is its own parent.
func (p Path) Parent() Path {
	// A label can contain the separator, so an element ends only outside quotes.
	for end := len(p); end > 0; {
		i := strings.LastIndex(string(p[:end]), " > ")
		if i < 0 {
			break
		}
		if !insideQuotes(string(p[:i])) {
			return p[:i]
		}
		end = i
	}
	return ""
}

// Within reports whether p is outer or inside it.
func (p Path) Within(outer Path) bool {
	return outer == "" || p == outer || strings.HasPrefix(string(p), string(outer)+" > ")
}

func insideQuotes(text string) bool {
	inside := false
	for i := 0; i < len(text); i++ {
		switch {
		case text[i] == '\\' && inside:
			i++
		case text[i] == '"':
			inside = !inside
		}
	}
	return inside
}

// Problem is one validation error or warning about a job.
type Problem struct {
	Path Path
	// Text can end with indented lines that contain a snippet to copy.
	Text string
	// Code and Subject are set only for problems that callers react to.
	Code    ProblemCode `json:",omitempty"`
	Subject string      `json:",omitempty"`
}

// ProblemCode classifies a [Problem].
type ProblemCode string

// Problem codes, each with the meaning of Problem.Subject. The values are part of the HTTP API.
const (
	ProblemVariable   ProblemCode = "variable"    // the path of a variable that a task will wait for
	ProblemUnrunnable ProblemCode = "unrunnable"  // what all nodes lack for an option, and the remedy
	ProblemIngressTag ProblemCode = "ingress_tag" // the name of the tag
	ProblemAllowCaps  ProblemCode = "allow_caps"  // the name of a node that lacks default capabilities
	ProblemAllowance  ProblemCode = "allowance"   // the permissions that nodes must allow the namespace, as JSON
	ProblemNoEngine   ProblemCode = "no_engine"   // the name of a group that needs Docker Engine
)

// String formats the problem for display.
func (p Problem) String() string {
	if p.Path == "" {
		return p.Text
	}
	return string(p.Path) + ": " + p.Text
}

// PathOf extracts the path from a formatted Problem. For a problem with the whole job, the result
// can be text that is not a valid path.
func PathOf(problem string) Path {
	for i := range len(problem) {
		if strings.HasPrefix(problem[i:], ": ") && !insideQuotes(problem[:i]) {
			return Path(problem[:i])
		}
	}
	return ""
}

// Problems is a list of validation errors. Errors of this package that concern several locations
// wrap it, so that callers can get the paths with errors.As.
type Problems []Problem

// maxListed limits the problems that are printed.
const maxListed = 50

// Error lists the first maxListed problems, one per line.
func (p Problems) Error() string {
	plural := "s"
	if len(p) == 1 {
		plural = ""
	}
	return fmt.Sprintf("invalid job: %d problem%s:\n * ", len(p), plural) + strings.Join(p.lines(), "\n * ")
}

// Lines formats the first maxListed problems as the API's warnings: one per line, apart from
// snippets.
func (p Problems) Lines() string { return strings.Join(p.lines(), "\n") }

// lineJoiner joins all lines except indented snippets.
var lineJoiner = strings.NewReplacer("\n  ", "\n  ", "\n", " ")

func (p Problems) lines() []string {
	var lines []string
	for i, problem := range p {
		if i == maxListed {
			lines = append(lines, fmt.Sprintf("… and %d more", len(p)-i))
			break
		}
		lines = append(lines, lineJoiner.Replace(problem.String()))
	}
	return lines
}

// Err returns nil if there are no problems, and otherwise a CodeInvalid error that wraps them.
func (p Problems) Err() error {
	if len(p) == 0 {
		return nil
	}
	return Errorf(CodeInvalid, "%w", p)
}

func (p *Problems) add(at Path, format string, args ...any) {
	*p = append(*p, Problem{Path: at, Text: fmt.Sprintf(format, args...)})
}

// Values of Field.Kind.
const (
	FieldAttribute = ""      // name = value; a map can also be written as a block
	FieldBlock     = "block" // name { … }, repeated for a slice, labelled for a map
	FieldLabel     = "label" // the label of the enclosing block
	FieldBody      = "body"  // a block with free-form content
)

// Field describes a field of a job struct, as parsed from its tags.
type Field struct {
	Name    string // in Go and in JSON
	HCL     string // in a job file; "" if not available there
	Kind    string
	Index   int // in the Go struct
	Type    reflect.Type
	Default string   // its value when unset; "" if that is the zero value or depends on other fields
	Enum    []string // the allowed values, or nil
	// Deprecated is the advice for a deprecated field, and "" for other fields.
	Deprecated string
	Required   bool // a job file must set it
	Key        bool // it distinguishes list elements, as a label would
	Inherit    bool // it can also be set in an enclosing block
	Replace    bool // a change requires new allocations
	Refers     bool // it can contain references that only a node resolves
	State      bool // the servers write it, and it is not part of the job's Spec

	displayName string
}

// BlockType returns the struct type of the field's blocks, or nil if the field is not a block.
func (f Field) BlockType() reflect.Type {
	t := f.Type
	for t.Kind() == reflect.Slice || t.Kind() == reflect.Pointer || t.Kind() == reflect.Map {
		t = t.Elem()
	}
	if f.Kind != FieldBlock || t.Kind() != reflect.Struct {
		return nil
	}
	return t
}

// DisplayName returns the field's name in paths and messages: its usual job file name, or else its JSON
// name.
func (f Field) DisplayName() string { return f.displayName }

// Fields returns the fields of a job struct in order. The result is shared: do not modify it.
func Fields(block reflect.Type) []Field {
	if known, ok := fieldCache.Load(block); ok {
		return known.([]Field)
	}
	var fields []Field
	for i := range block.NumField() {
		f := block.Field(i)
		parts := strings.Split(f.Tag.Get("hcl"), ",")
		field := Field{Name: f.Name, HCL: parts[0], Index: i, Type: f.Type, Default: f.Tag.Get("default"), Enum: strings.Fields(f.Tag.Get("enum")), Deprecated: f.Tag.Get("deprecated")}
		if field.HCL == "-" {
			field.HCL = ""
		}
		field.displayName = cmp.Or(field.HCL, field.Name)
		for _, word := range parts[1:] {
			switch word {
			case "required":
				field.Required = true
			case "key":
				field.Key = true
			case "inherit":
				field.Inherit = true
			case "replace":
				field.Replace = true
			case "refers":
				field.Refers = true
			case "state":
				field.State = true
			default:
				if usual, ok := strings.CutPrefix(word, "as="); ok {
					field.displayName = usual
					continue
				}
				field.Kind = word
			}
		}
		fields = append(fields, field)
	}
	fieldCache.Store(block, fields)
	return fields
}

var fieldCache sync.Map // reflect.Type → []Field

// Label returns the field that holds the label of a struct's block, or nil.
func Label(block reflect.Type) *Field {
	return firstField(block, func(f *Field) bool { return f.Kind == FieldLabel })
}

// keyField returns the label or key attribute that distinguishes list elements, or nil if only
// their order does.
func keyField(block reflect.Type) *Field {
	return firstField(block, func(f *Field) bool { return f.Kind == FieldLabel || f.Key })
}

func firstField(block reflect.Type, is func(*Field) bool) *Field {
	fields := Fields(block)
	for i := range fields {
		if is(&fields[i]) {
			return &fields[i]
		}
	}
	return nil
}

// Nearest returns the known name that is closest to a misspelled one, or "" if none is close.
func Nearest(name string, known []string) string {
	best, distance := "", min(3, len(name)/2+1)
	for _, candidate := range known {
		if len(name) > 100 {
			break
		}
		if d := levenshtein.Distance(name, candidate, nil); d < distance || d == distance && candidate < best {
			best, distance = candidate, d
		}
	}
	return best
}
