package builder

import (
	"fmt"
	"testing"

	"github.com/cluster/cluster/internal/build/buildsession"
)

func (n *testNode) wantFiles(what string, o outcome, want string) {
	n.t.Helper()
	if got := n.files(o.image); got != "map["+want+"]" {
		n.t.Errorf("%s: the image has %s, want %s", what, got, want)
	}
}

func TestResultInACacheMountIsNeverStale(t *testing.T) {
	n := newTestNode(t)
	const text = "FROM scratch\nRUN --mount=type=cache,target=/c cat %s > /c/app\nRUN --mount=type=cache,target=/c cat /c/app > %s\n"
	for _, tc := range []struct {
		name, source, target string
		runs                 int
	}{
		{"first build", "old", "/a", 2},
		{"first step changed", "new", "/a", 2},
		{"second step changed", "new", "/b", 1},
		{"both reverted", "old", "/a", 0},
		{"second step changed while the mount has the other result", "old", "/b", 2},
		{"second step changed again", "old", "/d", 1},
	} {
		n.processes.runs = 0
		n.wantFiles(tc.name, n.mustBuild(fmt.Sprintf(text, tc.source, tc.target), testBuild{}), tc.target+":"+tc.source)
		if n.processes.runs != tc.runs {
			t.Errorf("%s: %d commands ran, want %d", tc.name, n.processes.runs, tc.runs)
		}
	}
}

func TestNoCacheStartsWithEmptyCacheMounts(t *testing.T) {
	n := newTestNode(t)
	build := func(word string, r buildsession.Request) outcome {
		return n.mustBuild("FROM scratch AS app\nRUN --mount=type=cache,target=/c cat /c/log "+word+" > /c/log\n"+
			"RUN --mount=type=cache,target=/c cat /c/log > /log\n", testBuild{Request: r})
	}
	build("a", buildsession.Request{})
	n.wantFiles("no cache", build("b", buildsession.Request{NoCache: true}), "/log:b")
	n.wantFiles("the next build", build("c", buildsession.Request{}), "/log:bc")
	n.wantFiles("no cache for the stage", build("d", buildsession.Request{NoCacheStages: []string{"app"}}), "/log:d")
}

func TestMountOfAStageDependsOnlyOnTheMountedFiles(t *testing.T) {
	n := newTestNode(t)
	const text = "FROM scratch AS src\nCOPY . /\nFROM scratch\nRUN --mount=from=src,source=/lock,target=/lock cat /lock > /out\n"
	n.write("lock", "1")
	n.mustBuild(text, testBuild{})
	n.write("readme", "new")
	wantSteps(t, "another file", n.mustBuild(text, testBuild{}), "rc", 1)
	n.write("lock", "2")
	n.wantFiles("the mounted file", n.mustBuild(text, testBuild{}), "/out:2")
}
