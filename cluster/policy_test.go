package cluster

import (
	"testing"
	"time"
)

func TestStaggerIsCappedByProgressDeadline(t *testing.T) {
	for _, c := range []struct{ stagger, progress, least, deadline time.Duration }{
		{30 * time.Second, 10 * time.Minute, 10 * time.Second, 5 * time.Minute},
		{time.Second, 10 * time.Minute, 10 * time.Second, 5 * time.Minute},
		{time.Minute, 10 * time.Minute, time.Minute, 5*time.Minute + 50*time.Second},
		{15 * time.Minute, 10 * time.Minute, 5 * time.Minute, 9*time.Minute + 50*time.Second},
		{15 * time.Minute, 0, 15 * time.Minute, 19*time.Minute + 50*time.Second},
	} {
		u := DefaultUpdate()
		u.Stagger, u.ProgressDeadline = c.stagger, c.progress
		if least, deadline := u.HealthTimings(); least != c.least || deadline != c.deadline {
			t.Errorf("stagger %s, progress_deadline %s: %s, %s; want %s, %s", c.stagger, c.progress, least, deadline, c.least, c.deadline)
		}
	}
}
