// This file rewrites HCL syntax errors with advice for common mistakes.

package jobspec

import (
	"bytes"
	"cmp"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
)

// explainSyntaxErrors rewrites the native parser's diagnostics so that each mistake is reported
// once, at its cause, with a fix. The parser continues after an error and often reports the same
// mistake again.
func explainSyntaxErrors(f File, diags hcl.Diagnostics) hcl.Diagnostics {
	if slices.ContainsFunc(diags, func(d *hcl.Diagnostic) bool { return d.Subject == nil }) {
		return diags
	}
	m := syntaxExplainer{text: f.Text, name: f.Name}
	diags = slices.Clone(diags)
	lists.SortStable(diags, func(a, b *hcl.Diagnostic) int { return cmp.Compare(a.Subject.Start.Byte, b.Subject.Start.Byte) })
	var kept hcl.Diagnostics
	seen := map[string]bool{}
	if at := heredocTrailingSpace.FindSubmatchIndex(f.Text); at != nil && len(diags) > 0 && m.line(at[2]) == diags[0].Subject.Start.Line {
		return hcl.Diagnostics{{Severity: hcl.DiagError, Summary: "Trailing whitespace after heredoc marker", Subject: m.rangeAt(at[2]),
			Detail: fmt.Sprintf("Nothing may follow %.40s on its line; remove the whitespace.", f.Text[at[2]:at[3]])}}
	}
	for _, diag := range diags {
		switch diag.Summary {
		case "Invalid multi-line string", "Unterminated template string": // all later errors are consequences
			open := m.explainUnterminated(diag)
			return append(onOtherLines(kept, open.Subject.Start.Line), open)
		case "Invalid character":
			if n := len(kept); seen[diag.Detail] || n > 0 && kept[n-1].Summary == diag.Summary && kept[n-1].Subject.Start.Line == diag.Subject.Start.Line {
				continue
			}
			seen[diag.Detail] = true
			kept = onOtherLines(kept, diag.Subject.Start.Line)
		case "Argument or block definition required":
			if strings.HasPrefix(m.textAt(diag.Subject.Start.Byte), "}") && len(kept) > 0 {
				continue // it closes a block whose start failed to parse
			}
		}
		if n := len(kept); n > 0 && kept[n-1].Summary == "Invalid character" && kept[n-1].Subject.Start.Line == diag.Subject.Start.Line {
			continue
		}
		kept = append(kept, m.explain(diag))
	}
	return kept
}

func onOtherLines(diags hcl.Diagnostics, line int) hcl.Diagnostics {
	return slices.DeleteFunc(diags, func(d *hcl.Diagnostic) bool { return d.Subject.Start.Line == line })
}

// syntaxExplainer analyzes a file that has syntax errors.
type syntaxExplainer struct {
	text   []byte
	name   string
	tokens hclsyntax.Tokens // computed on first use
	braces []bracePair
}

// textAt returns up to 200 bytes from an offset.
func (e *syntaxExplainer) textAt(offset int) string {
	if offset < 0 || offset > len(e.text) {
		return ""
	}
	return string(e.text[offset:min(len(e.text), offset+200)])
}

func (e *syntaxExplainer) lex() hclsyntax.Tokens {
	if e.tokens == nil {
		e.tokens, _ = hclsyntax.LexConfig(e.text, e.name, hcl.InitialPos)
	}
	return e.tokens
}

// shellReference matches a shell expansion that looks like an HCL interpolation: ${x:-y}, ${x%.*},
// ${#x}, ${!x}, ${x[@]}.
var shellReference = regexp.MustCompile(`^\$\{([#!]\w|\w+(:?[-+=?]|[#%/^,]|\[@\]|\[\*\]))`)

const shellEscapeHint = "${ starts an HCL interpolation; escape it as $${ to pass it to a shell."

var shellLengthReference = regexp.MustCompile(`(?:^|[^$])\$\{#\w`)

// heredocTrailingSpace matches a heredoc's opening marker followed by whitespace.
var heredocTrailingSpace = regexp.MustCompile(`(?m)(<<-?\w+)[ \t]+$`)

func (e *syntaxExplainer) line(at int) int { return 1 + bytes.Count(e.text[:at], []byte("\n")) }

// rangeAt returns the empty range at a byte offset.
func (e *syntaxExplainer) rangeAt(at int) *hcl.Range {
	before := e.text[:at]
	here := hcl.Pos{Line: e.line(at), Column: 1 + utf8.RuneCount(before[1+bytes.LastIndexByte(before, '\n'):]), Byte: at}
	return &hcl.Range{Filename: e.name, Start: here, End: here}
}

// explain adds a fix to one syntax error.
func (e *syntaxExplainer) explain(diag *hcl.Diagnostic) *hcl.Diagnostic {
	d := *diag
	start := d.Subject.Start.Byte
	switch d.Summary {
	case "Invalid argument name":
		d.Detail = "Argument names must not be quoted in this block."
		if block := e.enclosingBlock(start); block != "" && isMapBlock(block) {
			d.Detail = fmt.Sprintf("Quoted names require a map, not a block: use %.40s = { … }, with an equals sign.", block)
		}
	case "Invalid template control keyword", "Invalid template directive":
		d.Detail = "%{ starts an HCL template directive; escape it as %%{ for a literal %{."
	case "Extra characters after interpolation expression", "Invalid expression", "Unclosed template interpolation sequence", "Missing expression", "Invalid character":
		before := max(0, start-100)
		if begin := bytes.LastIndex(e.text[before:min(start+2, len(e.text))], []byte("${")); begin >= 0 && shellReference.MatchString(e.textAt(before+begin)) {
			d.Detail = shellEscapeHint
		}
	case "Invalid escape sequence":
		d.Detail += ` Use \\ for a literal backslash.`
	case "Missing item separator":
		if start > 0 && start < len(e.text) && e.text[start-1] == '"' {
			d.Detail = `Either a comma is missing here, or the previous string contains a quote: escape it as \".`
		} else if line := e.text[1+bytes.LastIndexByte(e.text[:start], '\n') : start]; len(bytes.TrimSpace(line)) == 0 {
			d.Detail = "The previous line is missing a comma, or the ] that closes the list."
		}
	case "Missing newline after argument":
		if strings.HasPrefix(e.textAt(start), "{") {
			d.Summary, d.Detail = "Equals sign before a block", `A block takes no equals sign: group "NAME" { … }.`
		}
	case "Invalid single-argument block definition":
		d.Detail = "A single-line block can have only one argument; put each argument and the closing brace on its own line."
	case "Unclosed configuration block":
		if block := e.findMisaligned(-1); block != nil {
			d.Subject = &block.at
		}
		d.Detail = "The block that starts here has no closing brace."
	case "Argument or block definition required":
		if strings.HasPrefix(e.textAt(start), "}") {
			if block := e.findMisaligned(+1); block != nil {
				d.Subject = &block.closer
			}
			d.Summary, d.Detail = "Closing brace without a block", "There is an extra closing brace here or earlier."
		} else if block := e.enclosingBlock(start); strings.HasPrefix(e.textAt(d.Subject.End.Byte), ".") && isMapBlock(block) {
			d.Detail = fmt.Sprintf("Names with dots must be quoted, in a map: use %.40s = { … }, with an equals sign.", block)
		} else if strings.HasPrefix(e.textAt(d.Subject.End.Byte), ":") {
			d.Summary, d.Detail = "Colon after a name", fmt.Sprintf("An argument takes an equals sign: %.40s = …", e.text[start:d.Subject.End.Byte])
		}
	}
	return &d
}

// explainUnterminated describes an unterminated string or heredoc.
func (e *syntaxExplainer) explainUnterminated(diag *hcl.Diagnostic) *hcl.Diagnostic {
	d := *diag
	d.Summary = "Unterminated string"
	d.Detail = "A closing quote is missing on this line. For a multi-line string, use a heredoc: <<EOT, the text, and EOT on its own line."
	if at := shellLengthReference.FindAllIndex(e.text[:min(diag.Subject.Start.Byte, len(e.text))], -1); at != nil { // the rest of the line was parsed as a comment
		offset := at[len(at)-1][1] - len("${#x")
		d.Subject, d.Summary, d.Detail = e.rangeAt(offset), "Unescaped shell variable", shellEscapeHint
		return &d
	}
	var open *hclsyntax.Token
	for i, token := range e.lex() {
		switch token.Type {
		case hclsyntax.TokenOHeredoc:
			open = &e.tokens[i]
		case hclsyntax.TokenCHeredoc:
			open = nil
		}
	}
	if open != nil && diag.Summary == "Unterminated template string" {
		marker := strings.TrimSpace(strings.TrimLeft(string(open.Bytes), "<-"))
		d.Subject = &open.Range
		d.Subject.End = d.Subject.Start
		d.Detail = fmt.Sprintf("The heredoc that starts here runs to the end of the file: close it with %.40s on its own line.", marker)
	}
	return &d
}

// bracePair is a block or an object value.
type bracePair struct {
	name             string    // the first token on the line of the opening brace
	at               hcl.Range // range of that token
	open             int       // offset of the opening brace
	closer           hcl.Range // the closing brace; empty if there is none
	closerStartsLine bool
}

// bracePairs returns the file's brace pairs, ordered by their opening brace.
func (e *syntaxExplainer) bracePairs() []bracePair {
	if e.braces != nil {
		return e.braces
	}
	all := []bracePair{}
	var open []int
	var line hclsyntax.Token // the first token of the current line
	atStart := true
	for _, token := range e.lex() {
		if token.Type == hclsyntax.TokenNewline || token.Type == hclsyntax.TokenComment {
			atStart = true
			continue
		}
		first := atStart
		if atStart = false; first {
			line = token
		}
		switch token.Type {
		case hclsyntax.TokenOBrace:
			open = append(open, len(all))
			all = append(all, bracePair{name: string(line.Bytes), at: line.Range, open: token.Range.Start.Byte})
		case hclsyntax.TokenCBrace:
			if last := len(open) - 1; last >= 0 {
				all[open[last]].closer, all[open[last]].closerStartsLine = token.Range, first
				open = open[:last]
			}
		}
	}
	e.braces = all
	return all
}

// enclosingBlock returns the name of the innermost block around an offset.
func (e *syntaxExplainer) enclosingBlock(offset int) string {
	name := ""
	for _, b := range e.bracePairs() {
		if b.open < offset && (b.closer.Empty() || offset < b.closer.Start.Byte) {
			name = b.name
		}
	}
	return name
}

// findMisaligned returns the first pair whose closing brace is indented less (-1) or more (+1) than
// its first line. Indentation shows the structure that the author intended.
func (e *syntaxExplainer) findMisaligned(side int) *bracePair {
	var found *bracePair
	all := e.bracePairs()
	for i := range all {
		b := &all[i]
		if b.closerStartsLine && cmp.Compare(b.closer.Start.Column, b.at.Start.Column) == side && (found == nil || b.closer.Start.Byte < found.closer.Start.Byte) {
			found = b
		}
	}
	return found
}

// isMapBlock reports whether a block with this name is a map, which can also be written as an
// attribute. Unknown names count as maps, because they belong to a driver's config.
func isMapBlock(name string) bool {
	known := name == "job"
	for _, n := range jobBlockTypes() {
		for _, f := range cluster.Fields(n.typ) {
			if f.HCL == name && f.Kind == cluster.FieldAttribute && f.Type.Kind() == reflect.Map {
				return true
			}
			known = known || f.HCL == name && f.Kind != cluster.FieldLabel
		}
	}
	return !known
}
