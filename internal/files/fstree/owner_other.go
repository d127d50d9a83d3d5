//go:build !linux

package fstree

import "io/fs"

// OwnerOf returns root.
func OwnerOf(fs.FileInfo) Owner { return Owner{} }

// ProtocolOf returns NoProtocol.
func ProtocolOf(string) Protocol { return NoProtocol }

// Do calls op as this process's user.
func (Owner) Do(op func() error) error { return op() }
