// This file decides which problems to announce, and when.

package notify

import (
	"maps"
	"slices"
	"time"

	"github.com/cluster/cluster/internal/text/oneline"
	"github.com/cluster/cluster/server/api"
)

// maxOpenProblems limits the problems that a channel remembers. Further ones are announced as others end.
const maxOpenProblems = 1000

// tracker times the problems for one channel. A problem is announced once it has lasted for the
// channel's delay, and its end once it has been gone for as long. So a flapping problem is one.
// A message also takes in the problems that are past half of the delay, so those that start together
// are announced together.
type tracker struct {
	delay        time.Duration
	criticalOnly bool
	seen         map[string]*sighting // by ID
}

// sighting is when this leader has seen a problem.
type sighting struct {
	first, last time.Time
	critical    time.Time // since when it has been critical; zero if it is not
}

// changes is the result of one step of a tracker.
type changes struct {
	open      map[string]api.Problem // the new value of deliveryState.Open
	started   []api.Problem          // in the order of api.ProblemList
	ended     []api.Problem          // likewise
	remaining []api.Problem          // problems that outlast their ended causes
	endedAt   map[string]time.Time
}

// step compares the current problems with the announced ones. If the caller cannot store the result,
// a later step repeats it.
func (t *tracker) step(open map[string]api.Problem, current []api.Problem, now time.Time) changes {
	current = slices.DeleteFunc(slices.Clone(current), func(p api.Problem) bool {
		_, announced := open[p.ID] // then it must not seem to have ended
		return !p.SilencedUntil.IsZero() && !announced
	})
	present := t.observe(open, current, now)
	c := changes{open: map[string]api.Problem{}, endedAt: map[string]time.Time{}}
	maps.Copy(c.open, open)
	t.findEnded(&c, present, now)
	t.findStarted(&c, current, now)
	return c
}

// observe updates the sightings, and returns the current problems by ID.
func (t *tracker) observe(open map[string]api.Problem, current []api.Problem, now time.Time) map[string]api.Problem {
	if t.seen == nil {
		t.seen = map[string]*sighting{}
	}
	present := make(map[string]api.Problem, len(current))
	for _, p := range current {
		present[p.ID] = p
		s := t.seen[p.ID]
		if s == nil {
			s = &sighting{first: now}
			t.seen[p.ID] = s
		}
		if s.last = now; p.Severity != api.SeverityCritical {
			s.critical = time.Time{}
		} else if s.critical.IsZero() {
			s.critical = now
		}
	}
	for id := range open {
		if t.seen[id] == nil { // an earlier leader has announced it
			t.seen[id] = &sighting{first: now, last: now}
		}
	}
	maps.DeleteFunc(t.seen, func(id string, s *sighting) bool {
		_, announced := open[id]
		return !announced && now.Sub(s.last) >= t.delay
	})
	return present
}

func (t *tracker) findEnded(c *changes, present map[string]api.Problem, now time.Time) {
	ids := slices.Sorted(maps.Keys(c.open))
	goneFor := func(id string) time.Duration { return now.Sub(t.seen[id].last) }
	due := slices.ContainsFunc(ids, func(id string) bool { return c.open[id].CausedBy == "" && goneFor(id) >= t.delay })
	var roots []string
	effects := map[string][]string{}
	for _, id := range ids {
		if cause := c.open[id].CausedBy; cause != "" {
			effects[cause] = append(effects[cause], id)
		} else if due && goneFor(id) >= t.delay/2 {
			roots = append(roots, id)
		}
	}
	for _, root := range roots {
		for _, id := range append([]string{root}, effects[root]...) {
			if p, lasts := present[id]; lasts {
				p.CausedBy = ""
				c.remaining, c.open[id] = append(c.remaining, p), t.summary(p)
				continue
			}
			c.ended, c.endedAt[id] = append(c.ended, c.open[id]), t.seen[id].last
			delete(c.open, id)
			delete(t.seen, id)
		}
	}
	maps.DeleteFunc(c.open, func(id string, p api.Problem) bool { return p.CausedBy != "" && goneFor(id) >= t.delay })
}

func (t *tracker) findStarted(c *changes, current []api.Problem, now time.Time) {
	due := slices.ContainsFunc(current, func(p api.Problem) bool { return t.waited(c.open, p, now) >= t.delay })
	announced := map[string]bool{}
	for _, p := range current {
		old, known := c.open[p.ID]
		cause, causeKnown := c.open[p.CausedBy]
		switch {
		case !known && len(c.open) >= maxOpenProblems:
		case due && t.waited(c.open, p, now) >= t.delay/2, announced[p.CausedBy]:
			if !announced[p.CausedBy] { // it is announced without its cause, and so is its end
				p.CausedBy, old.CausedBy = "", ""
			}
			announced[p.ID], c.started = true, append(c.started, p)
			if known {
				p.CausedBy, p.Since = old.CausedBy, old.Since
			}
			c.open[p.ID] = t.summary(p)
		case !known && causeKnown && cause.CausedBy == "" && !hasOwnRemedy(p): // the message about its cause covers it
			c.open[p.ID] = t.summary(p)
		}
	}
}

// waited returns how long a problem has needed a message of its own, or -1 if it needs none. A
// warning that becomes critical needs one even if it has a cause, which may be days old.
func (t *tracker) waited(open map[string]api.Problem, p api.Problem, now time.Time) time.Duration {
	old, known := open[p.ID]
	_, causeKnown := open[p.CausedBy]
	covered := p.CausedBy != "" && !(causeKnown && hasOwnRemedy(p))
	s := t.seen[p.ID]
	switch {
	case old.Severity == api.SeverityCritical, !p.SilencedUntil.IsZero(), !known && (covered || len(open) >= maxOpenProblems):
		return -1
	case !known && !t.criticalOnly:
		return now.Sub(s.first)
	case s.critical.IsZero():
		return -1
	}
	return now.Sub(s.critical)
}

// hasOwnRemedy reports whether an effect needs a command that the message about its cause lacks: the
// restore of a lost volume, or the promotion of a replica.
func hasOwnRemedy(p api.Problem) bool {
	return (p.Code == api.ProblemVolumeUnavailable || p.Code == api.ProblemVolumeUnconfirmed) && p.Command != ""
}

// summary returns what is kept of an announced problem.
func (t *tracker) summary(p api.Problem) api.Problem {
	p.Title, p.Detail, p.Remedy, p.Command = oneline.Clean(p.Title, maxTitle), "", "", ""
	if p.Since.IsZero() {
		p.Since = t.seen[p.ID].first.UTC().Truncate(time.Second)
	}
	return p
}
