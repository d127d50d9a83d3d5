// Package nodecreds keeps a node's credentials current and tracks which peers it trusts. It renews the
// node certificate, synchronizes the gossip keyring, and rejects requests from removed nodes.
package nodecreds
