package project

import (
	"fmt"
	"testing"
)

func TestChooseAction(t *testing.T) {
	names := []string{"x"}
	for _, c := range []struct {
		facts JobFacts
		want  string
	}{
		{JobFacts{}, "unchanged "},
		{JobFacts{Edited: true, Failed: true}, "update "},
		{JobFacts{Edited: true, ChangedSecrets: names}, "update secrets"},
		{JobFacts{Stopped: true, Edited: true, ReseededPaths: names}, "start reseed"},
		{JobFacts{Recreate: true, ChangedSecrets: names}, "restart requested"},
		{JobFacts{ReplacedDependencies: names, Failed: true}, "restart dependency"},
		{JobFacts{UpdateFailed: true}, "restart update-failed"},
		{JobFacts{StartOnly: true, Edited: true, ChangedSecrets: names, UpdateFailed: true}, "unchanged "},
		{JobFacts{StartOnly: true, Edited: true, Failed: true}, "restart failed"},
		{JobFacts{StartOnly: true, Stopped: true}, "start "},
	} {
		action, restart := ChooseAction(c.facts)
		if got := fmt.Sprintf("%s %s", action, restart.Cause); got != c.want {
			t.Errorf("ChooseAction(%+v) = %q, want %q", c.facts, got, c.want)
		}
	}
}
