// Package imagedist distributes container images between nodes. It stores and replicates the images
// that users push to the cluster, and shares the layers of registry images peer to peer.
package imagedist
