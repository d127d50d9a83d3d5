package notify

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/server/api"
)

func TestMessageText(t *testing.T) {
	all := parseProblems("node! job<node disk")
	all[0].Detail, all[0].Since, all[0].Command = "it is\noff", startTime, "cluster status"
	m := firingMessage("prod", all, startTime)
	want := "[prod] Critical: node (and 2 more)\nCause: it is off\nSince: 2030-01-10 12:00:00 UTC\nRemedy: Fix it\nCommand: cluster status\nEffect: job\n\ndisk\nRemedy: Fix it"
	if got := m.Title + "\n" + m.Text; got != want {
		t.Errorf("got:\n%s\nwant \n%s", got, want)
	}
	ended := changes{ended: all[:1], remaining: all[1:2], endedAt: map[string]time.Time{"node": startTime.Add(90 * time.Second)}}
	m = resolvedMessage("", ended, func(api.Problem) string { return "it was removed" }, startTime)
	if got := m.Title + "\n" + m.Text; got != "Resolved: node\nEnded after 1m30s: node (it was removed)\nNot resolved: job" {
		t.Errorf("got:\n%s\nwant node resolved and job not resolved", got)
	}
}

func TestLongMessageKeepsCauses(t *testing.T) {
	text := "first"
	for i := range 100 {
		text += fmt.Sprintf(" job%d<first", i)
	}
	m := firingMessage("", parseProblems(text+" second"), startTime)
	if len(m.Problems) != maxListed || m.Problems[maxListed-1].ID != "second" || m.Omitted != 102-maxListed || !strings.Contains(m.Text, "82 more") {
		t.Errorf("got %+v, want %d problems, including the causes", m, maxListed)
	}
}
