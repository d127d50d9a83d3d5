package acl

import (
	"runtime"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/testhost"
	"github.com/cluster/cluster/server/state"
)

func TestPoliciesAreParsedInBoundedMemory(t *testing.T) {
	testhost.Slow(t)
	rule := func(value string) string { return "namespace \"a\" {\ncapabilities = " + value + "\n}" }
	list := "[" + strings.Repeat("1,", 1000) + "]"
	ten := "[for a in [0,1,2,3,4,5,6,7,8,9] : "
	for name, c := range map[string]struct{ rules, want string }{
		"brackets":       {rule(strings.Repeat("[", 30000) + strings.Repeat("]", 30000)), "nested at most 100 levels deep"},
		"JSON brackets":  {`{"a":` + strings.Repeat("[", 30000) + strings.Repeat("]", 30000) + "}", "nested at most 100 levels deep"},
		"operators":      {rule(strings.Repeat("!", 60000) + "true"), "5000 operators"},
		"loops":          {rule("[for a in " + list + " : [for b in " + list + " : [for c in " + list + ` : "read-job"]]]`), "8 MB"},
		"small loops":    {rule(strings.Repeat(ten, 9) + "1" + strings.Repeat("]", 9)), "8 MB"},
		"doubling":       {rule(strings.Repeat(`[for s in `, 40) + `["x"]` + strings.Repeat(` : "${s}${s}"]`, 40)), "8 MB"},
		"large body":     {rule(ten + ten + ten + ten + "[" + strings.Repeat("1,", 20000) + "][0]]]]]"), "steps"},
		"failing body":   {rule("[for a in " + list + " : [" + strings.Repeat("a.b,", 10000) + "]]"), "attributes"},
		"number":         {rule("[1e99999999]"), "1e308"},
		"JSON number":    {`{"node": {"policy": 1e99999999}}`, "1e308"},
		"string operand": {rule(`["1e600000000" + 1]`), "1e308"},
		"string index":   {rule(`[1]["1e600000000"]`), "1e308"},
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := Parse(c.rules)
		runtime.ReadMemStats(&after)
		if cluster.CodeOf(err) != cluster.CodeInvalid || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", name, err, c.want)
		}
		if allocated := (after.TotalAlloc - before.TotalAlloc) >> 20; allocated > 150 {
			t.Errorf("%s: allocated %d MB, want at most 150", name, allocated)
		}
	}
	if _, err := Parse(rule(`[for what in ["job", "logs"] : "read-${what}"]`)); err != nil {
		t.Errorf("a small loop: %v", err)
	}
}

func TestStoredPoliciesIgnoreParseLimits(t *testing.T) {
	rules := `node { policy = ` + strings.Repeat("(", 200) + `"read"` + strings.Repeat(")", 200) + " }"
	if _, err := Parse(rules); err == nil {
		t.Fatal("the rules are within the limits, so the test proves nothing")
	}
	store := state.New()
	swap, err := PutPolicy(store.Snapshot(), &cluster.ACLPolicy{Name: "old", Rules: rules})
	if err != nil {
		t.Fatal(err)
	}
	entry, err := state.Encode(&state.SwapMeta{At: 1, Swaps: []state.MetaSwap{swap}})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := store.Apply(1, entry); err != nil {
		t.Fatal(err)
	}
	if stored, _ := PolicyNamed(store.Snapshot(), "old"); stored == nil {
		t.Fatal("the policy was not stored")
	}
	if _, err := PolicyAuthorizer(store.Snapshot(), "old"); err != nil {
		t.Error(err)
	}
}
