package jobspec

import (
	"math"
	"strings"

	"github.com/zclconf/go-cty/cty"
)

// yamlCost returns an upper bound for the size of a YAML text with its aliases expanded. A few
// lines could otherwise exhaust the memory of any host.
func yamlCost(args []cty.Value) int {
	if args[0].IsNull() || !args[0].IsKnown() || args[0].Type() != cty.String {
		return 0
	}
	u := aliasSizer{sizes: map[string]int{}}
	for line := range strings.Lines(args[0].AsString()) {
		if text := strings.TrimSpace(line); text == "" || strings.HasPrefix(text, "#") && u.depth == 0 {
			continue
		}
		u.scanLine(line)
	}
	return u.total
}

// aliasSizer scans YAML just enough to find the size of each anchored node.
type aliasSizer struct {
	total int            // bytes so far, with aliases expanded
	depth int            // bracket depth
	open  []yamlAnchor   // anchors whose nodes are still open
	sizes map[string]int // sizes of the closed nodes, by anchor
}

type yamlAnchor struct {
	name   string
	start  int  // the total at its start
	indent int  // of its line
	dashed bool // its line begins with a dash
	depth  int
}

func (s *aliasSizer) scanLine(line string) {
	indent := len(line) - len(strings.TrimLeft(line, " "))
	dashed := strings.HasPrefix(line[indent:], "-")
	if s.depth == 0 {
		s.close(func(a yamlAnchor) bool { return indent < a.indent || indent == a.indent && (a.dashed || !dashed) })
	}
	for i := indent; i < len(line); i++ {
		s.total = min(s.total+1, math.MaxInt32)
		atStart := i == indent || strings.IndexByte(" \t[{,:", line[i-1]) >= 0 // a token can start here
		switch c := line[i]; {
		case c == '&' && atStart:
			s.open = append(s.open, yamlAnchor{yamlName(line[i+1:]), s.total, indent, dashed, s.depth})
		case c == '*' && atStart:
			s.total = min(s.total+s.anchorSize(yamlName(line[i+1:])), math.MaxInt32)
		case (c == '[' || c == '{') && atStart:
			s.depth++
		case (c == ']' || c == '}') && s.depth > 0:
			s.depth--
			s.close(func(a yamlAnchor) bool { return a.depth > s.depth })
		case c == ',' && s.depth > 0:
			s.close(func(a yamlAnchor) bool { return a.depth >= s.depth })
		case (c == '"' || c == '\'') && atStart:
			if end := strings.IndexByte(line[i+1:], c); end >= 0 {
				s.total += end + 1
				i += end + 1
			}
		}
	}
}

// close ends the nodes of the anchors that match. A later anchor replaces an earlier one with the
// same name.
func (s *aliasSizer) close(ends func(yamlAnchor) bool) {
	kept := s.open[:0]
	for _, a := range s.open {
		if ends(a) {
			s.sizes[a.name] = s.total - a.start
		} else {
			kept = append(kept, a)
		}
	}
	s.open = kept
}

func (s *aliasSizer) anchorSize(name string) int {
	weight := s.sizes[name]
	for _, a := range s.open {
		if a.name == name {
			weight = max(weight, s.total-a.start)
		}
	}
	return weight
}

func yamlName(text string) string {
	if end := strings.IndexAny(text, " \t\r\n,[]{}"); end >= 0 {
		return text[:end]
	}
	return text
}
