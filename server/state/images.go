package state

import (
	"encoding/json"
	"iter"

	"github.com/cluster/cluster/cluster"
)

// metaImages begins the keys of images that people gave the cluster: namespace and name, and then a cluster.PushedImage. Only who keeps them stands here.
const metaImages = "images/"

// ImagesKey is any change of pushed images, to wait for it.
func ImagesKey() Key { return MetasKey(metaImages) }

func imageKey(namespace, name string) string { return metaImages + namespace + "/" + name }

// Image is what people pushed under a complete name for the namespace, nil if there is none.
func (sn *Snapshot) Image(namespace, name string) (*cluster.PushedImage, error) {
	image, _, err := readMeta[cluster.PushedImage](&sn.stateData, imageKey(namespace, name))
	return image, err
}

// Images goes through the images that were pushed for a namespace (or cluster.AllNamespaces), by namespace and name. One that cannot be read is passed over.
func (sn *Snapshot) Images(namespace string) iter.Seq[*cluster.PushedImage] {
	prefix := imageKey(namespace, "")
	if namespace == cluster.AllNamespaces {
		prefix = metaImages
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

// PutImage is the change that stores an image in place of what has its name.
func (sn *Snapshot) PutImage(image *cluster.PushedImage) (MetaSwap, error) {
	key := imageKey(image.Namespace, image.Name)
	text, err := json.Marshal(image)
	return MetaSwap{Key: key, Old: sn.Meta(key), New: text}, err
}

// DropImage is the change that forgets an image.
func (sn *Snapshot) DropImage(namespace, name string) MetaSwap {
	key := imageKey(namespace, name)
	return MetaSwap{Key: key, Old: sn.Meta(key)}
}
