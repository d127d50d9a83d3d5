// Package imagedist distributes container images between nodes. It stores and replicates the images
// that users push to the cluster, shares the layers of registry images peer to peer, and keeps
// standby images for failovers.
package imagedist
