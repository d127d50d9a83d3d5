package e2e

import (
	"regexp"
	"slices"
	"strings"
	"testing"
)

// allowedAPIChanges match the reports of apidiff that docs/reference/go-api.md permits.
var allowedAPIChanges = []apiException{
	// These packages are not an API, or are programs, which cannot be imported.
	{"", `^(\.|package ` + modulePath + `)/(e2e|examples|cmd/cluster|driver/container/inmate)[/.:]`},
	// It grows with each new kind of Raft log entry.
	{"", `^\./server/state\.NewestKind: value changed`},

	// These types moved and left an alias. Their members are compared with later releases, in the
	// new package. Before you allow another move, check that the type keeps its members.
	{"0.1.0", `^(\./agent\.|\./server\.)?\w+: changed from \w+ to ` + modulePath + `/(cluster|agent/work)\b`},
	{"0.2.0", `^\./agent/(ingress|template)\.\w+: changed from \w+ to ` + modulePath + `/(cluster/route|jobspec/template)\.`},
	{"0.3.0", `^\./jobspec/compose\.(Dependency|FileKind|Image|Item|Path|Record|ShippedFile|Storage|Volume): changed from \w+ to ` +
		modulePath + `/internal/project\.`},
	// A generic alias, which apidiff does not follow.
	{"0.2.0", `^\./agent/history\.Book: changed from .* to Store\[Owner, Name\]$`},
	// Messages for people were reworded.
	{"0.2.0", `\.(RefusalNote|KindAgent|KindUnit|AdviceLost|Missed\w+): value changed from "`},

	// Incompatible changes that were released, and are documented.
	{"0.2.0", `^\./server/api\.SelfVolumeRequest: old is comparable`},
	{"0.1.0", `^\./server/api\.NeedsNothing: value changed|^\./server\.Members\.Understands: added`},
	{"0.1.0", `^\./server\.(AsNode|Caller|Carry|Guard|HTTPConfig|HTTPServer|Local|PassOn|Rewindable): removed`},
	{"0.1.0", `^\./server\.(JoinPort|JoinPortConfig|NewJoinPort|NewHandler|(Config|\(\*Server\))\.Reach): removed`},
}

type apiException struct {
	until   release // the last release that it applies to; "" for all
	pattern string
}

func (e apiException) allows(r release, change string) bool {
	return (e.until == "" || e.until.atLeast(r)) && regexp.MustCompile(e.pattern).MatchString(change)
}

// TestReleasedGoAPI checks that programs which use a release's Go packages still compile.
func TestReleasedGoAPI(t *testing.T) {
	endToEnd(t)
	aliases := readTypeAliases(t)
	forEachRelease(t, "0.1.0", func(t *testing.T, r release) {
		report, err := runInRepository(".ci/released-api", string(r))
		check(t, err)
		for line := range strings.Lines(report) {
			change := strings.TrimSpace(strings.TrimPrefix(line, "- "))
			allowed := func(e apiException) bool { return e.allows(r, change) }
			if !aliases.explains(change) && !slices.ContainsFunc(allowedAPIChanges, allowed) {
				t.Error(change)
			}
		}
	})
}
