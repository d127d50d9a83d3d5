// Package hclblock writes the HCL text of generated files.
package hclblock

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/hashicorp/hcl/v2/hclwrite"
)

// Block is an HCL block under construction. Its attributes are written before its nested blocks.
type Block struct {
	header     string
	attributes []string
	Blocks     []*Block
	optional   bool // it is left out if it is empty
}

// Expression is HCL source text.
type Expression string

// Reference returns the expression for a value that the node resolves, such as attr.cpu.arch. It is
// escaped unless each part is an identifier: HCL rejects meta.10g, and reads meta.a.00 as an index.
func Reference(name string) Expression {
	for part := range strings.SplitSeq(name, ".") {
		if !hclsyntax.ValidIdentifier(part) {
			return Quote("${" + name + "}")
		}
	}
	return Expression(`"${` + name + `}"`)
}

// Block adds a nested block.
func (b *Block) Block(kind string, labels ...string) *Block {
	for _, label := range labels {
		kind += " " + string(Quote(label))
	}
	nested := &Block{header: kind}
	b.Blocks = append(b.Blocks, nested)
	return nested
}

// OptionalBlock adds a nested block that is written only if it gets some content.
func (b *Block) OptionalBlock(kind string) *Block {
	nested := b.Block(kind)
	nested.optional = true
	return nested
}

// Put adds an attribute.
func (b *Block) Put(name string, value any) *Block {
	b.attributes = append(b.attributes, name+" = "+string(toExpression(value)))
	return b
}

// Set adds an attribute unless its value is zero or empty.
func (b *Block) Set(name string, value any) *Block {
	v := reflect.ValueOf(value)
	if v.IsZero() || (v.Kind() == reflect.Slice || v.Kind() == reflect.Map) && v.Len() == 0 {
		return b
	}
	return b.Put(name, value)
}

// Text returns the block without indentation.
func (b *Block) Text() string {
	var parts []string
	if len(b.attributes) > 0 {
		parts = append(parts, strings.Join(b.attributes, "\n")+"\n")
	}
	for _, nested := range b.Blocks {
		if text := nested.Text(); text != "" {
			parts = append(parts, text)
		}
	}
	switch {
	case len(parts) > 0:
		return b.header + " {\n" + strings.Join(parts, "\n") + "}\n"
	case b.optional:
		return ""
	}
	return b.header + " {}\n"
}

// Format returns the block as a file in canonical format.
func (b *Block) Format() []byte { return hclwrite.Format([]byte(b.Text())) }

// Quote returns a string literal.
func Quote(text string) Expression {
	return Expression(String(text))
}

// maxListWidth is the length above which a list gets a line for each item.
const maxListWidth = 72

func toExpression(value any) Expression {
	switch value := value.(type) {
	case Expression:
		return value
	case time.Duration:
		text := strings.Replace(value.String(), "m0s", "m", 1)
		return Quote(strings.Replace(text, "h0m", "h", 1))
	case float64:
		return Expression(strconv.FormatFloat(value, 'f', -1, 32))
	}
	var items []string
	switch v := reflect.ValueOf(value); v.Kind() {
	case reflect.String:
		return Quote(v.String())
	case reflect.Slice:
		for i := range v.Len() {
			items = append(items, string(toExpression(v.Index(i).Interface())))
		}
		if line := strings.Join(items, ", "); len(line) <= maxListWidth {
			return Expression("[" + line + "]")
		}
		return Expression("[\n" + strings.Join(items, ",\n") + ",\n]")
	case reflect.Map:
		entries := map[string]Expression{}
		for key, item := range v.Seq2() {
			entries[key.String()] = toExpression(item.Interface())
		}
		for _, key := range slices.Sorted(maps.Keys(entries)) {
			items = append(items, objectKey(key)+" = "+string(entries[key]))
		}
		return Expression("{\n" + strings.Join(items, "\n") + "\n}")
	}
	return Expression(fmt.Sprint(value))
}

func objectKey(key string) string {
	if hclsyntax.ValidIdentifier(key) && key != "for" && key != "null" {
		return key
	}
	return string(Quote(key))
}

// Map returns a map such as env as a block, so that it can stand between other blocks.
// If a key cannot be the name of an attribute, it has the syntax of an attribute.
func Map(name string, values map[string]Expression) *Block {
	b := &Block{header: name}
	for _, key := range slices.Sorted(maps.Keys(values)) {
		if objectKey(key) != key {
			b.header = name + " ="
		}
		b.Put(objectKey(key), values[key])
	}
	return b
}
