// Package manual has the helpers that the reference page generators share: reading doc comments,
// and formatting types, values and table cells.
package manual

import (
	"cmp"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"reflect"
	"strings"
	"time"
)

// Comments returns the doc comments of the structs in a directory ("Job") and of their fields
// ("Job.ID"), each on one line.
func Comments(dir string) (map[string]string, error) {
	files, err := filepath.Glob(filepath.Join(dir, "*.go"))
	if err != nil {
		return nil, err
	}
	comments := map[string]string{}
	for _, path := range files {
		if strings.HasSuffix(path, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.ParseComments)
		if err != nil {
			return nil, err
		}
		for _, decl := range file.Decls {
			general, ok := decl.(*ast.GenDecl)
			if !ok {
				continue
			}
			for _, spec := range general.Specs {
				if named, ok := spec.(*ast.TypeSpec); ok {
					collect(comments, named, general.Doc)
				}
			}
		}
	}
	return comments, nil
}

func collect(comments map[string]string, named *ast.TypeSpec, doc *ast.CommentGroup) {
	structType, ok := named.Type.(*ast.StructType)
	if !ok {
		return
	}
	comments[named.Name.Name] = oneLine(doc.Text())
	for _, field := range structType.Fields.List {
		text := cmp.Or(field.Doc.Text(), field.Comment.Text())
		for _, name := range field.Names {
			comments[named.Name.Name+"."+name.Name] = oneLine(text)
		}
	}
}

func oneLine(text string) string { return strings.Join(strings.Fields(text), " ") }

// Kind returns the name of a type as the manual shows it.
func Kind(t reflect.Type) string {
	if t == reflect.TypeFor[time.Duration]() {
		return "duration"
	}
	switch t.Kind() {
	case reflect.Pointer:
		return Kind(t.Elem())
	case reflect.Bool:
		return "bool"
	case reflect.Int, reflect.Int64, reflect.Uint64, reflect.Float64:
		return "number"
	case reflect.Slice:
		return "list of " + Kind(t.Elem())
	case reflect.Map:
		return "map of " + Kind(t.Elem())
	}
	return "string"
}

// Value formats a value as it is written in a file. It returns "" for empty lists and unsupported
// types.
func Value(value reflect.Value) string {
	if duration, ok := value.Interface().(time.Duration); ok {
		text := duration.String()
		if strings.HasSuffix(text, "m0s") {
			text = strings.TrimSuffix(text, "0s")
		}
		if strings.HasSuffix(text, "h0m") {
			text = strings.TrimSuffix(text, "0m")
		}
		return text
	}
	switch value.Kind() {
	case reflect.Bool, reflect.Int, reflect.Int64, reflect.Float64, reflect.String:
		return fmt.Sprint(value.Interface())
	case reflect.Slice:
		if list, ok := value.Interface().([]string); ok && len(list) > 0 {
			return "[" + strings.ReplaceAll(strings.Trim(fmt.Sprintf("%q", list), "[]"), `" "`, `", "`) + "]"
		}
	}
	return ""
}

// Cell escapes text for a Markdown table cell.
func Cell(text string) string {
	return strings.NewReplacer("|", `\|`, "<", "&lt;").Replace(strings.TrimSpace(text))
}
