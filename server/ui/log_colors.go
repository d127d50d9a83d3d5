// This file renders a log line as HTML, with its ANSI colors and the matches of a search.

package ui

import (
	"html/template"
	"regexp"
	"strconv"
	"strings"
)

// textStyle is the state that SGR escape sequences set. The zero value is plain text.
type textStyle struct {
	color, background            int // 1 + the number of one of the eight basic colors; 0 is the default
	bold, dim, italic, underline bool
}

// classes returns the style's CSS classes. The style sheet picks colors that are readable in any
// combination, so a task cannot hide text.
func (s textStyle) classes() string {
	var all []string
	if s.color > 0 {
		all = append(all, "fg"+strconv.Itoa(s.color-1))
	}
	if s.background > 0 {
		all = append(all, "bg"+strconv.Itoa(s.background-1))
	}
	for i, isSet := range []bool{s.bold, s.dim, s.italic, s.underline} {
		if isSet {
			all = append(all, []string{"bold", "faint", "italic", "underline"}[i])
		}
	}
	return strings.Join(all, " ")
}

// apply returns the style after an SGR sequence with these parameters, such as "1;31".
func (s textStyle) apply(params string) textStyle {
	for words := strings.Split(params, ";"); len(words) > 0; {
		parts := strings.Split(words[0], ":")
		words = words[1:]
		code, err := strconv.Atoi(parts[0])
		switch {
		case err != nil && parts[0] != "":
		case code == 0:
			s = textStyle{}
		case code == 1, code == 2, code == 22:
			s.bold, s.dim = code == 1, code == 2
		case code == 3, code == 23:
			s.italic = code == 3
		case code == 4, code == 24:
			s.underline = code == 4
		case code == 38, code == 48, code == 58: // 58 is the underline's color
			var color int
			if len(parts) == 1 {
				color, words = extendedColor(words)
			} else {
				if len(parts) == 6 { // 38:2:COLORSPACE:R:G:B
					parts = append(parts[:2], parts[3:]...)
				}
				color, _ = extendedColor(parts[1:])
			}
			if code == 38 {
				s.color = color
			} else if code == 48 {
				s.background = color
			}
		case code/10 == 3, code/10 == 9:
			s.color = (code%10 + 1) % 10 % 9 // 39 is the default
		case code/10 == 4, code/10 == 10:
			s.background = (code%10 + 1) % 10 % 9
		}
	}
	return s
}

// extendedColor reads "5;N" or "2;R;G;B", and returns the nearest basic color as in textStyle.
func extendedColor(words []string) (color int, rest []string) {
	number := func(i int) int {
		n, _ := strconv.ParseUint(words[i], 10, 8)
		return int(n)
	}
	switch {
	case len(words) >= 4 && words[0] == "2":
		return nearestColor(number(1), number(2), number(3)), words[4:]
	case len(words) < 2 || words[0] != "5":
		return 0, nil
	}
	switch n := number(1); {
	case n < 16:
		return 1 + n%8, words[2:]
	case n < 232: // a cube with six levels of each component
		return nearestColor((n-16)/36*51, (n-16)/6%6*51, (n-16)%6*51), words[2:]
	default:
		gray := (n - 232) * 11
		return nearestColor(gray, gray, gray), words[2:]
	}
}

func nearestColor(r, g, b int) int {
	low, high := min(r, g, b), max(r, g, b)
	threshold := (low + high) / 2
	if high-low < 40 { // gray
		threshold = 180
	}
	color := 0
	for bit, level := range []int{r, g, b} {
		if level > threshold {
			color |= 1 << bit
		}
	}
	return 1 + color
}

// styledRun is a part of a line's plain text.
type styledRun struct {
	end   int
	style textStyle
}

// parseColors returns a line without its escape sequences and control characters, and the styles of its
// parts. Each line starts plain, because the lines before it may be filtered out.
func parseColors(line string) (plain string, runs []styledRun) {
	var text strings.Builder
	var style textStyle
	add := func(part string) {
		part = strings.Map(func(r rune) rune { // it also replaces invalid UTF-8
			switch {
			case r == '\r', r == '\n': // a task must not overwrite or start a line
				return ' '
			case isControlChar(r):
				return -1
			}
			return r
		}, part)
		if part != "" {
			text.WriteString(part)
			runs = append(runs, styledRun{text.Len(), style})
		}
	}
	line, at := strings.TrimRight(line, "\r"), 0
	for _, found := range ansiEscapes.FindAllStringIndex(line, -1) {
		add(line[at:found[0]])
		if params, isCSI := strings.CutPrefix(line[found[0]:found[1]], "\x1b["); isCSI && strings.TrimLeft(params, "0123456789;:") == "m" {
			style = style.apply(strings.TrimSuffix(params, "m"))
		}
		at = found[1]
	}
	add(line[at:])
	return text.String(), runs
}

// plainText returns a text as one line, without escape sequences and control characters.
func plainText(text string) string {
	plain, _ := parseColors(text)
	return plain
}

// maxMarks limits the highlighted matches in a line, as a pattern such as "." matches every character.
const maxMarks = 20

// highlight returns the result of parseColors as HTML, with the matches of pattern marked. pattern may
// be nil.
func highlight(plain string, runs []styledRun, pattern *regexp.Regexp) template.HTML {
	var matches [][]int
	if pattern != nil {
		matches = pattern.FindAllStringIndex(plain, maxMarks)
	}
	var html strings.Builder
	at := 0
	for _, run := range runs {
		classes := run.style.classes()
		if classes != "" {
			html.WriteString(`<span class="` + classes + `">`)
		}
		for at < run.end {
			end, open, closing := run.end, "", ""
			switch {
			case len(matches) == 0:
			case matches[0][1] <= at:
				matches = matches[1:]
				continue
			case matches[0][0] <= at:
				end, open, closing = min(end, matches[0][1]), "<mark>", "</mark>"
			default:
				end = min(end, matches[0][0])
			}
			html.WriteString(open + template.HTMLEscapeString(plain[at:end]) + closing)
			at = end
		}
		if classes != "" {
			html.WriteString("</span>")
		}
	}
	return template.HTML(html.String())
}
