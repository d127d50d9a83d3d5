// This file lists and merges the variables of job files and variable files.

package jobspec

import (
	"maps"
	"slices"
	"strings"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/hashicorp/hcl/v2/hclwrite"
)

// Declared returns the sorted names of the variables that a job file declares, or nil if the file
// does not parse.
func Declared(f File) []string {
	names := map[string]bool{}
	content, _ := partialContent(f, rootSchema)
	if content == nil {
		return nil
	}
	for _, b := range content.Blocks.OfType("variable") {
		names[b.Labels[0]] = true
	}
	for _, b := range content.Blocks.OfType("variables") {
		attributes, _ := b.Body.JustAttributes()
		for name := range attributes {
			names[name] = true
		}
	}
	return slices.Sorted(maps.Keys(names))
}

// Assigned returns the sorted names of the variables that a variable file sets, or nil if the file
// does not parse.
func Assigned(f File) []string {
	_, rest := partialContent(f, &hcl.BodySchema{})
	if rest == nil {
		return nil
	}
	attributes, _ := rest.JustAttributes()
	return slices.Sorted(maps.Keys(attributes))
}

// partialContent returns the part of a file that matches the schema, and the remainder. Both are
// nil if the file does not parse.
func partialContent(f File, schema *hcl.BodySchema) (*hcl.BodyContent, hcl.Body) {
	p := &parser{config: Config{File: f}, files: map[string][]byte{}}
	body := p.parse(f)
	if body == nil {
		return nil, nil
	}
	found, rest, _ := body.PartialContent(schema)
	return found, rest
}

// MergeVariableFiles merges variable files into one text with the same effect. Later files take
// precedence. The result is native HCL even for JSON input, except that a single file is returned
// as it is. The files must be valid for Parse.
func MergeVariableFiles(files []File) string {
	files = slices.Clone(files)
	for i := range files {
		files[i], _ = decodeFile(files[i])
	}
	if len(files) == 1 {
		return strings.TrimRight(string(files[0].Text), "\n") + "\n"
	}
	var texts []string
	taken := map[string]bool{}
	for _, f := range slices.Backward(files) {
		text := formatValues(f, taken)
		texts = append(texts, text)
		for _, name := range Assigned(f) {
			taken[name] = true
		}
	}
	slices.Reverse(texts)
	return strings.Join(texts, "")
}

// formatValues returns the file's assignments that are not in taken, in source order.
func formatValues(f File, taken map[string]bool) string {
	_, rest := partialContent(f, &hcl.BodySchema{})
	if rest == nil {
		return ""
	}
	p := &parser{config: Config{File: f}, files: map[string][]byte{}, budget: maxWork}
	p.root = newScope()
	var b strings.Builder
	attributes, _ := rest.JustAttributes()
	for _, attr := range inSourceOrder(attributes) {
		if taken[attr.Name] {
			continue
		}
		if _, native := attr.Expr.(hclsyntax.Expression); native {
			b.WriteString(strings.TrimRight(string(attr.Range.SliceBytes(f.Text)), "\n") + "\n")
		} else if value, diags := attr.Expr.Value(nil); !diags.HasErrors() {
			file := hclwrite.NewEmptyFile()
			file.Body().SetAttributeValue(attr.Name, value)
			b.Write(file.Bytes())
		}
	}
	return b.String()
}
