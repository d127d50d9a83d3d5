package builder

import (
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/testhost"
)

// prune prunes the blobs and the cache while only the given images are registered.
func (n *testNode) prune(all bool, registered ...cluster.PushedImage) int64 {
	_, blobsErr := n.blobs.Prune(func() ([]cluster.PushedImage, error) { return registered, nil })
	freed, err := n.driver.PruneCache(n.t.Context(), all)
	if blobsErr != nil || err != nil {
		n.t.Error(blobsErr, err)
	}
	return freed
}

func (n *testNode) register(o outcome) cluster.PushedImage {
	o.image.Namespace = cluster.DefaultNamespace
	n.blobs.SetRegistered([]cluster.PushedImage{*o.image})
	return *o.image
}

func TestPruneKeepsTheCacheOfStoredImages(t *testing.T) {
	n := newTestNode(t)
	build := func(word string) outcome {
		return n.mustBuild("FROM scratch\nRUN cat a > /a\nRUN cat "+word+" > /b", testBuild{})
	}
	n.register(build("old"))
	current := n.register(build("new"))
	before := n.driver.CacheUsage(t.Context())
	if freed := n.prune(false, current); freed == 0 || n.driver.CacheUsage(t.Context()) != before-freed {
		t.Errorf("freed %d of %d bytes, want more than 0 and the usage to drop by as much", freed, before)
	}
	wantSteps(t, "the current image", build("new"), "cc", 0)
	wantSteps(t, "the replaced image", build("old"), "cr", 0)
	n.prune(true, current)
	wantSteps(t, "after pruning all", build("new"), "rr", 0)
}

func TestPruneSparesARunningBuildAndItsResult(t *testing.T) {
	n := newTestNode(t)
	const start = "FROM scratch\nCOPY a /\nRUN --mount=type=cache,target=/c cat /a > /c/b\n"
	n.write("a", "1")
	n.register(n.mustBuild(start, testBuild{}))
	n.processes.beforeRun = func() { n.prune(true) }
	o := n.mustBuild(start+"RUN --mount=type=cache,target=/c cat /a /c/b > /b\nRUN cat /b > /d", testBuild{})
	n.prune(true)
	n.wantFiles("before its registration", o, "/a:1 /b:11 /d:11")
}

func TestStepThatFillsTheDiskGetsTheSpaceOfTheCache(t *testing.T) {
	testhost.NeedsOverlay(t)
	n := newTestNodeIn(t, tmpfsDir(t, "20m"))
	n.write("mb", strings.Repeat("x", 1<<20))
	writing := func(mb int) string {
		return "FROM scratch\nCOPY mb /\nRUN cat" + strings.Repeat(" /mb", mb) + " > /out"
	}
	n.mustBuild(writing(8), testBuild{})
	n.mustBuild(writing(12), testBuild{})
	wantError(t, n.build(writing(20), testBuild{}), "disk is full")
}
