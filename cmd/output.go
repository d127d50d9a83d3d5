package cmd

import (
	"encoding/json"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/cluster/cluster/cluster"
	"github.com/urfave/cli/v2"
)

// output is where all that people read is formatted: tables, pairs, times, colours. It is not safe for concurrent use.
type output struct {
	w          io.Writer
	errOut     io.Writer
	now        func() time.Time
	color      bool
	isTerminal bool // w is a terminal
}

func (app *application) newOutput(plain bool) *output {
	o := &output{w: app.stdout, errOut: app.stderr, now: app.now}
	_, o.isTerminal = app.terminal()
	o.color = o.isTerminal && !plain && app.getenv("NO_COLOR") == "" && app.getenv("NOMAD_CLI_NO_COLOR") == "" && app.getenv("TERM") != "dumb"
	return o
}

// none stands where there is nothing to show.
const none = "<none>"

// line prints text without terminal escapes, except the colors of paint. Newlines stay: a caller that
// prints rows passes user text through oneLine.
func (o *output) line(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	var b strings.Builder
	for o.color {
		color := ownColor.FindStringIndex(text)
		if color == nil {
			break
		}
		b.WriteString(printable(text[:color[0]]) + text[color[0]:color[1]])
		text = text[color[1]:]
	}
	fmt.Fprintln(o.w, b.String()+printable(text))
}

// ownColor matches the escape sequences that paint writes.
var ownColor = regexp.MustCompile(`\x1b\[([012]|[39][1-6])m`)

// text prints a text that came from elsewhere: as it is for programs, and harmless to a terminal.
func (o *output) text(text string) {
	if o.isTerminal {
		text = printable(text)
	}
	fmt.Fprintln(o.w, text)
}

// heading prints the title of a section, an empty line before it.
func (o *output) heading(title string) { fmt.Fprintf(o.w, "\n%s\n", o.bold(oneLine(title))) }

// printError prints why the command did not do what it was asked.
func (o *output) printError(err error) {
	fmt.Fprintf(o.errOut, "Error: %s\n", printable(err.Error()))
}

// warn prints a line that is no part of the answer.
func (o *output) warn(format string, args ...any) {
	fmt.Fprintf(o.errOut, "Warning: %s\n", printable(fmt.Sprintf(format, args...)))
}

// json prints an object of the API as it came.
func (o *output) json(value any) error {
	e := json.NewEncoder(o.w)
	e.SetEscapeHTML(false)
	e.SetIndent("", "    ")
	return e.Encode(value)
}

// pair is a line of a header.
type pair struct{ key, value string }

// pairs prints "Key = value" lines with the signs below one another.
func (o *output) pairs(list []pair) {
	width := 0
	for _, p := range list {
		width = max(width, utf8.RuneCountInString(oneLine(p.key)))
	}
	for _, p := range list {
		fmt.Fprintf(o.w, "%s = %s\n", o.bold(pad(oneLine(p.key), width)), o.status(oneLine(orNone(p.value))))
	}
}

// table prints rows with aligned columns, two spaces apart, the first row being the titles.
func (o *output) table(rows [][]string) {
	for _, line := range o.tableLines(rows) {
		fmt.Fprintln(o.w, line)
	}
}

// tableLines are the lines of a table.
func (o *output) tableLines(rows [][]string) []string {
	var widths []int
	for _, row := range rows {
		for i, cell := range row {
			if i == len(widths) {
				widths = append(widths, 0)
			}
			widths[i] = max(widths[i], utf8.RuneCountInString(oneLine(orNone(cell))))
		}
	}
	lines := make([]string, len(rows))
	for r, row := range rows {
		var b strings.Builder
		for i, cell := range row {
			text := oneLine(orNone(cell))
			space := ""
			if i < len(row)-1 {
				space = strings.Repeat(" ", widths[i]-utf8.RuneCountInString(text)+2)
			}
			if r == 0 {
				text = o.bold(text)
			} else {
				text = o.status(text)
			}
			b.WriteString(text + space)
		}
		lines[r] = strings.TrimRight(b.String(), " ")
	}
	return lines
}

// warnJob prints what there is to say about a job where it does not get into what a program reads.
func (o *output) warnJob(list []string) {
	if len(list) > 0 {
		fmt.Fprintln(o.errOut, printable("Job Warnings:\n"+strings.Join(list, "\n")))
	}
}

func orNone(text string) string {
	if text == "" {
		return none
	}
	return text
}

// printable takes what could steer a terminal out of text that came from elsewhere; line ends stay.
func printable(text string) string {
	return strings.Map(func(r rune) rune {
		if r != '\n' && r != '\t' && (unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r)) {
			return -1
		}
		return r
	}, text)
}

// oneLine is printable for a table cell, key or value: newlines and tabs are shown as escapes, so that
// user text cannot forge a row or a column.
func oneLine(text string) string { return separatorEscapes.Replace(printable(text)) }

var separatorEscapes = strings.NewReplacer("\n", `\n`, "\t", `\t`, "\u2028", `\u2028`, "\u2029", `\u2029`)

func pad(text string, width int) string {
	return text + strings.Repeat(" ", max(0, width-utf8.RuneCountInString(text)))
}

func (o *output) paint(code, text string) string {
	if !o.color || text == "" {
		return text
	}
	return "\x1b[" + code + "m" + text + "\x1b[0m"
}

func (o *output) bold(text string) string { return o.paint("1", text) }

func (o *output) faint(text string) string { return o.paint("2", text) }

// status colours the words for good, bad and waiting, and nothing else. Of a status with a person's word beside it, that counts.
func (o *output) status(text string) string {
	word := text
	if status, rest, ok := strings.Cut(text, " ("); ok && slices.Contains([]string{"pending", "running", "dead", "complete"}, status) {
		word = strings.TrimSuffix(rest, ")")
	}
	switch word {
	case "running", "complete", "successful", "ready", "eligible", "healthy", "alive", "passing":
		return o.paint("32", text)
	case "failed", "lost", "down", "unhealthy", "restarting", "cancelled":
		return o.paint("31", text)
	case "pending", "blocked", "initializing", "ineligible", "stopping":
		return o.paint("33", text)
	}
	return text
}

// formatID is an ID as lists show it, or the whole of it.
func formatID(id cluster.ID, full bool) string {
	if full {
		return id.String()
	}
	return id.Short()
}

// timestamp is a time in unix nanoseconds for people: the local date and how long ago it was.
func (o *output) timestamp(ns int64) string {
	if ns == 0 {
		return none
	}
	t := time.Unix(0, ns)
	return t.In(o.now().Location()).Format(time.DateTime) + " (" + o.ago(ns) + ")"
}

// ago is how long a time in unix nanoseconds is past, in its two largest units.
func (o *output) ago(ns int64) string {
	if ns == 0 {
		return none
	}
	d := o.now().Sub(time.Unix(0, ns))
	if d < 0 {
		return "in " + formatDuration(-d)
	}
	return formatDuration(d) + " ago"
}

// formatDuration is a duration in its two largest units.
func formatDuration(d time.Duration) string {
	units := []struct {
		name string
		size time.Duration
	}{{"y", 365 * 24 * time.Hour}, {"d", 24 * time.Hour}, {"h", time.Hour}, {"m", time.Minute}, {"s", time.Second}}
	text, left := "", 2
	for _, u := range units {
		if n := d / u.size; left > 0 && (n > 0 || text != "") {
			left--
			if n > 0 {
				text += fmt.Sprintf("%d%s", n, u.name)
			}
			d -= n * u.size
		}
	}
	if text == "" {
		return "0s"
	}
	return text
}

// clock is the prefix of a line in a plain log.
func (o *output) clock() string { return o.now().Format(time.RFC3339) }

// formatMegabytes is an amount of memory or disk.
func formatMegabytes(n int) string {
	if n >= 10*1024 {
		return fmt.Sprintf("%.1f GiB", float64(n)/1024)
	}
	return fmt.Sprintf("%d MiB", n)
}

// help prints what a command is, how it is called, an example and its flags; without a command, what there is.
func (o *output) help(app *cli.App, l commandLine) {
	commands := app.Commands
	usage, description, arguments := app.Usage, app.Description, "COMMAND [FLAGS] [ARGUMENTS]"
	var flags []cli.Flag
	if len(l.path) > 0 {
		c := l.path[len(l.path)-1]
		usage, description, commands, flags = c.Usage, c.Description, c.Subcommands, c.Flags
		if len(commands) == 0 {
			arguments = strings.TrimSpace("[FLAGS] " + c.ArgsUsage)
		}
	}
	o.line("%s\n\nUsage: %s %s", strings.ToUpper(usage[:1])+usage[1:]+".", l.name(), arguments)
	for _, other := range l.aliases() {
		o.line("Also:  %s", other)
	}
	if description != "" {
		o.line("\n%s", description)
	}
	if len(l.path) == 0 {
		width := keyWidth(commandList(commands))
		for _, group := range commandGroups {
			o.columns(group.title, commandList(group.pick(commands)), width)
		}
	} else {
		o.columns("Commands", commandList(commands), 0)
	}
	if len(commands) > 0 {
		o.line("\nRun `%s COMMAND -h` for more information on a command.", l.name())
	}
	o.columns("Flags", flagList(flags, ""), 0)
	o.columns("General flags", flagList(flags, generalFlagsCategory), 0)
}

// commandList returns the names and summaries of the visible commands.
func commandList(commands []*cli.Command) []pair {
	var list []pair
	for _, c := range commands {
		if !c.Hidden {
			list = append(list, pair{strings.Join(c.Names(), ", "), c.Usage})
		}
	}
	return list
}

// flagList returns the syntax and descriptions of the visible flags of a category.
func flagList(flags []cli.Flag, category string) []pair {
	var list []pair
	for _, f := range flags {
		documented, ok := f.(cli.DocGenerationFlag)
		if categorised, has := f.(cli.CategorizableFlag); !ok || !has || categorised.GetCategory() != category {
			continue
		}
		if visible, ok := f.(cli.VisibleFlag); ok && !visible.IsVisible() {
			continue
		}
		list = append(list, describeFlag(documented))
	}
	return list
}

// describeFlag returns a flag's syntax and description. The first word in backquotes of its usage
// names the value.
func describeFlag(f cli.DocGenerationFlag) pair {
	names, usage := "-"+strings.Join(f.Names(), ", -"), f.GetUsage()
	if before, rest, found := strings.Cut(usage, "`"); found {
		value, after, _ := strings.Cut(rest, "`")
		names, usage = names+" "+value, before+value+after
	}
	return pair{names, usage}
}

// columns prints a heading and an indented list, or nothing if the list is empty. The first column
// is at least minWidth wide.
func (o *output) columns(title string, list []pair, minWidth int) {
	if len(list) == 0 {
		return
	}
	o.heading(title)
	width := max(minWidth, keyWidth(list))
	for _, p := range list {
		o.line("  %s  %s", pad(p.key, width), p.value)
	}
}

func keyWidth(list []pair) int {
	width := 0
	for _, p := range list {
		width = max(width, len(p.key))
	}
	return width
}
