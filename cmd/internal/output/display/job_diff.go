package display

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
)

// DiffPrinter prints the diff between two versions of a job.
type DiffPrinter struct {
	*cli.Output
	Verbose bool // also print all fields of added and deleted blocks
}

// diffMarkers maps each diff type to its marker and color.
var diffMarkers = map[string]struct{ text, colour string }{
	cluster.DiffNone: {"", ""}, cluster.DiffAdded: {"+", "32"}, cluster.DiffDeleted: {"-", "31"}, cluster.DiffEdited: {"+/-", "33"},
}

func (d DiffPrinter) marker(kind string, width int) string {
	m := diffMarkers[kind]
	return d.Paint(m.colour, m.text) + strings.Repeat(" ", max(0, width-len(m.text)))
}

// isExpanded reports whether a block's content is printed. By default, added and deleted blocks are
// only named, because the job file shows their content.
func (d DiffPrinter) isExpanded(kind string) bool {
	return kind == cluster.DiffEdited || d.Verbose && kind != cluster.DiffNone
}

// Job prints the diff of a job, with its groups and tasks.
func (d DiffPrinter) Job(diff *cluster.JobDiff) {
	d.title(0, diff.Type, "Job", diff.ID, nil)
	if d.isExpanded(diff.Type) {
		d.content(0, diff.Type, diff.Fields, diff.Objects)
	}
	for i := range diff.TaskGroups {
		g := &diff.TaskGroups[i]
		var updates []string
		for _, what := range slices.Sorted(maps.Keys(g.Updates)) {
			text := fmt.Sprintf("%d %s", g.Updates[what], what)
			updates = append(updates, d.Paint(updateColors[what], text))
		}
		d.title(0, g.Type, "Task Group", g.Name, updates)
		if d.isExpanded(g.Type) {
			d.content(1, g.Type, g.Fields, g.Objects)
		}
		for _, t := range g.Tasks {
			d.title(1, t.Type, "Task", t.Name, t.Annotations)
			if d.isExpanded(t.Type) {
				d.content(2, t.Type, t.Fields, t.Objects)
			}
		}
	}
}

var updateColors = map[string]string{"create": "32", "destroy": "31", "migrate": "33", "canary": "33", "in-place update": "36", "create/destroy update": "33"}

// title prints the first line of a job, group or task.
func (d DiffPrinter) title(depth int, kind, noun, name string, notes []string) {
	text := fmt.Sprintf("%s%s %s: %q", indentation(depth), d.marker(kind, markerWidth(kind)), d.Bold(noun), termfmt.Printable(name))
	if len(notes) > 0 {
		text += " (" + strings.Join(notes, ", ") + ")"
	}
	d.Line("%s", text)
}

// markerWidth returns the width of a marker, reserving space for unchanged blocks.
func markerWidth(kind string) int {
	if kind == cluster.DiffNone {
		return len(diffMarkers[cluster.DiffEdited].text)
	}
	return len(diffMarkers[kind].text)
}

func indentation(depth int) string { return strings.Repeat("  ", depth) }

// content prints the fields and nested objects of a block with the given diff type, in aligned
// columns.
func (d DiffPrinter) content(depth int, kind string, fields []cluster.FieldDiff, objects []cluster.ObjectDiff) {
	fields = d.visibleFields(fields)
	marked, named := 0, 0
	for _, f := range fields {
		marked, named = max(marked, len(diffMarkers[f.Type].text)), max(named, len([]rune(termfmt.OneLine(f.Name))))
	}
	for _, o := range objects {
		marked = max(marked, len(diffMarkers[o.Type].text))
	}
	for _, f := range fields {
		notes := ""
		if len(f.Annotations) > 0 && kind == cluster.DiffEdited {
			notes = " (" + strings.Join(f.Annotations, ", ") + ")"
		}
		head := indentation(depth) + d.marker(f.Type, marked) + " " + termfmt.OneLine(f.Name) + ":"
		if strings.Contains(f.Old+f.New, "\n") {
			d.Line("%s%s", head, notes)
			d.textDiff(indentation(depth)+strings.Repeat(" ", marked+3), f.Old, f.New)
			continue
		}
		d.Line("%s%s %s%s", head, strings.Repeat(" ", named-len([]rune(termfmt.OneLine(f.Name)))), formatFieldChange(f), notes)
	}
	for _, o := range objects {
		notes := ""
		if o.Type != cluster.DiffEdited && kind == cluster.DiffEdited && forcesReplacement(o) {
			notes = " (" + cluster.ForcesDestructiveUpdate + ")"
		}
		d.Line("%s%s %s {%s", indentation(depth), d.marker(o.Type, marked), d.Bold(termfmt.OneLine(o.Name)), notes)
		d.content(depth+1, o.Type, o.Fields, o.Objects)
		d.Line("%s%s }", indentation(depth), strings.Repeat(" ", marked))
	}
}

// visibleFields returns the fields to print. Without -verbose, it omits zero values unless the
// field was edited.
func (d DiffPrinter) visibleFields(fields []cluster.FieldDiff) []cluster.FieldDiff {
	if d.Verbose {
		return fields
	}
	return slices.DeleteFunc(slices.Clone(fields), func(f cluster.FieldDiff) bool {
		value := f.Old + f.New
		if f.Type == cluster.DiffNone {
			value = f.New
		}
		return f.Type != cluster.DiffEdited && (value == "0" || value == "false" || value == "0s")
	})
}

// forcesReplacement reports whether an added or deleted object forces new allocations.
func forcesReplacement(o cluster.ObjectDiff) bool {
	return slices.ContainsFunc(o.Fields, func(f cluster.FieldDiff) bool { return len(f.Annotations) > 0 }) ||
		slices.ContainsFunc(o.Objects, forcesReplacement)
}

// formatFieldChange formats a field's value, or its old and new values.
func formatFieldChange(f cluster.FieldDiff) string {
	was, is := strconv.Quote(termfmt.Printable(f.Old)), strconv.Quote(termfmt.Printable(f.New))
	switch f.Type {
	case cluster.DiffEdited:
		return was + " => " + is
	case cluster.DiffDeleted:
		return was
	}
	return is
}

// textDiff prints the lines that differ between two texts, with one line of context.
func (d DiffPrinter) textDiff(indent, was, is string) {
	before, after := splitLines(was), splitLines(is)
	first := 0
	for first < min(len(before), len(after)) && before[first] == after[first] {
		first++
	}
	last := 0
	for last < min(len(before), len(after))-first && before[len(before)-1-last] == after[len(after)-1-last] {
		last++
	}
	print := func(mark, color string, list []string) {
		for _, l := range list {
			d.Line("%s%s", indent, d.Paint(color, mark+termfmt.Printable(l)))
		}
	}
	if first > 1 {
		print("  ", "", []string{"…"})
	}
	print("  ", "", before[max(0, first-1):first])
	print("- ", "31", before[first:len(before)-last])
	print("+ ", "32", after[first:len(after)-last])
	print("  ", "", after[len(after)-last:min(len(after), len(after)-last+1)])
	if last > 1 {
		print("  ", "", []string{"…"})
	}
}

func splitLines(text string) []string {
	if text == "" {
		return nil
	}
	return strings.Split(strings.TrimSuffix(text, "\n"), "\n")
}
