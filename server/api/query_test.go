package api

import "testing"

func TestQueryFlagIsSentOnlyIfSet(t *testing.T) {
	q := Query{}.withFlag("force", true).withFlag("replace", false)
	if got := q.Params.Encode(); got != "force=true" {
		t.Errorf("got %q, want only force=true", got)
	}
}
