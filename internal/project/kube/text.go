// This file represents text with references that a node resolves, and expands $(VAR).

package kube

import (
	"strings"

	"github.com/cluster/cluster/internal/text/hclblock"
)

// text is a sequence of literal text and references.
type text []textPart

type textPart struct {
	value       string
	isReference bool // value is a name such as NOMAD_ALLOC_IP
}

func literal(value string) text  { return text{{value: value}} }
func reference(name string) text { return text{{name, true}} }

// plus returns the concatenation, in which no two literal parts are adjacent.
func (t text) plus(more text) text {
	var sum text
	for _, parts := range []text{t, more} {
		for _, p := range parts {
			if last := len(sum) - 1; last >= 0 && !p.isReference && !sum[last].isReference {
				sum[last].value += p.value
			} else {
				sum = append(sum, p)
			}
		}
	}
	return sum
}

// dollarMeta is the meta key whose value is "$". Nodes expand ${NAME} in most settings but do not
// expand the result again, so a literal ${ is written with a reference to it.
const dollarMeta = "dollar"

// expression returns the text for a job file, and whether that needs dollarMeta.
func (t text) expression() (_ hclblock.Expression, needsDollar bool) {
	var whole, readable strings.Builder
	isReadable := true
	for _, p := range t {
		quoted := hclblock.Reference(p.value)
		if p.isReference {
			whole.WriteString("${" + p.value + "}")
		} else {
			escaped := strings.ReplaceAll(p.value, "${", "${NOMAD_META_"+dollarMeta+"}{")
			whole.WriteString(escaped)
			needsDollar, isReadable = needsDollar || escaped != p.value, isReadable && !strings.HasSuffix(p.value, "$")
			quoted = hclblock.Quote(escaped)
		}
		readable.WriteString(string(quoted[1 : len(quoted)-1]))
	}
	if !isReadable { // HCL would take the $ and the next reference for an escape sequence
		return hclblock.Quote(whole.String()), needsDollar
	}
	return hclblock.Expression(`"` + readable.String() + `"`), needsDollar
}

// maxExpansion limits the bytes of a value after expansion: Linux starts no process with a longer one.
const maxExpansion = 128 << 10

// expand replaces each $(NAME) that lookup knows, and $$ with $. ok is false if the result is too long.
func expand(value string, lookup func(name string) (text, bool)) (result text, ok bool) {
	var pending strings.Builder
	size := 0
	add := func(parts ...textPart) {
		for _, p := range parts {
			if size += len(p.value); !p.isReference {
				pending.WriteString(p.value)
				continue
			}
			result = append(result, textPart{value: pending.String()}, p)
			pending.Reset()
		}
	}
	for value != "" && size <= maxExpansion {
		before, after, found := strings.Cut(value, "$")
		add(textPart{value: before})
		switch {
		case !found:
		case strings.HasPrefix(after, "$"):
			add(textPart{value: "$"})
			after = after[1:]
		case strings.HasPrefix(after, "(") && strings.Contains(after, ")"):
			name, rest, _ := strings.Cut(after[1:], ")")
			replacement, known := lookup(name)
			if after = rest; !known {
				replacement = literal("$(" + name + ")")
			}
			add(replacement...)
		default:
			add(textPart{value: "$"})
		}
		value = after
	}
	return append(result, textPart{value: pending.String()}), size <= maxExpansion
}
