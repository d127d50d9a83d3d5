// This file decides whether a reading of the clock is trusted.

package hostclock

import "time"

// record is the content of the file. Its times have no monotonic reading.
type record struct {
	Mark     time.Time // the latest trusted reading
	Estimate time.Time `json:",omitzero"` // the mark plus the running time since; zero unless the clock is behind
	Wrong    episode   `json:",omitzero"`
}

// episode is the range of readings during the last period in which the clock was behind.
type episode struct {
	From, To time.Time
	SetAt    time.Time `json:",omitzero"` // the first trusted reading afterwards
}

func (r record) isBehind() bool { return !r.Estimate.IsZero() }

// observe returns the record after a reading. elapsed is the running time since the previous one.
func (r record) observe(wall time.Time, elapsed time.Duration) record {
	switch isBehind := wall.Before(r.Mark.Add(-tolerance)); {
	case isBehind && r.isBehind():
		r.Estimate, r.Wrong.To = r.Estimate.Add(elapsed), wall
		if wall.Before(r.Wrong.From) {
			r.Wrong.From = wall
		}
	case isBehind:
		r.Estimate, r.Wrong = r.Mark.Add(elapsed), episode{From: wall, To: wall}
	case r.isBehind() && wall.Sub(r.Wrong.To) > elapsed+tolerance:
		r.Estimate, r.Wrong.SetAt = time.Time{}, wall
	case r.isBehind(): // it has caught up by itself, so its readings were in order
		r.Estimate, r.Wrong = time.Time{}, episode{}
	}
	if wall.After(r.Mark) {
		r.Mark = wall
	}
	return r
}

// correct implements [Clock.Correct]. To can be as old as the last write of the file.
func (e episode) correct(t time.Time) time.Time {
	if t.Before(e.SetAt) && t.After(e.From.Add(-tolerance)) && t.Before(e.To.Add(saveInterval)) {
		return e.SetAt
	}
	return t
}
