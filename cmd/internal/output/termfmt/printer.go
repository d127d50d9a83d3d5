// Package termfmt formats terminal output: tables, colors, times and sizes. It removes control
// characters from untrusted text.
package termfmt

import (
	"encoding/json"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode/utf8"
)

// Printer writes lines, tables and times for people to read. It is not safe for concurrent use.
type Printer struct {
	Out        io.Writer
	ErrOut     io.Writer
	Now        func() time.Time
	Color      bool
	IsTerminal bool // Out is a terminal
}

// Line prints a line without terminal escapes, except the colors of Paint. Newlines are kept, so a
// caller that prints rows must pass user text through OneLine.
func (p *Printer) Line(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	var b strings.Builder
	for p.Color {
		color := ownColor.FindStringIndex(text)
		if color == nil {
			break
		}
		b.WriteString(Printable(text[:color[0]]) + text[color[0]:color[1]])
		text = text[color[1]:]
	}
	fmt.Fprintln(p.Out, b.String()+Printable(text))
}

// ownColor matches the escape sequences that Paint writes.
var ownColor = regexp.MustCompile(`\x1b\[([012]|[39][1-6])m`)

// Text prints untrusted text: sanitized on a terminal, and unchanged otherwise.
func (p *Printer) Text(text string) {
	if p.IsTerminal {
		text = Printable(text)
	}
	fmt.Fprintln(p.Out, text)
}

// Heading prints an empty line and a section title.
func (p *Printer) Heading(title string) { fmt.Fprintf(p.Out, "\n%s\n", p.Bold(OneLine(title))) }

// PrintError prints an error to ErrOut.
func (p *Printer) PrintError(err error) {
	fmt.Fprintf(p.ErrOut, "Error: %s\n", Printable(err.Error()))
}

// Warn prints a warning to ErrOut.
func (p *Printer) Warn(format string, args ...any) {
	fmt.Fprintf(p.ErrOut, "Warning: %s\n", Printable(fmt.Sprintf(format, args...)))
}

// JSON prints a value as indented JSON.
func (p *Printer) JSON(value any) error {
	e := json.NewEncoder(p.Out)
	e.SetEscapeHTML(false)
	e.SetIndent("", "    ")
	return e.Encode(value)
}

// Table prints rows in aligned columns, two spaces apart. The first row is the header.
func (p *Printer) Table(rows [][]string) {
	for _, line := range p.TableLines(rows) {
		fmt.Fprintln(p.Out, line)
	}
}

// TableLines returns the lines that Table would print.
func (p *Printer) TableLines(rows [][]string) []string {
	var widths []int
	for _, row := range rows {
		for i, cell := range row {
			if i == len(widths) {
				widths = append(widths, 0)
			}
			widths[i] = max(widths[i], utf8.RuneCountInString(OneLine(OrNone(cell))))
		}
	}
	lines := make([]string, len(rows))
	for r, row := range rows {
		var b strings.Builder
		for i, cell := range row {
			text := OneLine(OrNone(cell))
			space := ""
			if i < len(row)-1 {
				space = strings.Repeat(" ", widths[i]-utf8.RuneCountInString(text)+2)
			}
			if r == 0 {
				text = p.Bold(text)
			} else {
				text = p.Status(text)
			}
			b.WriteString(text + space)
		}
		lines[r] = strings.TrimRight(b.String(), " ")
	}
	return lines
}

// Paint wraps text in the ANSI color with the given SGR code, if colors are enabled.
func (p *Printer) Paint(code, text string) string {
	if !p.Color || text == "" {
		return text
	}
	return "\x1b[" + code + "m" + text + "\x1b[0m"
}

// Bold returns text in bold, if colors are enabled.
func (p *Printer) Bold(text string) string { return p.Paint("1", text) }

// Faint returns dimmed text, if colors are enabled.
func (p *Printer) Faint(text string) string { return p.Paint("2", text) }

// Status colors known status words green, red or yellow, and leaves other text unchanged. In
// "status (detail)", the detail determines the color.
func (p *Printer) Status(text string) string {
	word := text
	if status, rest, ok := strings.Cut(text, " ("); ok && slices.Contains([]string{"pending", "running", "dead", "complete"}, status) {
		word = strings.TrimSuffix(rest, ")")
	}
	switch word {
	case "running", "complete", "successful", "ready", "eligible", "healthy", "alive", "passing":
		return p.Paint("32", text)
	case "failed", "lost", "down", "unhealthy", "restarting", "cancelled":
		return p.Paint("31", text)
	case "pending", "blocked", "initializing", "ineligible", "stopping":
		return p.Paint("33", text)
	}
	return text
}

// Timestamp formats Unix nanoseconds as a local time followed by its age. It returns None for zero.
func (p *Printer) Timestamp(ns int64) string {
	if ns == 0 {
		return None
	}
	t := time.Unix(0, ns)
	return t.In(p.Now().Location()).Format(time.DateTime) + " (" + p.Ago(ns) + ")"
}

// Ago formats Unix nanoseconds relative to now, such as "1h5m ago". It returns None for zero.
func (p *Printer) Ago(ns int64) string {
	if ns == 0 {
		return None
	}
	d := p.Now().Sub(time.Unix(0, ns))
	if d < 0 {
		return "in " + Duration(-d)
	}
	return Duration(d) + " ago"
}

// Since is like Ago for a time.Time.
func (p *Printer) Since(at time.Time) string {
	if at.IsZero() {
		return None
	}
	return p.Ago(at.UnixNano())
}

// EventTime formats a time of day, with the date unless it is today. A zero time means now.
func (p *Printer) EventTime(at time.Time) string {
	now := p.Now()
	if at.IsZero() {
		at = now
	}
	if at = at.In(now.Location()); at.YearDay() != now.YearDay() || at.Year() != now.Year() {
		return at.Format(time.DateTime)
	}
	return at.Format(time.TimeOnly)
}

// Clock returns the current time as the prefix of a log line.
func (p *Printer) Clock() string { return p.Now().Format(time.RFC3339) }
