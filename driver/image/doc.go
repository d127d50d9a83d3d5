// Package image stores a node's container images. It pulls them from registries, mirrors and
// archives, unpacks their layers for overlayfs, and garbage collects unused images.
//
// A [Store] is a single directory. Layers are unpacked elsewhere and renamed into place after their
// digests are verified, so they are always complete. A layer that may not have reached the disk
// before a power loss is recognized by its boot ID, and pulled again.
//
//	layers/HEX/files  a layer's files, by chain ID
//	layers/HEX/layer  its metadata
//	layers/HEX/trace  its tar-split data, to rebuild the exact archive for other nodes
//	images/HEX        an image's configuration and layer list
//	blobs/HEX         a partial layer download
//	work/             layers being unpacked or removed
//	replaced/         damaged layers, until the next boot
//	uses              image names, holders and times of last use
//
// The docker driver shares the runtime-independent parts: names, credentials and pull progress. A
// [PeerPuller] gets layers from other nodes for Docker Engine, and [Exports] serves the engine's
// layers to them.
package image
