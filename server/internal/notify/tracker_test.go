package notify

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/server/api"
)

var startTime = time.Date(2030, 1, 10, 12, 0, 0, 0, time.UTC)

// parseProblems reads words like "node", "job<node" (caused by node), "disk!" (critical) and "~node" (silenced).
func parseProblems(text string) (all []api.Problem) {
	for word := range strings.FieldsSeq(text) {
		word, silenced := strings.CutPrefix(word, "~")
		id, cause, _ := strings.Cut(word, "<")
		p := api.Problem{ID: strings.TrimSuffix(id, "!"), CausedBy: cause, Severity: api.SeverityWarning, Remedy: "Fix it"}
		if p.Title = p.ID; p.ID != id {
			p.Severity = api.SeverityCritical
		}
		if silenced {
			p.SilencedUntil = startTime
		}
		if p.ID == "volume" {
			p.Code, p.Command = api.ProblemVolumeUnavailable, "restore"
		}
		all = append(all, p)
	}
	return all
}

func TestTracker(t *testing.T) {
	const newLeader = "new leader"
	// The delay is 60 seconds. A timeline has the problems from that second on.
	for name, c := range map[string]struct {
		timeline     map[int]string
		criticalOnly bool
		want         []string
	}{
		"starts and ends":            {timeline: map[int]string{0: "a", 100: ""}, want: []string{"60 start a", "155 end a"}},
		"too short":                  {timeline: map[int]string{0: "a", 55: "", 200: "a", 255: ""}},
		"silenced":                   {timeline: map[int]string{0: "~n! ~x<n b", 200: "n! x<n b"}, want: []string{"60 start b", "260 start n x"}},
		"silenced after its start":   {timeline: map[int]string{0: "a", 100: "~a!", 300: ""}, want: []string{"60 start a", "355 end a"}},
		"flaps":                      {timeline: map[int]string{0: "a", 30: "", 50: "a", 100: "", 140: "a", 150: ""}, want: []string{"60 start a", "205 end a"}},
		"returns":                    {timeline: map[int]string{0: "a", 100: "", 160: "a"}, want: []string{"60 start a", "155 end a", "220 start a"}},
		"start and end together":     {timeline: map[int]string{0: "a", 20: "a b", 50: "a b c", 200: "b c", 220: "c"}, want: []string{"60 start a b", "110 start c", "255 end a b"}},
		"effects share the message":  {timeline: map[int]string{0: "n!", 55: "n! x<n y<n", 200: "x y", 250: ""}, want: []string{"60 start n x y", "255 end n x y"}},
		"later effects are silent":   {timeline: map[int]string{0: "n!", 100: "n! x!<n", 200: "n!", 300: ""}, want: []string{"60 start n", "355 end n"}},
		"a later restore is sent":    {timeline: map[int]string{0: "n!", 100: "n! volume!<n"}, want: []string{"60 start n", "160 start volume"}},
		"effect loses its cause":     {timeline: map[int]string{0: "n! x<n", 100: "n! x"}, want: []string{"60 start n x"}},
		"effect becomes critical":    {timeline: map[int]string{0: "n! x<n", 100: "n! x!<n", 300: "n!"}, want: []string{"60 start n x", "160 start x", "355 end x"}},
		"former effect is critical":  {timeline: map[int]string{0: "n! x<n", 100: "n! x!"}, want: []string{"60 start n x", "160 start x"}},
		"cause and effect worsen":    {timeline: map[int]string{0: "n x<n", 100: "n! x!<n", 200: ""}, want: []string{"60 start n x", "160 start n x", "255 end n x"}},
		"cause worsens an old one":   {timeline: map[int]string{0: "x", 100: "x!", 105: "n! x!<n"}, want: []string{"60 start x", "160 start n x"}},
		"effect outlasts its cause":  {timeline: map[int]string{0: "n! x<n", 100: "x", 300: ""}, want: []string{"60 start n x", "155 end n, still x", "355 end x"}},
		"effect of a short cause":    {timeline: map[int]string{0: "n! x<n", 30: "x"}, want: []string{"60 start x"}},
		"earlier problem gets cause": {timeline: map[int]string{0: "x", 100: "n! x<n", 200: "x", 300: ""}, want: []string{"60 start x", "160 start n x", "255 end n", "355 end x"}},
		"becomes critical once":      {timeline: map[int]string{0: "a", 100: "a!", 200: "a", 300: "a!"}, want: []string{"60 start a", "160 start a"}},
		"critical only":              {timeline: map[int]string{0: "a b", 100: "a! b", 200: "a b", 300: ""}, criticalOnly: true, want: []string{"160 start a", "355 end a"}},
		"no repeat by a new leader":  {timeline: map[int]string{0: "a", 100: newLeader, 200: ""}, want: []string{"60 start a", "255 end a"}},
		"ends without a leader":      {timeline: map[int]string{0: "a", 95: "", 100: newLeader}, want: []string{"60 start a", "160 end a"}},
	} {
		t.Run(name, func(t *testing.T) {
			tr := &tracker{delay: time.Minute, criticalOnly: c.criticalOnly}
			var open map[string]api.Problem
			var current []api.Problem
			var got []string
			ids := func(all []api.Problem) (text string) {
				for _, p := range all {
					text += " " + p.ID
				}
				return text
			}
			for second := 0; second < 600; second += 5 {
				if text, changes := c.timeline[second]; text == newLeader {
					tr.seen = nil
				} else if changes {
					current = parseProblems(text)
				}
				found := tr.step(open, current, startTime.Add(time.Duration(second)*time.Second))
				if len(found.remaining) > 0 {
					got = append(got, fmt.Sprint(second, " end", ids(found.ended), ", still", ids(found.remaining)))
				} else if len(found.ended) > 0 {
					got = append(got, fmt.Sprint(second, " end", ids(found.ended)))
				}
				if len(found.started) > 0 {
					got = append(got, fmt.Sprint(second, " start", ids(found.started)))
				}
				open = found.open
			}
			if !slices.Equal(got, c.want) {
				t.Errorf("got %q, want %q", got, c.want)
			}
			if len(current) == 0 && len(open)+len(tr.seen) > 0 {
				t.Errorf("left behind: %v, %v", open, tr.seen)
			}
		})
	}
}

func TestTrackerRemembersLimitedProblems(t *testing.T) {
	var all []api.Problem
	for i := range 2 * maxOpenProblems {
		all = append(all, api.Problem{ID: fmt.Sprint(i)})
	}
	tr := &tracker{delay: time.Minute}
	tr.step(nil, all, startTime)
	found := tr.step(nil, all, startTime.Add(time.Minute))
	if again := tr.step(found.open, all, startTime.Add(time.Hour)); len(found.open) != maxOpenProblems || len(again.started) > 0 {
		t.Errorf("got %d are open, and %d start later; want %d and none", len(found.open), len(again.started), maxOpenProblems)
	}
}

func TestMessageAboutLostNodeHasTheRestore(t *testing.T) {
	if got := firingMessage("", parseProblems("n! volume!<n"), startTime).Text; !strings.Contains(got, "Command: restore") {
		t.Errorf("text = %q, want the volume's command", got)
	}
}
