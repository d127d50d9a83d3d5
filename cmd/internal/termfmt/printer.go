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

// output is where all that people read is formatted: tables, pairs, times, colours. It is not safe for concurrent use.
type Printer struct {
	Out        io.Writer
	ErrOut     io.Writer
	Now        func() time.Time
	Color      bool
	IsTerminal bool // w is a terminal
}

// Line prints text without terminal escapes, except the colors of paint. Newlines stay: a caller that
// prints rows passes user text through OneLine.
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

// ownColor matches the escape sequences that paint writes.
var ownColor = regexp.MustCompile(`\x1b\[([012]|[39][1-6])m`)

// Text prints a text that came from elsewhere: as it is for programs, and harmless to a terminal.
func (p *Printer) Text(text string) {
	if p.IsTerminal {
		text = Printable(text)
	}
	fmt.Fprintln(p.Out, text)
}

// Heading prints the title of a section, an empty line before it.
func (p *Printer) Heading(title string) { fmt.Fprintf(p.Out, "\n%s\n", p.Bold(OneLine(title))) }

// PrintError prints why the command did not do what it was asked.
func (p *Printer) PrintError(err error) {
	fmt.Fprintf(p.ErrOut, "Error: %s\n", Printable(err.Error()))
}

// Warn prints a line that is no part of the answer.
func (p *Printer) Warn(format string, args ...any) {
	fmt.Fprintf(p.ErrOut, "Warning: %s\n", Printable(fmt.Sprintf(format, args...)))
}

// JSON prints an object of the API as it came.
func (p *Printer) JSON(value any) error {
	e := json.NewEncoder(p.Out)
	e.SetEscapeHTML(false)
	e.SetIndent("", "    ")
	return e.Encode(value)
}

// Table prints rows with aligned columns, two spaces apart, the first row being the titles.
func (p *Printer) Table(rows [][]string) {
	for _, line := range p.TableLines(rows) {
		fmt.Fprintln(p.Out, line)
	}
}

// TableLines are the lines of a table.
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

func (p *Printer) Paint(code, text string) string {
	if !p.Color || text == "" {
		return text
	}
	return "\x1b[" + code + "m" + text + "\x1b[0m"
}

func (p *Printer) Bold(text string) string { return p.Paint("1", text) }

func (p *Printer) Faint(text string) string { return p.Paint("2", text) }

// Status colours the words for good, bad and waiting, and nothing else. Of a status with a person's word beside it, that counts.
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

// Timestamp is a time in unix nanoseconds for people: the local date and how long ago it was.
func (p *Printer) Timestamp(ns int64) string {
	if ns == 0 {
		return None
	}
	t := time.Unix(0, ns)
	return t.In(p.Now().Location()).Format(time.DateTime) + " (" + p.Ago(ns) + ")"
}

// Ago is how long a time in unix nanoseconds is past, in its two largest units.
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

// Since is how long ago a moment was.
func (p *Printer) Since(at time.Time) string {
	if at.IsZero() {
		return None
	}
	return p.Ago(at.UnixNano())
}

// EventTime is a time of today, and of other days with its date.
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

// Clock is the prefix of a line in a plain log.
func (p *Printer) Clock() string { return p.Now().Format(time.RFC3339) }
