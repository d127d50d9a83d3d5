package parity

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"testing"
)

func (c testCase) compare(t *testing.T, engine, builtin outcome) {
	wanted := cmp.Or(c.wantEnd, "exit 0")
	if starved := "exit 137 out of memory"; wanted == starved && engine.ended == "exit 137" {
		t.Log("the engine did not report the OOM kill") // the engine's OOM event is separate from the exit, and can be missed
		engine.ended = starved
	}
	c.check(t, "built-in", builtin, cmp.Or(c.wantEndBuiltin, wanted))
	if c.engineMayFail != "" && engine.ended == notStarted {
		t.Log("the engine did not start the container: ", c.engineMayFail)
		return
	}
	c.check(t, "engine", engine, wanted)
	engineFacts, builtinFacts := facts(engine), facts(builtin)
	for _, name := range slices.Sorted(maps.Keys(union(engineFacts, builtinFacts))) {
		if engineFacts[name] != builtinFacts[name] && !matchesAny(c.allowedDiffs, name) && !matchesAny(commonDiffs, name) {
			t.Errorf("%s\n\tengine:   %.400s\n\tbuilt-in: %.400s", name, cmp.Or(engineFacts[name], "-"), cmp.Or(builtinFacts[name], "-"))
		}
	}
}

func (c testCase) check(t *testing.T, runtimeName string, o outcome, ends string) {
	if o.ended != ends {
		t.Errorf("%s: result = %q, want %q: %s %.2000s", runtimeName, o.ended, ends, o.startError, o.stderr)
	}
	if (o.startError == "") != (ends != notStarted) {
		t.Errorf("%s: start error = %q, want one only if the container does not start", runtimeName, o.startError)
	}
	for _, text := range c.wantOutput {
		if !strings.Contains(o.stdout, text) {
			t.Errorf("%s: stdout lacks %q: %.3000s", runtimeName, text, o.stdout)
		}
	}
}

// matchesAny reports whether name matches one of the map's patterns.
func matchesAny(list map[string]string, name string) bool {
	for pattern := range list {
		if is, err := path.Match(pattern, name); is && err == nil {
			return true
		}
	}
	return false
}

func union(a, b map[string]string) map[string]string {
	both := maps.Clone(a)
	maps.Copy(both, b)
	return both
}

// facts splits the output into comparable lines: named lines by name, others by number.
func facts(o outcome) map[string]string {
	all := map[string]string{}
	for kind, text := range map[string]string{"stdout": o.stdout, "stderr": o.stderr} {
		n := 0
		for line := range strings.Lines(text) {
			if name, value, named := strings.Cut(line, "\t"); named && strings.HasPrefix(value, `"`) {
				all[name] = strings.TrimSpace(value)
				continue
			}
			n++
			all[fmt.Sprintf("%s %d", kind, n)] = fmt.Sprintf("%q", line)
		}
	}
	return all
}
