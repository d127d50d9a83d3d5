// This file warns before the cluster refuses further images.

package problems

import (
	"fmt"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/metakey"
)

// manyImages is the number of pushed images that is a problem.
const manyImages = cluster.MaxImages * 9 / 10

func (f *finder) findImageLimit() {
	count := 0
	for range f.Snapshot.Metas(metakey.ImagePrefix) {
		count++
	}
	if count >= manyImages {
		f.add("", api.Problem{Code: api.ProblemImageLimit, Severity: severity(count >= cluster.MaxImages),
			Title:  fmt.Sprintf("The cluster stores %d of at most %d images", count, cluster.MaxImages),
			Detail: "at the limit, builds and pushes of new tags are refused, and so are the deployments that need them",
			Remedy: "Remove the images that nothing uses", Command: "cluster prune -namespace '*'"})
	}
}
