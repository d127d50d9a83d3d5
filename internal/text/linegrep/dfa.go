// This file implements the DFA. Its states and transitions are computed when the text needs them.

package linegrep

import (
	"fmt"
	"regexp/syntax"
	"slices"
	"unicode/utf8"
)

const (
	// A state is the offset of its row in the table. A transition leads to one, or has one of these values.
	startOfLine = 0
	unknown     = -1
	matched     = -2

	rowSize = 256
	// maxStates and maxWide limit the memory to about 2 MB, plus up to 10 KB per instruction of the
	// program. Beyond them, the DFA starts again.
	maxStates = 1024
	maxWide   = 16 << 10
)

// threads is what a state stands for.
type threads struct {
	next     []uint32 // the instructions that continue the partial matches, sorted
	previous rune     // of the same kind as the last character, for ^ and \b; -1 at the start of a line
}

type wideTransition struct {
	from int32
	by   rune
}

type dfa struct {
	program    *syntax.Prog
	assertions syntax.EmptyOp // those in the program

	states []threads
	byKey  map[string]int32
	table  []int32                  // by state and byte; always unknown beyond ASCII
	wide   map[wideTransition]int32 // for the other characters
}

func newDFA(program *syntax.Prog) *dfa {
	d := &dfa{program: program}
	for _, inst := range program.Inst {
		if inst.Op == syntax.InstEmptyWidth {
			d.assertions |= syntax.EmptyOp(inst.Arg)
		}
	}
	d.reset()
	return d
}

func (d *dfa) reset() {
	d.states, d.table, d.byKey, d.wide = nil, nil, map[string]int32{}, map[wideTransition]int32{}
	d.state(threads{previous: d.kindOf(-1)})
}

// kindOf maps the characters that the program's assertions cannot tell apart to one, to save states.
func (d *dfa) kindOf(r rune) rune {
	switch {
	case r < 0 && d.assertions&(syntax.EmptyBeginLine|syntax.EmptyBeginText) != 0:
		return -1
	case syntax.IsWordChar(r) && d.assertions&(syntax.EmptyWordBoundary|syntax.EmptyNoWordBoundary) != 0:
		return 'a'
	}
	return ' '
}

// state returns the state of the threads, and adds it if it is new.
func (d *dfa) state(t threads) int32 {
	key := fmt.Sprint(t)
	state, exists := d.byKey[key]
	if !exists {
		state = int32(len(d.table))
		d.byKey[key], d.states = state, append(d.states, t)
		d.table = append(d.table, slices.Repeat([]int32{unknown}, rowSize)...)
	}
	return state
}

// find is Matcher.find.
func (d *dfa) find(text []byte) int {
	state := int32(startOfLine)
	for i := 0; i < len(text); {
		row := (*[rowSize]int32)(d.table[state:])
		next := row[text[i]]
		for next == state && i+1 < len(text) { // most bytes change nothing, and these loads do not depend on each other
			i++
			next = row[text[i]]
		}
		size := 1
		if next == unknown {
			var r rune
			r, size = utf8.DecodeRune(text[i:])
			next = d.transition(state, r)
		}
		if next == matched {
			return i
		}
		state, i = next, i+size
	}
	if len(text) > 0 && text[len(text)-1] != '\n' && d.transition(state, '\n') == matched {
		return len(text)
	}
	return -1
}

// transition returns the state after a character. It can invalidate all other states.
func (d *dfa) transition(from int32, r rune) int32 {
	if r < utf8.RuneSelf && d.table[from+r] != unknown {
		return d.table[from+r]
	}
	if next, known := d.wide[wideTransition{from, r}]; known {
		return next
	}
	current := d.states[from/rowSize]
	if len(d.states) >= maxStates || len(d.wide) >= maxWide {
		d.reset()
		from = d.state(current)
	}
	next := int32(matched)
	if after, isMatch := d.step(current, r); !isMatch {
		next = d.state(after)
	}
	if r < utf8.RuneSelf {
		d.table[from+r] = next
	} else {
		d.wide[wideTransition{from, r}] = next
	}
	return next
}

// step reports whether a match ends before the character, and otherwise advances the threads and a
// new one over it. A newline ends the text, and all threads.
func (d *dfa) step(t threads, r rune) (after threads, isMatch bool) {
	if r == '\n' {
		r = -1
	}
	context, seen := syntax.EmptyOpContext(t.previous, r), make([]bool, len(d.program.Inst))
	for todo := append(slices.Clone(t.next), uint32(d.program.Start)); len(todo) > 0; {
		at := todo[len(todo)-1]
		if todo = todo[:len(todo)-1]; seen[at] {
			continue
		}
		seen[at] = true
		switch inst := &d.program.Inst[at]; inst.Op {
		case syntax.InstMatch:
			return threads{}, true
		case syntax.InstFail:
		case syntax.InstAlt, syntax.InstAltMatch:
			todo = append(todo, inst.Out, inst.Arg)
		case syntax.InstCapture, syntax.InstNop:
			todo = append(todo, inst.Out)
		case syntax.InstEmptyWidth:
			if syntax.EmptyOp(inst.Arg)&^context == 0 {
				todo = append(todo, inst.Out)
			}
		default:
			if r >= 0 && inst.MatchRune(r) {
				after.next = append(after.next, inst.Out)
			}
		}
	}
	slices.Sort(after.next)
	return threads{slices.Compact(after.next), d.kindOf(r)}, false
}
