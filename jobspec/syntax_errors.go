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
)

// explainSyntaxErrors are what the parser said of a text in the native syntax, as a person needs it: one mistake once, where it was made, and what to
// write. The parser goes on behind a mistake, and what it finds there is often the same again.
func explainSyntaxErrors(f File, diags hcl.Diagnostics) hcl.Diagnostics {
	if slices.ContainsFunc(diags, func(d *hcl.Diagnostic) bool { return d.Subject == nil }) {
		return diags
	}
	m := syntaxExplainer{text: f.Text, name: f.Name}
	diags = slices.Clone(diags)
	slices.SortStableFunc(diags, func(a, b *hcl.Diagnostic) int { return cmp.Compare(a.Subject.Start.Byte, b.Subject.Start.Byte) })
	var kept hcl.Diagnostics
	seen := map[string]bool{}
	if at := heredocTrailingSpace.FindSubmatchIndex(f.Text); at != nil && len(diags) > 0 && m.line(at[2]) == diags[0].Subject.Start.Line {
		return hcl.Diagnostics{{Severity: hcl.DiagError, Summary: "Trailing whitespace after heredoc marker", Subject: m.rangeAt(at[2]),
			Detail: fmt.Sprintf("Nothing may follow %.40s on its line; remove the whitespace.", f.Text[at[2]:at[3]])}}
	}
	for _, diag := range diags {
		switch diag.Summary {
		case "Invalid multi-line string", "Unterminated template string": // nothing behind it is what it seems to be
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
				continue // of a block whose beginning was not understood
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

// syntaxExplainer is a text that was not understood.
type syntaxExplainer struct {
	text   []byte
	name   string
	tokens hclsyntax.Tokens // made when they are asked for first
	braces []bracePair
}

// textAt is the text from a place on.
func (m *syntaxExplainer) textAt(offset int) string {
	if offset < 0 || offset > len(m.text) {
		return ""
	}
	return string(m.text[offset:min(len(m.text), offset+200)])
}

func (m *syntaxExplainer) lex() hclsyntax.Tokens {
	if m.tokens == nil {
		m.tokens, _ = hclsyntax.LexConfig(m.text, m.name, hcl.InitialPos)
	}
	return m.tokens
}

// shellReference is what begins like a reference and is one of a shell: ${x:-y}, ${x%.*}, ${#x}, ${!x}, ${x[@]}.
var shellReference = regexp.MustCompile(`^\$\{([#!]\w|\w+(:?[-+=?]|[#%/^,]|\[@\]|\[\*\]))`)

const shellEscapeHint = "${ starts an HCL interpolation; escape it as $${ to pass it to a shell."

var shellLengthReference = regexp.MustCompile(`(?:^|[^$])\$\{#\w`)

// heredocTrailingSpace is the beginning of a text of several lines with blanks behind it.
var heredocTrailingSpace = regexp.MustCompile(`(?m)(<<-?\w+)[ \t]+$`)

func (m *syntaxExplainer) line(at int) int { return 1 + bytes.Count(m.text[:at], []byte("\n")) }

// rangeAt is a byte of the text.
func (m *syntaxExplainer) rangeAt(at int) *hcl.Range {
	before := m.text[:at]
	here := hcl.Pos{Line: m.line(at), Column: 1 + utf8.RuneCount(before[1+bytes.LastIndexByte(before, '\n'):]), Byte: at}
	return &hcl.Range{Filename: m.name, Start: here, End: here}
}

// explain says of one mistake what to write.
func (m *syntaxExplainer) explain(diag *hcl.Diagnostic) *hcl.Diagnostic {
	d := *diag
	start := d.Subject.Start.Byte
	switch d.Summary {
	case "Invalid argument name":
		d.Detail = "Argument names must not be quoted in this block."
		if block := m.enclosingBlock(start); block != "" && isMapBlock(block) {
			d.Detail = fmt.Sprintf("Quoted names require a map, not a block: use %.40s = { … }, with an equals sign.", block)
		}
	case "Invalid template control keyword", "Invalid template directive":
		d.Detail = "%{ starts an HCL template directive; escape it as %%{ for a literal %{."
	case "Extra characters after interpolation expression", "Invalid expression", "Unclosed template interpolation sequence", "Missing expression", "Invalid character":
		before := max(0, start-100)
		if begin := bytes.LastIndex(m.text[before:min(start+2, len(m.text))], []byte("${")); begin >= 0 && shellReference.MatchString(m.textAt(before+begin)) {
			d.Detail = shellEscapeHint
		}
	case "Invalid escape sequence":
		d.Detail += ` Use \\ for a literal backslash.`
	case "Missing item separator":
		if start > 0 && start < len(m.text) && m.text[start-1] == '"' {
			d.Detail = `Either a comma is missing here, or the previous string contains a quote: escape it as \".`
		} else if line := m.text[1+bytes.LastIndexByte(m.text[:start], '\n') : start]; len(bytes.TrimSpace(line)) == 0 {
			d.Detail = "The previous line is missing a comma, or the ] that closes the list."
		}
	case "Missing newline after argument":
		if strings.HasPrefix(m.textAt(start), "{") {
			d.Summary, d.Detail = "Equals sign before a block", `A block takes no equals sign: group "NAME" { … }.`
		}
	case "Invalid single-argument block definition":
		d.Detail = "A single-line block can have only one argument; put each argument and the closing brace on its own line."
	case "Unclosed configuration block":
		if block := m.findMisaligned(-1); block != nil {
			d.Subject = &block.at
		}
		d.Detail = "The block that starts here has no closing brace."
	case "Argument or block definition required":
		if strings.HasPrefix(m.textAt(start), "}") {
			if block := m.findMisaligned(+1); block != nil {
				d.Subject = &block.closer
			}
			d.Summary, d.Detail = "Closing brace without a block", "There is an extra closing brace here or earlier."
		} else if block := m.enclosingBlock(start); strings.HasPrefix(m.textAt(d.Subject.End.Byte), ".") && isMapBlock(block) {
			d.Detail = fmt.Sprintf("Names with dots must be quoted, in a map: use %.40s = { … }, with an equals sign.", block)
		} else if strings.HasPrefix(m.textAt(d.Subject.End.Byte), ":") {
			d.Summary, d.Detail = "Colon after a name", fmt.Sprintf("An argument takes an equals sign: %.40s = …", m.text[start:d.Subject.End.Byte])
		}
	}
	return &d
}

// explainUnterminated tells of a text that does not end.
func (m *syntaxExplainer) explainUnterminated(diag *hcl.Diagnostic) *hcl.Diagnostic {
	d := *diag
	d.Summary = "Unterminated string"
	d.Detail = "A closing quote is missing on this line. For a multi-line string, use a heredoc: <<EOT, the text, and EOT on its own line."
	if at := shellLengthReference.FindAllIndex(m.text[:min(diag.Subject.Start.Byte, len(m.text))], -1); at != nil { // what follows was taken for a comment
		offset := at[len(at)-1][1] - len("${#x")
		d.Subject, d.Summary, d.Detail = m.rangeAt(offset), "Unescaped shell variable", shellEscapeHint
		return &d
	}
	var open *hclsyntax.Token
	for i, token := range m.lex() {
		switch token.Type {
		case hclsyntax.TokenOHeredoc:
			open = &m.tokens[i]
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

// bracePair are a block, or a value in braces.
type bracePair struct {
	name             string    // the first word of the line that it begins on
	at               hcl.Range // of that word
	open             int       // the place of the opening brace
	closer           hcl.Range // the closing one; empty if there is none
	closerStartsLine bool      // the closing one begins its line
}

// bracePairs are the braces of the text in the order in which they are opened.
func (m *syntaxExplainer) bracePairs() []bracePair {
	if m.braces != nil {
		return m.braces
	}
	all := []bracePair{}
	var open []int
	var line hclsyntax.Token // the first one of the line
	atStart := true
	for _, token := range m.lex() {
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
	m.braces = all
	return all
}

// enclosingBlock is the name of the innermost block around a place.
func (m *syntaxExplainer) enclosingBlock(offset int) string {
	name := ""
	for _, b := range m.bracePairs() {
		if b.open < offset && (b.closer.Empty() || offset < b.closer.Start.Byte) {
			name = b.name
		}
	}
	return name
}

// findMisaligned are the first braces whose end stands further left (-1) or right (+1) than their beginning: people lay files out as they mean them.
func (m *syntaxExplainer) findMisaligned(side int) *bracePair {
	var found *bracePair
	all := m.bracePairs()
	for i := range all {
		b := &all[i]
		if b.closerStartsLine && cmp.Compare(b.closer.Start.Column, b.at.Start.Column) == side && (found == nil || b.closer.Start.Byte < found.closer.Start.Byte) {
			found = b
		}
	}
	return found
}

// isMapBlock reports whether a block of this name stands for a map, which may also be written as a value. What the language does not know is
// in the config of a driver.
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
