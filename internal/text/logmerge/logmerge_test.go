package logmerge

import (
	"fmt"
	"iter"
	"slices"
	"strings"
	"testing"
)

func TestSplitterDatesLinesByTheirFirstByte(t *testing.T) {
	for name, c := range map[string]struct {
		frames []string // written at the times 0, 1, …
		limit  int
		want   []string
	}{
		"split lines": {[]string{"on", "e\ntwo\n\nth", "r", "ee\n", "four"}, 0, []string{"0 one\n", "1 two\n\n", "1 three\n", "4 four\n"}},
		"long line":   {[]string{"ab", "cd", "e\n"}, 4, []string{"0 abcd\n", "2 e\n"}},
		"no output":   {[]string{""}, 0, nil},
	} {
		var got []string
		s := Splitter{MaxPartial: c.limit, Emit: func(lines []byte, written int64) error {
			got = append(got, fmt.Sprintf("%d %s", written, lines))
			return nil
		}}
		for i, frame := range c.frames {
			if err := s.Add([]byte(frame), int64(i)); err != nil {
				t.Fatal(err)
			}
		}
		if err := s.Flush(); err != nil {
			t.Fatal(err)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: emitted %q, want %q", name, got, c.want)
		}
	}
}

func TestSortedKeepsTheOrderOfEachStream(t *testing.T) {
	// An item is its time and the name of its stream. The clock of stream b jumps back.
	streams := []iter.Seq[string]{strings.FieldsSeq("2a 5a 7a"), strings.FieldsSeq(""), strings.FieldsSeq("1b 5b 3b 8b")}
	merged := Sorted(streams, func(item string) int64 { return int64(item[0]) })
	if got, want := strings.Join(slices.Collect(merged), " "), "1b 2a 5a 5b 3b 7a 8b"; got != want {
		t.Errorf("order = %s, want %s", got, want)
	}
}
