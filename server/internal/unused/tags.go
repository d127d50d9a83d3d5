// This file limits the tags of a repository.

package unused

import (
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/vars"
)

// MaxTags is the number of tags at which a new one replaces the oldest unused tag of its repository.
const MaxTags = 100

// ReplacedTag returns the image that makes room for a pushed one, or nil. It is at most one, so that no
// push empties a repository that has grown large under an older version. A tag without a digit, such as
// "stable", is never replaced: a job file that is not registered now may need it.
func ReplacedTag(sn *state.Snapshot, open vars.Open, pushed *cluster.PushedImage) (*cluster.PushedImage, error) {
	tags := 0
	for image := range sn.Images(pushed.Namespace) {
		if image.Name == pushed.Name {
			return nil, nil
		}
		if image.Repository() == pushed.Repository() {
			tags++
		}
	}
	if tags < MaxTags {
		return nil, nil
	}
	u, err := readUsage(sn, open, pushed.Namespace)
	if err != nil {
		return nil, err
	}
	for _, image := range u.unusedImages() {
		if tag, found := strings.CutPrefix(image.Name, pushed.Repository()+":"); found && strings.ContainsAny(tag, "0123456789") {
			return image, nil
		}
	}
	return nil, nil
}
