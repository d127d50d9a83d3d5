package wildcard

import "testing"

func TestMatch(t *testing.T) {
	for pattern, want := range map[string]bool{
		"web/dispatch-2": true, "*": true, "web*": true, "*/*-2": true, "web/dispatch-2*": true,
		"web": false, "": false, "*-3": false, "web*x*2": false, "web/dispatch-*-2": false,
	} {
		if got := Match(pattern, "web/dispatch-2"); got != want {
			t.Errorf("Match(%q) = %v, want %v", pattern, got, want)
		}
	}
}
