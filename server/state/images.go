// This file stores the records of container images that users pushed to the cluster.

package state

import (
	"encoding/json"
	"iter"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/internal/metakey"
)

// ImagesKey returns the watch key for any change of pushed images.
func ImagesKey() Key { return MetasKey(metakey.ImagePrefix) }

func imageKey(namespace, name string) string { return metakey.ImagePrefix + namespace + "/" + name }

// Image returns the image pushed to the namespace under the full name, or nil.
func (sn *Snapshot) Image(namespace, name string) (*cluster.PushedImage, error) {
	image, _, err := readMeta[cluster.PushedImage](&sn.stateData, imageKey(namespace, name))
	return image, err
}

// Images iterates over the images pushed to a namespace (or cluster.AllNamespaces), by namespace
// and name. It skips records that cannot be decoded.
func (sn *Snapshot) Images(namespace string) iter.Seq[*cluster.PushedImage] {
	prefix := imageKey(namespace, "")
	if namespace == cluster.AllNamespaces {
		prefix = metakey.ImagePrefix
	}
	return func(yield func(*cluster.PushedImage) bool) {
		for _, text := range sn.Metas(prefix) {
			image := new(cluster.PushedImage)
			if json.Unmarshal(text, image) == nil && !yield(image) {
				return
			}
		}
	}
}

// PutImage returns the change that stores an image, replacing one with the same name.
func (sn *Snapshot) PutImage(image *cluster.PushedImage) (MetaSwap, error) {
	key := imageKey(image.Namespace, image.Name)
	text, err := json.Marshal(image)
	return MetaSwap{Key: key, Old: sn.Meta(key), New: text}, err
}

// DropImage returns the change that deletes an image.
func (sn *Snapshot) DropImage(namespace, name string) MetaSwap {
	key := imageKey(namespace, name)
	return MetaSwap{Key: key, Old: sn.Meta(key)}
}
