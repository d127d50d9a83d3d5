// This file finds the values of a manifest that are still encrypted with SOPS.

package kube

import (
	"encoding/base64"

	"github.com/cluster/cluster/internal/project/kube/manifest"
	"github.com/cluster/cluster/internal/text/sops"
)

// encryptedNode returns the first value of an object that is ciphertext, or nil. That includes a Secret
// that was generated from an encrypted file.
func encryptedNode(root *manifest.Node) *manifest.Node {
	for _, item := range root.All("data") {
		if root.Str("kind") != string(Secret) {
			break
		}
		if content, err := base64.StdEncoding.DecodeString(item.Text); err == nil && (sops.IsValue(string(content)) || sops.IsFile(content)) {
			return item
		}
	}
	return encryptedValue(root)
}

func encryptedValue(n *manifest.Node) *manifest.Node {
	if sops.IsValue(n.Text) {
		return n
	}
	for _, item := range n.Items {
		if found := encryptedValue(item); found != nil {
			return found
		}
	}
	return nil
}
