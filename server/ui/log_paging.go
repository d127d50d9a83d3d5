// This file divides the results of a log search into pages.

package ui

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// logCursor is a position between two lines of a search. A time alone is not enough, because thousands
// of lines can share one.
type logCursor struct {
	time int64 // of the next line, in Unix nanoseconds
	skip int   // the lines with that time before the position
}

// String returns the cursor as a URL parameter.
func (c logCursor) String() string { return fmt.Sprintf("%d.%d", c.time, c.skip) }

func parseLogCursor(text string) (logCursor, error) {
	first, second, _ := strings.Cut(text, ".")
	at, timeErr := strconv.ParseUint(first, 10, 62)
	skip, skipErr := strconv.ParseUint(second, 10, 31)
	if timeErr != nil || skipErr != nil {
		return logCursor{}, cluster.Errorf(cluster.CodeInvalid, "The position in the URL is invalid. Search again.")
	}
	return logCursor{int64(at), int(skip)}, nil
}

// next returns the position of a line with this time that follows the cursor.
func (c logCursor) next(time int64) logCursor {
	if time == c.time {
		return c
	}
	return logCursor{time: time}
}

// logWindow is a series of consecutive lines of a search.
type logWindow struct {
	start              logCursor // before the first line
	lines              []api.LogLine
	hasOlder, hasNewer bool
}

// logResults is what logPager needs of api.LogResults.
type logResults interface {
	Next() (api.LogLine, error)
	Gaps() []api.LogGap
	Close() error
}

// logPager reads windows of one search. It holds no more lines than a window has.
type logPager struct {
	search api.LogSearch
	open   func(api.LogSearch) (logResults, error)

	gaps       []api.LogGap // of all its requests
	hasUntimed bool         // it has left out lines without a time, which no cursor can address
}

// scan passes the lines from since to until to use, until that returns false. 0 leaves an end open.
func (p *logPager) scan(since, until int64, tail int, use func(api.LogLine) bool) error {
	s := p.search
	s.Since, s.Tail = max(s.Since, since), tail
	if until != 0 && (s.Until == 0 || until < s.Until) {
		s.Until = until
	}
	if s.Until != 0 && s.Since >= s.Until {
		return nil
	}
	results, err := p.open(s)
	if err != nil {
		return err
	}
	defer results.Close()
	defer func() { p.gaps = append(p.gaps, results.Gaps()...) }()
	for {
		line, err := results.Next()
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return err
		case line.Time == 0:
			p.hasUntimed = true
		case !use(line):
			return nil
		}
	}
}

// after returns the size lines that follow the cursor.
func (p *logPager) after(c logCursor, size int) (logWindow, error) {
	w, skip := logWindow{start: c, hasOlder: c != logCursor{}}, c.skip
	err := p.scan(c.time, 0, 0, func(line api.LogLine) bool {
		if skip > 0 && line.Time == c.time {
			skip--
		} else if w.hasNewer = len(w.lines) == size; !w.hasNewer {
			w.lines = append(w.lines, line)
		}
		return !w.hasNewer
	})
	return w, err
}

// before returns the size lines that precede the cursor. The zero cursor stands for the end.
func (p *logPager) before(c logCursor, size int) (logWindow, error) {
	var ties, lines []api.LogLine // ties have the cursor's time
	seen := 0
	if c.skip > 0 {
		err := p.scan(c.time, c.time+1, 0, func(line api.LogLine) bool {
			ties = append(ties[max(0, len(ties)-size+1):], line)
			seen++
			return seen < c.skip
		})
		if err != nil || seen > size {
			return logWindow{start: logCursor{c.time, seen - size}, lines: ties, hasOlder: true, hasNewer: true}, err
		}
	}
	wanted := size - len(ties)
	err := p.scan(0, c.time, wanted+1, func(line api.LogLine) bool { lines = append(lines, line); return true })
	w := logWindow{lines: slices.Concat(lines, ties), hasOlder: len(lines) > wanted, hasNewer: c != logCursor{}}
	if err != nil || !w.hasOlder {
		return w, err
	}
	previous := w.lines[0]
	if w.lines = w.lines[1:]; previous.Time == w.lines[0].Time {
		w.start, err = p.cursorWithinTies(w.lines)
	}
	return w, err
}

// cursorWithinTies returns the position of the first line, given that lines has all later ones with its time.
func (p *logPager) cursorWithinTies(lines []api.LogLine) (logCursor, error) {
	c := logCursor{time: lines[0].Time}
	err := p.scan(c.time, c.time+1, 0, func(api.LogLine) bool { c.skip++; return true })
	for _, line := range lines {
		if line.Time == c.time {
			c.skip = max(0, c.skip-1)
		}
	}
	return c, err
}

// around returns the size lines around a time.
func (p *logPager) around(time int64, size int) (logWindow, error) {
	w, err := p.before(logCursor{time: time}, size/2)
	if err != nil {
		return w, err
	}
	newer, err := p.after(logCursor{time: time}, size/2)
	w.lines, w.hasNewer = append(w.lines, newer.lines...), newer.hasNewer
	return w, err
}
