// This file writes HCL text.

package compose

import (
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/hashicorp/hcl/v2/hclwrite"

	"github.com/cluster/cluster/internal/hclquote"
)

// block is an HCL block under construction. Its attributes are written before its nested blocks.
type block struct {
	header     string
	attributes []string
	blocks     []*block
	optional   bool // it is left out if it is empty
}

// expression is HCL source text.
type expression string

// reference returns the expression for a value that the node resolves, such as attr.cpu.arch. It is
// escaped unless each part is an identifier: HCL rejects meta.10g, and reads meta.a.00 as an index.
func reference(name string) expression {
	for part := range strings.SplitSeq(name, ".") {
		if !hclsyntax.ValidIdentifier(part) {
			return quote("${" + name + "}")
		}
	}
	return expression(`"${` + name + `}"`)
}

// block adds a nested block.
func (b *block) block(kind string, labels ...string) *block {
	for _, label := range labels {
		kind += " " + string(quote(label))
	}
	nested := &block{header: kind}
	b.blocks = append(b.blocks, nested)
	return nested
}

// optionalBlock adds a nested block that is written only if it gets some content.
func (b *block) optionalBlock(kind string) *block {
	nested := b.block(kind)
	nested.optional = true
	return nested
}

// put adds an attribute.
func (b *block) put(name string, value any) *block {
	b.attributes = append(b.attributes, name+" = "+string(toExpression(value)))
	return b
}

// set adds an attribute unless its value is zero or empty.
func (b *block) set(name string, value any) *block {
	v := reflect.ValueOf(value)
	if v.IsZero() || (v.Kind() == reflect.Slice || v.Kind() == reflect.Map) && v.Len() == 0 {
		return b
	}
	return b.put(name, value)
}

func (b *block) text() string {
	var parts []string
	if len(b.attributes) > 0 {
		parts = append(parts, strings.Join(b.attributes, "\n")+"\n")
	}
	for _, nested := range b.blocks {
		if text := nested.text(); text != "" {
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

// format returns the block as a file in canonical format.
func (b *block) format() []byte { return hclwrite.Format([]byte(b.text())) }

func quote(text string) expression {
	return expression(hclquote.String(text))
}

// maxListWidth is the length above which a list gets a line for each item.
const maxListWidth = 72

func toExpression(value any) expression {
	switch value := value.(type) {
	case expression:
		return value
	case time.Duration:
		text := strings.Replace(value.String(), "m0s", "m", 1)
		return quote(strings.Replace(text, "h0m", "h", 1))
	case float64:
		return expression(strconv.FormatFloat(value, 'f', -1, 32))
	}
	var items []string
	switch v := reflect.ValueOf(value); v.Kind() {
	case reflect.String:
		return quote(v.String())
	case reflect.Slice:
		for i := range v.Len() {
			items = append(items, string(toExpression(v.Index(i).Interface())))
		}
		if line := strings.Join(items, ", "); len(line) <= maxListWidth {
			return expression("[" + line + "]")
		}
		return expression("[\n" + strings.Join(items, ",\n") + ",\n]")
	case reflect.Map:
		entries := map[string]expression{}
		for key, item := range v.Seq2() {
			entries[key.String()] = toExpression(item.Interface())
		}
		for _, key := range sortedKeys(entries) {
			items = append(items, objectKey(key)+" = "+string(entries[key]))
		}
		return expression("{\n" + strings.Join(items, "\n") + "\n}")
	}
	return expression(fmt.Sprint(value))
}

func objectKey(key string) string {
	if hclsyntax.ValidIdentifier(key) && key != "for" && key != "null" {
		return key
	}
	return string(quote(key))
}

// attributeAsBlock returns a map such as env as a block, so that it can stand between other blocks.
// If a key cannot be the name of an attribute, it has the syntax of an attribute.
func attributeAsBlock(name string, values map[string]expression) *block {
	b := &block{header: name}
	for _, key := range sortedKeys(values) {
		if objectKey(key) != key {
			b.header = name + " ="
		}
		b.put(objectKey(key), values[key])
	}
	return b
}
