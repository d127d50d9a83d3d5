package jobspec

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/hashicorp/hcl/v2"

	"github.com/cluster/cluster/cluster"
)

// maxDiagnostics is how many problems are shown; a file of nonsense has thousands.
const maxDiagnostics = 50

// Diagnostic is one thing to say about a job file.
type Diagnostic struct {
	File         string
	Line, Column int    // counted from 1
	Text         string // complete, without place
	Source       string // the line of the file, "" if it is not known

	where string // the place as it is shown: file:line,column-column
}

// String is the problem with its place and its line.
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

// Diagnostics are in the order of the files.
type Diagnostics []Diagnostic

// Error shows the problems one below the other.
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

// diagnostics are the errors among what was found, each once, in order.
func (p *parser) diagnostics(diags hcl.Diagnostics) Diagnostics {
	var all Diagnostics
	seen := map[string]bool{}
	for _, diag := range diags {
		if diag.Severity != hcl.DiagError {
			continue
		}
		one := p.diagnostic(diag)
		if key := one.String(); !seen[key] { // a dynamic block says it once for each block it makes
			seen[key] = true
			all = append(all, one)
		}
	}
	slices.SortStableFunc(all, func(a, b Diagnostic) int {
		return cmp.Or(cmp.Compare(p.fileOrder(a), p.fileOrder(b)), cmp.Compare(a.File, b.File), cmp.Compare(a.Line, b.Line), cmp.Compare(a.Column, b.Column))
	})
	return all
}

// fileOrder orders files: what is wrong with values comes before the job file.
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
	if diag.Subject != nil {
		at := *diag.Subject
		one.File, one.Line, one.Column, one.where = at.Filename, at.Start.Line, at.Start.Column, at.String()
		one.Source = sourceLine(p.files[at.Filename], at.Start)
	}
	return one
}

// minSecretRun is how many bytes in a row of a value of the environment are hidden. Less would hide words that messages have anyway.
const minSecretRun = 8

// addSecret notes a value of the environment, source, which no message may show.
func (p *parser) addSecret(value, source string) {
	for _, text := range []string{value, strconv.Quote(value)} {
		for i := range len(text) - minSecretRun + 1 {
			p.secretRuns[text[i:i+minSecretRun]] = source
		}
	}
}

// redactEnvironment is a message with names in the place of what it has of values of the environment, be it cut short or a part of them.
// Such a value is often a secret, and what functions and rules say quotes it.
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
	maxShownLine = 160 // bytes of a line that are shown
	shownContext = 60  // of these, before the place, where the line is longer
)

// sourceLine is the line of a text at a place, cut where it becomes unreadable.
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
	// Columns count characters, and bytes are never fewer: a cut that is too early shows more.
	if before := at.Column - shownContext; before > 0 && len(line) > maxShownLine && before < len(line) {
		line, mark = skipPartialRune(line[before:]), "…"
	}
	if len(line) > 2*maxShownLine {
		line = line[:2*maxShownLine] // which clip cuts where a character ends
	}
	return truncate(mark+printable(string(line)), maxShownLine)
}

// skipPartialRune is a text from its first whole character on.
func skipPartialRune(text []byte) []byte {
	for i := range min(len(text), utf8.UTFMax) {
		if utf8.RuneStart(text[i]) {
			return text[i:]
		}
	}
	return text
}

// printable replaces what a terminal would obey instead of showing.
func printable(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) && r != '\t' {
			return utf8.RuneError
		}
		return r
	}, strings.ToValidUTF8(text, string(utf8.RuneError)))
}

// decodeFile is the file with its text as the parsers take it: see cluster.Text. If it is none, the file is as it was given.
func decodeFile(f File) (File, *hcl.Diagnostic) {
	text, err := cluster.Text(f.Text)
	textErr, _ := errors.AsType[*cluster.TextError](err)
	if textErr == nil {
		f.Text = text
		return f, checkText(f)
	}
	if bytes.IndexByte(f.Text, 0) >= 0 && !bytes.HasPrefix(f.Text, []byte("\xff\xfe")) && !bytes.HasPrefix(f.Text, []byte("\xfe\xff")) {
		return f, checkText(f) // a program or a picture, in no encoding
	}
	pos := hcl.Pos{Line: textErr.Line, Column: textErr.Column}
	return f, &hcl.Diagnostic{Severity: hcl.DiagError, Detail: textErr.Cause, Subject: &hcl.Range{Filename: f.Name, Start: pos, End: pos}}
}

// checkText refuses what is no text at all: the syntax errors of a program or a picture help nobody.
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
