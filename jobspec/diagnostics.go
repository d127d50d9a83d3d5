// This file formats errors and warnings with their source lines, and redacts environment values.

package jobspec

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
)

// maxDiagnostics limits the problems that are shown. A file of the wrong kind can have thousands.
const maxDiagnostics = 50

// Diagnostic is an error or warning about a job file.
type Diagnostic struct {
	File         string
	Line, Column int    // 1-based
	Text         string // the full message, without the location
	Source       string // the source line; "" if unknown
	Cause        error  `json:"-"` // of a failed function call, and not redacted; may be nil

	where string // the formatted location: file:line,column-column
}

// String formats the diagnostic with its location and source line.
func (d Diagnostic) String() string {
	if d.Source == "" {
		return d.where + ": " + d.Text
	}
	text, toCopy, found := strings.Cut(d.Text, "\n  ")
	text = fmt.Sprintf("%s: %s\n%6d | %s", d.where, text, d.Line, d.Source)
	if found {
		text += "\n  " + toCopy
	}
	return text
}

// Diagnostics is a list of diagnostics in source order.
type Diagnostics []Diagnostic

// Error formats the diagnostics, one after another.
func (d Diagnostics) Error() string {
	var b strings.Builder
	for i, one := range d {
		if i > 0 {
			b.WriteByte('\n')
		}
		if i == maxDiagnostics {
			fmt.Fprintf(&b, "… and %d more problems", len(d)-i)
			break
		}
		b.WriteString(one.String())
	}
	return b.String()
}

// diagnostics converts the errors in diags, removes duplicates and sorts them.
func (p *parser) diagnostics(diags hcl.Diagnostics) Diagnostics {
	var all Diagnostics
	seen := map[string]bool{}
	for _, diag := range diags {
		if diag.Severity != hcl.DiagError {
			continue
		}
		one := p.diagnostic(diag)
		if key := one.String(); !seen[key] { // a dynamic block repeats it for every generated block
			seen[key] = true
			all = append(all, one)
		}
	}
	lists.SortStable(all, func(a, b Diagnostic) int {
		return cmp.Or(cmp.Compare(p.fileOrder(a), p.fileOrder(b)), cmp.Compare(a.File, b.File), cmp.Compare(a.Line, b.Line), cmp.Compare(a.Column, b.Column))
	})
	return all
}

// fileOrder sorts problems in variable values before those in the job file.
func (p *parser) fileOrder(d Diagnostic) int {
	if d.File == p.config.File.Name {
		return 1
	}
	return 0
}

func (p *parser) diagnostic(diag *hcl.Diagnostic) Diagnostic {
	text := diag.Summary
	if diag.Detail != "" {
		if text != "" {
			text += "; "
		}
		text += diag.Detail
	}
	one := Diagnostic{File: p.config.File.Name, Line: 1, Column: 1, Text: truncate(p.redactEnvironment(text), 2000)}
	one.where = one.File
	if call, failed := hcl.DiagnosticExtra[hclsyntax.FunctionCallDiagExtra](diag); failed {
		one.Cause = call.FunctionCallError()
	}
	if diag.Subject != nil {
		at := *diag.Subject
		one.File, one.Line, one.Column, one.where = at.Filename, at.Start.Line, at.Start.Column, at.String()
		one.Source = sourceLine(p.files[at.Filename], at.Start)
	}
	return one
}

// minSecretRun is the shortest substring of an environment value that is redacted. A lower value
// would redact ordinary words in messages.
const minSecretRun = 8

// addSecret records an environment value that no message may show. source names its variable.
func (p *parser) addSecret(value, source string) {
	for _, text := range []string{value, strconv.Quote(value)} {
		for i := range len(text) - minSecretRun + 1 {
			p.secretRuns[text[i:i+minSecretRun]] = source
		}
	}
}

// redactEnvironment replaces environment values in a message, including truncated and partial ones,
// with the name of their variable. Such values are often secrets, and errors from functions and
// validation quote them.
func (p *parser) redactEnvironment(text string) string {
	var shown strings.Builder
	i := 0
	for ; i+minSecretRun <= len(text); i++ {
		source, found := p.secretRuns[text[i:i+minSecretRun]]
		if !found {
			shown.WriteByte(text[i])
			continue
		}
		for ; i+minSecretRun < len(text) && p.secretRuns[text[i+1:i+1+minSecretRun]] == source; i++ {
		}
		shown.WriteString("(" + source + ")")
		i += minSecretRun - 1
	}
	return strings.ToValidUTF8(shown.String()+text[min(i, len(text)):], "…")
}

const (
	maxShownLine = 160 // bytes of a source line that are shown
	shownContext = 60  // of those, how many precede the column in a long line
)

// sourceLine returns the line at a position, truncated to a readable length.
func sourceLine(text []byte, at hcl.Pos) string {
	// Skip whole chunks first: a large file can have thousands of diagnostics.
	const chunk = 1024
	skip := at.Line - 1
	for len(text) > chunk {
		lines := bytes.Count(text[:chunk], []byte("\n"))
		if lines >= skip {
			break
		}
		text, skip = text[chunk:], skip-lines
	}
	for range skip {
		_, rest, found := bytes.Cut(text, []byte("\n"))
		if !found {
			return ""
		}
		text = rest
	}
	line, _, _ := bytes.Cut(text, []byte("\n"))
	line = bytes.TrimRight(line, "\r")
	mark := ""
	// Columns count characters, not bytes, so this can only cut too early and show more context.
	if before := at.Column - shownContext; before > 0 && len(line) > maxShownLine && before < len(line) {
		line, mark = skipPartialRune(line[before:]), "…"
	}
	if len(line) > 2*maxShownLine {
		line = line[:2*maxShownLine] // truncate cuts again at a character boundary
	}
	return truncate(mark+printable(string(line)), maxShownLine)
}

// skipPartialRune drops the bytes before the first complete character.
func skipPartialRune(text []byte) []byte {
	for i := range min(len(text), utf8.UTFMax) {
		if utf8.RuneStart(text[i]) {
			return text[i:]
		}
	}
	return text
}

// printable replaces control characters and invalid UTF-8.
func printable(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) && r != '\t' {
			return utf8.RuneError
		}
		return r
	}, strings.ToValidUTF8(text, string(utf8.RuneError)))
}

// decodeFile normalizes the file's encoding for the parsers; see cluster.Text. If the file is not
// text, it is returned unchanged with a diagnostic.
func decodeFile(f File) (File, *hcl.Diagnostic) {
	text, err := cluster.Text(f.Text)
	textErr, _ := errors.AsType[*cluster.TextError](err)
	if textErr == nil {
		f.Text = text
		return f, checkText(f)
	}
	if bytes.IndexByte(f.Text, 0) >= 0 && !bytes.HasPrefix(f.Text, []byte("\xff\xfe")) && !bytes.HasPrefix(f.Text, []byte("\xfe\xff")) {
		return f, checkText(f) // a binary file, not a wrong encoding
	}
	pos := hcl.Pos{Line: textErr.Line, Column: textErr.Column}
	return f, &hcl.Diagnostic{Severity: hcl.DiagError, Detail: textErr.Cause, Subject: &hcl.Range{Filename: f.Name, Start: pos, End: pos}}
}

// checkText rejects binary files, whose syntax errors would be useless.
func checkText(f File) *hcl.Diagnostic {
	at, what := bytes.IndexByte(f.Text, 0), "a NUL byte"
	if at < 0 {
		for i, r := range string(f.Text) {
			if _, size := utf8.DecodeRune(f.Text[i:]); r == utf8.RuneError && size == 1 {
				at, what = i, fmt.Sprintf("the byte 0x%02x", f.Text[i])
				break
			}
		}
	}
	if at < 0 {
		return nil
	}
	line := bytes.Count(f.Text[:at], []byte("\n")) + 1
	pos := hcl.Pos{Line: line, Column: utf8.RuneCount(f.Text[bytes.LastIndexByte(f.Text[:at], '\n')+1:at]) + 1, Byte: at}
	return &hcl.Diagnostic{
		Severity: hcl.DiagError, Summary: "Not a text file",
		Detail:  fmt.Sprintf("A job file must be UTF-8 text, but contains %s here.", what),
		Subject: &hcl.Range{Filename: f.Name, Start: pos, End: pos},
	}
}

func truncate(text string, limit int) string {
	if len(text) <= limit {
		return text
	}
	return strings.ToValidUTF8(text[:limit], "") + "…"
}
